//! Tests of how a shard applies metadata: it waits for leaders with a timeout, and removes only what was
//! deleted.

use super::common::*;
use bytes::BytesMut;
use flumen_engine::metadata::{
    Command, CreateTopic, Init, Member, Metadata, Outcome, ReplicationFactor, Topic,
};
use flumen_engine::retention::{ClusterTime, Retention, RetentionPolicy};
use flumen_engine::{Acks, Shard, ShardConfig};
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{Code, NodeId, Offset, UnixMillis};
use flumen_simulated_node::{open_shard, start_shard};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The metadata of a cluster or of a standalone node.
struct TestMetadata(Metadata, u64);

impl TestMetadata {
    fn alone() -> TestMetadata {
        TestMetadata::initialized(Init::fresh(NODE, NODE, 1, 0, UnixMillis(1)))
    }

    fn cluster(nodes: u32) -> TestMetadata {
        let member = |id| Member {
            id: NodeId(id),
            directory: Uuid::from_u128(id.into()),
            shards: 1,
            batch_bytes_max: 1 << 20,
        };
        TestMetadata::initialized(Init::cluster(NODE, (1..=nodes).map(member).collect(), UnixMillis(1)))
    }

    fn initialized(init: Init) -> TestMetadata {
        let mut group = TestMetadata(Metadata::new(), 0);
        group.run(Command::Init(init));
        group
    }

    fn run(&mut self, command: Command) -> Outcome {
        self.1 += 1;
        self.0.apply(self.1, &command.encode()).unwrap()
    }

    fn create(&mut self, name: &str) -> Arc<Topic> {
        let create = CreateTopic {
            name: TopicName::new(name).unwrap(),
            id_bits: name.len() as u128,
            time: UnixMillis(1),
            partitions: 1,
            partitions_per_shard_max: 10,
            settings: TopicSettings::default(),
            replication: ReplicationFactor::Cluster,
        };
        match self.run(Command::CreateTopic(create)) {
            Outcome::Topic(topic) => topic,
            other => panic!("{other:?}"),
        }
    }
}

async fn open(backend: &MemBackend) -> Rc<Shard<MemBackend>> {
    let config = ShardConfig {
        drive: Default::default(),
        node: NodeId::FIRST,
        members: vec![NodeId::FIRST],
        log: spec(0),
        topic_defaults: TopicSettings::default(),
        seed: 1,
    };
    let shard = open_shard(backend.clone(), config).await.unwrap();
    start_shard(&shard, Rc::new(|error| panic!("the log failed: {error}")));
    shard
}

/// Writes records that are older than any default retention, and enough of them to reach a segment file.
async fn fill(backend: &MemBackend, shard: &Shard<MemBackend>, topic: &Topic) {
    let partition = shard.partition(topic.partitions[0].raft_group).unwrap();
    for _ in 0..8 {
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
        builder.append(UnixMillis(1), None, Some(&[7; 32 << 10]), &[]).unwrap();
        let batch = BytesMut::from(&builder.finish()[..]);
        shard.produce(partition.raft_group(), batch, Acks::None, None).unwrap();
        shard.flush();
    }
    while partition.high_watermark() < Offset(8) {
        backend.sleep(Duration::from_millis(1)).await;
    }
}

fn files_of(world: &MemWorld, topic: &Topic) -> usize {
    let id = topic.id.to_string();
    world.files().iter().filter(|(path, _)| path.to_str().unwrap().contains(&id)).count()
}

#[test]
fn a_partition_unknown_to_the_metadata_is_kept_and_a_deleted_one_is_removed() {
    let mut metadata = TestMetadata::cluster(1);
    let gone = metadata.create("gone");
    let mut older = TestMetadata(metadata.0.clone(), metadata.1);
    let kept = metadata.create("stays");
    let world = formatted();
    let view = metadata.0.view();
    let topics = [gone.clone(), kept.clone()];
    run(MemMachine::new(world.clone(), 1), |backend| async move {
        let shard = open(&backend).await;
        shard.apply_metadata(view).await.unwrap();
        fill(&backend, &shard, &topics[0]).await;
        fill(&backend, &shard, &topics[1]).await;
        backend.sleep(Duration::from_secs(1)).await;
    });
    let files = files_of(&world, &kept);
    assert!(files > 0 && files_of(&world, &gone) > 0);

    older.run(Command::DeleteTopic { topic: gone.id });
    let view = older.0.view();
    // Another topic gets the same Raft group id, because the older metadata never assigned it.
    let other = older.create("another");
    let raft_group = kept.partitions[0].raft_group;
    let topic = kept.id;
    assert_eq!(other.partitions[0].raft_group, raft_group);
    run(MemMachine::new(world.clone(), 2), move |backend| async move {
        let shard = open(&backend).await;
        shard.apply_metadata(view).await.unwrap();
        shard.clean_up().await;
        let defaults = Retention::of(&TopicSettings::default());
        shard.time().set_retention_policy(RetentionPolicy {
            defaults,
            time: ClusterTime::Local,
            ..Default::default()
        });
        shard.jobs().retention.retain_once().await;
        shard.apply_metadata(older.0.view()).await.unwrap();
        backend.sleep(Duration::from_secs(1)).await;
        let still = shard.partition(raft_group).unwrap();
        assert_eq!((still.topic(), still.log_start(), still.high_watermark()), (topic, Offset(0), Offset(8)));
    });
    assert_eq!((files_of(&world, &kept), files_of(&world, &gone)), (files, 0));
}

#[test]
fn a_standalone_node_rejects_metadata_that_lacks_a_stored_partition() {
    run(MemMachine::new(formatted(), 1), |backend| async move {
        let mut metadata = TestMetadata::alone();
        let older = metadata.0.view();
        let topic = metadata.create("orders");
        let shard = open(&backend).await;
        shard.apply_metadata(metadata.0.view()).await.unwrap();
        assert_eq!(shard.apply_metadata(older).await.unwrap_err().code, Code::Corrupt);
        assert!(shard.partition(topic.partitions[0].raft_group).is_ok(), "nothing is removed");
    });
}

#[test]
fn applying_a_view_waits_for_a_new_partitions_leader_for_at_most_five_seconds() {
    run(MemMachine::new(formatted(), 1), |backend| async move {
        let mut metadata = TestMetadata::cluster(3);
        let topic = metadata.create("orders");
        let shard = open(&backend).await;
        let began = backend.now();
        // The other replicas do not exist.
        shard.apply_metadata(metadata.0.view()).await.unwrap();
        let took = backend.now().since(began);
        assert!((5_000..5_200).contains(&took.as_millis()), "{took:?}");
        assert!(shard.partition(topic.partitions[0].raft_group).is_ok());
        let began = backend.now();
        shard.apply_metadata(metadata.0.view()).await.unwrap();
        assert!(backend.now().since(began) < Duration::from_millis(10), "it is not new any more");
    });
}
