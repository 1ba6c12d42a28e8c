//! Tests of full disks: only produce requests are rejected, and the reserve lets essential writes continue.

use crate::common::*;
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Offset, RaftGroupId};
use flumen_node::NodeConfig;
use flumen_wire::*;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

#[test]
fn a_full_disk_rejects_records_while_reads_deletes_and_offset_commits_continue() {
    let world = MemWorld::new();
    fill(&world, 20);
    let used: u64 = world.files().iter().map(|(_, bytes)| bytes).sum();
    world.set_space_limit(Some(used + 1024 * 1024));
    run_one(&world, 2, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.groups("orders").await[0];
        backend.sleep(Duration::from_secs(2)).await;
        assert_eq!(connection.produce(raft_group, &["more"]).await.unwrap_err().code, Code::DiskFull);
        assert_eq!(connection.read_all(raft_group, 0).await.unwrap().len(), 20);
        let position =
            OffsetCommit { group: raft_group, offset: Offset(5), leader_epoch: 0, metadata: String::new() };
        let commit = CommitOffsetsRequest { subscription: "s".into(), positions: vec![position] };
        connection.call(&commit).await.unwrap();
        connection.call(&TrimRequest { group: raft_group, before_offset: Offset(3) }).await.unwrap();
        connection.call(&DeleteTopicRequest { name: "other".into() }).await.unwrap();
        let state =
            connection.call(&DescribeRequest { groups: vec![raft_group] }).await.unwrap().groups[0].clone();
        assert_eq!((state.state, state.log_start), (PartitionState::Full, Offset(3)));
    });
    world.set_space_limit(None);
    run_one(&world, 3, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.groups("orders").await[0];
        assert_eq!(connection.produce(raft_group, &["more"]).await, Ok(Offset(20)));
        assert_eq!(connection.read_all(raft_group, 3).await.unwrap().len(), 18);
        assert_eq!(
            connection
                .call(&FetchRequest {
                    group: raft_group,
                    offset: Offset(0),
                    bytes_max: 1,
                    wait_ms: 0,
                    bytes_min: 0
                })
                .await
                .unwrap_err()
                .code,
            Code::OffsetOutOfRange
        );
        let positions =
            connection.call(&FetchOffsetsRequest { subscription: "s".into() }).await.unwrap().positions;
        assert_eq!((positions[0].group, positions[0].offset), (raft_group, Offset(5)));
    });
}

/// Bytes of the reserve's file.
fn reserve(world: &MemWorld) -> Option<u64> {
    let file = world.files().into_iter().find(|(path, _)| path.ends_with("reserve"));
    file.map(|(_, bytes)| bytes)
}

/// Bytes of all segments.
fn segment_bytes(world: &MemWorld) -> u64 {
    let segments = |path: &Path| path.extension().is_some_and(|extension| extension == "log");
    world.files().iter().filter(|(path, _)| segments(path)).map(|(_, bytes)| bytes).sum()
}

fn value() -> String {
    "x".repeat(8 * 1024)
}

/// No free space thresholds, only the reserve. `statvfs` then triggers no rejection, as under a quota.
fn only_a_reserve() -> NodeConfig {
    let limits = Limits { disk_warn_bytes: 0, disk_refuse_bytes: 0, ..config(1).limits };
    NodeConfig { limits, ..config(1) }
}

/// Produces until a record is refused; how many were acked.
async fn until_refused(connection: &NativeClient<MemHost>, raft_group: RaftGroupId, value: &str) -> u64 {
    for acked in 0..10_000 {
        match connection.produce(raft_group, &[value]).await {
            Ok(_) => {}
            Err(error) => {
                assert_eq!(error.code, Code::DiskFull, "{error}");
                return acked;
            }
        }
    }
    panic!("the disk never gets full");
}

/// Runs a node that only has its reserve to detect a full disk.
fn run_incarnation<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    seed: u64,
    client: impl FnOnce(MemHost, Rc<NativeClient<MemHost>>) -> F + Send + 'static,
) {
    let client = |backend: MemHost| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        client(backend, connection).await;
    };
    run_node(world, seed, 1, only_a_reserve(), |machine| machine, client);
}

#[test]
fn a_segment_flush_on_a_full_disk_frees_the_reserve_and_records_are_accepted_once_it_is_restored() {
    let world = MemWorld::new();
    run_incarnation(&world, 1, |backend, connection| async move {
        connection.create("orders", 1).await;
        backend.sleep(Duration::from_secs(2)).await;
    });
    assert_eq!(reserve(&world), Some(Limits::simulation().disk_reserve_bytes));
    assert_eq!(segment_bytes(&world), 0);

    world.set_space_limit(Some(world.files().iter().map(|(_, bytes)| bytes).sum()));
    run_incarnation(&world, 2, |backend, connection| async move {
        let raft_group = connection.groups("orders").await[0];
        let acked = until_refused(&connection, raft_group, &value()).await;
        assert!(acked > 0, "the journal has free space");
        // Before retention runs, which would delete these old records and free space.
        backend.sleep(Duration::from_secs(3)).await;
        let error = connection.produce(raft_group, &[&value()]).await.unwrap_err();
        assert_eq!(error.code, Code::DiskFull, "the free space belongs to the reserve");
        assert_eq!(connection.read_all(raft_group, 0).await.unwrap().len() as u64, acked);
    });
    assert_eq!(reserve(&world), None, "the segment flush has used it");
    assert!(segment_bytes(&world) > 0, "the batches lie in a segment");

    world.set_space_limit(None);
    run_incarnation(&world, 3, |backend, connection| async move {
        let raft_group = connection.groups("orders").await[0];
        backend.sleep(Duration::from_secs(3)).await;
        connection.produce(raft_group, &[&value()]).await.unwrap();
    });
    assert_eq!(reserve(&world), Some(Limits::simulation().disk_reserve_bytes));
}

#[test]
fn a_node_with_an_intact_reserve_accepts_records_though_a_second_reserve_would_not_fit() {
    let world = MemWorld::new();
    fill(&world, 3);
    let used: u64 = world.files().iter().map(|(_, bytes)| bytes).sum();
    world.set_space_limit(Some(used + Limits::simulation().disk_refuse_bytes + 64 * 1024));
    run_one(&world, 2, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.groups("orders").await[0];
        backend.sleep(Duration::from_secs(3)).await;
        assert_eq!(connection.produce(raft_group, &["more"]).await, Ok(Offset(3)));
    });
}
