//! Tests of classic sessions: expiry, leaving, and coordinator restarts.

use super::node::*;
use crate::groups::*;
use crate::offsets::Subscription;
use flumen_model::Code;

#[test]
fn a_session_timeout_out_of_bounds_and_an_empty_group_id_are_refused() {
    let mut node = Node::new();
    for session_timeout_ms in [5_999, 1_800_001, -1] {
        let call = node.join(JoinGroup { session_timeout_ms, ..consumer("") });
        assert_eq!(node.refused_join(call), Code::InvalidSessionTimeout);
    }
    for group in [String::new(), "g".repeat(250)] {
        let call = node.join(JoinGroup { group, ..consumer("") });
        assert_eq!(node.refused_join(call), Code::InvalidGroup);
    }
}

#[test]
fn a_session_timeout_removes_the_member_and_triggers_a_rebalance() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    for _ in 0..3 {
        node.pass(SESSION_MS / 2);
        let response = node.heartbeat(&ids[0], generation);
        if node.status() == GroupStatus::PreparingRebalance {
            assert_eq!(response.expect_err("a rebalance").code, Code::RebalanceInProgress);
        }
    }
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
    let call = node.join(consumer(&ids[0]));
    assert_eq!(node.joined(call).members.len(), 1, "the rebalance waits for no other member");
    assert_eq!(node.heartbeat(&ids[1], generation).expect_err("gone").code, Code::UnknownMember);
}

#[test]
fn a_heartbeat_of_another_generation_or_an_unknown_member_is_rejected() {
    let mut node = Node::new();
    let (generation, ids) = node.form(1);
    let code = |response: flumen_model::Result<()>| response.expect_err("refused").code;
    assert_eq!(code(node.heartbeat(&ids[0], generation - 1)), Code::IllegalGeneration);
    assert_eq!(code(node.heartbeat("x", generation)), Code::UnknownMember);
    assert_eq!(node.heartbeat(&ids[0], generation), Ok(()));
}

#[test]
fn a_pending_join_keeps_the_session_alive() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    let call = node.join(consumer(&ids[0]));
    for _ in 0..5 {
        node.pass(SESSION_MS - 1);
        let _ = node.heartbeat(&ids[1], generation);
    }
    assert!(!node.joins.contains_key(&call), "it waits for five sessions, and is not dropped");
    node.join(consumer(&ids[1]));
    assert_eq!(node.joined(call).members.len(), 2);
}

#[test]
fn a_member_that_joins_and_never_syncs_is_removed() {
    let mut node = Node::new();
    let calls = [node.join(consumer("")), node.join(consumer(""))];
    node.pass(2 * FIRST_MS);
    let [leader, silent] = calls.map(|call| node.joined(call));
    node.sync(sync(&leader));
    for _ in 0..REBALANCE_MS / 5_000 {
        assert_eq!(node.status(), GroupStatus::Stable);
        assert_eq!(node.heartbeat(&leader.member, 1), Ok(()));
        assert_eq!(node.heartbeat(&silent.member, 1), Ok(()));
        node.pass(5_000);
    }
    assert_eq!(node.heartbeat(&silent.member, 1).expect_err("gone").code, Code::UnknownMember);
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
}

#[test]
fn a_leave_removes_the_member_immediately_and_triggers_a_rebalance() {
    let mut node = Node::new();
    let (_, ids) = node.form(2);
    assert_eq!(node.leave(&ids[0], None), Ok(()));
    assert_eq!(node.leave(&ids[0], None).expect_err("it left").code, Code::UnknownMember);
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
    let call = node.join(consumer(&ids[1]));
    assert_eq!(node.joined(call).members.len(), 1);
}

#[test]
fn generation_numbers_continue_after_the_group_was_empty() {
    let mut node = Node::new();
    let (generation, ids) = node.form(1);
    assert_eq!(node.leave(&ids[0], None), Ok(()));
    assert_eq!(node.coordinator.describe("g"), None, "only durable state remains");
    let kept = node.offsets.subscription("g").and_then(Subscription::generation).expect("it is stored");
    assert_eq!((kept.number, kept.members.len(), kept.since), (generation + 1, 0, node.now.wall));
    assert_eq!(node.leave(&ids[0], None).expect_err("the group is empty").code, Code::UnknownMember);
    assert_eq!(node.form(1).0, generation + 2);
}

#[test]
fn a_group_that_never_stored_an_assignment_leaves_no_state() {
    let mut node = Node::new();
    let call = node.join(consumer(""));
    node.pass(FIRST_MS);
    assert_eq!(node.leave(&node.joined(call).member, None), Ok(()));
    assert!(node.offsets.is_empty() && node.coordinator.describe("g").is_none());
    assert_eq!(node.coordinator.next_wake(), None);
}

#[test]
fn a_restart_of_the_node_costs_no_rebalance_if_members_come_back_in_time() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    node.restart(settings());
    node.pass(SESSION_MS - 1);
    assert_eq!(node.heartbeat(&ids[0], generation), Ok(()));
    assert_eq!(node.heartbeat(&ids[1], generation), Ok(()));
    let call = node.join(consumer(&ids[1]));
    let response = node.sync(SyncGroup { protocol: None, ..sync(&node.joined(call)) });
    assert_eq!(node.synced(response), Ok(&*ids[1]), "the assignment is the one before the crash");
    assert_eq!(node.status(), GroupStatus::Stable);
    node.pass(SESSION_MS - 1);
    let _ = node.heartbeat(&ids[0], generation);
    node.pass(1);
    assert_eq!(node.status(), GroupStatus::PreparingRebalance, "a member that does not return is removed");
}

#[test]
fn a_generation_without_a_stored_assignment_is_lost_in_a_restart() {
    let mut node = Node::new();
    let (generation, ids) = node.form(1);
    let call = node.join(consumer(&ids[0]));
    assert_eq!(node.joined(call).generation, generation + 1);
    node.restart(settings());
    assert_eq!(
        node.heartbeat(&ids[0], generation + 1).expect_err("join again").code,
        Code::IllegalGeneration
    );
}

#[test]
fn storing_the_empty_generation_is_retried_until_it_is_durable() {
    let mut node = Node::new();
    let (_, ids) = node.form(1);
    node.is_slow = true;
    assert_eq!(node.leave(&ids[0], None), Ok(()));
    node.write_one(Err(failed()));
    let has_members = |node: &Node| node.offsets.subscription("g").is_some_and(Subscription::has_members);
    assert!(has_members(&node), "a restart would bring it back");
    node.is_slow = false;
    node.pass(2_000);
    assert!(!has_members(&node));
    assert_eq!(node.coordinator.next_wake(), None);
}
