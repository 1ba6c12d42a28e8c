//! Tests of corruption of acked data in the journal: it is reported and contained, never hidden.

use crate::common::*;
use flumen_io::IoBackend;
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Offset, PartitionNumber};
use flumen_node::check::Report;
use flumen_node::{Handle, Main};
use flumen_simulated_node::{accept_loss, check, mains};
use flumen_wire::*;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

fn checked(world: &MemWorld) -> Report {
    check(MemMachine::new(world.clone(), 99), "/data".into(), Limits::simulation())
        .expect("the directory is readable")
}

/// Flips a bit in the one place of the journal where these bytes are.
fn corrupt(world: &MemWorld, needle: &str) -> (PathBuf, u64) {
    for (path, _) in world.files() {
        let bytes = world.read_file(&path).unwrap();
        if let Some(at) = position_of(needle.as_bytes(), &bytes) {
            world.corrupt(&path, at as u64, 0x40).unwrap();
            return (path, at as u64);
        }
    }
    panic!("{needle} is nowhere on the disk");
}

#[test]
fn an_intact_directory_has_no_corruption_and_check_lists_its_content() {
    let world = MemWorld::new();
    fill(&world, 30);
    let report = checked(&world);
    assert_eq!(report.corruption, []);
    assert_eq!((report.topics, report.partitions.len()), (2, 2));
    for partition in &report.partitions {
        assert_eq!((partition.log_start, partition.end, partition.corrupt), (Offset(0), Offset(30), None));
    }
}

#[test]
fn corrupt_acked_data_makes_its_partition_read_only_until_the_loss_is_accepted() {
    let world = MemWorld::new();
    fill(&world, 30);
    let (file, _) = corrupt(&world, "order 20.");
    let report = checked(&world);
    assert_eq!(report.corruption.len(), 1);
    assert_eq!(report.corruption[0].file, file);
    assert_eq!(report.partitions[0].corrupt.map(|corrupted| corrupted.from), Some(Offset(20)));
    assert_eq!(report.partitions[1].corrupt, None, "the other topic is unharmed");

    // Twice: the corruption is remembered even when the journal has moved on.
    for seed in [2, 3] {
        run_one(&world, seed, |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let raft_group = connection.groups("orders").await[0];
            let read = connection.read_all(raft_group, 0).await;
            let read = read.expect_err("a reader gets an error at the corruption, not the end of the log");
            assert_eq!(read.code, Code::Corrupt);
            let fetch = FetchRequest {
                group: raft_group,
                offset: Offset(0),
                bytes_max: 1 << 20,
                wait_ms: 0,
                bytes_min: 0,
            };
            let served = values_of(&connection.call(&fetch).await.unwrap().batches);
            assert_eq!(served.len(), 20, "records before the corruption are served");
            assert_eq!(connection.produce(raft_group, &["more"]).await.unwrap_err().code, Code::Corrupt);
            let other = connection.groups("other").await[0];
            assert!(connection.produce(other, &["more"]).await.is_ok());
            let state = connection.call(&DescribeRequest { groups: vec![raft_group] }).await.unwrap().groups
                [0]
            .clone();
            assert_eq!((state.state, state.damaged_from), (PartitionState::Damaged, Some(Offset(20))));
        });
    }

    let machine = MemMachine::new(world.clone(), 4);
    let limits = Limits::simulation();
    accept_loss(machine, "/data".into(), limits.clone(), "orders".into(), PartitionNumber(0)).unwrap();
    let again = accept_loss(
        MemMachine::new(world.clone(), 5),
        "/data".into(),
        limits,
        "orders".into(),
        PartitionNumber(0),
    );
    assert_eq!(again.unwrap_err().code, Code::InvalidRequest, "there is nothing left to accept");
    run_one(&world, 6, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.groups("orders").await[0];
        assert_eq!(connection.produce(raft_group, &["after"]).await, Ok(Offset(30)));
        let read = connection.read_all(raft_group, 0).await.unwrap();
        let offsets: Vec<u64> = read.iter().map(|(offset, _)| *offset).collect();
        let expected: Vec<u64> = (0..20).chain(21..31).collect();
        assert_eq!(offsets, expected, "only the corrupt record is gone");
    });
}

#[test]
fn a_reader_of_the_lost_end_of_a_log_skips_nothing_after_a_repair() {
    for corrupted in [&["order 29."][..], &["order 20.", "order 29."]] {
        let world = MemWorld::new();
        fill(&world, 30);
        corrupted.iter().for_each(|record| drop(corrupt(&world, record)));
        // The node runs once before the repair, and checkpoints what it has found.
        run_one(&world, 2, |_| async {});
        let machine = MemMachine::new(world.clone(), 3);
        accept_loss(machine, "/data".into(), Limits::simulation(), "orders".into(), PartitionNumber(0))
            .unwrap();
        run_one(&world, 4, |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let raft_group = connection.groups("orders").await[0];
            assert_eq!(connection.read_all(raft_group, 30).await, Ok(Vec::new()));
            let first = connection.produce(raft_group, &["a", "b"]).await.unwrap().0;
            assert_eq!(
                connection.read_all(raft_group, 30).await,
                Ok(vec![(first, "a".into()), (first + 1, "b".into())])
            );
        });
    }
}

/// The journal of shard 0, where the metadata are.
fn journal_0(world: &MemWorld) -> Vec<(PathBuf, Vec<u8>)> {
    let files = world.files().into_iter().filter(|(path, _)| path.starts_with("/data/shard-00/journal"));
    files.map(|(path, _)| (path.clone(), world.read_file(&path).unwrap())).collect()
}

/// Restores the files' former content.
fn put_back(world: &MemWorld, files: &[(PathBuf, Vec<u8>)]) {
    for (path, were) in files {
        let are = world.read_file(path).unwrap();
        for at in (0..were.len()).filter(|&at| were[at] != are[at]) {
            world.corrupt(path, at as u64, were[at] ^ are[at]).unwrap();
        }
    }
}

/// Starts a node with two shards that must fail, and returns its error.
fn refusal(world: &MemWorld, seed: u64) -> flumen_model::Error {
    let mut machine = MemMachine::new(world.clone(), seed);
    let seen = Arc::new(NodeEvents::default());
    let handle = Arc::new(Handle::new(1));
    let mut all: Vec<Main<MemHost>> = mains(&mut machine, 1, config(2), seen.clone(), handle.clone());
    let observer = seen.clone();
    all.push(Box::new(move |backend: MemHost| {
        Box::pin(async move {
            while observer.failed.get().is_none() {
                assert!(observer.ready.get().is_none(), "the node serves");
                backend.sleep(Duration::from_millis(1)).await;
            }
            handle.stop();
        })
    }));
    flumen_io::Machine::run(machine, all).unwrap();
    seen.failed.get().unwrap().clone()
}

#[test]
fn a_node_whose_newest_metadata_is_lost_refuses_to_start_and_deletes_nothing() {
    let world = MemWorld::new();
    let on_two_shards = |seed, name: &'static str| {
        run_node(
            &world,
            seed,
            1,
            config(2),
            |machine| machine,
            move |backend| async move {
                NativeClient::connect(&backend, 0).await.create(name, 2).await;
                let connection = NativeClient::connect(&backend, 1).await;
                let raft_group = connection.groups(name).await[1];
                assert_eq!(connection.produce(raft_group, &[name]).await, Ok(Offset(0)));
            },
        )
    };
    on_two_shards(1, "first");
    let before = journal_0(&world);
    on_two_shards(2, "second");
    let newest = journal_0(&world);
    // The disk acknowledged the second topic's metadata, but lost it.
    put_back(&world, &before);
    // Twice. Starting would give a Raft group id, and its records, to another topic.
    for seed in [3, 4] {
        let error = refusal(&world, seed);
        assert_eq!(error.code, Code::Corrupt, "{error}");
    }
    put_back(&world, &newest);
    run_node(
        &world,
        5,
        1,
        config(2),
        |machine| machine,
        |backend| async move {
            let connection = NativeClient::connect(&backend, 1).await;
            let raft_group = connection.groups("second").await[1];
            assert_eq!(connection.read_all(raft_group, 0).await, Ok(vec![(0, "second".to_string())]));
        },
    );
}
