//! Replicas that miss tombstones: after an outage, in a reassignment, a repair and a forced recovery.

use super::{KEYS, TOPIC, Table, replay};
use crate::cluster::each;
use crate::cluster::nodes::ms;
use flumen_io::IoBackend;
use flumen_io::mem::DiskTrigger;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress};

impl Table {
    /// Starts a node that fetches about one chunk in a second.
    fn start_slowly(&self, node: usize) {
        self.nodes.start_with(node, |config| config.limits.catch_up_bytes_per_second = 250_000);
    }

    /// Flips a bit in the partition's first segment on a node.
    fn corrupt(&self, node: usize, position: u64) {
        let disk = self.nodes.machine(node).world();
        let files = disk.files().into_iter().map(|(path, _)| path);
        let first =
            files.filter(|path| path.to_string_lossy().contains("/t/") && path.extension().unwrap() == "log");
        disk.corrupt(first.min().unwrap(), position, 1).unwrap();
    }
}

#[test]
fn a_replica_that_was_offline_until_the_tombstones_were_gone_serves_no_deleted_key() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.backend.sleep(ms(1_000)).await;
        nodes.kill(1);
        table.delete_and_compact(0).await;
        nodes.start(1);
        nodes.wait_ready().await;
        nodes.run_operation(nodes.reassignment_of(TOPIC, &[2]).await).await;
        assert_eq!(replay(table.consume().await), table.keys_at(table.end()));
    });
}

#[test]
fn power_losses_while_older_segments_are_replaced_leave_the_right_keys() {
    each(2, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.kill(1);
        table.delete_and_compact(0).await;
        let mut interruptions = 0;
        while interruptions == 0 || table.assert_consistent(1).await.has_holes && interruptions < 4 {
            interruptions += 1;
            nodes.start(1);
            let changes = 1 + nodes.backend.entropy() % 12;
            nodes.cut_power_at(1, DiskTrigger { path: "/t/".into(), changes, polls: changes % 5 }).await;
        }
        nodes.start(1);
        nodes.backend.sleep(ms(5_000)).await;
        table.kill_and_assert_complete(1).await;
    });
}

#[test]
fn a_slow_backfill_ends_although_its_sources_keep_removing_tombstones_and_fail() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.kill(1);
        table.delete_and_compact(0).await;
        table.start_slowly(1);
        for round in 0..60 {
            table.churn().await;
            if round == 8 {
                nodes.kill(0);
            }
        }
        table.kill_and_assert_complete(1).await;
    });
}

#[test]
fn a_new_replica_has_no_key_whose_tombstone_was_removed_between_two_of_its_chunks() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[("max.compaction.lag.ms", "3000")]).await;
        nodes.start_with(3, |config| config.limits.catch_up_bytes_per_second = 100_000);
        nodes.wait_ready().await;
        nodes.run_operation(AdminOperation::Look).await;
        nodes.backend.sleep(ms(5_000)).await;
        // The first chunk still has these keys, and their tombstones are gone before the last one.
        table.delete([0, 6]).await;
        table.put(KEYS - 1..KEYS).await;
        nodes.admin_operation(nodes.reassignment_of(TOPIC, &[4]).await).await.unwrap();
        for _ in 0..60 {
            if nodes.admin_operation(AdminOperation::Look).await.unwrap() == ReassignmentProgress::default() {
                break;
            }
            nodes.backend.sleep(ms(1_000)).await;
        }
        assert_eq!(nodes.replica_nodes(TOPIC).await, [4]);
        assert_eq!(replay(table.consume().await), table.keys_at(table.end()));
    });
}

#[test]
fn a_corrupt_segment_is_repaired_from_replicas_that_have_compacted_it_since() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.backend.sleep(ms(2_000)).await;
        nodes.kill(1);
        table.corrupt(1, 100_000);
        // Few enough that the replica catches up from the leader's memory.
        table.delete([0, 9, 20, 50]).await;
        table.put(1..2).await;
        nodes.backend.sleep(ms(4_000)).await;
        assert!(table.consume().await.iter().all(|(_, version)| version.is_some()));
        nodes.start(1);
        nodes.backend.sleep(ms(8_000)).await;
        table.kill_and_assert_complete(1).await;
    });
}

#[test]
fn two_replicas_that_are_corrupt_in_one_segment_repair_each_other() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        table.delete_and_compact(0).await;
        (0..3).for_each(|node| nodes.kill(node));
        for (node, position) in [(0, 10_000), (1, 340_000)] {
            table.corrupt(node, position);
            nodes.start(node);
        }
        nodes.backend.sleep(ms(12_000)).await;
        table.kill_and_assert_complete(0).await;
        table.kill_and_assert_complete(1).await;
    });
}

#[test]
fn forced_recovery_of_a_partly_backfilled_replica_reports_the_loss_and_keeps_all_other_keys() {
    each(1, |nodes| async move {
        let table = Table::create(&nodes, &[]).await;
        nodes.backend.sleep(ms(500)).await;
        nodes.kill(0);
        table.delete_and_compact(0).await;
        nodes.start_with(0, |config| config.limits.catch_up_bytes_per_second = 100_000);
        nodes.backend.sleep(ms(5_000)).await;
        table.delete([1]).await;
        table.put(2..3).await;
        nodes.backend.sleep(ms(200)).await;
        (1..3).for_each(|node| nodes.lose_power(node));
        let losses = nodes.recover(&[2, 3], true).await.unwrap();
        assert!(losses.iter().any(|loss| loss.topic == TOPIC && loss.records_missing > 0), "{losses:?}");
        nodes.within.set(ms(60_000));
        let mut served = replay(table.consume().await);
        let mut expected = table.keys_at(table.end());
        for keys in [&mut served, &mut expected] {
            keys.retain(|key, _| key % 6 != 0 && *key < KEYS - 30);
        }
        assert_eq!(served, expected);
    });
}
