//! Tests of static members (KIP-345), whose instance id outlives their member ids and lets them rejoin
//! without a rebalance.

use super::node::*;
use crate::groups::*;
use flumen_model::Code;

/// A stable group of a dynamic leader and a static follower.
fn group(node: &mut Node) -> (String, String) {
    let calls = [node.join(consumer("")), node.join(static_consumer("", "worker"))];
    node.pass(2 * FIRST_MS);
    node.sync_all(&calls);
    let [leader, other] = calls.map(|call| node.joined(call).member.to_string());
    assert!(other.starts_with("worker-"), "{other}");
    (leader, other)
}

#[test]
fn a_returning_static_member_gets_its_assignment_without_a_rebalance() {
    let mut node = Node::new();
    let (leader, old) = group(&mut node);
    node.is_slow = true;
    let back = node.join(static_consumer("", "worker"));
    assert!(!node.joins.contains_key(&back), "the new id is durable first");
    node.write_one(Ok(()));
    let joined = node.joined(back);
    assert_eq!((joined.generation, &*joined.leader, joined.skip_assignment), (1, &*leader, false));
    assert_ne!(&*joined.member, &*old);
    let response = node.sync(SyncGroup { instance: Some("worker".into()), ..sync(&joined) });
    assert_eq!(node.synced(response), Ok(&*old), "what the old id was assigned");
    assert_eq!((node.status(), node.heartbeat(&leader, 1)), (GroupStatus::Stable, Ok(())));
}

#[test]
fn the_old_id_of_a_static_member_is_fenced() {
    let mut node = Node::new();
    let (_, old) = group(&mut node);
    node.join(static_consumer("", "worker"));
    let group = "g".to_string();
    let instance = Some("worker".to_string());
    let heartbeat = Heartbeat { group, generation: 1, member: old.clone(), instance };
    let response = node.coordinator.heartbeat(node.now, &heartbeat);
    assert_eq!(response.expect_err("fenced").code, Code::FencedInstance);
    let join = node.join(static_consumer(&old, "worker"));
    assert_eq!(node.refused_join(join), Code::FencedInstance);
    assert_eq!(node.leave(&old, Some("worker")).expect_err("fenced").code, Code::FencedInstance);
    let unnamed = node.heartbeat(&old, 1).expect_err("the old id is unknown");
    assert_eq!(unnamed.code, Code::UnknownMember);
}

#[test]
fn the_pending_requests_of_a_replaced_member_are_fenced_too() {
    let mut node = Node::new();
    let calls = [node.join(consumer("")), node.join(static_consumer("", "worker"))];
    node.pass(2 * FIRST_MS);
    let waits = node.sync(sync(&node.joined(calls[1])));
    let back = node.join(static_consumer("", "worker"));
    assert_eq!(node.synced(waits), Err(Code::FencedInstance));
    node.join(static_consumer("", "worker"));
    assert_eq!(node.refused_join(back), Code::FencedInstance);
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
}

#[test]
fn a_returning_static_leader_does_not_assign_again() {
    for (may_skip_assignment, leads) in [(true, true), (false, false)] {
        let mut node = Node::new();
        let first = node.join(static_consumer("", "worker"));
        node.pass(FIRST_MS);
        node.sync_all(&[first]);
        let back = node.join(JoinGroup { may_skip_assignment, ..static_consumer("", "worker") });
        let joined = node.joined(back);
        assert_eq!(joined.skip_assignment, may_skip_assignment);
        assert_eq!(
            joined.leader == joined.member,
            leads,
            "an older client must not take itself for the leader"
        );
        assert_eq!((joined.generation, node.status()), (1, GroupStatus::Stable));
    }
}

#[test]
fn a_static_member_that_changes_the_protocol_rebalances() {
    let mut node = Node::new();
    let both = |names: &[&str]| JoinGroup { protocols: protocols(names), ..static_consumer("", "worker") };
    let first = node.join(both(&["range", "sticky"]));
    node.pass(FIRST_MS);
    node.sync_all(&[first]);
    let back = node.join(both(&["sticky", "range"]));
    assert_eq!((node.joined(back).generation, &*node.joined(back).protocol), (2, "sticky"));
}

#[test]
fn a_static_member_stays_while_its_session_lasts_though_it_does_not_join() {
    let mut node = Node::new();
    let (leader, other) = group(&mut node);
    let call = node.join(JoinGroup { rebalance_timeout_ms: 6_000, ..consumer(&leader) });
    assert!(!node.joins.contains_key(&call));
    for _ in 0..REBALANCE_MS / 5_000 {
        let _ = node.heartbeat(&other, 1);
        node.pass(5_000);
    }
    let joined = node.joined(call);
    let names: Vec<_> = joined.members.iter().map(|member| &*member.member).collect();
    assert!(names.contains(&&*other), "a dynamic one would be dropped");
}

#[test]
fn a_static_member_leaves_by_its_instance_id() {
    let mut node = Node::new();
    group(&mut node);
    assert_eq!(node.leave("", Some("nobody")).expect_err("unknown").code, Code::UnknownMember);
    assert_eq!(node.status(), GroupStatus::Stable);
    assert_eq!(node.leave("", Some("worker")), Ok(()));
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
}

#[test]
fn a_static_member_comes_back_after_a_restart_of_the_node() {
    let mut node = Node::new();
    let (_, old) = group(&mut node);
    node.restart(settings());
    let back = node.join(static_consumer("", "worker"));
    let response = node.sync(sync(&node.joined(back)));
    assert_eq!((node.synced(response), node.status()), (Ok(&*old), GroupStatus::Stable));
}
