//! Tests of offset expiry, which uses the commits' timestamps and so continues across restarts.

use super::common::*;
use bytes::Bytes;
use flumen_engine::Shard;
use flumen_engine::groups::*;
use flumen_engine::offsets::Entry;
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemMachine};
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Offset, PartitionNumber, Result, TopicId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn entry(topic: TopicId, offset: u64) -> Entry {
    let partition = PartitionNumber(0);
    let offset = Offset(offset);
    Entry { topic, partition, offset, leader_epoch: 0, metadata: "".into() }
}

/// Commits as a consumer that is not a group member.
async fn commit_alone(shard: &Rc<Shard<MemBackend>>, group: &str, is_native: bool) -> Result<()> {
    let group = group.into();
    let member = String::new();
    let offsets = vec![entry(TopicId(Uuid::from_u128(1)), 9)];
    coordinator(shard)
        .request(CommitOffsets { group, generation: -1, member, instance: None, is_native, offsets })
        .await
}

fn names(shard: &Shard<MemBackend>) -> BTreeSet<String> {
    coordinator(shard).offsets.with(|all| all.subscriptions().map(|(name, _)| name.to_string()).collect())
}

fn set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| name.to_string()).collect()
}

#[test]
fn a_group_expires_one_retention_after_its_last_member_leaves() {
    run(MemMachine::new(formatted(), 3), |backend| async move {
        let [first, second] = start(&backend).await;
        let joined = join(&second, "").await.unwrap();
        sync(&second, &joined).await.unwrap();
        commit(&second, &joined, 9).await.unwrap();
        for _ in 0..100 {
            backend.sleep(Duration::from_secs(9)).await;
            heartbeat(&second, &joined).await.unwrap();
        }
        assert_eq!(committed(&first).await, Some(9), "it has a member");
        let listed = coordinator(&second).request(ListGroups).await.unwrap();
        assert_eq!((&*listed[0].group, listed[0].status), ("a group/1", GroupStatus::Stable));
        backend.sleep(Duration::from_secs(150)).await;
        let described =
            coordinator(&second).request(DescribeGroups { groups: vec!["a group/1".into()] }).await.unwrap();
        assert_eq!(described[0].as_ref().unwrap().status, GroupStatus::Empty, "its session is over");
        assert_eq!(committed(&first).await, Some(9), "not yet");
        backend.sleep(Duration::from_secs(200)).await;
        assert_eq!(
            (committed(&first).await, coordinator(&second).request(ListGroups).await.unwrap()),
            (None, vec![])
        );
    });
}

#[test]
fn standalone_consumers_expire_after_their_last_commit_and_native_subscriptions_never_do() {
    run(MemMachine::new(formatted(), 3), |backend| async move {
        let [first, second] = start(&backend).await;
        for (name, is_native) in [("simple", false), ("simple/1", false), ("gone", false), ("native", true)] {
            commit_alone(&second, name, is_native).await.unwrap();
        }
        backend.sleep(seconds(150)).await;
        commit_alone(&second, "simple", false).await.unwrap();
        commit_alone(&second, "simple/1", false).await.unwrap();
        // A Kafka tool commits to a native subscription, which stays native.
        commit_alone(&second, "native", false).await.unwrap();
        backend.sleep(seconds(150)).await;
        assert_eq!(
            names(&first),
            set(&["native", "simple", "simple/1"]),
            "the time runs from the last commit"
        );
        backend.sleep(seconds(150)).await;
        assert_eq!(names(&first), set(&["native"]));
        let listed = coordinator(&second).request(ListGroups).await.unwrap();
        assert_eq!(listed.len(), 1);
    });
}

#[test]
fn restarts_do_not_reset_the_expiry_time() {
    let world = formatted();
    run(MemMachine::new(world.clone(), 1), |backend| async move {
        let [first, _] = start(&backend).await;
        let joined = join(&first, "").await.unwrap();
        sync(&first, &joined).await.unwrap();
        commit(&first, &joined, 9).await.unwrap();
        commit_alone(&first, "simple", false).await.unwrap();
    });
    for round in 0..5 {
        run(MemMachine::new(world.clone(), 2 + round), move |backend| async move {
            let [first, _] = start(&backend).await;
            let kept = if round < 3 { set(&["a group/1", "simple"]) } else { BTreeSet::new() };
            // The member's session ends in the first round, and its group expires about 200 seconds later.
            backend.sleep(seconds(70)).await;
            if round != 2 {
                assert_eq!(names(&first), kept, "round {round}");
            }
        });
        world.crash(round);
    }
}

#[test]
fn groups_that_expired_while_the_node_was_down_get_a_grace_period() {
    let world = formatted();
    run(MemMachine::new(world.clone(), 1), |backend| async move {
        commit_alone(&start(&backend).await[0], "simple", false).await.unwrap();
    });
    world.set_wall_clock(3_600_000, 0);
    run(MemMachine::new(world, 2), |backend| async move {
        let [first, _] = start_with(&backend, Limits { group_retention_ms: 700_000, ..limits() }).await;
        backend.sleep(seconds(90)).await;
        assert_eq!(names(&first), set(&["simple"]));
        backend.sleep(seconds(40)).await;
        assert_eq!(names(&first), BTreeSet::new());
    });
}

#[test]
fn only_offsets_in_topics_that_a_group_no_longer_subscribes_to_expire() {
    run(MemMachine::new(formatted(), 3), |backend| async move {
        let [first, second] = start(&backend).await;
        let read = first.controller().unwrap().create_topic("read", 1, -1, []).await.unwrap().id;
        let left = first.controller().unwrap().create_topic("left", 1, -1, []).await.unwrap().id;
        let quiet = first.controller().unwrap().create_topic("quiet", 1, -1, []).await.unwrap().id;
        let mut request = consumer("");
        // Version 1, two topics, by Kafka's consumer protocol.
        request.protocols[0].metadata = Bytes::from_static(b"\0\x01\0\0\0\x02\0\x04read\0\x05quiet");
        let JoinResponse::Joined(joined) = coordinator(&second).request(request).await.unwrap() else {
            panic!("it has joined")
        };
        sync(&second, &joined).await.unwrap();
        let commit = |topics: Vec<TopicId>| CommitOffsets {
            group: "a group/1".into(),
            generation: joined.generation,
            member: joined.member.to_string(),
            instance: None,
            is_native: false,
            offsets: topics.into_iter().map(|topic| entry(topic, 9)).collect(),
        };
        coordinator(&second).request(commit(vec![read, left, quiet])).await.unwrap();
        for round in 0..40 {
            if round % 5 == 0 {
                coordinator(&second).request(commit(vec![read])).await.unwrap();
            }
            backend.sleep(seconds(9)).await;
            heartbeat(&second, &joined).await.unwrap();
        }
        let found = coordinator(&first)
            .request(FetchOffsets { group: "a group/1".into(), partitions: None })
            .await
            .unwrap();
        let found: BTreeSet<TopicId> = found.iter().map(|committed| committed.topic).collect();
        assert_eq!(found, BTreeSet::from([read, quiet]));
    });
}

#[test]
fn an_acknowledged_commit_never_expires_with_the_groups_older_state() {
    const GROUPS: u64 = 400;
    run(MemMachine::new(formatted(), 3), |backend| async move {
        let [first, _] = start(&backend).await;
        let began = backend.now();
        let name = |number| format!("g{number}");
        for number in 0..GROUPS {
            commit_alone(&first, &name(number), false).await.unwrap();
        }
        // Use each group again, one after another, around the moment when all would expire.
        let around = began.plus(seconds(240)).since(backend.now()) - Duration::from_millis(20);
        backend.sleep(around).await;
        assert_eq!(names(&first).len(), GROUPS as usize, "not yet");
        let mut acks = Vec::new();
        for number in 0..GROUPS {
            let shard = first.clone();
            let name = name(number);
            acks.push(backend.spawn(async move { commit_alone(&shard, &name, false).await }));
            backend.sleep(Duration::from_micros(100)).await;
        }
        for ack in acks {
            ack.await.unwrap();
        }
        assert_eq!(names(&first).len(), GROUPS as usize, "their commits were acknowledged");
        assert_eq!(
            coordinator(&first).request(DeleteGroups { groups: vec!["g0".into()] }).await.unwrap(),
            [Ok(())]
        );
        let refused = coordinator(&first).request(DeleteGroups { groups: vec!["g0".into()] }).await.unwrap();
        assert_eq!(refused[0].as_ref().unwrap_err().code, Code::UnknownGroup);
    });
}
