//! Tests of the oracle on hand-written consumer group histories: each violation is detected, and histories
//! that overlap or a valid cause explains pass.

use super::{History, config, listed};
use flumen_sim::oracle::{Credentials, Invariant, Oracle, PartitionName};

const GROUP: &str = "g";
const SESSION: u64 = 1_000;

fn member(generation: i32, member: &str) -> Credentials {
    Credentials { generation, member: member.to_string(), instance: None }
}

fn of_static(generation: i32, id: &str) -> Credentials {
    Credentials { instance: Some("static".to_string()), ..member(generation, id) }
}

fn part(number: u32) -> PartitionName {
    ("t".to_string(), number)
}

fn found(oracle: &Oracle) -> Option<Invariant> {
    oracle.violation().map(|violation| violation.invariant)
}

fn assign(oracle: &mut Oracle, to: &Credentials, parts: &[u32], now: u64) {
    let parts: Vec<_> = parts.iter().copied().map(part).collect();
    oracle.assigned(GROUP, to, &parts, (now, now), SESSION);
}

#[test]
fn a_partition_with_two_owners_in_a_generation_is_found_and_one_that_moves_on_is_not() {
    let mut oracle = Oracle::default();
    assign(&mut oracle, &member(1, "a"), &[0, 1], 1);
    assign(&mut oracle, &member(1, "b"), &[2], 2);
    assign(&mut oracle, &member(1, "a"), &[0, 1], 3);
    assign(&mut oracle, &member(2, "b"), &[0, 1, 2], 4);
    assert_eq!(found(&oracle), None, "{:?}", oracle.violation());
    assign(&mut oracle, &member(2, "a"), &[1], 5);
    assert_eq!(found(&oracle), Some(Invariant::OneOwnerPerGeneration));
}

#[test]
fn a_member_with_another_assignment_in_the_same_generation_is_found() {
    let mut oracle = Oracle::default();
    assign(&mut oracle, &of_static(1, "a"), &[0], 1);
    assign(&mut oracle, &of_static(1, "b"), &[0], 2);
    assert_eq!(found(&oracle), None, "the static member rejoined");
    assign(&mut oracle, &of_static(1, "c"), &[1], 3);
    assert_eq!(found(&oracle), Some(Invariant::OneOwnerPerGeneration));
}

/// A member joins generation 1, `happens` runs, and the member's commit sent at `requested_at` is acked.
fn commits_after(happens: impl Fn(&mut Oracle), by: &Credentials, requested_at: u64) -> Option<Invariant> {
    let mut oracle = Oracle::default();
    assign(&mut oracle, by, &[0], 1);
    happens(&mut oracle);
    let id = oracle.groups.commits(GROUP, &[(part(0), 5)], requested_at);
    oracle.committed(GROUP, id, by, requested_at, requested_at + 1);
    found(&oracle)
}

#[test]
fn a_commit_of_a_former_member_is_found() {
    let one = member(1, "a");
    let named = of_static(1, "a");
    let next = |oracle: &mut Oracle| assign(oracle, &member(2, "b"), &[0], 10);
    let left = |oracle: &mut Oracle| oracle.groups.left(GROUP, "a", 10);
    let replaced = |oracle: &mut Oracle| assign(oracle, &of_static(1, "b"), &[0], 10);
    assert_eq!(commits_after(|_| (), &one, 11), None);
    assert_eq!(commits_after(next, &one, 11), Some(Invariant::FormerMembersFenced));
    assert_eq!(commits_after(left, &one, 11), Some(Invariant::FormerMembersFenced));
    assert_eq!(commits_after(replaced, &named, 11), Some(Invariant::FormerMembersFenced));
    for requested_at in [9, 10] {
        assert_eq!(
            commits_after(next, &one, requested_at),
            None,
            "the commit was in flight when the generation began"
        );
    }
    let crashed = |oracle: &mut Oracle| {
        left(oracle);
        oracle.groups.process_gone(10);
    };
    assert_eq!(commits_after(crashed, &one, 11), None, "a leave is durable with the next generation");
}

/// A commit: offset, send time, ack time.
type Committed = (u64, u64, Option<u64>);

/// Checks an offset fetch that is in flight from time 100 to 110.
fn kept(commits: &[Committed], kept: Option<u64>) -> Option<Invariant> {
    let mut history = History::of(config());
    for (offset, requested_at, acked_at) in commits {
        let id = history.oracle.groups.commits(GROUP, &[(part(0), *offset)], *requested_at);
        if let Some(acked_at) = acked_at {
            history.oracle.committed(GROUP, id, &member(1, "a"), *requested_at, *acked_at);
        }
    }
    history.oracle.committed_found(GROUP, history.key, kept, (100, 110));
    found(&history.oracle)
}

#[test]
fn an_offset_that_was_not_committed_last_is_found() {
    let twice = [(5, 10, Some(11)), (9, 12, Some(13))];
    assert_eq!(kept(&twice, Some(9)), None);
    for wrong in [None, Some(5), Some(7)] {
        assert_eq!(kept(&twice, wrong), Some(Invariant::GroupOffsetKept), "{wrong:?}");
    }
    assert_eq!(
        kept(&[(9, 10, Some(11)), (5, 12, Some(13))], Some(5)),
        None,
        "the client committed a lower offset"
    );
}

#[test]
fn any_order_of_overlapping_commits_is_allowed() {
    for kept_now in [5, 9] {
        assert_eq!(kept(&[(5, 10, Some(20)), (9, 12, Some(13))], Some(kept_now)), None, "they overlapped");
        assert_eq!(kept(&[(5, 10, None), (9, 12, Some(13))], Some(kept_now)), None, "one may come late");
        assert_eq!(
            kept(&[(5, 10, Some(20)), (9, 99, Some(105))], Some(kept_now)),
            None,
            "the commit was in flight"
        );
    }
    assert_eq!(kept(&[(5, 10, None)], None), None, "the commit was never acked");
}

#[test]
fn offsets_survive_a_crash_and_commits_in_flight_end_with_it() {
    let mut history = History::of(config());
    let oracle = &mut history.oracle;
    let lost = oracle.groups.commits(GROUP, &[(part(0), 3)], 10);
    oracle.groups.process_gone(20);
    let id = oracle.groups.commits(GROUP, &[(part(0), 5)], 30);
    oracle.committed(GROUP, id, &member(1, "a"), 30, 31);
    oracle.groups.process_gone(40);
    oracle.committed_found(GROUP, history.key, Some(5), (50, 51));
    assert_eq!(found(oracle), None);
    oracle.committed_found(GROUP, history.key, Some(3), (50, 51));
    assert_eq!(found(oracle), Some(Invariant::GroupOffsetKept), "{lost:?} ended with its process");
}

#[test]
fn a_recreated_topic_does_not_inherit_committed_offsets() {
    let mut history = History::of(config());
    let id = history.oracle.groups.commits(GROUP, &[(part(0), 5)], 10);
    history.oracle.committed(GROUP, id, &member(1, "a"), 10, 11);
    history.oracle.topics.deleted(history.key.topic, 20);
    let topic = history.oracle.topics.requested("t", config(), 30);
    history.oracle.listed(&[listed("t", 17)], false, 31);
    let key = flumen_sim::oracle::PartitionKey { topic, number: 0 };
    history.oracle.committed_found(GROUP, key, None, (40, 41));
    assert_eq!(found(&history.oracle), None);
    history.oracle.committed_found(GROUP, key, Some(5), (40, 41));
    assert_eq!(found(&history.oracle), Some(Invariant::GroupOffsetKept));
}

/// Two members are in generation 1 from time 10 on, `happens` runs, and the first is told to rejoin at `now`.
fn told_to_rejoin(happens: impl FnOnce(&mut Oracle), now: u64) -> Option<Invariant> {
    let mut oracle = Oracle::default();
    let members = [member(1, "a"), of_static(1, "b")];
    oracle.groups.membership_request(GROUP, None);
    oracle.groups.formed(GROUP, 1, members.iter().map(|one| one.who().to_string()), 1);
    oracle.groups.membership_response(GROUP, None, Some(1));
    members.iter().for_each(|one| assign(&mut oracle, one, &[], 10));
    happens(&mut oracle);
    oracle.told_to_rejoin(GROUP, &members[0], now);
    found(&oracle)
}

#[test]
fn a_rebalance_without_a_cause_is_found() {
    let restarts = |at: u64| {
        move |oracle: &mut Oracle| {
            oracle.groups.process_gone(at - 1);
            oracle.groups.node_starts(at);
        }
    };
    assert_eq!(told_to_rejoin(|_| (), 500), Some(Invariant::NoSpuriousRebalance));
    assert_eq!(
        told_to_rejoin(restarts(800), 1_500),
        Some(Invariant::NoSpuriousRebalance),
        "sessions restart with the node"
    );
    assert_eq!(told_to_rejoin(restarts(800), 1_900), None, "no member made contact in time");
    assert_eq!(told_to_rejoin(restarts(5_000), 5_100), None, "a member had timed out before");
    assert_eq!(told_to_rejoin(|_| (), 1_100), None, "a member timed out");
    let returns = |oracle: &mut Oracle| {
        oracle.groups.membership_request(GROUP, Some("static"));
        oracle.groups.membership_response(GROUP, Some("static"), Some(1));
    };
    assert_eq!(
        told_to_rejoin(returns, 500),
        Some(Invariant::NoSpuriousRebalance),
        "a returning static member is not a cause"
    );
}

#[test]
fn a_join_or_leave_is_a_cause_from_then_on() {
    let joins = |oracle: &mut Oracle| oracle.groups.membership_request(GROUP, None);
    let joined = |oracle: &mut Oracle| {
        oracle.groups.membership_request(GROUP, None);
        oracle.groups.membership_response(GROUP, None, Some(2));
    };
    let lost = |oracle: &mut Oracle| oracle.groups.membership_response_lost(GROUP);
    let new_static_member = |oracle: &mut Oracle| oracle.groups.membership_request(GROUP, Some("another"));
    let happens: [&dyn Fn(&mut Oracle); 4] = [&joins, &joined, &lost, &new_static_member];
    for (at, happens) in happens.into_iter().enumerate() {
        assert_eq!(told_to_rejoin(happens, 500), None, "{at}");
    }
    let lost_before = |oracle: &mut Oracle| {
        lost(oracle);
        oracle.groups.process_gone(20);
    };
    assert_eq!(told_to_rejoin(lost_before, 500), None, "the request may have taken effect durably");
    let restarts = |oracle: &mut Oracle| oracle.groups.process_gone(20);
    assert_eq!(
        told_to_rejoin(restarts, 500),
        Some(Invariant::NoSpuriousRebalance),
        "a node restart is not a cause"
    );
}

#[test]
fn a_group_that_does_not_stabilize_is_found() {
    let mut oracle = Oracle::default();
    oracle.final_progress(GROUP, None);
    assert_eq!(found(&oracle), None);
    oracle.final_progress(GROUP, Some("no member consumes".to_string()));
    assert_eq!(found(&oracle), Some(Invariant::GroupStabilizes));
}
