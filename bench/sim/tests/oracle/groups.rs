//! Made-up histories of consumer groups: each broken promise is found, and what overlapped or had a cause is not.

use crate::{History, config, listed};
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
    assert_eq!(found(&oracle), None, "it came back under its name");
    assign(&mut oracle, &of_static(1, "c"), &[1], 3);
    assert_eq!(found(&oracle), Some(Invariant::OneOwnerPerGeneration));
}

/// A member is told of generation 1, something happens, and a commit of it that was asked for at `asked_at` is acked.
fn commits_after(happens: impl Fn(&mut Oracle), by: &Credentials, requested_at: u64) -> Option<Invariant> {
    let mut oracle = Oracle::default();
    assign(&mut oracle, by, &[0], 1);
    happens(&mut oracle);
    let id = oracle.groups.commits(GROUP, &[(part(0), 5)], requested_at);
    oracle.committed(GROUP, id, by, requested_at, requested_at + 1);
    found(&oracle)
}

#[test]
fn a_commit_of_somebody_who_is_no_member_any_more_is_found() {
    let (one, named) = (member(1, "a"), of_static(1, "a"));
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
            "it was under way when the generation began"
        );
    }
    let crashed = |oracle: &mut Oracle| {
        left(oracle);
        oracle.groups.process_gone(10);
    };
    assert_eq!(commits_after(crashed, &one, 11), None, "a leave is durable with the next generation");
}

/// The commits of a history: offset, asked, acked.
type Committed = (u64, u64, Option<u64>);

/// Somebody asks from 100 to 110 what is committed.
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
fn a_position_that_was_not_committed_last_is_found() {
    let twice = [(5, 10, Some(11)), (9, 12, Some(13))];
    assert_eq!(kept(&twice, Some(9)), None);
    for wrong in [None, Some(5), Some(7)] {
        assert_eq!(kept(&twice, wrong), Some(Invariant::GroupOffsetKept), "{wrong:?}");
    }
    assert_eq!(kept(&[(9, 10, Some(11)), (5, 12, Some(13))], Some(5)), None, "it was asked to go back");
}

#[test]
fn positions_may_be_any_that_overlapping_commits_lead_to() {
    for kept_now in [5, 9] {
        assert_eq!(kept(&[(5, 10, Some(20)), (9, 12, Some(13))], Some(kept_now)), None, "they overlapped");
        assert_eq!(kept(&[(5, 10, None), (9, 12, Some(13))], Some(kept_now)), None, "one may come late");
        assert_eq!(kept(&[(5, 10, Some(20)), (9, 99, Some(105))], Some(kept_now)), None, "it was under way");
    }
    assert_eq!(kept(&[(5, 10, None)], None), None, "nobody said that it was done");
}

#[test]
fn positions_survive_a_crash_and_what_was_under_way_then_is_over() {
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
fn positions_of_a_topic_are_not_those_of_the_next_one_of_its_name() {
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

/// Two members belong to generation 1 from 10 on; something happens, and the first is turned away at `now`.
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
        "sessions begin anew"
    );
    assert_eq!(told_to_rejoin(restarts(800), 1_900), None, "nobody was heard of in time");
    assert_eq!(told_to_rejoin(restarts(5_000), 5_100), None, "somebody had fallen silent before");
    assert_eq!(told_to_rejoin(|_| (), 1_100), None, "somebody fell silent");
    let returns = |oracle: &mut Oracle| {
        oracle.groups.membership_request(GROUP, Some("static"));
        oracle.groups.membership_response(GROUP, Some("static"), Some(1));
    };
    assert_eq!(
        told_to_rejoin(returns, 500),
        Some(Invariant::NoSpuriousRebalance),
        "a static member is no newcomer"
    );
}

#[test]
fn whoever_joins_or_leaves_is_a_cause_from_then_on() {
    let joins = |oracle: &mut Oracle| oracle.groups.membership_request(GROUP, None);
    let joined = |oracle: &mut Oracle| {
        oracle.groups.membership_request(GROUP, None);
        oracle.groups.membership_response(GROUP, None, Some(2));
    };
    let lost = |oracle: &mut Oracle| oracle.groups.membership_response_lost(GROUP);
    let stranger = |oracle: &mut Oracle| oracle.groups.membership_request(GROUP, Some("another"));
    let happens: [&dyn Fn(&mut Oracle); 4] = [&joins, &joined, &lost, &stranger];
    for (at, happens) in happens.into_iter().enumerate() {
        assert_eq!(told_to_rejoin(happens, 500), None, "{at}");
    }
    let lost_before = |oracle: &mut Oracle| {
        lost(oracle);
        oracle.groups.process_gone(20);
    };
    assert_eq!(told_to_rejoin(lost_before, 500), None, "it may have been carried out, and be durable");
    let restarts = |oracle: &mut Oracle| oracle.groups.process_gone(20);
    assert_eq!(
        told_to_rejoin(restarts, 500),
        Some(Invariant::NoSpuriousRebalance),
        "that a node ended is no cause"
    );
}

#[test]
fn a_group_that_does_not_settle_is_found() {
    let mut oracle = Oracle::default();
    oracle.final_progress(GROUP, None);
    assert_eq!(found(&oracle), None);
    oracle.final_progress(GROUP, Some("nobody reads".to_string()));
    assert_eq!(found(&oracle), Some(Invariant::GroupStabilizes));
}
