//! Tests of the replicated state machines: a node that was offline installs a snapshot of the whole state.

use crate::replicas::cluster::{Cluster, NODES};
use crate::replicas::some;
use flumen_engine::metadata::{AlterTopic, Command};
use flumen_engine::offsets::{self, Bounds, Commit, Entry, SubscriptionName};
use flumen_engine::{Feature, Level};
use flumen_io::IoBackend;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Offset, PartitionNumber, RaftGroupId, UnixMillis};
use std::time::Duration;

/// The size of a Raft group's cache of committed commands.
const KEPT_BYTES: usize = 1 << 20;

/// Commits offsets with large metadata.
async fn commit_positions(cluster: &Cluster, number: u32) {
    let entry = |partition| Entry {
        topic: flumen_model::TopicId(uuid::Uuid::from_u128(9)),
        partition: PartitionNumber(partition),
        offset: Offset(u64::from(number)),
        leader_epoch: -1,
        metadata: "m".repeat(4000).into(),
    };
    let commit = offsets::Command::Commit(Commit {
        subscription: SubscriptionName::new("readers").unwrap(),
        time: UnixMillis(1),
        bounds: Bounds { subscriptions_max: 10, state_bytes_max: 1 << 30 },
        entries: (0..50).map(entry).collect(),
    });
    loop {
        for shard in cluster.network.shards() {
            let coordinator = shard.group_coordinator().unwrap();
            if coordinator.offsets.is_serving() && coordinator.commit(&commit).await.is_ok() {
                return;
            }
        }
        cluster.rng.0.sleep(Duration::from_millis(5)).await;
    }
}

/// Each node's snapshots of the metadata and the committed offsets.
fn states(cluster: &Cluster) -> Vec<(bytes::Bytes, bytes::Bytes)> {
    let of = |shard: &std::rc::Rc<_>| {
        let shard: &std::rc::Rc<flumen_engine::Shard<_>> = shard;
        let controller = shard.controller().unwrap();
        let coordinator = shard.group_coordinator().unwrap();
        (
            controller.metadata.with(|state| state.snapshot()),
            coordinator.offsets.with(|state| state.snapshot()),
        )
    };
    cluster.network.shards().iter().map(of).collect()
}

#[test]
fn a_node_that_missed_metadata_and_offsets_gets_both_by_snapshot() {
    some(50, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let offline = cluster.rng.draw(|rng| rng as usize % NODES);
        cluster.network.cut(offline, true, true);
        let text = format!("0:1{}", ",0:1".repeat(240));
        for number in 0..KEPT_BYTES / text.len() + 50 {
            let value = format!("{text},0:{number}");
            let set = [("leader.replication.throttled.replicas", value.as_str())];
            let set = TopicSettings::default().altered(set).unwrap();
            let alter =
                |_| Command::AlterTopic(AlterTopic { topic: topic.id, set: set.clone(), unset: Vec::new() });
            cluster.command(alter).await;
        }
        for number in 0..(KEPT_BYTES / (50 * 4000) + 2) as u32 {
            commit_positions(&cluster, number).await;
        }
        let late = cluster.create_topic("late", 3).await;
        // It may crash during the install, and must recover either the old or the new state.
        cluster.network.heal();
        cluster.sleep(0, 300).await;
        cluster.kill(offline, true);
        cluster.boot(offline);
        cluster.wait_started(offline).await;
        let producers = cluster.produce(&late, 1);
        cluster.sleep(1000, 2000).await;
        let written = producers.finish().await;
        cluster.verify(&late, &written).await;
        for _ in 0..1000 {
            let states = states(&cluster);
            if states.iter().all(|state| *state == states[0]) {
                return;
            }
            cluster.sleep(10, 11).await;
        }
        panic!("the nodes' states differ");
    });
}

#[test]
fn a_topic_deleted_before_it_has_a_leader_does_not_delay_newer_metadata() {
    some(10, |cluster| async move {
        let first = cluster.create_topic("first", 1).await;
        let next = RaftGroupId(first.partitions[0].raft_group.0 + 1);
        cluster.network.silence(Some(next));
        let doomed = cluster.create_topic("doomed", 1).await;
        assert_eq!(doomed.partitions[0].raft_group, next);
        cluster.sleep(50, 200).await;
        cluster.command(|_| Command::DeleteTopic { topic: doomed.id }).await;
        cluster.create_topic("last", 1).await;
        let began = cluster.now();
        while !cluster.network.shards().iter().all(|shard| shard.view().topic("last").is_some()) {
            cluster.sleep(5, 6).await;
        }
        let took = cluster.now().since(began);
        assert!(took < Duration::from_secs(2), "{took:?}");
    });
}

#[test]
fn a_majority_enables_the_oldest_level_before_its_first_change() {
    some(5, |cluster| async move {
        let features = |node| cluster.network.shard(node).unwrap().controller().unwrap().view().features();
        assert!((0..NODES).all(|node| !Level::OLDEST.is_in(features(node))));
        cluster.kill(2, false);
        cluster.create_topic_with("jobs", 1, &[("queue", "true")]).await;
        cluster.boot(2);
        cluster.sleep(3_000, 3_001).await;
        for node in 0..NODES {
            assert_eq!(features(node), Feature::Cluster.bit() | Level::OLDEST.features());
            assert!(cluster.network.shard(node).unwrap().log().has_term_ids());
        }
    });
}
