//! Tests of full and slow disks, and of journal space that a stalled partition could pin.

use crate::replicas::cluster::{Cluster, NODES};
use crate::replicas::some;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::batch::Batches;
use flumen_model::{Code, Offset};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn a_follower_with_a_full_disk_stops_growing_leaves_the_isr_and_catches_up_later() {
    some(20, |cluster| async move {
        let wants_all = [("min.insync.replicas", "3")];
        let strict = cluster.create_topic_with("strict", 1, &wants_all).await;
        let topic = cluster.create_topic("orders", 1).await;
        cluster.network.stop_dropping();
        let leader = cluster.leader(&strict, 0).await;
        let other = cluster.leader(&topic, 0).await;
        let full = (0..NODES).find(|node| *node != leader && *node != other).unwrap();
        cluster.sleep(2000, 2001).await;
        assert_eq!(cluster.append(&strict, leader).await, Ok(()));
        let disk = cluster.nodes[full].machine.world().clone();
        disk.set_free_space(Some(1 << 20));
        cluster.sleep(2000, 2001).await;
        let shard = cluster.network.shard(full).unwrap();
        let log = shard.log().raft_group(topic.partitions[0].raft_group).unwrap();
        let end = log.high_watermark();
        let files = shard.log().journal().live_files();
        let producers = cluster.produce_large(&topic, 3, 5_000);
        assert_eq!(cluster.append(&strict, leader).await, Err(Code::Timeout), "two disks are not three");
        cluster.sleep(5000, 5001).await;
        let next = cluster.producer(strict.partitions[0].raft_group, 98, 0);
        assert_eq!(next.append(leader, 0).await, Err(Code::NotEnoughReplicas), "it is not in the ISR");
        assert_eq!(log.segments().unwrap().stored_bytes(), 0);
        assert!(
            log.high_watermark() == end && shard.log().journal().live_files() <= files + 1,
            "it has grown"
        );
        disk.set_free_space(None);
        cluster.sleep(3000, 3001).await;
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
        assert_eq!(cluster.append(&strict, leader).await, Ok(()));
    });
}

/// A topic with one committed record, its leader and its followers.
async fn topic_with_a_record(cluster: &Cluster) -> (Arc<Topic>, usize, [usize; 2]) {
    let topic = cluster.create_topic("orders", 1).await;
    cluster.network.stop_dropping();
    cluster.sleep(2000, 2001).await;
    let leader = cluster.leader(&topic, 0).await;
    assert_eq!(cluster.append(&topic, leader).await, Ok(()));
    (topic, leader, [(leader + 1) % NODES, (leader + 2) % NODES])
}

/// Sets the free space of these nodes, and waits for their next check.
async fn set_free_space(cluster: &Cluster, nodes: &[usize], bytes: Option<u64>) {
    for node in nodes {
        cluster.nodes[*node].machine.world().set_free_space(bytes);
    }
    cluster.sleep(2000, 2001).await;
}

/// Like [`topic_with_a_record`], with a second committed record that the full first follower has refused.
async fn topic_with_a_full_follower(cluster: &Cluster) -> (Arc<Topic>, usize, [usize; 2]) {
    let (topic, leader, followers) = topic_with_a_record(cluster).await;
    set_free_space(cluster, &followers[..1], Some(1 << 20)).await;
    assert_eq!(cluster.append(&topic, leader).await, Ok(()));
    (topic, leader, followers)
}

async fn can_trim(cluster: &Cluster, topic: &Topic) -> bool {
    timeout(&cluster.rng.0, Duration::from_secs(20), cluster.trim(topic, Offset(1))).await.is_ok()
}

#[test]
fn a_full_majority_commits_the_pending_batches_and_refuses_new_ones_until_it_has_space() {
    some(20, |cluster| async move {
        let (topic, leader, followers) = topic_with_a_record(&cluster).await;
        let append = || timeout(&cluster.rng.0, Duration::from_secs(10), cluster.append(&topic, leader));
        set_free_space(&cluster, &followers, Some(1 << 20)).await;
        // An idle leader may not know of the full disks yet.
        assert!(append().await.is_ok(), "an uncommitted batch blocks all later commands and markers");
        assert_eq!(append().await, Ok(Err(Code::NotEnoughReplicas)));
        assert!(can_trim(&cluster, &topic).await);
        set_free_space(&cluster, &followers[..1], None).await;
        assert_eq!(append().await, Ok(Ok(())));
    });
}

#[test]
fn a_full_follower_catches_up_for_a_trim_once_the_quorum_needs_it() {
    some(20, |cluster| async move {
        let (topic, _, [_, healthy]) = topic_with_a_full_follower(&cluster).await;
        cluster.kill(healthy, false);
        assert!(can_trim(&cluster, &topic).await);
    });
}

#[test]
fn a_full_follower_applies_a_trim_that_follows_a_refused_batch() {
    some(20, |cluster| async move {
        let (topic, _, [full, _]) = topic_with_a_full_follower(&cluster).await;
        assert!(can_trim(&cluster, &topic).await);
        cluster.sleep(5000, 5001).await;
        let shard = cluster.network.shard(full).unwrap();
        let log = shard.log().raft_group(topic.partitions[0].raft_group).unwrap();
        assert_eq!(log.log_start(), Offset(1));
    });
}

#[test]
fn a_full_follower_that_is_far_behind_joins_the_quorum_without_using_space() {
    some(20, |cluster| async move {
        let (topic, leader, [full, healthy]) = topic_with_a_full_follower(&cluster).await;
        for _ in 0..50 {
            assert_eq!(cluster.append_large(&topic, leader, 30_000).await, Ok(()));
        }
        set_free_space(&cluster, &[full], Some(1 << 18)).await;
        cluster.kill(healthy, false);
        assert!(can_trim(&cluster, &topic).await);
    });
}

#[test]
fn a_full_follower_accepts_the_batches_that_a_new_leader_has_inherited() {
    some(20, |cluster| async move {
        let (topic, leader, [_, healthy]) = topic_with_a_full_follower(&cluster).await;
        cluster.kill(healthy, false);
        cluster.kill(leader, false);
        cluster.boot(leader);
        cluster.wait_started(leader).await;
        assert!(can_trim(&cluster, &topic).await);
    });
}

#[test]
fn a_full_follower_keeps_half_of_its_free_space() {
    some(20, |cluster| async move {
        let (topic, _, [full, healthy]) = topic_with_a_full_follower(&cluster).await;
        set_free_space(&cluster, &[full], Some(1 << 18)).await;
        cluster.kill(healthy, false);
        assert!(!can_trim(&cluster, &topic).await);
    });
}

#[test]
fn a_partition_without_a_quorum_does_not_pin_the_shared_journal() {
    some(50, |cluster| async move {
        let quiet = cluster.create_topic("quiet", 1).await;
        let busy = cluster.create_topic_with("busy", 1, &[("segment.bytes", "1048576")]).await;
        for _ in 0..3 {
            cluster.append_many(&quiet, 1, 100).await;
        }
        // The last batch is acknowledged, but the followers do not know that yet.
        cluster.network.silence(Some(quiet.partitions[0].raft_group));
        let flood = cluster.produce_large(&busy, 3, 100_000);
        let freed = |node: usize| cluster.network.shard(node).unwrap().log().stats().files_freed;
        let began = cluster.now();
        while (0..NODES).any(|node| freed(node) < 16) {
            cluster.rng.0.sleep(Duration::from_millis(100)).await;
            assert!(cluster.now().since(began) < Duration::from_secs(120), "the journal files are not freed");
        }
        // The uncommitted entries must survive a power loss on all nodes.
        for node in 0..NODES {
            cluster.kill(node, true);
        }
        cluster.network.silence(None);
        for node in 0..NODES {
            cluster.boot(node);
            cluster.wait_started(node).await;
        }
        let log = cluster.equal_log(quiet.partitions[0].raft_group).await;
        assert!(Batches::new(&log).count() >= 3, "what was acked is lost");
        let written = flood.finish().await;
        cluster.verify(&busy, &written).await;
    });
}

#[test]
fn a_node_recovers_from_its_own_disk_without_a_quorum() {
    some(10, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let producers = cluster.produce(&topic, 2);
        for _ in 0..3 {
            cluster.sleep(0, 1000).await;
            let (node, with_power) = cluster.rng.draw(|rng| (rng as usize % NODES, rng / 8 % 2 == 0));
            cluster.kill(node, with_power);
            cluster.boot(node);
        }
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
    });
}

#[test]
fn a_leader_transfers_leadership_after_repeated_slow_writes_but_not_after_one() {
    some(10, |cluster| async move {
        let topic = cluster.create_topic("orders", 1).await;
        let producers = cluster.produce(&topic, 2);
        let leader = cluster.leader(&topic, 0).await;
        let disk = cluster.nodes[leader].machine.world();
        let shard = cluster.network.shard(leader).unwrap();
        let partition = shard.partition(topic.partitions[0].raft_group).unwrap();
        disk.hang_disk(Duration::from_secs(1));
        cluster.sleep(6_000, 6_001).await;
        assert!(partition.is_serving());
        for _ in 0..10 {
            disk.hang_disk(Duration::from_millis(495));
            cluster.sleep(499, 500).await;
        }
        assert!(!partition.is_serving(), "its producers still wait half a second for each ack");
        let written = producers.finish().await;
        cluster.verify(&topic, &written).await;
    });
}
