//! Tests of the events of consumer-protocol groups: a rebalance lasts until all members have reached their
//! target assignment.

use super::fixture::*;
use crate::groups::RebalanceReason::*;
use crate::groups::tests::node::Reported::*;
use crate::groups::tests::node::*;
use crate::groups::*;

#[test]
fn a_rebalance_completes_when_all_members_have_reconciled() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 4)]);
    node.step(join_of("a"));
    assert_eq!(node.events(), [Started(MemberJoined), Completed(2, 1)]);
    node.step(join_of("b"));
    node.step(heartbeat_of("a", 2));
    node.step(ConsumerHeartbeat { owned: Some(topics.places("orders", &[0, 1])), ..heartbeat_of("a", 2) });
    assert_eq!(node.events(), [Started(MemberJoined)], "b has not received its partitions yet");
    node.step(heartbeat_of("b", 3));
    assert_eq!(node.events(), [Completed(3, 2)]);
    node.step(heartbeat_of("a", 3));
    node.step(heartbeat_of("b", 3));
    assert_eq!(node.events(), []);
    node.step(heartbeat_of("b", -1));
    node.step(heartbeat_of("a", 3));
    assert_eq!(node.events(), [Started(MemberLeft), Completed(4, 1)]);
    node.pass(45_000);
    assert_eq!(node.events(), [Started(SessionTimeout), Completed(5, 0)]);
}

#[test]
fn changes_of_subscriptions_and_partitions_are_told_apart() {
    let mut node = Node::new();
    let mut topics = Topics::of(&mut node, &[("orders", 1), ("mail", 1)]);
    node.step(join_of("a"));
    node.events();
    node.step(ConsumerHeartbeat {
        topics: Some(vec!["orders".into(), "mail".into()]),
        ..heartbeat_of("a", 2)
    });
    assert_eq!(node.events(), [Started(SubscriptionChanged), Completed(3, 1)]);
    topics.grow(&mut node, "orders", 2);
    node.pass(1_000);
    node.step(heartbeat_of("a", 3));
    assert_eq!(node.events(), [Started(PartitionsChanged), Completed(4, 1)]);
}

#[test]
fn a_coordinator_failover_is_no_rebalance() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 2)]);
    node.step(join_of("a"));
    node.restart(settings());
    node.step(ConsumerHeartbeat { owned: Some(topics.places("orders", &[0, 1])), ..heartbeat_of("a", 2) });
    assert_eq!(node.events(), []);
}

#[test]
fn errors_name_the_group() {
    let mut node = Node::new();
    let call = node.consumer_heartbeat(heartbeat_of("a", 2));
    let error = node.response[&call].as_ref().expect_err("the member is unknown");
    assert_eq!(error.message, "group g: unknown member id; rejoin the group");
}
