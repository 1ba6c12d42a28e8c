//! Tests of bit rot on one disk: other replicas serve the records and repair the corrupt copy.

use crate::replicas::cluster::{Cluster, NODES};
use crate::replicas::some;
use flumen_engine::ReadFrom;
use flumen_engine::metadata::Topic;
use flumen_io::local::timeout;
use flumen_io::mem::MemBackend;
use flumen_log::RaftGroupLog;
use flumen_model::batch::Batches;
use flumen_model::{Code, Offset};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// After corruption is found, readers get all records, and the replica is repaired, within these times.
const SERVED_WITHIN: Duration = Duration::from_secs(3);
const REPAIRED_WITHIN: Duration = Duration::from_secs(5);

/// A topic with a few segments on every disk.
async fn stored(cluster: &Cluster) -> Arc<Topic> {
    let topic = cluster.create_topic_with("orders", 1, &[("segment.bytes", "1048576")]).await;
    for _ in 0..40 {
        cluster.append_many(&topic, 3, 20_000).await;
    }
    // A replica that fell far behind may need a backfill first.
    cluster.equal_log(topic.partitions[0].raft_group).await;
    topic
}

fn log_on(cluster: &Cluster, topic: &Topic, node: usize) -> Rc<RaftGroupLog<MemBackend>> {
    cluster.network.shard(node).unwrap().log().raft_group(topic.partitions[0].raft_group).unwrap()
}

/// Flips bits in a node's segments, and evicts its cache.
async fn corrupt(cluster: &Cluster, topic: &Topic, node: usize) {
    corrupt_within(cluster, topic, node, 0..u64::MAX).await;
}

async fn corrupt_within(cluster: &Cluster, topic: &Topic, node: usize, positions: std::ops::Range<u64>) {
    let log = log_on(cluster, topic, node);
    let shard = cluster.network.shard(node).unwrap();
    shard.log().checkpoint(&log, &*shard).await.unwrap();
    let disk = cluster.nodes[node].machine.world();
    let files: Vec<_> = disk
        .files()
        .into_iter()
        .filter(|(path, bytes)| path.to_string_lossy().ends_with(".log") && *bytes > positions.start)
        .collect();
    assert!(files.len() > 1, "{files:?}");
    for _ in 0..3 {
        let (path, bytes) = &files[cluster.rng.draw(|rng| rng as usize % files.len())];
        let span = positions.end.min(*bytes) - positions.start;
        disk.corrupt(path, positions.start + cluster.rng.draw(|rng| rng % span), 1).unwrap();
    }
    log.segments().unwrap().evict(usize::MAX);
}

/// Reads everything from the start, from any node that serves it.
async fn read_all(cluster: &Cluster, topic: &Topic, end: Offset) {
    let raft_group = topic.partitions[0].raft_group;
    let mut next = Offset(0);
    while next < end {
        for shard in cluster.network.shards() {
            let Ok(partition) = shard.partition(raft_group) else { continue };
            let runs = shard.read(&partition, next, 100_000, ReadFrom::Leader).await.unwrap_or_default();
            let last = runs.last().and_then(|run| Batches::new(run).last().map(|batch| batch.next_offset()));
            next = last.unwrap_or(next);
        }
        cluster.sleep(1, 2).await;
    }
}

async fn await_repair(cluster: &Cluster, topic: &Topic, node: usize) {
    let log = log_on(cluster, topic, node);
    let repaired = async {
        while !log.is_complete() {
            cluster.sleep(1, 10).await;
        }
    };
    assert!(timeout(&cluster.rng.0, REPAIRED_WITHIN, repaired).await.is_ok(), "it is still corrupt");
}

#[test]
fn a_leader_with_corrupt_records_transfers_leadership_and_is_repaired() {
    some(5, |cluster| async move {
        let topic = stored(&cluster).await;
        let leader = cluster.leader(&topic, 0).await;
        let end = log_on(&cluster, &topic, leader).high_watermark();
        corrupt(&cluster, &topic, leader).await;
        let all = read_all(&cluster, &topic, end);
        let read = timeout(&cluster.rng.0, SERVED_WITHIN, all).await;
        assert!(read.is_ok(), "no node serves records that two disks have");
        await_repair(&cluster, &topic, leader).await;
        // A replica stops leading at the first corruption, and does not discover it in other segments.
        for _ in 0..3 {
            cluster.force_leader(&topic, leader).await;
            read_all(&cluster, &topic, end).await;
            await_repair(&cluster, &topic, leader).await;
        }
        let log = cluster.equal_log(topic.partitions[0].raft_group).await;
        assert_eq!(Batches::new(&log).count(), 40);
    });
}

#[test]
fn a_replica_with_corrupt_records_does_not_lead_while_another_can() {
    some(5, |cluster| async move {
        let topic = stored(&cluster).await;
        let raft_group = topic.partitions[0].raft_group;
        let corrupt_node = cluster.leader(&topic, 0).await;
        let end = log_on(&cluster, &topic, corrupt_node).high_watermark();
        cluster.network.hold_records(true);
        corrupt(&cluster, &topic, corrupt_node).await;
        read_all(&cluster, &topic, end).await;
        if log_on(&cluster, &topic, corrupt_node).is_complete() {
            // The flipped bits were not in a record.
            return;
        }
        // Isolate the next leader too. One of the two remaining replicas is corrupt.
        let next = cluster.leader_but(&topic, 0, corrupt_node).await;
        cluster.network.cut(next, true, true);
        let shard = cluster.network.shard(corrupt_node).unwrap();
        let third = (0..NODES).find(|node| ![next, corrupt_node].contains(node)).unwrap();
        let third = cluster.network.shard(third).unwrap();
        let began = cluster.now();
        while !third.partition(raft_group).unwrap().is_serving() {
            assert!(
                !shard.partition(raft_group).unwrap().is_serving(),
                "it leads, but cannot serve all records"
            );
            assert!(cluster.now().since(began) < Duration::from_secs(4), "there is no leader");
            cluster.sleep(1, 2).await;
        }
        cluster.network.heal();
        cluster.network.hold_records(false);
        await_repair(&cluster, &topic, corrupt_node).await;
    });
}

#[test]
fn replicas_that_are_corrupt_in_different_places_repair_each_other() {
    some(10, |cluster| async move {
        let topic = stored(&cluster).await;
        let end = log_on(&cluster, &topic, 0).high_watermark();
        for node in 0..NODES {
            // A flipped bit costs every batch in its chunk, and each batch needs one intact copy.
            let start = node as u64 * (320 << 10);
            corrupt_within(&cluster, &topic, node, start..start + (320 << 10)).await;
        }
        let all = read_all(&cluster, &topic, end);
        assert!(timeout(&cluster.rng.0, Duration::from_secs(20), all).await.is_ok(), "some record is lost");
        for node in 0..NODES {
            await_repair(&cluster, &topic, node).await;
        }
    });
}

#[test]
fn the_scrubber_finds_and_repairs_unread_corruption_on_leaders_and_followers() {
    some(5, |cluster| async move {
        let topic = stored(&cluster).await;
        let node = cluster.rng.draw(|rng| rng as usize % NODES);
        corrupt(&cluster, &topic, node).await;
        let shard = cluster.network.shard(node).unwrap();
        shard.jobs().scrubber.start();
        cluster.sleep(8_000, 8_001).await;
        assert_eq!(Batches::new(&cluster.equal_log(topic.partitions[0].raft_group).await).count(), 40);
    });
}

#[test]
fn deleted_records_are_served_for_a_repair_in_place_but_never_as_a_compacted_chunk() {
    some(1, |cluster| async move {
        let topic = stored(&cluster).await;
        cluster.trim(&topic, Offset(6)).await;
        let shard = cluster.network.shard(cluster.leader(&topic, 0).await).unwrap();
        let raft_group = topic.partitions[0].raft_group;
        let end = Offset(9);
        assert_eq!(shard.jobs().record_source.records(raft_group, (Offset(0), end)).await.unwrap().end, end);
        let refused =
            shard.jobs().record_source.compacted_records(raft_group, (Offset(0), end)).await.unwrap_err();
        assert_eq!(refused.code, Code::OffsetOutOfRange);
        assert_eq!(
            shard
                .jobs()
                .record_source
                .compacted_records(raft_group, (Offset(6), end))
                .await
                .unwrap()
                .records
                .end,
            end
        );
    });
}
