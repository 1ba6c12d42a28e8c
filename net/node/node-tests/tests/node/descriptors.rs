//! Tests of a node that runs out of file descriptors: it serves what it can, stores the rest later, and does
//! not mistake that for corruption. Also, connections beyond the limit must not displace others.

use crate::common::raw::{RawClient, opening};
use crate::common::*;
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Offset, RaftGroupId};
use flumen_node::NodeConfig;
use flumen_wire::{CommitOffsetsRequest, CreateTopicRequest, OffsetCommit, TrimRequest};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const PARTITIONS: u32 = 20;
/// The bytes per partition and round: enough to trigger a segment flush.
const VALUE_BYTES: usize = 70_000;

/// A topic whose records stay, though they are old.
async fn create(connection: &NativeClient) -> Vec<RaftGroupId> {
    let settings = vec![("retention.ms".into(), "-1".into())];
    let request = CreateTopicRequest { name: "orders".into(), partitions: PARTITIONS, settings };
    connection.call(&request).await.unwrap();
    connection.groups("orders").await
}

/// One large record for each partition.
async fn produce(connection: &NativeClient, groups: &[RaftGroupId]) {
    let value = "x".repeat(VALUE_BYTES);
    for raft_group in groups {
        connection.produce(*raft_group, &[&value]).await.unwrap();
    }
}

async fn assert_records(connection: &NativeClient, groups: &[RaftGroupId], count: usize) {
    for raft_group in groups {
        let read = connection.read_all(*raft_group, 0).await.unwrap();
        assert_eq!(read.len(), count);
        assert!(read.iter().all(|(_, value)| value.len() == VALUE_BYTES));
    }
}

#[test]
fn a_node_out_of_file_descriptors_keeps_acking_and_flushes_once_some_are_free() {
    let world = MemWorld::new();
    let seen = run_one(&world, 1, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let groups = create(&connection).await;
        produce(&connection, &groups).await;
        backend.sleep(2 * SECOND).await;
        backend.world().set_descriptors_max(0);
        produce(&connection, &groups).await;
        produce(&connection, &groups).await;
        // Trims, free space checks and checkpoints also need files meanwhile.
        connection.call(&TrimRequest { group: groups[0], before_offset: Offset(1) }).await.unwrap();
        backend.sleep(20 * SECOND).await;
        backend.world().set_descriptors_max(usize::MAX);
        backend.sleep(5 * SECOND).await;
        produce(&connection, &groups).await;
        assert_records(&connection, &groups[1..], 4).await;
    });
    assert_eq!(seen.failed.get(), None);
    run_one(&world, 2, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let groups = connection.groups("orders").await;
        assert_records(&connection, &groups[1..], 4).await;
    });
}

#[test]
fn a_read_that_fails_for_lack_of_a_descriptor_succeeds_later_and_is_not_corruption() {
    let world = MemWorld::new();
    let seen = run_one(&world, 1, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let groups = create(&connection).await;
        for _ in 0..3 {
            produce(&connection, &groups).await;
        }
        backend.sleep(2 * SECOND).await;
        backend.world().set_descriptors_max(0);
        let mut refused = 0;
        for raft_group in &groups {
            if let Err(error) = connection.read_all(*raft_group, 0).await {
                assert_eq!(error.code, Code::ReadFailed, "{error}");
                refused += 1;
            }
        }
        assert!(refused > PARTITIONS / 2, "only {refused} needed a file");
        backend.world().set_descriptors_max(usize::MAX);
        assert_records(&connection, &groups, 3).await;
        produce(&connection, &groups).await;
    });
    assert_eq!(seen.failed.get(), None);
}

#[test]
fn rejected_connections_never_displace_others() {
    run_one(&MemWorld::new(), 1, |backend| async move {
        let mut served = Vec::new();
        for _ in 0..Limits::simulation().connections_max {
            served.push(RawClient::handshaken(&backend, 0).await);
        }
        let mut refused = Vec::new();
        for _ in 0..200 {
            let one = RawClient::connect(&backend).await;
            let _ = one.send(opening(0)).await;
            refused.push(one);
        }
        served.pop();
        backend.sleep(SECOND / 10).await;
        // The rejected clients keep their sockets open.
        served.push(RawClient::handshaken(&backend, 0).await);
        let last = refused.pop().unwrap().frame().await;
        assert!(!matches!(last, Ok(Some(_))), "beyond some number, connections are closed without an error");
        let first = refused.remove(0).frame().await.unwrap().and_then(|frame| frame.refusal());
        assert_eq!(first.map(|error| error.code), Some(Code::LimitReached));
    });
}

#[test]
fn a_journal_that_must_grow_waits_for_a_descriptor() {
    let limits = Limits { journal_bytes: 16 << 20, ..config(1).limits };
    let config = NodeConfig { limits, ..config(1) };
    let client = |backend: MemHost| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let groups = create(&connection).await;
        backend.sleep(2 * SECOND).await;
        backend.world().set_descriptors_max(0);
        let later = backend.clone();
        drop(backend.spawn(async move {
            later.sleep(20 * SECOND).await;
            later.world().set_descriptors_max(usize::MAX);
        }));
        // No segment can be written, so no file of the journal is freed.
        produce(&connection, &groups).await;
        let position = |offset| OffsetCommit {
            group: groups[0],
            offset: Offset(offset),
            leader_epoch: 0,
            metadata: "x".repeat(4000),
        };
        for count in 0..6000 {
            let commit =
                CommitOffsetsRequest { subscription: "s".into(), positions: vec![position(count % 2)] };
            connection.call(&commit).await.unwrap();
        }
        assert!(backend.now().0 > 22_000_000_000, "it had to wait");
        assert_records(&connection, &groups, 1).await;
    };
    let seen = run_node(&MemWorld::new(), 1, 1, config, |machine| machine, client);
    assert_eq!(seen.failed.get(), None);
}
