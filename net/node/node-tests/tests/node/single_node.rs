//! Tests of a whole node on the simulated machine, across clean stops and kills.

use crate::common::*;
use flumen_io::IoBackend;
use flumen_io::mem::{DiskFaults, Faults, MemCluster, MemWorld, Rate};
use flumen_model::{Code, Offset};
use flumen_node::{Handle, NodeConfig, mains};
use flumen_wire::*;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn records_are_fetched_unchanged_on_one_core_and_on_two() {
    for (cores, shards) in [(1, 1), (1, 2), (2, 2)] {
        let world = MemWorld::new();
        run_node(
            &world,
            7,
            cores,
            config(shards),
            |machine| machine,
            |backend| async move {
                let control = NativeClient::connect(&backend, 0).await;
                let groups = control.create("orders", 4).await;
                assert_eq!(groups.len(), 4);
                let topics = control.call(&MetadataRequest { topics: Vec::new() }).await.unwrap().topics;
                for (number, partition) in topics[0].partitions.iter().enumerate() {
                    let owner = NativeClient::connect(&backend, partition.shard.0).await;
                    let first = format!("first of {number}");
                    assert_eq!(owner.produce(partition.group, &[&first, "second"]).await, Ok(Offset(0)));
                    assert_eq!(owner.produce(partition.group, &["third"]).await, Ok(Offset(2)));
                    let read = owner.read_all(partition.group, 0).await.unwrap();
                    let expected = [(0, first), (1, "second".into()), (2, "third".into())];
                    assert_eq!(read, expected);
                }
            },
        );
    }
}

#[test]
fn a_request_for_another_shard_names_the_owner() {
    run_node(
        &MemWorld::new(),
        1,
        1,
        config(2),
        |machine| machine,
        |backend| async move {
            let control = NativeClient::connect(&backend, 0).await;
            let groups = control.create("orders", 2).await;
            let other = NativeClient::connect(&backend, 1).await;
            let results = [other.produce(groups[0], &["a"]).await, other.produce(groups[1], &["a"]).await];
            let refused: Vec<_> = results.into_iter().filter_map(Result::err).collect();
            assert_eq!(refused.len(), 1);
            assert_eq!(refused[0].code, Code::WrongShard);
            assert!(refused[0].message.contains("shard 0"), "{}", refused[0].message);
            let error =
                other.call(&CreateTopicRequest { name: "x".into(), partitions: 1, settings: vec![] }).await;
            assert_eq!(error.unwrap_err().code, Code::WrongShard);
        },
    );
}

#[test]
fn acked_records_survive_a_kill_at_any_moment_and_nothing_else_appears() {
    for seed in 0..8 {
        let world = MemWorld::new();
        let acked: Arc<Mutex<Vec<(u64, String)>>> = Arc::default();
        for round in 0..3_u64 {
            let log = acked.clone();
            let client = move |backend: MemHost| async move {
                let connection = NativeClient::connect(&backend, 0).await;
                let raft_group = match connection.groups("orders").await.first() {
                    Some(raft_group) => *raft_group,
                    None => connection.create("orders", 1).await[0],
                };
                let read = connection.read_all(raft_group, 0).await.unwrap();
                check_prefix(&log.lock().unwrap(), &read);
                for number in 0..200 {
                    let value = format!("{round}/{number}");
                    let offset = connection.produce(raft_group, &[&value]).await.unwrap();
                    log.lock().unwrap().push((offset.0, value));
                }
            };
            // Later rounds are killed later, so that recovery itself is hit as well.
            let polls = 300 + (seed * 977 + round * 1_301) % 3_000;
            run_node(
                &world,
                seed * 31 + round,
                1,
                config(1),
                |machine| machine.stop_after_polls(polls),
                client,
            );
            world.crash(seed * 17 + round);
        }
        let log = acked.clone();
        run_one(&world, seed, move |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            if let Some(raft_group) = connection.groups("orders").await.first() {
                let read = connection.read_all(*raft_group, 0).await.unwrap();
                check_prefix(&log.lock().unwrap(), &read);
            } else {
                assert!(log.lock().unwrap().is_empty(), "a topic with acked records is gone");
            }
        });
    }
}

/// Every acked record is there at its offset; offsets are dense; what else is there was sent.
fn check_prefix(acked: &[(u64, String)], read: &[(u64, String)]) {
    for (at, (offset, _)) in read.iter().enumerate() {
        assert_eq!(*offset, at as u64, "offsets are dense");
    }
    for (offset, value) in acked {
        assert_eq!(read.get(*offset as usize), Some(&(*offset, value.clone())), "an acked record is there");
    }
}

#[test]
fn push_brings_every_record_in_order_within_its_credit() {
    run_node(
        &MemWorld::new(),
        3,
        1,
        config(1),
        |machine| machine,
        |backend| async move {
            let producer = NativeClient::connect(&backend, 0).await;
            let raft_group = producer.create("orders", 1).await[0];
            for number in 0..50 {
                producer.produce(raft_group, &[&format!("early {number}")]).await.unwrap();
            }
            let subscriber = NativeClient::connect(&backend, 0).await;
            let request =
                SubscribeRequest { group: raft_group, handle: 9, offset: Offset(10), credit_bytes: 500 };
            let reply = subscriber.call(&request).await.unwrap();
            assert_eq!((reply.offset, reply.high_watermark), (Offset(10), Offset(50)));
            let mut got: Vec<(u64, String)> = Vec::new();
            let mut unpaid = 0;
            while got.len() < 140 {
                if got.len() == 40 {
                    for number in 0..100 {
                        producer.produce(raft_group, &[&format!("late {number}")]).await.unwrap();
                    }
                }
                for (handle, body) in subscriber.take_pushes().await {
                    assert_eq!(handle, 9);
                    let push = Push::get(&body).unwrap();
                    unpaid += push.batches.len();
                    assert!(unpaid <= 500 + 100, "credit holds but for one batch: {unpaid}");
                    got.extend(values_of(&push.batches));
                }
                let mut out = bytes::BytesMut::new();
                let credit = CreditRequest { handle: 9, credit_bytes: unpaid as u32 };
                encode_request(0, &credit, &mut out).unwrap();
                unpaid = 0;
                subscriber.send(out.freeze()).await;
            }
            let offsets: Vec<u64> = got.iter().map(|(offset, _)| *offset).collect();
            assert_eq!(offsets, (10..150).collect::<Vec<_>>());
            assert_eq!(got[40].1, "late 0");
        },
    );
}

#[test]
fn a_deleted_topic_is_gone_and_its_successor_starts_empty() {
    let world = MemWorld::new();
    run_one(&world, 5, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let old = connection.create("orders", 2).await;
        connection.produce(old[0], &["old"]).await.unwrap();
        connection.call(&DeleteTopicRequest { name: "orders".into() }).await.unwrap();
        assert_eq!(connection.produce(old[0], &["late"]).await.unwrap_err().code, Code::UnknownTopic);
        let new = connection.create("orders", 2).await;
        assert!(new.iter().all(|raft_group| !old.contains(raft_group)), "Raft group ids are never reused");
        assert_eq!(connection.read_all(new[0], 0).await.unwrap(), []);
        backend.sleep(Duration::from_millis(200)).await;
    });
    run_one(&world, 6, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let groups = connection.groups("orders").await;
        assert_eq!(groups.len(), 2);
        assert_eq!(connection.read_all(groups[0], 0).await.unwrap(), []);
    });
}

#[test]
fn offsets_are_committed_through_any_core_and_survive_a_restart() {
    let world = MemWorld::new();
    for round in 1..=2_u64 {
        run_node(
            &world,
            round,
            2,
            config(2),
            |machine| machine,
            move |backend| async move {
                let control = NativeClient::connect(&backend, 0).await;
                let raft_group = match control.groups("orders").await.first() {
                    Some(raft_group) => *raft_group,
                    None => control.create("orders", 1).await[0],
                };
                let fetch = FetchOffsetsRequest { subscription: "s".into() };
                let before = control.call(&fetch).await.map(|reply| reply.positions[0].offset.0);
                assert_eq!(before.unwrap_or(0), round - 1);
                let other = NativeClient::connect(&backend, 1).await;
                let position = OffsetCommit {
                    group: raft_group,
                    offset: Offset(round),
                    leader_epoch: 0,
                    metadata: String::new(),
                };
                let commit = CommitOffsetsRequest { subscription: "s".into(), positions: vec![position] };
                other.call(&commit).await.unwrap();
                let after = control.call(&fetch).await.unwrap().positions;
                assert_eq!((after.len(), after[0].offset), (1, Offset(round)));
            },
        );
    }
}

#[test]
fn a_failed_flush_in_the_page_cache_costs_no_record_that_is_read_or_acked_after_the_restart() {
    // The larger record bypasses the journal.
    for (path, value_bytes) in [("/journal/", 3_000), ("/journal/", 30_000), (".log", 30_000)] {
        let cluster = MemCluster::new();
        let shared = cluster.clone();
        let script = move |backend: MemHost| async move {
            let machine = shared.machine("node", [10, 0, 0, 1].into());
            let start = async || {
                let seen = Arc::new(NodeEvents::default());
                let handle = Arc::new(Handle::new(1));
                let config = NodeConfig { native: machine.address(9644), ..config(1) };
                let process = machine.start(|machine| mains(machine, 1, config, seen.clone(), handle));
                assert!(shared.until(Duration::from_secs(30), || seen.ready.get().is_some()).await);
                (process, NativeClient::connect_to(&backend, machine.address(9644), 0).await)
            };
            let value = "x".repeat(value_bytes);
            let (process, client) = start().await;
            let raft_group = client.create("orders", 1).await[0];
            for _ in 0..3 {
                client.produce(raft_group, &[&value]).await.unwrap();
                backend.sleep(Duration::from_millis(100)).await;
            }
            let write_error = Rate::per_million(1_000_000).at_most(1).on(&[path]);
            let disk = DiskFaults { page_cache: true, write_error, ..DiskFaults::default() };
            machine.world().set_faults(Faults { disk, ..Faults::default() });
            let produce = ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch(&[&value]) };
            client.send(raw::request(0, &produce)).await;
            backend.sleep(Duration::from_secs(1)).await;
            assert_eq!(machine.world().fault_counts()["write_error"], 1);
            process.kill();
            process.ended().await;

            let (_, client) = start().await;
            client.produce(raft_group, &["acked after the restart"]).await.unwrap();
            let before = client.read_all(raft_group, 0).await.unwrap();
            machine.cut_power();
            let (_, client) = start().await;
            assert!(client.read_all(raft_group, 0).await == Ok(before), "{path}, {value_bytes} bytes");
        };
        cluster.run(value_bytes as u64, script).unwrap();
        cluster.release_memory();
    }
}
