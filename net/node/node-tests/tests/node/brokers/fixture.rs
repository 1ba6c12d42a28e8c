//! A fixture of three simulated nodes in one cluster, seen as Kafka clients see it: through addresses and
//! metadata.

use crate::common::kafka::{KafkaClient, listening, name, text};
use crate::common::{MemHost, NativeClient, NodeEvents, config};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_io::mem::{ClusterMachine, Link, MemCluster, MemProcess, MemWorld};
use flumen_kafka::Api;
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::*;
use flumen_model::NodeId;
use flumen_model::node::limits::Limits;
use flumen_node::{Address, ClusterConfig, Handle, Names, NodeConfig, Secret};
use flumen_simulated_node::mains;
use std::cell::RefCell;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub const SECOND: Duration = Duration::from_secs(1);
/// A cluster of three has a new leader for everything within this time.
pub const FAILOVER_MAX: Duration = Duration::from_secs(3);
/// The polling interval of [`Three::wait`].
const POLL_EVERY: Duration = Duration::from_millis(20);
const PEERS: u16 = 9300;
const NATIVE: u16 = 9644;
const KAFKA: u16 = 9092;
const CORES: usize = 2;

struct Node {
    machine: ClusterMachine,
    process: RefCell<Option<MemProcess>>,
    seen: RefCell<Arc<NodeEvents>>,
}

/// The nodes are numbered from 1, as brokers are.
pub struct Three {
    pub backend: MemHost,
    cluster: MemCluster,
    limits: Limits,
    nodes: [Node; 3],
}

/// Resolves host names that are IP addresses.
#[derive(Debug)]
struct Numbers;

impl Names for Numbers {
    fn resolve(&self, host: &str, port: u16) -> Option<SocketAddr> {
        Some(SocketAddr::new(host.parse().ok()?, port))
    }
}

/// Runs a client beside a cluster whose nodes have all started and know each other.
pub fn on_three<F: Future<Output = ()> + 'static>(seed: u64, client: impl FnOnce(Rc<Three>) -> F + 'static) {
    on_three_with(seed, Limits::simulation(), client);
}

/// As [`on_three`], with other limits.
pub fn on_three_with<F: Future<Output = ()> + 'static>(
    seed: u64,
    limits: Limits,
    client: impl FnOnce(Rc<Three>) -> F + 'static,
) {
    let cluster = MemCluster::new();
    let network = cluster.clone();
    let machines = [1, 2, 3].map(|id| cluster.machine(&format!("node {id}"), [10, 0, 0, id].into()));
    let script = move |backend: MemHost| async move {
        let nodes =
            machines.map(|machine| Node { machine, process: RefCell::default(), seen: RefCell::default() });
        let three = Rc::new(Three { backend, cluster: network, limits, nodes });
        (1..=3).for_each(|id| three.start(id));
        for id in 1..=3 {
            three
                .wait("knows all three", async || three.metadata(id, &[]).await?.is_whole().then_some(()))
                .await;
        }
        client(three.clone()).await;
        for node in &three.nodes {
            let failed = node.seen.borrow().failed.get().cloned();
            assert!(failed.is_none(), "{}: {failed:?}", node.machine.name());
        }
    };
    cluster.run(seed, script).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    cluster.release_memory();
}

/// A node's metadata response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// Each broker with its address.
    pub brokers: Vec<(i32, String)>,
    pub controller: i32,
    /// The error code, leader and leader epoch of each partition.
    pub partitions: Vec<(i16, i32, i32)>,
}

impl ClusterView {
    pub fn is_whole(&self) -> bool {
        self.brokers.len() == 3 && self.controller > 0 && self.is_led()
    }

    pub fn is_led(&self) -> bool {
        self.partitions.iter().all(|(error, leader, _)| *error == 0 && *leader > 0)
    }

    pub fn leaders(&self) -> Vec<i32> {
        self.partitions.iter().map(|(_, leader, _)| *leader).collect()
    }
}

impl Three {
    fn node(&self, id: i32) -> &Node {
        &self.nodes[id as usize - 1]
    }

    pub fn start(&self, id: i32) {
        let machines = (1..).zip(&self.nodes);
        let members = machines
            .map(|(id, node)| (NodeId(id), Address { host: node.machine.ip().to_string(), port: PEERS }));
        let node = self.node(id);
        let cluster = ClusterConfig {
            node: Some(NodeId(id as u32)),
            join: Vec::new(),
            rack: String::new(),
            accepts_loss: false,
            listen: node.machine.address(PEERS),
            members: members.collect(),
            peer_advertised: None,
            native_advertised: None,
            secret: Some(Secret::from_file(b"known to all three").unwrap()),
            resolver: Arc::new(Numbers),
        };
        let config = NodeConfig {
            native: node.machine.address(NATIVE),
            kafka: Some(listening(node.machine.address(KAFKA), 6)),
            cluster: Some(cluster),
            limits: self.limits.clone(),
            ..config(CORES as u16)
        };
        let seen = Arc::new(NodeEvents::default());
        node.seen.replace(seen.clone());
        let handle = Arc::new(Handle::new(CORES));
        let process = node.machine.start(|machine| mains(machine, CORES, config, seen, handle));
        node.process.replace(Some(process));
    }

    /// As `kill -9` does.
    pub fn kill(&self, id: i32) {
        self.node(id).process.take().expect("it runs").kill();
    }

    /// As `SIGSTOP` does, until `duration` is over.
    pub async fn pause(&self, ids: &[i32], duration: Duration) {
        let each = |act: fn(&MemProcess)| {
            ids.iter().for_each(|id| act(self.node(*id).process.borrow().as_ref().expect("it runs")));
        };
        each(MemProcess::pause);
        self.backend.sleep(duration).await;
        each(MemProcess::resume);
    }

    /// Lets `duration` pass for one node between two readings of its clock, and waits for that moment.
    pub async fn pause_after_readings(&self, id: i32, readings: u32, duration: Duration) {
        let world = self.node(id).machine.world();
        world.jump_clock_after(readings, duration);
        while world.is_clock_jump_pending() {
            self.backend.sleep(Duration::from_millis(1)).await;
        }
    }

    /// A node's disk and clocks.
    pub fn world(&self, id: i32) -> &MemWorld {
        self.node(id).machine.world()
    }

    /// A native connection to one shard of a node.
    pub async fn native_client(&self, id: i32, shard: u16) -> Rc<NativeClient> {
        NativeClient::connect_to(&self.backend, self.node(id).machine.address(NATIVE), shard).await
    }

    /// The same in the newest version of the protocol, which workers need.
    pub async fn worker_client(&self, id: i32, shard: u16) -> Rc<NativeClient> {
        NativeClient::connect_newest_to(&self.backend, self.node(id).machine.address(NATIVE), shard).await
    }

    /// Drops all packets between two nodes.
    pub fn cut(&self, a: i32, b: i32) {
        self.cluster.set_links(&self.node(a).machine, &self.node(b).machine, Link::CUT);
    }

    /// Cuts a node off from its peers. Clients still reach it.
    pub fn isolate(&self, id: i32) {
        others(id).into_iter().for_each(|other| self.cut(id, other));
    }

    /// Restores the links between all nodes.
    pub fn heal(&self) {
        for (a, b) in [(1, 2), (1, 3), (2, 3)] {
            self.cluster.set_links(&self.node(a).machine, &self.node(b).machine, Link::default());
        }
    }

    /// The nodes that run.
    pub fn alive(&self) -> Vec<i32> {
        (1..=3).filter(|id| self.node(*id).process.borrow().is_some()).collect()
    }

    /// A new connection; `None` if the node is down.
    pub async fn connect(&self, id: i32) -> Option<KafkaClient> {
        KafkaClient::connect_to(&self.backend, self.node(id).machine.address(KAFKA)).await.ok()
    }

    /// A connection to a running node.
    pub async fn client(&self, id: i32) -> KafkaClient {
        self.connect(id).await.expect("the node is there")
    }

    /// A node's metadata for these topics; `None` if it does not respond.
    pub async fn metadata(&self, id: i32, topics: &[&str]) -> Option<ClusterView> {
        let client = self.connect(id).await?;
        let wanted = topics
            .iter()
            .map(|topic| metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic))));
        let request = MetadataRequest::default()
            .with_topics(Some(wanted.collect()))
            .with_allow_auto_topic_creation(false);
        let asked = client.try_call::<MetadataResponse>(Api::Metadata, 13, &request);
        let view = timeout(&self.backend, SECOND, asked).await.ok()??;
        let brokers = view.brokers.iter().map(|one| (one.node_id.0, format!("{}:{}", &*one.host, one.port)));
        let topics = view.topics.iter().filter(|topic| topic.error_code == 0);
        let partitions = topics.flat_map(|topic| &topic.partitions);
        Some(ClusterView {
            brokers: brokers.collect(),
            controller: view.controller_id.0,
            partitions: partitions
                .map(|part| (part.error_code, part.leader_id.0, part.leader_epoch))
                .collect(),
        })
    }

    /// Polls until a condition holds.
    pub async fn wait<T>(&self, what: &str, look: impl AsyncFn() -> Option<T>) -> T {
        let began = self.backend.now();
        loop {
            if let Some(found) = look().await {
                return found;
            }
            let waited = self.backend.now().since(began);
            assert!(
                waited < 20 * SECOND,
                "timed out after {waited:?} waiting until: {what}; {}",
                self.describe()
            );
            self.backend.sleep(POLL_EVERY).await;
        }
    }

    /// The state of the nodes, for failure messages.
    fn describe(&self) -> String {
        let nodes = self.nodes.iter().map(|node| {
            let seen = node.seen.borrow();
            format!("{}: serves {:?}, failed {:?}", node.machine.name(), seen.ready.get(), seen.failed.get())
        });
        nodes.collect::<Vec<_>>().join("; ")
    }

    /// Creates a topic through a node. Returns Kafka's error code and message.
    pub async fn create(&self, id: i32, topic: CreatableTopic) -> (i16, String) {
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5000);
        let response: CreateTopicsResponse = self.client(id).await.call(Api::CreateTopics, &request).await;
        let topic = &response.topics[0];
        (topic.error_code, topic.error_message.as_ref().map(|text| text.to_string()).unwrap_or_default())
    }

    /// Creates a topic, and waits until all nodes know it and its leaders.
    pub async fn make(&self, topic: CreatableTopic) {
        let name = topic.name.to_string();
        let partitions = topic.num_partitions as usize;
        let created = self.create(self.controller().await, topic).await;
        assert_eq!(created, (0, String::new()));
        for id in self.alive() {
            let view =
                async || self.metadata(id, &[&name]).await.filter(|view| view.partitions.len() == partitions);
            self.wait("all know the topic", async || view().await?.is_led().then_some(())).await;
        }
    }

    pub async fn controller(&self) -> i32 {
        self.wait("there is a controller", async || {
            let client = self.connect(self.alive()[0]).await?;
            let request = DescribeClusterRequest::default().with_endpoint_type(1);
            let cluster: DescribeClusterResponse = client.try_call(Api::DescribeCluster, 1, &request).await?;
            Some(cluster.controller_id.0).filter(|id| *id > 0)
        })
        .await
    }

    /// The error code and the broker that a node returns for the coordinator of a consumer group.
    pub async fn coordinator(&self, id: i32) -> (i16, i32) {
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text("billing")]);
        let found: FindCoordinatorResponse = self.client(id).await.call(Api::FindCoordinator, &request).await;
        (found.coordinators[0].error_code, found.coordinators[0].node_id.0)
    }

    /// The leader of a topic's first partition, according to any running node.
    pub async fn leader(&self, topic: &str) -> i32 {
        self.wait("the partition has a leader", async || {
            for id in self.alive() {
                let leader =
                    self.metadata(id, &[topic]).await.and_then(|view| view.leaders().first().copied());
                if let Some(leader) = leader.filter(|leader| self.alive().contains(leader)) {
                    return Some(leader);
                }
            }
            None
        })
        .await
    }
}

/// The two other nodes.
pub fn others(id: i32) -> [i32; 2] {
    [1 + id % 3, 1 + (id + 1) % 3]
}

/// A topic for a CreateTopics request.
pub fn topic(topic: &str, partitions: i32, replicas: i16, pairs: &[(&str, &str)]) -> CreatableTopic {
    let configs = pairs.iter().map(|(key, value)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas)
        .with_configs(configs.collect())
}
