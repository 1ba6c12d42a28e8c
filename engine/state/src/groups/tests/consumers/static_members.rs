//! Tests of static members: one that returns keeps its assignment, and one that is alive cannot be replaced.

use super::fixture::*;
use crate::groups::tests::node::*;
use crate::groups::*;
use flumen_model::Code;

fn named(instance: &str, request: ConsumerHeartbeat) -> ConsumerHeartbeat {
    ConsumerHeartbeat { instance: Some(instance.into()), ..request }
}

#[test]
fn a_static_member_that_comes_back_in_time_finds_its_partitions() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 4)]);
    node.step(named("one", join_of("a")));
    node.step(join_of("b"));
    let had = node.step(named("one", heartbeat_of("a", 2))).1.expect("half");
    assert_eq!(
        node.refused(named("one", join_of("a2"))),
        Code::UnreleasedInstance,
        "the old member is alive"
    );
    assert_eq!(node.step(named("one", join_of("a"))).1.expect("it is the same one").len(), 2);
    assert_eq!(node.step(named("one", heartbeat_of("a", -2))), (-2, None));
    node.pass(20_000);
    assert_eq!(node.step(heartbeat_of("b", 3)).1.expect("the partitions under revocation are free").len(), 2);
    assert_eq!(node.step(named("one", join_of("a2"))).1, Some(had));
    assert_eq!(node.step(heartbeat_of("b", 3)), (4, None), "nothing moved");
    assert_eq!(node.refused(named("one", heartbeat_of("a", 3))), Code::FencedInstance);
    assert_eq!(node.refused(named("two", heartbeat_of("a2", 4))), Code::UnknownMember);
}

#[test]
fn a_static_member_that_does_not_return_is_removed_when_its_session_expires() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 2)]);
    node.step(named("one", join_of("a")));
    node.step(named("one", heartbeat_of("a", -2)));
    node.pass(45_000);
    assert_eq!(node.step(join_of("b")).1, Some(vec![0, 1]));
}

#[test]
fn after_a_coordinator_failover_a_replacement_static_member_is_admitted() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 2)]);
    node.step(named("one", join_of("a")));
    node.restart(settings());
    assert_eq!(
        node.refused(named("one", join_of("a2"))),
        Code::NotReady,
        "the old member may still be consuming"
    );
    node.pass(1_000);
    // The coordinator cannot know whether the old member left. Rejecting the new one for 45 seconds would be
    // fatal to its client.
    assert_eq!(node.step(named("one", join_of("a2"))).1, Some(vec![0, 1]));
    assert_eq!(node.refused(named("one", heartbeat_of("a", 2))), Code::FencedInstance);
}
