//! Tests of the offsets state machine, with golden encodings and random histories against a simple model.

use super::*;
use bytes::Bytes;
use flumen_model::Offset;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn name(name: &str) -> SubscriptionName {
    SubscriptionName::new(name).expect("a legal name")
}

fn topic(number: u128) -> TopicId {
    TopicId(uuid::Uuid::from_u128(number))
}

const BOUNDS: Bounds = Bounds { subscriptions_max: 3, state_bytes_max: 1000 };

fn entry(of: u128, partition: u32, offset: u64, metadata: &str) -> Entry {
    let topic = topic(of);
    let partition = PartitionNumber(partition);
    let offset = Offset(offset);
    Entry { topic, partition, offset, leader_epoch: 2, metadata: metadata.into() }
}

fn commit(subscription: &str, time: i64, entries: Vec<Entry>) -> Command {
    Command::Commit(Commit {
        subscription: name(subscription),
        time: UnixMillis(time),
        bounds: BOUNDS,
        entries,
    })
}

fn member(id: &str, assignment: &str) -> GroupMember {
    GroupMember {
        id: id.into(),
        instance: (id.len() == 1).then(|| "i".into()),
        client_id: "c".into(),
        client_host: "h".into(),
        session_timeout_ms: 5,
        rebalance_timeout_ms: 6,
        assignment: Bytes::copy_from_slice(assignment.as_bytes()),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::from_static(b"t") }],
    }
}

fn set_generation(group: &str, number: i32, members: Vec<GroupMember>) -> Command {
    let leader = members.first().map(|member| member.id.clone()).unwrap_or_default();
    let generation = Generation {
        number,
        since: UnixMillis(number.into()),
        protocol_type: "consumer".into(),
        protocol: "range".into(),
        leader,
        members,
    };
    let group = SubscriptionName::of_group(group).expect("short enough");
    Command::SetGeneration(SetGeneration { group, bounds: BOUNDS, generation })
}

/// A state machine and the index of its last command.
#[derive(Default)]
struct Fixture {
    machine: Offsets,
    index: u64,
}

impl Fixture {
    fn apply(&mut self, command: Command) -> Result<Outcome> {
        self.index += 1;
        self.machine.apply(self.index, &command.encode())
    }

    fn run(&mut self, command: Command) -> Outcome {
        let outcome = self.apply(command).expect("must not be refused");
        assert_eq!(self.machine.snapshot().len() as u64, counted(&self.machine), "the bytes are counted");
        outcome
    }

    fn refused(&mut self, command: Command) -> Error {
        let before = Offsets { applied: self.index + 1, ..self.machine.clone() };
        let error = self.apply(command).expect_err("must be refused");
        assert_eq!(self.machine.snapshot(), before.snapshot(), "a refused command changes nothing");
        error
    }

    fn offset(&self, subscription: &str, of: u128, partition: u32) -> Option<u64> {
        let committed = self
            .machine
            .subscription(subscription)?
            .committed_offset(topic(of), PartitionNumber(partition))?;
        Some(committed.offset.0)
    }
}

/// The expected snapshot size. With groups, the snapshot has one more list.
fn counted(machine: &Offsets) -> u64 {
    let list = if machine.snapshot()[0] == 2 { 4 } else { 0 };
    2 + 8 + 4 + list + machine.state_bytes()
}

#[test]
fn a_commit_creates_the_subscription_and_the_last_one_wins() {
    let mut group = Fixture::default();
    assert_eq!(group.run(commit("s", 10, vec![entry(1, 0, 5, "x"), entry(1, 1, 6, "")])), Outcome::Committed);
    group.run(commit("s", 12, vec![entry(1, 0, 3, "back"), entry(1, 1, 7, "a"), entry(1, 1, 8, "bc")]));
    let subscription = group.machine.subscription("s").expect("it was made");
    let offsets: Vec<_> =
        subscription.offsets().map(|(_, number, p)| (number.0, p.offset.0, &*p.metadata)).collect();
    assert_eq!(offsets, [(0, 3, "back"), (1, 8, "bc")], "offsets may go backwards, and the later entry wins");
    let committed = subscription.committed_offset(topic(1), PartitionNumber(0)).expect("committed");
    assert_eq!(
        (committed.leader_epoch, committed.time, subscription.last_commit_time()),
        (2, UnixMillis(12), UnixMillis(12))
    );
    assert_eq!(group.machine.subscriptions().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["s"]);
}

#[test]
fn new_subscriptions_beyond_the_limit_are_rejected_and_existing_ones_continue() {
    let mut group = Fixture::default();
    for subscription in ["a", "b", "c"] {
        group.run(commit(subscription, 1, vec![]));
    }
    let error = group.refused(commit("d", 1, vec![]));
    assert_eq!(error.code, Code::LimitReached);
    assert!(error.message.contains("limit of 3"), "{error}");
    group.run(commit("c", 2, vec![entry(1, 0, 1, "")]));
    group.run(Command::DeleteSubscription { subscription: name("a") });
    group.run(commit("d", 1, vec![]));
}

#[test]
fn a_state_at_its_limit_takes_commits_that_do_not_grow_it() {
    let mut group = Fixture::default();
    let big = "m".repeat(800);
    group.run(commit("a", 1, vec![entry(1, 0, 1, &big), entry(1, 1, 1, "")]));
    let error = group.refused(commit("a", 2, vec![entry(1, 0, 9, ""), entry(2, 0, 1, &"n".repeat(60))]));
    assert_eq!(error.code, Code::LimitReached);
    assert!(error.message.contains("the limit is 1000"), "{error}");
    assert_eq!(group.refused(commit("b", 2, vec![entry(2, 0, 1, &"n".repeat(60))])).code, Code::LimitReached);
    group.run(commit("a", 2, vec![entry(1, 0, 2, &big)]));
    let lower = Bounds { state_bytes_max: 10, ..BOUNDS };
    let entries = vec![entry(1, 0, 3, "small")];
    let smaller = Commit { subscription: name("a"), time: UnixMillis(3), bounds: lower, entries };
    group.run(Command::Commit(smaller));
    assert_eq!(group.offset("a", 1, 0), Some(3));
}

#[test]
fn metadata_beyond_the_limit_are_refused() {
    assert_eq!(OFFSET_METADATA_BYTES_MAX, 4096, "Kafka's offset.metadata.max.bytes");
    assert!(check_metadata(&"m".repeat(4096)).is_ok());
    let mut group = Fixture::default();
    let entries = vec![entry(1, 0, 1, &"m".repeat(4097))];
    assert_eq!(group.refused(commit("a", 1, entries)).code, Code::MetadataTooLarge);
    assert!(group.machine.is_empty());
}

#[test]
fn a_deleted_subscription_is_unknown() {
    let mut group = Fixture::default();
    group.run(commit("a", 1, vec![entry(1, 0, 1, "")]));
    let delete = Command::DeleteSubscription { subscription: name("a") };
    assert_eq!(group.run(delete.clone()), Outcome::Deleted);
    assert_eq!(group.refused(delete).code, Code::UnknownGroup);
    assert_eq!((group.machine.len(), group.machine.state_bytes()), (0, 0));
}

#[test]
fn deleting_a_topic_removes_exactly_its_offsets() {
    let mut group = Fixture::default();
    group.run(commit("a", 1, vec![entry(1, 0, 1, ""), entry(2, u32::MAX, 1, "m"), entry(3, 0, 1, "")]));
    group.run(commit("b", 1, vec![entry(2, 0, 1, "")]));
    assert_eq!(group.run(Command::DeleteTopic { topic: topic(2) }), Outcome::Forgotten(2));
    assert_eq!(
        (group.offset("a", 1, 0), group.offset("a", 2, u32::MAX), group.offset("a", 3, 0)),
        (Some(1), None, Some(1))
    );
    assert_eq!((group.offset("b", 2, 0), group.machine.len()), (None, 2), "an empty subscription stays");
    assert_eq!(group.run(Command::DeleteTopic { topic: topic(2) }), Outcome::Forgotten(0));
}

#[test]
fn a_reset_deletes_some_or_all_offsets_of_one_subscription() {
    let mut group = Fixture::default();
    let all = || (0..4).map(|partition| entry(1, partition, 9, "")).collect();
    group.run(commit("a", 1, all()));
    group.run(commit("b", 1, all()));
    let reset = |subscription, partitions: &[u32]| Command::Reset {
        subscription: name(subscription),
        topic: topic(1),
        partitions: partitions.iter().copied().map(PartitionNumber).collect(),
    };
    assert_eq!(group.run(reset("a", &[1, 1, 3, 77])), Outcome::Forgotten(2));
    assert_eq!((group.offset("a", 1, 0), group.offset("a", 1, 1)), (Some(9), None));
    assert_eq!(group.run(reset("a", &[])), Outcome::Forgotten(2));
    assert_eq!(group.offset("b", 1, 1), Some(9));
    assert_eq!(group.refused(reset("c", &[])).code, Code::UnknownGroup);
}

#[test]
fn only_subscriptions_without_a_newer_commit_expire() {
    let mut group = Fixture::default();
    group.run(commit("old", 100, vec![entry(1, 0, 1, "")]));
    group.run(commit("edge", 150, vec![]));
    group.run(commit("kept", 300, vec![]));
    group.run(commit("kept", 90, vec![]));
    let expire = |now, unused_ms| Command::Expire { now: UnixMillis(now), unused_ms };
    assert_eq!(group.run(expire(200, 50)), Outcome::Expired(1));
    assert_eq!(
        group.machine.subscriptions().map(|(name, _)| name.as_str()).collect::<Vec<_>>(),
        ["edge", "kept"]
    );
    assert_eq!(group.run(expire(i64::MIN, u64::MAX)), Outcome::Expired(0), "no overflow");
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Every command with its golden bytes.
fn golden() -> Vec<(Command, &'static str)> {
    let subscription = name("ab");
    let topic = topic(0xa1);
    let reset =
        Command::Reset { subscription: subscription.clone(), topic, partitions: vec![PartitionNumber(4)] };
    vec![
        (
            commit("ab", -2, vec![entry(0xa1, 3, 0x0102, "m")]),
            "0100 0100 02000000 6162 feffffffffffffff 03000000 e803000000000000 01000000 \
             000000000000000000000000000000a1 0201000000000000 03000000 02000000 01000000 6d",
        ),
        (Command::DeleteSubscription { subscription }, "0200 0100 02000000 6162"),
        (Command::DeleteTopic { topic }, "0300 0100 000000000000000000000000000000a1"),
        (reset, "0400 0100 02000000 6162 000000000000000000000000000000a1 01000000 04000000"),
        (Command::Expire { now: UnixMillis(7), unused_ms: 8 }, "0500 0100 0700000000000000 0800000000000000"),
        (
            set_generation("ab", 9, vec![member("m", "x")]),
            "2000 0100 02000000 6162 03000000 e803000000000000 \
             09000000 0900000000000000 08000000 636f6e73756d6572 05000000 72616e6765 01000000 6d 01000000 \
             01000000 6d 01 01000000 69 01000000 63 01000000 68 05000000 06000000 01000000 78 01000000 \
             05000000 72616e6765 01000000 74",
        ),
        (
            Command::DeleteSubscription { subscription: SubscriptionName::of_group("a b").expect("short") },
            "0200 0200 03000000 612062",
        ),
    ]
}

#[test]
fn every_command_has_its_golden_encoding_and_round_trips() {
    for (command, bytes) in golden() {
        assert_eq!(hex(&command.encode()), bytes.replace(' ', ""), "{command:?}");
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
}

#[test]
fn another_version_or_kind_is_refused_cleanly() {
    for (command, _) in golden() {
        let mut bytes = command.encode().to_vec();
        bytes[2] = 3;
        assert_eq!(Command::decode(&bytes).expect_err("version 3").code, Code::Unsupported);
        bytes[..4].copy_from_slice(&[64, 0, 1, 0]);
        assert_eq!(Command::decode(&bytes).expect_err("a share group's command").code, Code::Unsupported);
    }
}

#[test]
fn a_truncated_or_extended_command_is_rejected() {
    for (command, _) in golden() {
        let bytes = command.encode();
        for end in 0..bytes.len() {
            assert_eq!(Command::decode(&bytes[..end]).expect_err("cut").code, Code::InvalidRequest);
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(Command::decode(&longer).expect_err("longer").code, Code::InvalidRequest);
    }
}

fn state() -> Offsets {
    let mut group = Fixture::default();
    group.run(commit("ab", 7, vec![entry(0xa1, 3, 0x0102, "m"), entry(0xa1, 1, 4, "")]));
    group.run(commit("b", 8, vec![]));
    group.machine
}

#[test]
fn a_snapshot_of_version_1_has_these_bytes_and_round_trips() {
    let golden = "0100 0200000000000000 02000000 \
        02000000 6162 0700000000000000 02000000 \
        000000000000000000000000000000a1 0400000000000000 0700000000000000 01000000 02000000 00000000 \
        000000000000000000000000000000a1 0201000000000000 0700000000000000 03000000 02000000 01000000 6d \
        01000000 62 0800000000000000 00000000";
    assert_eq!(hex(&state().snapshot()), golden.replace(' ', ""));
    let restored = Offsets::restore(&state().snapshot()).expect("its own bytes");
    assert_eq!((restored.snapshot(), restored.state_bytes()), (state().snapshot(), state().state_bytes()));
}

fn state_with_groups() -> Offsets {
    let mut group = Fixture { machine: state(), index: 2 };
    group.run(set_generation("a b", 4, vec![]));
    group.run(set_generation("b", 5, vec![member("m", "x"), member("mm", "")]));
    group.machine
}

#[test]
fn a_snapshot_with_groups_is_version_2_and_round_trips() {
    let golden = "0200 0400000000000000 03000000 03000000 612062 0000000000000080 00000000 02000000 6162 \
        0700000000000000 02000000 000000000000000000000000000000a1 0400000000000000 0700000000000000 \
        01000000 02000000 00000000 000000000000000000000000000000a1 0201000000000000 0700000000000000 \
        03000000 02000000 01000000 6d 01000000 62 0800000000000000 00000000 02000000 03000000 612062 \
        04000000 0400000000000000 08000000 636f6e73756d6572 05000000 72616e6765 00000000 00000000 01000000 \
        62 05000000 0500000000000000 08000000 636f6e73756d6572 05000000 72616e6765 01000000 6d 02000000 \
        01000000 6d 01 01000000 69 01000000 63 01000000 68 05000000 06000000 01000000 78 01000000 05000000 \
        72616e6765 01000000 74 02000000 6d6d 00 01000000 63 01000000 68 05000000 06000000 00000000 01000000 \
        05000000 72616e6765 01000000 74";
    let state = state_with_groups();
    assert_eq!(hex(&state.snapshot()), golden.replace(' ', ""));
    let restored = Offsets::restore(&state.snapshot()).expect("its own bytes");
    assert_eq!((restored.snapshot(), restored.state_bytes()), (state.snapshot(), state.state_bytes()));
}

#[test]
fn a_truncated_snapshot_is_corrupt_and_another_version_unsupported() {
    for bytes in [state().snapshot(), state_with_groups().snapshot()] {
        for end in 0..bytes.len() {
            assert_eq!(Offsets::restore(&bytes[..end]).expect_err("cut").code, Code::Corrupt);
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(Offsets::restore(&longer).expect_err("longer").code, Code::Corrupt);
        let version = [&[5], &bytes[1..]].concat();
        assert_eq!(Offsets::restore(&version).expect_err("version 5").code, Code::Unsupported);
    }
}

#[test]
fn a_generation_replaces_the_previous_one_and_keeps_the_offsets() {
    let mut group = Fixture::default();
    group.run(commit("g", 1, vec![entry(1, 0, 5, "")]));
    group.run(set_generation("g", 1, vec![member("a", "p0"), member("b", "p1")]));
    group.run(set_generation("g", 2, vec![member("b", "p0 p1")]));
    let kept = group.machine.subscription("g").and_then(Subscription::generation).expect("it was set");
    assert_eq!((kept.number, kept.members.len(), group.offset("g", 1, 0)), (2, 1, Some(5)));
    group.run(Command::DeleteSubscription { subscription: name("g") });
    assert_eq!(group.machine.state_bytes(), 0);
}

#[test]
fn a_generation_beyond_the_limit_is_rejected_but_an_empty_one_never() {
    let mut group = Fixture::default();
    group.run(set_generation("g", 1, vec![member("a", &"x".repeat(500))]));
    let larger = set_generation("g", 2, vec![member("a", &"x".repeat(1000))]);
    assert_eq!(group.refused(larger).code, Code::LimitReached);
    let Command::SetGeneration(mut emptied) = set_generation("g", 3, vec![]) else { unreachable!() };
    emptied.bounds = Bounds { subscriptions_max: 0, state_bytes_max: 0 };
    group.run(Command::SetGeneration(emptied));
}

#[test]
fn only_groups_without_members_for_long_are_unused() {
    let mut group = Fixture::default();
    group.run(commit("native", 1, vec![entry(1, 0, 5, "")]));
    group.run(commit("g", 100, vec![entry(1, 0, 5, "")]));
    let is_unused = |group: &Fixture, name: &str, now: i64| {
        let of_group = SubscriptionName::of_group(name).expect("short enough");
        group.machine.subscription(name).expect("it is there").is_unused(&of_group, UnixMillis(now), 50)
    };
    group.run(set_generation("g", 120, vec![member("a", "")]));
    assert!(!is_unused(&group, "g", i64::MAX), "never while there are members");
    assert_eq!(group.run(Command::Expire { now: UnixMillis(i64::MAX), unused_ms: 0 }), Outcome::Expired(1));
    group.run(set_generation("g", 200, vec![]));
    assert!(!is_unused(&group, "g", 250), "the time runs from when it was empty");
    assert!(is_unused(&group, "g", 251));
    group.run(commit("native", 1, vec![entry(1, 0, 5, "")]));
    assert!(!is_unused(&group, "native", i64::MAX), "a native subscription never expires");
}

fn step() -> impl Strategy<Value = Option<Command>> {
    let subscription = prop::sample::select(vec!["a", "b", "c", "d"]);
    let entries = prop::collection::vec((0..3_u128, 0..3_u32, any::<u64>(), "[a-z]{0,40}"), 0..4);
    let entries =
        entries.prop_map(|entries| entries.iter().map(|(t, p, o, m)| entry(*t, *p, *o, m)).collect());
    let partitions = prop::collection::vec((0..3_u32).prop_map(PartitionNumber), 0..3);
    prop_oneof![
        8 => (subscription.clone(), 0..500_i64, entries).prop_map(|(s, time, entries)| Some(commit(s, time, entries))),
        1 => subscription.clone().prop_map(|s| Some(Command::DeleteSubscription { subscription: name(s) })),
        1 => (0..3_u128).prop_map(|t| Some(Command::DeleteTopic { topic: topic(t) })),
        1 => (subscription.clone(), 0..3_u128, partitions).prop_map(|(s, t, partitions)| {
            Some(Command::Reset { subscription: name(s), topic: topic(t), partitions })
        }),
        1 => (0..600_i64).prop_map(|now| Some(Command::Expire { now: UnixMillis(now), unused_ms: 100 })),
        1 => (subscription, 0..300_i32, 0..3_usize).prop_map(|(s, number, members)| {
            let members = ["a", "b", "cc"][..members].iter().map(|id| member(id, "x")).collect();
            Some(set_generation(s, number, members))
        }),
        1 => Just(None),
    ]
}

/// Offset and metadata by name, topic and partition. Only accepted commands change it.
type Model = BTreeMap<(String, TopicId, PartitionNumber), (u64, String)>;

fn play(model: &mut Model, command: &Command, still: &Offsets) {
    match command {
        Command::Transaction(_) => unreachable!("transactions have their own tests"),
        Command::Commit(commit) => {
            for Entry { topic, partition, offset, metadata, .. } in &commit.entries {
                let key = (commit.subscription.to_string(), *topic, *partition);
                model.insert(key, (offset.0, metadata.to_string()));
            }
        }
        Command::DeleteTopic { topic } => model.retain(|(_, of, _), _| of != topic),
        Command::Reset { subscription, topic, partitions } => model.retain(|(name, of, number), _| {
            name != subscription.as_str()
                || of != topic
                || !(partitions.is_empty() || partitions.contains(number))
        }),
        Command::SetGeneration(_) | Command::UpdateSettings(_) => {}
        Command::DeleteSubscription { .. } | Command::Expire { .. } => {
            model.retain(|(name, _, _), _| still.subscription(name).is_some());
        }
    }
}

proptest! {
    #[test]
    fn replicas_stay_equal_through_any_history_and_any_restart(steps in prop::collection::vec(step(), 1..100)) {
        let (mut replica, mut restarted, mut model) = (Offsets::new(), Offsets::new(), Model::new());
        for (index, step) in (1..).zip(steps) {
            let Some(command) = step else {
                restarted = Offsets::restore(&restarted.snapshot()).expect("its own bytes");
                continue;
            };
            let outcome = replica.apply(index, &command.encode());
            prop_assert_eq!(&restarted.apply(index, &command.encode()), &outcome);
            prop_assert_eq!(replica.snapshot(), restarted.snapshot());
            prop_assert_eq!(replica.snapshot().len() as u64, counted(&replica));
            prop_assert!(replica.len() <= 3 && replica.state_bytes() <= 1000);
            if outcome.is_ok() {
                play(&mut model, &command, &replica);
            }
            let found: Model = replica.subscriptions().flat_map(|(name, subscription)| {
                subscription.offsets().map(|(topic, number, committed)| {
                    ((name.to_string(), topic, number), (committed.offset.0, committed.metadata.to_string()))
                })
            }).collect();
            prop_assert_eq!(&found, &model);
        }
    }

    #[test]
    fn random_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300), kind in prop::sample::select(vec![0, 1, 2, 3, 4, 5, 32_u8])) {
        let _ = Offsets::restore(&bytes);
        let _ = Offsets::new().apply(1, &bytes);
        if bytes.len() >= 4 {
            bytes[..4].copy_from_slice(&[kind, 0, 1, 0]);
            let _ = Offsets::new().apply(1, &bytes);
            bytes[..2].copy_from_slice(&[1 + kind % 2, 0]);
            let _ = Offsets::restore(&bytes);
        }
    }

    #[test]
    fn a_flipped_byte_is_rejected_or_round_trips(place in any::<usize>(), flip in 1..=255_u8) {
        let mut bytes = state_with_groups().snapshot().to_vec();
        let place = place % bytes.len();
        bytes[place] ^= flip;
        if let Ok(state) = Offsets::restore(&bytes) {
            prop_assert_eq!(state.snapshot(), bytes);
        }
    }
}
