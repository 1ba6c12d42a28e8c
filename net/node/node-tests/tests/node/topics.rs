//! Tests of topic settings and node limits on a whole node: in-memory durability, live setting changes,
//! lookups by time, thousands of empty partitions, and the directory lock.

use crate::common::raw::request;
use crate::common::*;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Offset, RaftGroupId, UnixMillis};
use flumen_node::{Handle, Main, NodeConfig};
use flumen_simulated_node::mains;
use flumen_wire::*;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

async fn create(connection: &NativeClient, name: &str, settings: &[(&str, &str)]) -> RaftGroupId {
    let settings = settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    connection.call(&CreateTopicRequest { name: name.into(), partitions: 1, settings }).await.unwrap();
    connection.groups(name).await[0]
}

async fn alter(connection: &NativeClient, name: &str, key: &str, value: &str) {
    let settings = vec![(key.to_string(), value.to_string())];
    connection.call(&AlterTopicRequest { name: name.into(), settings }).await.unwrap();
}

fn batch_at(times: &[i64], value_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
    for time in times {
        builder.append(UnixMillis(*time), None, Some(&vec![b'v'; value_bytes]), &[]).unwrap();
    }
    builder.finish()
}

async fn append(connection: &NativeClient, raft_group: RaftGroupId, batch: Bytes) -> ProduceReply {
    connection.call(&ProduceRequest { group: raft_group, acks: Acks::Quorum, batch }).await.unwrap()
}

#[derive(Clone, Default)]
struct Observed {
    raft_group: Option<RaftGroupId>,
    acked_leader: Vec<(u64, String)>,
    acked_memory: usize,
    read: Vec<(u64, String)>,
    sent: u64,
}

#[test]
fn memory_durability_loses_at_most_unread_memory_acks_and_leader_acks_stay() {
    let (mut lost, mut survived) = (0, 0);
    for seed in 0..60_u64 {
        let world = MemWorld::new();
        let observed: Arc<Mutex<Observed>> = Arc::default();
        let log = observed.clone();
        let polls = 900 + seed * 53 % 700;
        run_node(
            &world,
            seed,
            1,
            config(1),
            |machine| machine.stop_after_polls(polls),
            |backend| async move {
                let connection = NativeClient::connect(&backend, 0).await;
                let raft_group =
                    create(&connection, "memory", &[("durability", "quorum-memory"), ("retention.ms", "-1")])
                        .await;
                let reader = NativeClient::connect(&backend, 0).await;
                log.lock().unwrap().raft_group = Some(raft_group);
                reader
                    .call(&SubscribeRequest {
                        group: raft_group,
                        handle: 1,
                        offset: Offset(0),
                        credit_bytes: 1 << 20,
                    })
                    .await
                    .unwrap();
                let seen = log.clone();
                drop(backend.spawn(async move {
                    loop {
                        for (_, body) in reader.take_pushes().await {
                            seen.lock().unwrap().read.extend(values_of(&Push::get(&body).unwrap().batches));
                        }
                    }
                }));
                for number in 0.. {
                    let value = format!("value {number}");
                    log.lock().unwrap().sent = number + 1;
                    let acks = if number % 3 == 0 { Acks::Leader } else { Acks::Quorum };
                    let reply = connection
                        .call(&ProduceRequest { group: raft_group, acks, batch: batch(&[&value]) })
                        .await
                        .unwrap();
                    assert_eq!(reply.base_offset, Offset(number));
                    let observed = &mut *log.lock().unwrap();
                    match acks {
                        Acks::Leader => observed.acked_leader.push((number, value)),
                        _ => observed.acked_memory += 1,
                    }
                }
            },
        );
        world.crash(seed);
        let expected = observed.clone();
        let counted = Arc::new(Mutex::new(0));
        let count = counted.clone();
        run_one(&world, seed, move |backend| async move {
            let observed = expected.lock().unwrap().clone();
            let Some(raft_group) = observed.raft_group else { return };
            let connection = NativeClient::connect(&backend, 0).await;
            let read = connection.read_all(raft_group, 0).await.unwrap();
            for (number, (offset, value)) in read.iter().enumerate() {
                assert_eq!((*offset, value), (number as u64, &format!("value {number}")), "seed {seed}");
            }
            assert!(read.len() as u64 <= observed.sent, "every record was sent");
            for (offset, value) in observed.read.iter().chain(&observed.acked_leader) {
                assert_eq!(
                    read.get(*offset as usize),
                    Some(&(*offset, value.clone())),
                    "seed {seed}: what was read, or acked as stable, stays"
                );
            }
            *count.lock().unwrap() = read.len();
        });
        let observed = observed.lock().unwrap();
        let acked = observed.acked_leader.len() + observed.acked_memory;
        lost += acked.saturating_sub(*counted.lock().unwrap());
        survived += observed.acked_leader.len();
    }
    assert!(lost > 0, "no ack came before its record was durable: nothing was tested");
    assert!(survived > 0);
}

#[test]
fn settings_changed_while_the_node_runs_hold_for_the_next_batch() {
    run_node(
        &MemWorld::new(),
        1,
        1,
        config(1),
        |machine| machine,
        |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let raft_group = create(&connection, "t", &[("retention.ms", "-1")]).await;
            append(&connection, raft_group, batch_at(&[1], 3_000)).await;
            alter(&connection, "t", "max.message.bytes", "2000").await;
            let big = ProduceRequest { group: raft_group, acks: Acks::Quorum, batch: batch_at(&[1], 3_000) };
            let refused = connection.call(&big).await.unwrap_err();
            assert_eq!(refused.code, Code::BatchTooLarge);
            assert!(refused.message.contains("2000"), "{refused}");
            alter(&connection, "t", "max.message.bytes", "").await;
            connection.call(&big).await.unwrap();

            alter(&connection, "t", "message.timestamp.type", "LogAppendTime").await;
            let stamped = append(&connection, raft_group, batch_at(&[1, 2, 3], 10)).await;
            let now = stamped.append_time.expect("the topic stamps");
            assert!((now.0 - backend.wall_ms()).abs() < 1_000);
            let fetch = FetchRequest {
                group: raft_group,
                offset: stamped.base_offset,
                bytes_max: 1,
                wait_ms: 0,
                bytes_min: 0,
            };
            let reply = connection.call(&fetch).await.unwrap();
            let view = Batches::new(&reply.batches).next().unwrap();
            view.check_crc().unwrap();
            assert!(view.is_append_time());
            assert_eq!(view.max_timestamp(), now);
            for record in flumen_model::records::Records::new(&view, view.payload()) {
                assert_eq!(record.unwrap().timestamp, now);
            }
            alter(&connection, "t", "message.timestamp.type", "CreateTime").await;
            assert_eq!(append(&connection, raft_group, batch_at(&[7], 10)).await.append_time, None);

            for (key, value) in [
                ("max.message.bytes", "0"),
                ("no.such", "1"),
                ("durability", "maybe"),
                ("retention.ms", "-2"),
            ] {
                let settings =
                    vec![("segment.ms".to_string(), "5".to_string()), (key.to_string(), value.to_string())];
                let error =
                    connection.call(&AlterTopicRequest { name: "t".into(), settings }).await.unwrap_err();
                assert_eq!(error.code, Code::InvalidSetting, "{key}: {error}");
            }
            let topic = connection
                .call(&MetadataRequest { topics: vec!["t".into()] })
                .await
                .unwrap()
                .topics
                .remove(0);
            assert!(
                topic.settings.iter().all(|(key, _)| key != "segment.ms"),
                "all changes are made or none"
            );
        },
    );
}

#[test]
fn retention_set_later_deletes_whole_segments_and_their_files() {
    let world = MemWorld::new();
    run_one(&world, 2, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group =
            create(&connection, "t", &[("retention.ms", "-1"), ("segment.bytes", "262144")]).await;
        for _ in 0..60 {
            append(&connection, raft_group, batch_at(&[1], 30_000)).await;
        }
        backend.sleep(10 * SECOND).await;
        assert_eq!(
            connection.call(&DescribeRequest { groups: vec![raft_group] }).await.unwrap().groups[0].log_start,
            Offset(0)
        );
        alter(&connection, "t", "retention.bytes", "600000").await;
        backend.sleep(10 * SECOND).await;
        let state =
            connection.call(&DescribeRequest { groups: vec![raft_group] }).await.unwrap().groups[0].clone();
        assert!(state.log_start > Offset(25) && state.log_start < Offset(50), "{state:?}");
        assert_eq!(state.high_watermark, Offset(60));
        let early =
            FetchRequest { group: raft_group, offset: Offset(0), bytes_max: 1, wait_ms: 0, bytes_min: 0 };
        assert_eq!(connection.call(&early).await.unwrap_err().code, Code::OffsetOutOfRange);
        let commit = TrimRequest { group: raft_group, before_offset: Offset(60) };
        assert_eq!(connection.call(&commit).await.unwrap().log_start, Offset(60));
        let over = TrimRequest { group: raft_group, before_offset: Offset(61) };
        assert_eq!(connection.call(&over).await.unwrap_err().code, Code::OffsetOutOfRange);
        backend.sleep(10 * SECOND).await;
    });
    let stored: u64 = world
        .files()
        .iter()
        .filter(|(path, _)| path.to_string_lossy().contains("/t/"))
        .map(|(_, bytes)| bytes)
        .sum();
    assert!(stored < 300_000, "{stored} bytes of a topic that is empty");
}

#[test]
fn the_further_of_two_concurrent_trims_wins_in_either_commit_order() {
    // The seed decides which comes first, and whether both arrive before either commits.
    for seed in 0..10 {
        run_node(
            &MemWorld::new(),
            seed,
            1,
            config(1),
            |machine| machine,
            move |backend| async move {
                let connection = NativeClient::connect(&backend, 0).await;
                let other = NativeClient::connect(&backend, 0).await;
                let raft_group = create(&connection, "t", &[]).await;
                for _ in 0..9 {
                    append(&connection, raft_group, batch_at(&[1], 30_000)).await;
                }
                let trim = |before| TrimRequest { group: raft_group, before_offset: Offset(before) };
                connection.send(raw::request(70, &trim(7))).await;
                other.send(raw::request(30, &trim(3))).await;
                connection.reply().await.unwrap();
                other.reply().await.unwrap();
                let state =
                    connection.call(&DescribeRequest { groups: vec![raft_group] }).await.unwrap().groups[0]
                        .clone();
                assert_eq!(state.log_start, Offset(7), "seed {seed}");
            },
        );
    }
}

#[test]
fn a_trim_while_the_disk_is_read_ends_no_subscription_that_is_beyond_it() {
    const BATCHES: u64 = 60;
    let world = MemWorld::new();
    run_one(&world, 1, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = create(&connection, "t", &[]).await;
        for _ in 0..BATCHES {
            append(&connection, raft_group, batch_at(&[1], 30_000)).await;
        }
    });
    // Nothing is in memory now.
    run_one(&world, 2, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let other = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.groups("t").await[0];
        let subscribe =
            SubscribeRequest { group: raft_group, offset: Offset(0), credit_bytes: 1 << 20, handle: 1 };
        connection.call(&subscribe).await.unwrap();
        let mut next = 0;
        while next < BATCHES {
            let first = next == 0;
            // An end of the subscription is no push, and fails here.
            for (_, body) in connection.take_pushes().await {
                let batches = Push::get(&body).unwrap().batches;
                next = Batches::new(&batches).last().unwrap().next_offset().0;
                let credit = CreditRequest { handle: 1, credit_bytes: batches.len() as u32 };
                connection.send(request(0, &credit)).await;
            }
            if first {
                // The read goes on behind what has come, held up by a client that does not take it.
                let trim = TrimRequest { group: raft_group, before_offset: Offset(next) };
                assert_eq!(other.call(&trim).await.unwrap().log_start, Offset(next));
            }
        }
    });
}

#[test]
fn a_time_finds_its_first_record_in_memory_on_disk_and_after_a_restart() {
    let world = MemWorld::new();
    let look_up = |connection: Rc<NativeClient>, raft_group: RaftGroupId| async move {
        let find = async |of| {
            let reply = connection.call(&ListOffsetsRequest { group: raft_group, of }).await.unwrap();
            (reply.offset.map(|offset| offset.0), reply.timestamp.map(|time| time.0))
        };
        assert_eq!(find(OffsetOf::Earliest).await.0, Some(0));
        assert_eq!(find(OffsetOf::Latest).await.0, Some(180));
        // Batch n has the times 1000 n + 10, 20 and 30.
        for number in [0, 1, 7, 30, 58, 59] {
            for (record, time) in [(0, 10), (1, 20), (2, 30)] {
                let exact = find(OffsetOf::Time(UnixMillis(1000 * number + time))).await;
                assert_eq!(exact, (Some((3 * number + record) as u64), Some(1000 * number + time)));
                let before = find(OffsetOf::Time(UnixMillis(1000 * number + time - 3))).await;
                assert_eq!(before, exact);
            }
        }
        assert_eq!(find(OffsetOf::MaxTimestamp).await, (Some(179), Some(59_030)));
        assert_eq!(find(OffsetOf::Time(UnixMillis(59_031))).await, (None, None));
        assert_eq!(find(OffsetOf::Time(UnixMillis(i64::MAX))).await, (None, None));
    };
    run_one(&world, 3, move |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group =
            create(&connection, "t", &[("retention.ms", "-1"), ("segment.bytes", "262144")]).await;
        let none = connection
            .call(&ListOffsetsRequest { group: raft_group, of: OffsetOf::MaxTimestamp })
            .await
            .unwrap();
        assert_eq!((none.offset, none.timestamp), (None, None));
        for number in 0..60 {
            append(&connection, raft_group, batch_at(&[10, 20, 30].map(|time| 1000 * number + time), 10_000))
                .await;
        }
        look_up(connection, raft_group).await;
    });
    run_one(&world, 4, move |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.groups("t").await[0];
        look_up(connection, raft_group).await;
    });
}

#[test]
fn a_timestamp_lookup_skips_the_trimmed_records_of_a_batch() {
    let world = MemWorld::new();
    run_one(&world, 5, move |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = create(&connection, "t", &[("retention.ms", "-1")]).await;
        // A clock that went back: the newest record of the first batch is the one that a trim takes.
        append(&connection, raft_group, batch_at(&[5_000, 100], 100)).await;
        let find = async |time| {
            let of = OffsetOf::Time(UnixMillis(time));
            connection
                .call(&ListOffsetsRequest { group: raft_group, of })
                .await
                .unwrap()
                .offset
                .map(|offset| offset.0)
        };
        assert_eq!(find(200).await, Some(0));
        connection.call(&TrimRequest { group: raft_group, before_offset: Offset(1) }).await.unwrap();
        assert_eq!((find(100).await, find(200).await), (Some(1), None));
        append(&connection, raft_group, batch_at(&[150, 300], 100)).await;
        assert_eq!((find(100).await, find(200).await), (Some(1), Some(3)));
    });
}

#[test]
fn a_trim_while_a_time_is_looked_up_is_no_reason_to_refuse_the_lookup() {
    const BATCHES: u64 = 9;
    let world = MemWorld::new();
    run_one(&world, 6, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = create(&connection, "t", &[("retention.ms", "-1")]).await;
        for _ in 0..BATCHES {
            append(&connection, raft_group, batch_at(&[1_000], 30_000)).await;
        }
    });
    // Nothing is in memory now: a lookup takes several reads.
    run_one(&world, 7, |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let other = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.groups("t").await[0];
        for before in 1..BATCHES {
            other.send(request(1, &TrimRequest { group: raft_group, before_offset: Offset(before) })).await;
            for _ in 0..20 {
                let of = OffsetOf::Time(UnixMillis(1_000));
                let found =
                    connection.call(&ListOffsetsRequest { group: raft_group, of }).await.unwrap().offset;
                assert!(found >= Some(Offset(before - 1)), "{found:?} while {before} is trimmed to");
            }
            other.reply().await.unwrap();
        }
    });
}

#[test]
fn a_waiting_fetch_completes_with_enough_bytes_or_at_its_timeout() {
    run_node(
        &MemWorld::new(),
        5,
        1,
        config(1),
        |machine| machine,
        |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let producer = NativeClient::connect(&backend, 0).await;
            let raft_group = create(&connection, "t", &[("retention.ms", "-1")]).await;
            let one = batch(&["v"]).len() as u32;
            let began = backend.now();
            let fetch = FetchRequest {
                group: raft_group,
                offset: Offset(0),
                bytes_max: 10_000,
                wait_ms: 5_000,
                bytes_min: 3 * one,
            };
            connection.send(request(1, &fetch)).await;
            for _ in 0..3 {
                backend.sleep(SECOND).await;
                producer.produce(raft_group, &["v"]).await.unwrap();
            }
            let (_, body) = connection.reply().await.unwrap();
            assert_eq!(values_of(&decode_reply::<FetchRequest>(&body).unwrap().batches).len(), 3);
            let took = backend.now().since(began);
            assert!(took >= 3 * SECOND && took < 4 * SECOND, "{took:?}");
            let began = backend.now();
            let late = connection.call(&FetchRequest { bytes_min: 9_000, ..fetch }).await.unwrap();
            assert_eq!(values_of(&late.batches).len(), 3, "the end of the time brings what there is");
            assert!(backend.now().since(began) >= 5 * SECOND);
        },
    );
}

#[test]
fn thousands_of_empty_partitions_cost_no_file_and_one_more_than_the_limit_is_refused() {
    const MAX: usize = 2_000;
    let limits = Limits { partitions_per_shard_max: MAX, ..Limits::simulation() };
    let roomy = NodeConfig { limits, ..config(1) };
    let world = MemWorld::new();
    run_node(
        &world,
        6,
        1,
        roomy.clone(),
        |machine| machine,
        |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            assert_eq!(connection.create("many", MAX as u32 - 1).await.len(), MAX - 1);
            connection.create("one", 1).await;
            let more = CreateTopicRequest { name: "more".into(), partitions: 1, settings: vec![] };
            let refused = connection.call(&more).await.unwrap_err();
            assert_eq!(refused.code, Code::LimitReached);
            assert!(refused.message.contains("2000"), "the limit is named: {refused}");
            connection.call(&DeleteTopicRequest { name: "one".into() }).await.unwrap();
            backend.sleep(SECOND).await;
            connection.call(&more).await.unwrap();
        },
    );
    run_node(
        &world,
        7,
        1,
        roomy,
        |machine| machine,
        |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let groups = connection.groups("many").await;
            assert_eq!(groups.len(), MAX - 1);
            assert_eq!(connection.produce(groups[MAX / 2], &["first"]).await, Ok(Offset(0)));
            backend.sleep(20 * SECOND).await;
            let described =
                connection.call(&DescribeRequest { groups: groups.clone() }).await.unwrap().groups;
            assert!(described.iter().all(|one| one.error.is_none()));
        },
    );
    let files: Vec<_> =
        world.files().into_iter().filter(|(path, _)| path.to_string_lossy().contains("/t/")).collect();
    assert!(files.len() <= 2, "empty partitions have files: {files:?}");
}

#[test]
fn a_second_node_on_a_directory_is_refused_and_the_first_keeps_running() {
    let world = MemWorld::new();
    let mut machine = MemMachine::new(world.clone(), 8).poll_budget(5_000_000);
    let (first, second) = (Arc::new(NodeEvents::default()), Arc::new(NodeEvents::default()));
    let handle = Arc::new(Handle::new(1));
    let other = Arc::new(Handle::new(1));
    let mut all: Vec<Main<MemHost>> = mains(&mut machine, 1, config(1), first.clone(), handle.clone());
    let elsewhere = NodeConfig { native: "127.0.0.1:9700".parse().unwrap(), ..config(1) };
    let late = mains(&mut machine, 1, elsewhere, second.clone(), other).remove(0);
    let observer = first.clone();
    let refused = second.clone();
    all.push(Box::new(move |backend: MemHost| {
        Box::pin(async move {
            while observer.ready.get().is_none() {
                backend.sleep(Duration::from_millis(1)).await;
            }
            late(backend.clone()).await;
            let error = refused.failed.get().expect("the second node is refused");
            assert_eq!(error.code, Code::Busy);
            assert!(error.message.contains("another node runs on /data"), "{error}");
            let connection = NativeClient::connect(&backend, 0).await;
            let raft_group = connection.create("t", 1).await[0];
            assert_eq!(connection.produce(raft_group, &["still alone"]).await, Ok(Offset(0)));
            handle.stop();
        })
    }));
    flumen_io::Machine::run(machine, all).unwrap();
    assert_eq!(first.failed.get(), None);
    assert!(second.ready.get().is_none());
    // A stopped node releases the directory lock.
    let again = run_node(
        &world,
        9,
        1,
        NodeConfig { data: "/data".into(), ..config(1) },
        |machine| machine,
        |_| async {},
    );
    assert_eq!(again.failed.get(), None);
}
