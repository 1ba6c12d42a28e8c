//! A copy counts only if it is there, and a corrupt sole replica has a way out of a reassignment. So has a
//! full disk.

mod while_running;

use super::nodes::{Nodes, ms};
use super::{each, each_unstarted};
use flumen_io::IoBackend;
use flumen_model::PartitionNumber;
use flumen_model::cluster::AdminOperation;
use flumen_wire::node::PreviewRetentionRequest;
use flumen_wire::{AlterTopicRequest, MetadataRequest};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

const RECORDS: usize = 100;
/// Each start begins a journal file, and the ring has eight.
const RESTARTS_TO_CHECKPOINT: usize = 9;
/// A position in a batch whose bytes are only in the segment.
const CORRUPT_BYTE: u64 = 400_000;
/// The first batches of a segment go through the journal, while its file is being created.
const JOURNALED_BYTE: u64 = 90_000;

impl Nodes {
    /// Creates the topic `t` on some nodes, and stops node 3. Returns its second segment file, which a start does
    /// not read. No scrub will find a fault in it.
    async fn stop_with_closed_segment(&self, replicas: &[u32]) -> PathBuf {
        self.stop_with_segment(replicas, RESTARTS_TO_CHECKPOINT).await
    }

    async fn stop_with_segment(&self, replicas: &[u32], restarts: usize) -> PathBuf {
        self.within.set(ms(20_000));
        self.configure(None, "limits.scrub_interval_ms", "0").await.unwrap();
        self.create("t", 1, replicas.len() as i16).await;
        self.run_operation(self.reassignment_of("t", replicas).await).await;
        for _ in 0..RECORDS {
            self.produce("t", 0, &"x".repeat(20_000)).await;
        }
        for _ in 0..restarts {
            self.stop(2).await;
            self.start(2);
            self.wait_ready().await;
            self.backend.sleep(ms(1_000)).await;
        }
        self.backend.sleep(ms(2_000)).await;
        self.stop(2).await;
        let mut files = Vec::from_iter(self.machine(2).world().files().into_iter().map(|(path, _)| path));
        files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        files.sort();
        files.swap_remove(1)
    }

    async fn repair_third_node(&self) -> u64 {
        self.stop(2).await;
        let config = self.config(2);
        let result = Arc::new(OnceLock::new());
        let shared = result.clone();
        let main = move |backend| async move {
            let repair = flumen_simulated_node::repair(
                &backend,
                &config.data,
                &config.limits,
                "t",
                PartitionNumber(0),
            );
            let _ = shared.set(repair.await);
        };
        self.machine(2).start(|_| vec![main]).ended().await;
        self.start(2);
        self.wait_ready().await;
        result.get().unwrap().clone().unwrap().iter().map(|(from, to)| to.0 - from.0).sum()
    }

    async fn corrupt_replicas_on(&self, node: usize) -> usize {
        self.report(node).await.shards.iter().map(|shard| shard.partitions_corrupt).sum()
    }
}

#[test]
fn a_replica_with_a_deleted_short_or_corrupt_file_is_repaired_before_it_becomes_the_only_one() {
    for fault in 0..3 {
        each(1, move |nodes| async move {
            let file = nodes.stop_with_closed_segment(&[1, 2, 3]).await;
            let disk = nodes.machine(2).world();
            match fault {
                0 => disk.erase(&file),
                1 => disk.cut(&file, 8192),
                _ => disk.corrupt(&file, CORRUPT_BYTE, 1),
            }
            .unwrap();
            nodes.start(2);
            nodes.wait_ready().await;
            nodes.run_operation(nodes.reassignment_of("t", &[3]).await).await;
            assert_eq!((nodes.replica_nodes("t").await, nodes.count("t").await), (vec![3], RECORDS));
        });
    }
}

#[test]
fn a_cancellation_does_not_wait_for_the_verification() {
    each(1, |nodes| async move {
        nodes.stop_with_closed_segment(&[1, 2, 3]).await;
        nodes.start(2);
        nodes.wait_ready().await;
        nodes.throttle(1, Some("40000")).await;
        nodes.admin_operation(nodes.reassignment_of("t", &[1]).await).await.unwrap();
        nodes.backend.sleep(ms(10_000)).await;
        assert_eq!(nodes.admin_operation(AdminOperation::Look).await.unwrap().moving.len(), 1);
        let began = nodes.backend.now();
        nodes.run_operation(nodes.reassignment_of("t", &[]).await).await;
        assert!(nodes.backend.now().since(began) < ms(10_000));
        assert_eq!(nodes.replica_nodes("t").await, [1, 2, 3]);
    });
}

#[test]
fn a_sole_replica_without_a_file_counts_as_corrupt_until_its_repair() {
    each(1, |nodes| async move {
        let file = nodes.stop_with_closed_segment(&[3]).await;
        nodes.machine(2).world().erase(&file).unwrap();
        nodes.start(2);
        nodes.wait_ready().await;
        nodes.backend.sleep(ms(1_000)).await;
        assert_eq!(nodes.corrupt_replicas_on(2).await, 1);
        let lost = nodes.repair_third_node().await as usize;
        nodes.backend.sleep(ms(1_000)).await;
        assert_eq!((nodes.corrupt_replicas_on(2).await, nodes.count("t").await), (0, RECORDS - lost));
    });
}

#[test]
fn a_sole_replica_without_its_folder_can_be_repaired() {
    each(1, |nodes| async move {
        let file = nodes.stop_with_closed_segment(&[3]).await;
        nodes.machine(2).world().erase(file.parent().unwrap()).unwrap();
        nodes.start(2);
        nodes.wait_ready().await;
        let lost = nodes.repair_third_node().await as usize;
        nodes.produce("t", 0, "v").await;
        assert_eq!((nodes.corrupt_replicas_on(2).await, nodes.count("t").await), (0, RECORDS + 1 - lost));
    });
}

#[test]
fn a_running_node_notices_a_deleted_file() {
    each(1, |nodes| async move {
        let file = nodes.stop_with_closed_segment(&[3]).await;
        nodes.start(2);
        nodes.wait_ready().await;
        nodes.backend.sleep(ms(1_000)).await;
        nodes.machine(2).world().erase(&file).unwrap();
        nodes.backend.sleep(ms(7_000)).await;
        assert_eq!(nodes.corrupt_replicas_on(2).await, 1);
    });
}

#[test]
fn a_sole_replica_that_came_after_a_snapshot_of_its_node_can_be_recovered() {
    each(1, |nodes| async move {
        nodes.within.set(ms(20_000));
        nodes.create_filled("t", 1, 2).await;
        nodes.run_operation(nodes.reassignment_of("t", &[1]).await).await;
        nodes.stop(2).await;
        let snapshot = nodes.machine(2).world().copy();
        nodes.start(2);
        nodes.wait_ready().await;
        nodes.run_operation(nodes.reassignment_of("t", &[3]).await).await;
        nodes.backend.sleep(ms(2_000)).await;
        nodes.kill(2);
        nodes.start_on_copy(2, &snapshot);
        assert!(nodes.final_error(2).await.contains("is an old copy"));
        nodes.machine(2).world().erase(nodes.config(2).data.join("old-copy")).unwrap();
        nodes.start(2);
        nodes.wait_ready().await;
        nodes.backend.sleep(ms(5_000)).await;
        assert_eq!(nodes.recover(&[], true).await.unwrap().len(), 1);
        nodes.produce("t", 0, "v").await;
    });
}

#[test]
fn a_reassignment_of_a_corrupt_sole_replica_ends_by_a_repair_or_a_cancellation() {
    // Without a checkpoint, the start finds the corruption, and the replica never leads.
    let cold = RESTARTS_TO_CHECKPOINT;
    let cases = [(false, false, cold), (true, false, cold), (true, true, cold), (false, false, 0)];
    for (is_cancelled, is_restarted, restarts) in cases {
        each(1, move |nodes| async move {
            let file = nodes.stop_with_segment(&[3], restarts).await;
            nodes.machine(2).world().corrupt(&file, CORRUPT_BYTE, 1).unwrap();
            nodes.start(2);
            nodes.wait_ready().await;
            nodes.admin_operation(nodes.reassignment_of("t", &[1]).await).await.unwrap();
            nodes.wait_blocked_by("flumen repair").await;
            if is_restarted {
                nodes.stop(2).await;
                nodes.start(2);
                nodes.wait_ready().await;
                nodes.backend.sleep(ms(2_000)).await;
            }
            assert_eq!(nodes.recover(&[], false).await.unwrap(), []);
            if is_cancelled {
                nodes.run_operation(nodes.reassignment_of("t", &[]).await).await;
            }
            let lost = nodes.repair_third_node().await as usize;
            nodes.run_operation(AdminOperation::Look).await;
            nodes.produce("t", 0, "v").await;
            assert!((1..10).contains(&lost), "{lost}");
            assert_eq!(nodes.count("t").await, RECORDS + 1 - lost);
            assert_eq!(nodes.replica_nodes("t").await, [if is_cancelled { 3 } else { 1 }]);
        });
    }
}

#[test]
fn a_corrupt_sole_replica_whose_records_are_still_in_the_journal_moves_whole() {
    each(1, |nodes| async move {
        let file = nodes.stop_with_segment(&[3], 0).await;
        nodes.machine(2).world().corrupt(&file, JOURNALED_BYTE, 1).unwrap();
        nodes.start(2);
        nodes.wait_ready().await;
        nodes.run_operation(nodes.reassignment_of("t", &[1]).await).await;
        assert_eq!((nodes.replica_nodes("t").await, nodes.count("t").await), (vec![1], RECORDS));
    });
}

#[test]
fn quick_restarts_on_a_full_disk_use_the_reserve() {
    each_unstarted(1, |nodes| async move {
        let start = async || {
            nodes.start_with(0, |config| {
                config.cluster = None;
                config.limits.disk_reserve_bytes = 32 << 20;
            });
            nodes.wait_ready().await;
        };
        start().await;
        nodes.create_filled("t", 1, 3).await;
        nodes.backend.sleep(ms(2_000)).await;
        let disk = nodes.machine(0).world();
        disk.set_space_limit(Some(disk.files().iter().map(|(_, bytes)| bytes).sum()));
        for _ in 0..12 {
            nodes.kill(0);
            start().await;
        }
        assert_eq!(nodes.count("t").await, 3);
    });
}

#[test]
fn the_preview_of_retention_bytes_names_what_retention_then_deletes() {
    each(1, |nodes| async move {
        nodes.create_filled("t", 3, RECORDS).await;
        nodes.backend.sleep(ms(2_000)).await;
        let metadata = nodes.call_with_retry(&MetadataRequest { topics: vec!["t".into()] }).await.unwrap();
        let raft_groups = vec![metadata.topics[0].partitions[0].group];
        let request = PreviewRetentionRequest { raft_groups, retention_bytes: 700_000 };
        let start = nodes.call_native(&request).await.unwrap().partitions[0].1;
        let settings = vec![("retention.bytes".into(), "700000".into())];
        nodes.call_with_retry(&AlterTopicRequest { name: "t".into(), settings }).await.unwrap();
        nodes.backend.sleep(ms(20_000)).await;
        let leader = nodes.partition_leaders("t").await[0].0;
        let report = nodes.report(leader).await;
        let partition = report.shards.iter().flat_map(|shard| &shard.partitions).next().unwrap();
        assert!(start.0 > 0);
        assert_eq!(partition.log_start, start);
    });
}
