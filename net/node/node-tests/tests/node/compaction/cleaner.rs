//! Tests of when the cleaner runs and what it removes, on one node.

use super::{EAGER, PASSES, Stored, keyed_batch};
use crate::common::{MemHost, NativeClient, config, log, run_node};
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_model::node::compaction_report::CompactionReport;
use flumen_model::node::limits::Limits;
use flumen_model::{Offset, PartitionNumber, RaftGroupId};
use flumen_node::NodeConfig;
use flumen_wire::node::{CompactRequest, DescribeCompactionRequest};
use flumen_wire::{DescribeRequest, TrimRequest};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

const DAY_MS: i64 = 24 * 3_600_000;

fn run_with<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    limits: Limits,
    script: impl FnOnce(MemHost, Rc<NativeClient>) -> F + Send + 'static,
) {
    let client = |backend: MemHost| async move {
        let client = NativeClient::connect_newest(&backend, 0).await;
        script(backend, client).await;
    };
    run_node(world, 1, 1, NodeConfig { limits, ..config(1) }, |machine| machine, client);
}

fn run<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    script: impl FnOnce(MemHost, Rc<NativeClient>) -> F + Send + 'static,
) {
    run_with(world, Limits::simulation(), script);
}

fn eager_with<'a>(more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    [&EAGER, more].concat()
}

/// The state of compaction on a topic's first partition.
async fn report(client: &NativeClient, topic: &str) -> CompactionReport {
    let request = DescribeCompactionRequest { topic: topic.into(), partitions: vec![PartitionNumber(0)] };
    client.call_node(&request).await.unwrap().replicas.remove(0).report
}

fn segment_files(world: &MemWorld) -> Vec<PathBuf> {
    let files = world.files().into_iter();
    files.filter(|(path, _)| path.extension().is_some_and(|one| one == "log")).map(|(path, _)| path).collect()
}

/// Produces batches of ten records over `keys` keys, and returns the newest record of each key.
async fn overwrite(
    (backend, client): (&MemHost, &NativeClient),
    partition: RaftGroupId,
    (batches, keys): (u64, u64),
    value_bytes: usize,
) -> Vec<Stored> {
    let mut newest = BTreeMap::new();
    for batch in 0..batches {
        let record =
            |at: u64| (format!("key-{}", (batch * 10 + at) * 7 % keys), format!("{batch:value_bytes$}"));
        let records: Vec<_> = (0..10).map(record).collect();
        let updates: Vec<_> =
            records.iter().map(|(key, value)| (key.as_str(), Some(value.as_str()))).collect();
        let base = client.produce_batch(partition, keyed_batch(backend.wall_ms(), &updates)).await.unwrap();
        newest.extend(
            (base.0..).zip(records).map(|(offset, (key, value))| (key.clone(), (offset, key, Some(value)))),
        );
    }
    let mut newest: Vec<_> = newest.into_values().collect();
    newest.sort();
    newest
}

#[test]
fn the_newest_records_remain_whatever_the_size_of_the_key_map() {
    for compaction_map_bytes in [128, 1 << 20] {
        let limits = Limits { compaction_map_bytes, ..Limits::simulation() };
        run_with(&MemWorld::new(), limits, |backend, client| async move {
            let partition =
                client.create_with("table", 1, &eager_with(&[("segment.bytes", "1048576")])).await[0];
            for _ in 0..2 {
                let newest = overwrite((&backend, &client), partition, (12, 45), 100).await;
                backend.sleep(PASSES).await;
                assert_eq!(client.stored(partition, 0).await, newest);
            }
        });
    }
}

#[test]
fn tombstones_of_a_quiet_partition_go_after_their_retention_also_across_a_restart() {
    let world = MemWorld::new();
    run(&world, |backend, client| async move {
        let partition =
            client.create_with("table", 1, &eager_with(&[("delete.retention.ms", "6000")])).await[0];
        client.put(&backend, partition, &[("a", Some("1")), ("b", Some("1")), ("c", Some("1"))]).await;
        client.put(&backend, partition, &[("a", None), ("b", None)]).await;
        backend.sleep(Duration::from_secs(5)).await;
        assert_eq!(client.stored_offsets(partition).await, [2, 3, 4]);
    });
    run(&world, |backend, client| async move {
        let partition = client.groups("table").await[0];
        backend.sleep(Duration::from_secs(7)).await;
        assert_eq!(client.stored_offsets(partition).await, [2, 4], "the last record stays");
        client.put(&backend, partition, &[("d", Some("1"))]).await;
        backend.sleep(PASSES).await;
        assert_eq!(client.stored_offsets(partition).await, [2, 5]);
    });
}

#[test]
fn clean_partitions_without_tombstones_cause_no_reads_and_no_writes() {
    run(&MemWorld::new(), |backend, client| async move {
        let partitions =
            client.create_with("table", 40, &eager_with(&[("delete.retention.ms", "4000")])).await;
        for partition in &partitions {
            client.put(&backend, *partition, &[("a", Some("1")), ("a", Some("2"))]).await;
        }
        backend.sleep(PASSES).await;
        let activity = || (backend.world().bytes_read(), backend.world().written_since(0).0);
        let before = activity();
        backend.sleep(Duration::from_secs(8)).await;
        assert_eq!(activity(), before);
        for partition in partitions {
            assert_eq!(client.stored_offsets(partition).await, [1]);
        }
    });
}

#[test]
fn retention_applies_only_if_the_policy_includes_delete() {
    run(&MemWorld::new(), |backend, client| async move {
        let mut starts = Vec::new();
        for (name, policy) in [("kept", "compact"), ("expiring", "compact,delete")] {
            let settings = [("cleanup.policy", policy), ("retention.ms", "1000"), ("retention.bytes", "1")];
            let partition = client.create_with(name, 1, &settings).await[0];
            overwrite((&backend, &client), partition, (3, 100), 20_000).await;
            backend.sleep(Duration::from_secs(12)).await;
            let request = DescribeRequest { groups: vec![partition] };
            starts.push(client.call(&request).await.unwrap().groups[0].log_start.0);
        }
        assert_eq!(starts, [0, 30]);
    });
}

#[test]
fn the_policy_can_change_in_both_directions() {
    run(&MemWorld::new(), |backend, client| async move {
        let partition = client.create("table", 1).await[0];
        client.produce(partition, &["no key"]).await.unwrap();
        client.put(&backend, partition, &[("a", Some("1")), ("a", Some("2"))]).await;
        client.alter_settings("table", &eager_with(&[("delete.retention.ms", "100")])).await;
        backend.sleep(PASSES).await;
        assert_eq!(client.stored_offsets(partition).await, [2]);
        client.alter_settings("table", &[("cleanup.policy", "delete")]).await;
        client.put(&backend, partition, &[("a", Some("3")), ("a", None), ("b", Some("1"))]).await;
        backend.sleep(PASSES).await;
        assert_eq!(client.stored_offsets(partition).await, [2, 3, 4, 5]);
        client.alter_settings("table", &EAGER).await;
        backend.sleep(PASSES).await;
        assert_eq!(client.stored_offsets(partition).await, [5]);
    });
}

#[test]
fn wrong_timestamps_neither_shorten_nor_extend_the_minimum_lag() {
    let limits = Limits { retention_grace_ms: 60_000, ..Limits::simulation() };
    run_with(&MemWorld::new(), limits, |backend, client| async move {
        let lags = [
            ("cleanup.policy", "compact"),
            ("min.compaction.lag.ms", "4000"),
            ("max.compaction.lag.ms", "4000"),
            ("message.timestamp.after.max.ms", "-1"),
        ];
        let partitions = client.create_with("table", 3, &lags).await;
        for (partition, error_ms) in partitions.iter().zip([-400 * DAY_MS, 0, 400 * DAY_MS]) {
            let batch =
                keyed_batch(backend.wall_ms() + error_ms, &[("a", Some("1")), ("a", None), ("b", None)]);
            client.produce_batch(*partition, batch).await.unwrap();
        }
        for expected in [&[0, 1, 2][..], &[1, 2]] {
            backend.sleep(PASSES).await;
            for partition in &partitions {
                assert_eq!(client.stored_offsets(*partition).await, expected);
            }
        }
    });
}

#[test]
fn many_small_passes_leave_few_segments() {
    let world = MemWorld::new();
    run(&world, |backend, client| async move {
        let partition = client.create_with("table", 1, &EAGER).await[0];
        for number in 0..20 {
            client.put(&backend, partition, &[(&format!("key-{number}"), Some("1"))]).await;
            backend.sleep(Duration::from_millis(600)).await;
        }
        assert_eq!(client.stored(partition, 0).await.len(), 20);
    });
    assert_eq!(segment_files(&world).len(), 1);
}

#[test]
fn a_full_disk_is_compacted_whatever_the_ratio_and_takes_records_again() {
    let world = MemWorld::new();
    let limits = Limits { disk_warn_bytes: 0, disk_refuse_bytes: 0, ..Limits::simulation() };
    run_with(&world, limits.clone(), |backend, client| async move {
        let settings = [("cleanup.policy", "compact"), ("segment.bytes", "1073741824")];
        let partition = client.create_with("table", 1, &settings).await[0];
        overwrite((&backend, &client), partition, (40, 10), 8_000).await;
        backend.sleep(Duration::from_secs(2)).await;
        assert_eq!(
            client.stored(partition, 0).await.len(),
            400,
            "the active segment does not count for the ratio"
        );
    });
    world.set_space_limit(Some(world.files().iter().map(|(_, bytes)| bytes).sum()));
    run_with(&world, limits, |backend, client| async move {
        let partition = client.groups("table").await[0];
        let value = "x".repeat(30_000);
        let batch = keyed_batch(backend.wall_ms(), &[("filler", Some(&value))]);
        while client.produce_batch(partition, batch.clone()).await.is_ok() {}
        backend.sleep(Duration::from_secs(6)).await;
        assert_eq!(client.stored(partition, 0).await.iter().filter(|(offset, ..)| *offset < 400).count(), 10);
        client.produce_batch(partition, batch).await.unwrap();
    });
}

#[test]
fn a_partition_whose_pass_always_fails_stays_writable_and_delays_no_other() {
    let world = MemWorld::new();
    run(&world, |backend, client| async move {
        let partition = client.create("broken", 1).await[0];
        overwrite((&backend, &client), partition, (12, 10), 8_000).await;
        client.alter_settings("broken", &EAGER).await;
        backend.sleep(PASSES).await;
    });
    world.corrupt(&segment_files(&world)[0], 100, 1).unwrap();
    log::capture();
    run(&world, |backend, client| async move {
        let broken = client.groups("broken").await[0];
        let healthy = client.create_with("healthy", 1, &EAGER).await[0];
        for _ in 0..2 {
            client.put(&backend, broken, &[("key-0", Some("new"))]).await;
            let newest = overwrite((&backend, &client), healthy, (3, 10), 10).await;
            backend.sleep(PASSES).await;
            assert_eq!(client.stored(healthy, 0).await, newest);
        }
        assert_eq!(report(&client, "broken").await.hold, "corrupt");
    });
    let failures = log::take().into_iter().filter(|line| {
        line.level == tracing::Level::WARN && line.get("message").starts_with("failed to compact a partition")
    });
    assert_eq!(failures.map(|line| line.get("topic").to_owned()).collect::<Vec<_>>(), ["broken"]);
}

#[test]
fn a_batch_that_cannot_be_decompressed_stays_with_later_tombstones_while_other_records_go() {
    run(&MemWorld::new(), |backend, client| async move {
        let partition =
            client.create_with("table", 1, &[("compression.validation.enable", "false")]).await[0];
        let mut bad = keyed_batch(backend.wall_ms(), &[("bad", Some("not gzip"))]).to_vec();
        bad[22] = 1;
        let crc = crc32c::crc32c(&bad[21..]);
        bad[17..21].copy_from_slice(&crc.to_be_bytes());
        client.put(&backend, partition, &[("a", Some("1")), ("b", Some("1"))]).await;
        client.produce_batch(partition, bad.into()).await.unwrap();
        client.alter_settings("table", &eager_with(&[("delete.retention.ms", "0")])).await;
        for round in 0..2 {
            client.put(&backend, partition, &[("a", None), ("b", Some("2")), ("b", Some("3"))]).await;
            backend.sleep(PASSES).await;
            let kept: Vec<_> = client.stored(partition, 3).await.iter().map(|(offset, ..)| *offset).collect();
            assert_eq!(kept, [3 + 3 * round, 5 + 3 * round]);
        }
        let held = report(&client, "table").await;
        assert_eq!((&*held.hold, held.cleaned.0, held.passed.0, held.is_pending), ("bad_batch", 2, 9, false));
        client.call(&TrimRequest { group: partition, before_offset: Offset(3) }).await.unwrap();
        backend.sleep(PASSES).await;
        assert_eq!((client.stored(partition, 3).await.len(), &*report(&client, "table").await.hold), (1, ""));
    });
}

#[test]
fn a_pass_is_throttled_only_beside_producers_and_stops_when_the_policy_changes() {
    let limits = Limits { compaction_bytes_per_second: 1_000, ..Limits::simulation() };
    run_with(&MemWorld::new(), limits, |backend, client| async move {
        let settings = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "1")];
        let table = client.create_with("table", 1, &settings).await[0];
        let other = client.create("other", 1).await[0];
        let newest = overwrite((&backend, &client), table, (5, 10), 1_000).await;
        let produce_for_two_seconds = async || {
            for _ in 0..100 {
                client.produce(other, &["busy"]).await.unwrap();
                backend.sleep(Duration::from_millis(20)).await;
            }
        };
        produce_for_two_seconds().await;
        let request = CompactRequest { topic: "table".into(), partitions: vec![PartitionNumber(0)] };
        assert_eq!(client.call_node(&request).await.unwrap().partitions[0].up_to.0, 50);
        produce_for_two_seconds().await;
        assert!(report(&client, "table").await.is_pending);
        client.alter_settings("table", &[("cleanup.policy", "delete")]).await;
        backend.sleep(PASSES).await;
        assert_eq!(client.stored(table, 0).await.len(), 50);
        let alter_for = async |time: Duration| {
            for step in 0..time.as_millis() / 20 {
                client.alter_settings("other", &[("retention.ms", &format!("9000000{step}"))]).await;
                backend.sleep(Duration::from_millis(20)).await;
            }
        };
        alter_for(Duration::from_secs(2)).await;
        client.alter_settings("table", &settings).await;
        alter_for(PASSES).await;
        assert_eq!(client.stored(table, 0).await, newest, "writes of metadata do not throttle a pass");
    });
}
