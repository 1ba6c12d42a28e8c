//! Tests of commit fencing and offset deletion. The error codes match Kafka's in each case.

use super::node::*;
use crate::groups::*;
use flumen_model::Code;

fn commit(node: &mut Node, generation: i32, member: &str, instance: Option<&str>) -> Result<(), Code> {
    let request = CommitOffsets {
        group: "g".into(),
        generation,
        member: member.into(),
        instance: instance.map(Into::into),
        is_native: false,
        offsets: Vec::new(),
    };
    let is_known = node.offsets.subscription("g").is_some();
    node.coordinator.check_commit(node.now, &request, is_known).map_err(|error| error.code)
}

#[test]
fn a_commit_creates_an_unknown_group_unless_it_names_a_generation() {
    let mut node = Node::new();
    assert_eq!(commit(&mut node, -1, "", None), Ok(()));
    assert_eq!(commit(&mut node, 0, "m", None), Err(Code::UnknownGroup));
    assert_eq!(Code::UnknownGroup.kafka(), 69, "GROUP_ID_NOT_FOUND");
}

#[test]
fn a_commit_without_a_generation_is_accepted_only_while_the_group_is_empty() {
    let mut node = Node::new();
    let (_, ids) = node.form(1);
    assert_eq!(commit(&mut node, -1, "", None), Err(Code::UnknownMember));
    node.leave(&ids[0], None).expect("the member exists");
    assert_eq!(commit(&mut node, -1, "", None), Ok(()));
    assert_eq!(commit(&mut node, 1, &ids[0], None), Err(Code::UnknownMember));
}

#[test]
fn a_commit_is_accepted_only_from_a_member_of_the_current_generation() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    assert_eq!(commit(&mut node, generation, &ids[0], None), Ok(()));
    assert_eq!(commit(&mut node, generation - 1, &ids[0], None), Err(Code::IllegalGeneration));
    assert_eq!(commit(&mut node, generation + 1, &ids[0], None), Err(Code::IllegalGeneration));
    assert_eq!(commit(&mut node, -1, &ids[0], None), Err(Code::IllegalGeneration));
    assert_eq!(commit(&mut node, generation, "x", None), Err(Code::UnknownMember));
    assert_eq!(commit(&mut node, generation, &ids[0], Some("nobody")), Err(Code::UnknownMember));
}

#[test]
fn a_member_may_commit_before_rejoining_but_not_between_join_and_sync() {
    let mut node = Node::new();
    let (generation, ids) = node.form(2);
    let first = node.join(consumer(&node.leader()));
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
    assert_eq!(commit(&mut node, generation, &ids[1], None), Ok(()), "commits its progress before rejoining");
    for id in &ids {
        node.join(consumer(id));
    }
    assert_eq!(node.status(), GroupStatus::CompletingRebalance);
    assert_eq!(commit(&mut node, generation + 1, &ids[1], None), Err(Code::RebalanceInProgress));
    assert_eq!(commit(&mut node, generation, &ids[1], None), Err(Code::IllegalGeneration));
    assert!(node.joins.contains_key(&first));
}

#[test]
fn a_commit_counts_as_a_heartbeat() {
    let mut node = Node::new();
    let (generation, ids) = node.form(1);
    for _ in 0..3 {
        node.pass(SESSION_MS - 1);
        assert_eq!(commit(&mut node, generation, &ids[0], None), Ok(()));
    }
}

#[test]
fn a_fenced_static_member_cannot_commit() {
    let mut node = Node::new();
    let first = node.join(static_consumer("", "worker"));
    node.pass(FIRST_MS);
    node.sync_all(&[first]);
    let old = node.joined(first).member.to_string();
    node.join(static_consumer("", "worker"));
    assert_eq!(commit(&mut node, 1, &old, Some("worker")), Err(Code::FencedInstance));
}

#[test]
fn an_active_group_and_the_offsets_of_its_topics_cannot_be_deleted() {
    let mut node = Node::new();
    let topics = || ["orders", "others"].into_iter();
    let (_, ids) = node.form(1);
    assert_eq!(node.coordinator.check_delete("g").expect_err("it has members").code, Code::GroupNotEmpty);
    let responses = node.coordinator.check_delete_offsets("g", topics()).expect("a group of consumers");
    assert_eq!(responses[0].as_ref().expect_err("a subscribed topic").code, Code::GroupSubscribed);
    assert_eq!(responses[1], Ok(()));
    node.leave(&ids[0], None).expect("the member exists");
    assert_eq!(node.coordinator.check_delete("g"), Ok(()));
    assert_eq!(node.coordinator.check_delete_offsets("g", topics()), Ok(vec![Ok(()), Ok(())]));
}

#[test]
fn offsets_cannot_be_deleted_if_the_subscriptions_are_unknown() {
    let mut node = Node::new();
    let unreadable = |protocol_type: &str| JoinGroup {
        protocol_type: protocol_type.into(),
        protocols: vec![Protocol { name: "p".into(), metadata: vec![0, 1, 0, 0, 0, 9].into() }],
        group: protocol_type.into(),
        ..consumer("")
    };
    node.join(unreadable("connect"));
    node.join(unreadable("consumer"));
    node.pass(FIRST_MS);
    let topics = || ["orders"].into_iter();
    let refused =
        node.coordinator.check_delete_offsets("connect", topics()).expect_err("not a group of consumers");
    assert_eq!(refused.code, Code::GroupNotEmpty);
    let responses =
        node.coordinator.check_delete_offsets("consumer", topics()).expect("a group of consumers");
    assert_eq!(responses[0].as_ref().expect_err("possibly a subscribed topic").code, Code::GroupSubscribed);
}

#[test]
fn a_description_has_metadata_and_assignments_only_while_the_group_is_stable() {
    let mut node = Node::new();
    let (_, ids) = node.form(1);
    let stable = node.coordinator.describe("g").expect("it has members");
    assert_eq!((&*stable.protocol_type, &*stable.protocol), ("consumer", "range"));
    let member = &stable.members[0];
    assert_eq!((&*member.client_id, &*member.client_host), ("client", "/127.0.0.1"));
    assert_eq!((&member.metadata, &*member.assignment), (&reads(&["orders"]), ids[0].as_bytes()));
    node.join(consumer(""));
    let preparing = node.coordinator.describe("g").expect("it has members");
    assert_eq!((preparing.status.name(), &*preparing.protocol), ("PreparingRebalance", ""));
    assert!(
        preparing.members.iter().all(|member| member.metadata.is_empty() && member.assignment.is_empty())
    );
}
