//! Test fixture: a cluster of three nodes with one shard each.

use crate::replicas::network::{Network, Rng};
use crate::replicas::node::{Node, directory, id};
use crate::replicas::producer::{Producer, Written};
use crate::replicas::verify;
use bytes::BytesMut;
use flumen_engine::ReadFrom;
use flumen_engine::Shard;
use flumen_engine::metadata::{Command, CreateTopic, Init, Member, Outcome, ReplicationFactor, Topic};
use flumen_io::mem::{MemBackend, MemCluster};
use flumen_io::{IoBackend, Mono};
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{Code, Offset, ProducerId, RaftGroupId, UnixMillis};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub const NODES: usize = 3;
/// All logs must be equal this long after the last fault.
const HEALED_WITHIN: Duration = Duration::from_secs(30);

pub struct Cluster {
    pub rng: Rng,
    pub network: Rc<Network>,
    pub nodes: Vec<Node>,
    /// The number of records that [`Cluster::append`] has written.
    appended: Cell<usize>,
}

impl Cluster {
    /// Forms the cluster: the internal Raft groups start with three voters, and the first leader initializes
    /// the metadata.
    pub async fn start(machines: &MemCluster, backend: MemBackend) -> Cluster {
        let rng = Rng(backend);
        let network = Network::new(rng.clone(), NODES);
        let nodes = (0..NODES).map(|number| Node::new(machines, number)).collect();
        let cluster = Cluster { rng, network, nodes, appended: Cell::new(0) };
        (0..NODES).for_each(|node| cluster.boot(node));
        for node in 0..NODES {
            cluster.wait_started(node).await;
        }
        cluster.command(|now| Command::Init(init_command(now))).await;
        cluster
    }

    /// Starts a node.
    pub fn boot(&self, node: usize) {
        self.nodes[node].start(&self.network, self.rng.draw(|rng| rng));
    }

    pub async fn wait_started(&self, node: usize) {
        while self.network.shard(node).is_none() {
            self.backend().sleep(Duration::from_millis(1)).await;
        }
    }

    /// Kills a node's process, or cuts its power.
    pub fn kill(&self, node: usize, with_power: bool) {
        self.nodes[node].kill(&self.network, with_power);
    }

    fn backend(&self) -> &MemBackend {
        &self.rng.0
    }

    pub fn now(&self) -> Mono {
        self.backend().now()
    }

    /// Waits from `least` to `most` milliseconds.
    pub async fn sleep(&self, least: u64, most: u64) {
        let millis = least + self.rng.draw(|rng| rng % (most - least));
        self.backend().sleep(Duration::from_millis(millis)).await;
    }

    /// Commits a command on the current controller, and retries if the response is lost.
    pub async fn command(&self, of: impl Fn(UnixMillis) -> Command) -> Outcome {
        loop {
            for shard in self.network.shards() {
                let controller = shard.controller().unwrap();
                if controller.metadata.is_serving()
                    && let Ok(outcome) = controller.commit(&of(UnixMillis(1))).await
                {
                    return outcome;
                }
            }
            self.backend().sleep(Duration::from_millis(5)).await;
        }
    }

    pub async fn create_topic(&self, name: &str, partitions: u32) -> Arc<Topic> {
        self.create_topic_with(name, partitions, &[]).await
    }

    pub async fn create_topic_with(
        &self,
        name: &str,
        partitions: u32,
        settings: &[(&str, &str)],
    ) -> Arc<Topic> {
        let forever = [("retention.ms", "-1")];
        let settings = TopicSettings::default().altered(forever.iter().chain(settings).copied()).unwrap();
        let id_bits = self.rng.draw(u128::from);
        let create = |time| {
            Command::CreateTopic(CreateTopic {
                name: TopicName::new(name).unwrap(),
                id_bits,
                time,
                partitions,
                partitions_per_shard_max: 10_000,
                settings: settings.clone(),
                replication: ReplicationFactor::Cluster,
            })
        };
        match self.command(create).await {
            Outcome::Topic(topic) => topic,
            other => panic!("{other:?}"),
        }
    }

    /// The node that serves a partition.
    pub async fn leader(&self, topic: &Topic, partition: usize) -> usize {
        self.leader_but(topic, partition, NODES).await
    }

    /// The node that serves a partition, ignoring `other`, which may be a deposed leader.
    pub async fn leader_but(&self, topic: &Topic, partition: usize, other: usize) -> usize {
        let raft_group = topic.partitions[partition].raft_group;
        loop {
            let serves =
                |shard: &Rc<Shard<MemBackend>>| shard.partition(raft_group).is_ok_and(|one| one.is_serving());
            let there = |number: &usize| self.network.shard(*number).is_some_and(|shard| serves(&shard));
            if let Some(number) = (0..NODES).find(|number| *number != other && there(number)) {
                return number;
            }
            self.backend().sleep(Duration::from_millis(1)).await;
        }
    }

    /// Isolates other leaders of a topic's first partition until `node` leads it.
    pub async fn force_leader(&self, topic: &Topic, node: usize) {
        loop {
            let leader = self.leader(topic, 0).await;
            if leader == node {
                return;
            }
            self.network.cut(leader, true, true);
            self.leader_but(topic, 0, leader).await;
            self.network.heal();
            self.sleep(1, 200).await;
        }
    }

    /// Appends one record on a node, with `acks=all`.
    pub async fn append(&self, topic: &Topic, node: usize) -> Result<(), Code> {
        self.append_large(topic, node, 0).await
    }

    /// Like [`Cluster::append`], with a key of the given size.
    pub async fn append_large(&self, topic: &Topic, node: usize, key_bytes: usize) -> Result<(), Code> {
        let producer = self.producer(topic.partitions[0].raft_group, 99, key_bytes);
        producer.append(node, self.appended.get()).await?;
        self.appended.set(self.appended.get() + 1);
        Ok(())
    }

    /// Appends a batch of several records on the current leader, with keys of the given size.
    pub async fn append_many(&self, topic: &Topic, records: usize, key_bytes: usize) {
        let mut builder = BatchBuilder::new(1024 + records * (key_bytes + 64), Compression::None).unwrap();
        for _ in 0..records {
            builder.append(UnixMillis(1), Some(&vec![b'k'; key_bytes]), None, &[]).unwrap();
        }
        let batch = builder.finish();
        let producer = self.producer(topic.partitions[0].raft_group, 0, 0);
        while producer.put(self.leader(topic, 0).await, BytesMut::from(&batch[..])).await.is_err() {
            self.backend().sleep(Duration::from_millis(5)).await;
        }
    }

    /// Deletes the records below an offset, on the current leader.
    pub async fn trim(&self, topic: &Topic, before: Offset) {
        loop {
            let shard = self.network.shard(self.leader(topic, 0).await).unwrap();
            if shard.trim(topic.partitions[0].raft_group, before).await.is_ok() {
                return;
            }
            self.backend().sleep(Duration::from_millis(5)).await;
        }
    }

    /// Keeps reading a topic's first partition from any node that serves it. Returns the reader's offset.
    pub fn read_at_the_end(&self, topic: &Topic) -> Rc<Cell<Offset>> {
        let raft_group = topic.partitions[0].raft_group;
        let network = self.network.clone();
        let rng = self.rng.clone();
        let next = Rc::new(Cell::new(Offset(0)));
        let reached = next.clone();
        drop(self.backend().spawn(async move {
            // Run until the test drops its reference.
            while Rc::strong_count(&reached) > 1 {
                let node = rng.draw(|rng| rng as usize % NODES);
                let Some(shard) = network.shard(node) else { continue };
                let read = match shard.partition(raft_group) {
                    Ok(partition) => shard.read(&partition, reached.get(), 1 << 20, ReadFrom::Leader).await,
                    Err(error) => Err(error),
                };
                match read {
                    Ok(runs) => {
                        let end = runs
                            .last()
                            .and_then(|run| Batches::new(run).last().map(|batch| batch.next_offset()));
                        reached.set(end.unwrap_or(reached.get()));
                    }
                    Err(error) => assert_ne!(error.code, Code::OffsetOutOfRange, "{error}"),
                }
                rng.0.sleep(Duration::from_millis(1)).await;
            }
        }));
        next
    }

    pub fn producer(&self, raft_group: RaftGroupId, number: i64, key_bytes: usize) -> Producer {
        let rng = self.rng.clone();
        let network = self.network.clone();
        Producer {
            raft_group,
            producer: ProducerId(number),
            rng,
            network,
            should_stop: Rc::default(),
            key_bytes,
        }
    }

    /// Starts producers on each partition, which run until [`Producers::finish`].
    pub fn produce(&self, topic: &Topic, producers: i64) -> Producers {
        self.produce_large(topic, producers, 0)
    }

    /// Like [`Cluster::produce`], with keys of the given size.
    pub fn produce_large(&self, topic: &Topic, producers: i64, key_bytes: usize) -> Producers {
        let should_stop = Rc::new(Cell::new(false));
        let mut running = Vec::new();
        for partition in &topic.partitions {
            for number in 0..producers {
                let producer = self.producer(partition.raft_group, number, key_bytes);
                let producer = Producer { should_stop: should_stop.clone(), ..producer };
                let done = Rc::new(RefCell::new(None));
                let slot = done.clone();
                drop(self.backend().spawn(async move {
                    let written = producer.run().await;
                    *slot.borrow_mut() = Some(written);
                }));
                running.push(done);
            }
        }
        Producers { backend: self.backend().clone(), should_stop, running }
    }

    /// Heals the cluster, and checks that the logs are equal and contain every acknowledged record.
    pub async fn verify(&self, topic: &Topic, written: &[Written]) {
        for partition in &topic.partitions {
            let raft_group = partition.raft_group;
            let log = self.equal_log(raft_group).await;
            let of_partition: Vec<&Written> =
                written.iter().filter(|one| one.raft_group == raft_group).collect();
            verify::check(&log, &of_partition);
        }
    }

    /// A partition's log, once it is equal on all nodes.
    pub async fn equal_log(&self, raft_group: RaftGroupId) -> Vec<u8> {
        self.network.stop_dropping();
        self.network.heal();
        self.wait_equal(raft_group).await;
        let shards = self.network.shards();
        assert_eq!(shards.len(), NODES, "all nodes are up");
        let log = verify::log_of(&shards[0], raft_group).await;
        for shard in &shards[1..] {
            assert!(verify::log_of(shard, raft_group).await == log, "the logs of group {raft_group} differ");
        }
        log
    }

    async fn wait_equal(&self, raft_group: RaftGroupId) {
        let until = self.now().plus(HEALED_WITHIN);
        loop {
            let shards = self.network.shards();
            let logs = shards.iter().filter_map(|shard| shard.log().raft_group(raft_group));
            let ends: Vec<_> =
                logs.map(|log| ((log.log_start(), log.high_watermark()), log.missing())).collect();
            let leads =
                shards.iter().any(|shard| shard.partition(raft_group).is_ok_and(|one| one.is_serving()));
            let is_whole = |end: &((Offset, Offset), Vec<_>)| end.0 == ends[0].0 && end.1.is_empty();
            if leads && ends.len() == NODES && ends.iter().all(is_whole) {
                return;
            }
            let drivers = || shards.iter().map(|shard| shard.describe_driver(raft_group));
            assert!(
                self.now() < until,
                "group {raft_group} does not heal: {ends:?} {:?}",
                drivers().collect::<Vec<_>>()
            );
            self.backend().sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..NODES).for_each(|node| self.network.leave(node));
    }
}

fn init_command(time: UnixMillis) -> Init {
    let member =
        |number| Member { id: id(number), directory: directory(number), shards: 1, batch_bytes_max: 1 << 20 };
    Init::cluster(directory(0), (0..NODES).map(member).collect(), time)
}

/// Running producers.
pub struct Producers {
    backend: MemBackend,
    should_stop: Rc<Cell<bool>>,
    running: Vec<Rc<RefCell<Option<Written>>>>,
}

impl Producers {
    /// Stops them after their pending batches.
    pub async fn finish(self) -> Vec<Written> {
        self.should_stop.set(true);
        let mut all = Vec::new();
        for one in self.running {
            while one.borrow().is_none() {
                self.backend.sleep(Duration::from_millis(5)).await;
            }
            all.extend(one.take());
        }
        all
    }
}
