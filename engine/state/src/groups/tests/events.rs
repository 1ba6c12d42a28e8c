//! Tests of the events of classic groups: one start and one completion per rebalance, with its reason.

use super::node::*;
use crate::groups::RebalanceReason::*;
use crate::groups::*;
use std::time::Duration;

#[test]
fn forming_a_group_is_one_rebalance_and_heartbeats_report_nothing() {
    let mut node = Node::new();
    let (generation, ids) = node.form(3);
    let events = node.coordinator.take_events();
    let [GroupEvent::RebalanceStarted(started), GroupEvent::RebalanceCompleted(completed)] = &events[..]
    else {
        panic!("{events:?}")
    };
    assert_eq!((started.group.as_str(), started.protocol, started.reason), ("g", "classic", MemberJoined));
    assert_eq!(started.member.as_deref(), Some(&*ids[0]));
    let duration = Duration::from_millis(2 * FIRST_MS);
    assert_eq!(*completed, Rebalance { generation, members: 3, duration, ..started.clone() });

    for _ in 0..5 {
        node.pass(SESSION_MS / 2);
        ids.iter().for_each(|id| assert_eq!(node.heartbeat(id, generation), Ok(())));
    }
    node.join(consumer(&ids[1]));
    node.restart(settings());
    node.pass(1);
    assert_eq!(node.events(), []);
}

#[test]
fn each_change_of_a_stable_group_is_reported_with_its_reason() {
    type Change = fn(&mut Node, &[String]);
    let cases: [(Change, RebalanceReason); 5] = [
        (|node, _| _ = node.join(consumer("")), MemberJoined),
        (|node, ids| _ = node.leave(&ids[1], None), MemberLeft),
        (|node, ids| _ = node.join(consumer(&ids[0])), LeaderRejoined),
        (
            |node, ids| {
                _ = node.join(JoinGroup { protocols: protocols(&["range", "x"]), ..consumer(&ids[1]) })
            },
            MetadataChanged,
        ),
        (
            |node, ids| {
                node.pass(1);
                _ = node.heartbeat(&ids[0], 1);
                node.pass(SESSION_MS - 1);
            },
            SessionTimeout,
        ),
    ];
    for (change, reason) in cases {
        let mut node = Node::new();
        let (_, ids) = node.form(2);
        node.events();
        change(&mut node, &ids);
        assert_eq!(node.events(), [Reported::Started(reason)]);
    }
}

#[test]
fn the_last_member_leaving_completes_a_rebalance_without_members() {
    let mut node = Node::new();
    let (generation, ids) = node.form(1);
    node.events();
    assert_eq!(node.leave(&ids[0], None), Ok(()));
    assert_eq!(node.events(), [Reported::Started(MemberLeft), Reported::Completed(generation + 1, 0)]);
}

#[test]
fn a_returning_static_member_is_no_rebalance() {
    let mut node = Node::new();
    let first = node.join(static_consumer("", "worker"));
    node.pass(FIRST_MS);
    node.sync_all(&[first]);
    node.events();
    node.join(static_consumer("", "worker"));
    assert_eq!(node.events(), []);
}

#[test]
fn a_member_that_never_syncs_starts_a_rebalance_at_its_timeout() {
    let mut node = Node::new();
    let calls = [node.join(consumer("")), node.join(consumer(""))];
    node.pass(2 * FIRST_MS);
    let joined = calls.map(|call| node.joined(call));
    node.sync(sync(&joined[0]));
    node.events();
    for _ in 0..REBALANCE_MS / 5_000 {
        joined.iter().for_each(|member| _ = node.heartbeat(&member.member, 1));
        node.pass(5_000);
    }
    assert_eq!(node.events(), [Reported::Started(RebalanceTimeout)]);
}

#[test]
fn a_rebalance_that_waits_for_minutes_is_reported_as_slow_once() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    node.events();
    node.join(JoinGroup { rebalance_timeout_ms: 300_000, ..consumer(&ids[0]) });
    for _ in 0..40 {
        _ = node.heartbeat(&ids[1], generation);
        node.pass(5_000);
    }
    assert_eq!(node.events(), [Reported::Started(LeaderRejoined), Reported::Slow]);
}
