//! Tests of many partitions with a small journal. Their checkpoints must not fill the journal and keep
//! triggering each other.

use crate::common::*;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_io::mem::MemWorld;
use flumen_model::node::limits::{JOURNAL_FILES, Limits};
use flumen_node::NodeConfig;
use std::time::Duration;

/// Writes one record to each of some partitions, wraps the journal twice, and reads the records after a
/// restart. Returns the number of journal files.
fn journal_files_with(partitions: u32, record_bytes: usize) -> usize {
    let limits = Limits {
        journal_bytes: 16 << 20,
        cache_bytes: 64 << 20,
        partitions_per_shard_max: 10_000,
        ..Limits::simulation()
    };
    let world = MemWorld::new();
    let config = NodeConfig { limits, ..config(1) };
    run_node(
        &world,
        1,
        1,
        config.clone(),
        |machine| machine,
        move |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            for raft_group in connection.create("quiet", partitions).await {
                connection.produce(raft_group, &[&"x".repeat(record_bytes)]).await.unwrap();
            }
            let busy = connection.create("busy", 1).await[0];
            let large = "x".repeat(256 << 10);
            for _ in 0..128 {
                let acked =
                    timeout(&backend, Duration::from_secs(10), connection.produce(busy, &[&large])).await;
                acked.expect("the journal has free space again").unwrap();
            }
            backend.sleep(Duration::from_secs(1)).await;
        },
    );
    run_node(
        &world,
        2,
        1,
        config,
        |machine| machine,
        move |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            for raft_group in connection.groups("quiet").await {
                assert_eq!(connection.read_all(raft_group, 0).await.unwrap()[0].1.len(), record_bytes);
            }
        },
    );
    world.files().iter().filter(|(path, _)| path.parent().is_some_and(|dir| dir.ends_with("journal"))).count()
}

#[test]
fn records_too_large_to_carry_in_checkpoints_are_flushed_to_segments() {
    assert_eq!(journal_files_with(400, 30_000), JOURNAL_FILES);
}

#[test]
fn a_journal_too_small_for_its_checkpoints_grows() {
    assert!((JOURNAL_FILES + 1..=2 * JOURNAL_FILES).contains(&journal_files_with(3_000, 3_500)));
}
