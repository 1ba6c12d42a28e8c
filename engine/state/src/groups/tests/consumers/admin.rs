//! Tests of offset commits and admin operations on consumer-protocol groups.

use super::fixture::*;
use crate::groups::tests::node::*;
use crate::groups::*;
use crate::offsets::{Entry, Subscription};
use flumen_model::{Code, Offset, PartitionNumber, TopicId};

fn commit(node: &mut Node, epoch: i32, member: &str, topic: TopicId, numbers: &[u32]) -> Result<(), Code> {
    let entry = |number: &u32| Entry {
        topic,
        partition: PartitionNumber(*number),
        offset: Offset(1),
        leader_epoch: -1,
        metadata: "".into(),
    };
    let request = CommitOffsets {
        group: "g".into(),
        generation: epoch,
        member: member.into(),
        instance: None,
        is_native: false,
        offsets: numbers.iter().map(entry).collect(),
    };
    node.coordinator.check_commit(node.now, &request, true).map_err(|error| error.code)
}

#[test]
fn a_commit_across_a_rebalance_is_accepted_unless_another_member_owned_the_partition() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 4)]);
    let orders = topics.id("orders");
    assert_eq!(commit(&mut node, -1, "", orders, &[0]), Ok(()), "the group is empty");
    node.step(join_of("a"));
    assert_eq!(commit(&mut node, 2, "a", orders, &[0, 3]), Ok(()));
    assert_eq!(commit(&mut node, -1, "", orders, &[0]), Err(Code::UnknownMember));
    assert_eq!(commit(&mut node, -1, "a", orders, &[0]), Err(Code::StaleMemberEpoch));
    assert_eq!(commit(&mut node, 3, "a", orders, &[0]), Err(Code::StaleMemberEpoch));
    node.step(join_of("b"));
    node.step(heartbeat_of("a", 2));
    assert_eq!(commit(&mut node, 2, "a", orders, &[0, 3]), Ok(()), "it commits before it revokes");
    node.step(ConsumerHeartbeat { owned: Some(topics.places("orders", &[0, 1])), ..heartbeat_of("a", 2) });
    assert_eq!(commit(&mut node, 2, "a", orders, &[0, 1]), Ok(()), "it has owned them since that epoch");
    assert_eq!(commit(&mut node, 2, "a", orders, &[0, 3]), Err(Code::StaleMemberEpoch));
    node.step(heartbeat_of("b", 3));
    node.step(heartbeat_of("b", -1));
    assert_eq!(node.step(heartbeat_of("a", 3)), (4, Some(vec![0, 1, 2, 3])));
    assert_eq!(
        commit(&mut node, 3, "a", orders, &[3]),
        Err(Code::StaleMemberEpoch),
        "another member owned it in between"
    );
    assert_eq!(commit(&mut node, 4, "a", orders, &[3]), Ok(()));
}

#[test]
fn a_commit_does_not_count_as_a_heartbeat() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 1)]);
    node.step(join_of("a"));
    node.pass(30_000);
    assert_eq!(commit(&mut node, 2, "a", topics.id("orders"), &[0]), Ok(()));
    node.pass(15_000);
    assert_eq!(node.refused(heartbeat_of("a", 2)), Code::UnknownMember);
}

#[test]
fn a_group_is_described_for_both_protocols_and_not_deleted_while_it_has_members() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 2), ("mail", 1)]);
    let join =
        ConsumerHeartbeat { assignor: Some("range".into()), pattern: Some("ma.*".into()), ..join_of("a") };
    node.step(join);
    let group = node.consumers();
    assert_eq!((group.status.name(), group.epoch, group.assignment_epoch), ("Stable", 2, 2));
    assert_eq!((&*group.assignor, &*group.members[0].topics), ("range", &["orders".into()][..]));
    assert_eq!(group.members[0].pattern.as_deref(), Some("ma.*"));
    assert_eq!(group.members[0].assigned, group.members[0].target);
    let older = node.coordinator.describe("g").expect("it is there");
    assert_eq!(
        (older.status, &*older.protocol_type, older.members.len()),
        (GroupStatus::Stable, "consumer", 1)
    );
    let subscription = [&[0, 0], &reads(&["orders"])[2..], &[255; 4]].concat();
    assert_eq!(older.members[0].metadata, subscription, "encoded as a version 0 subscription");
    assert_eq!(node.coordinator.check_delete("g").expect_err("it has members").code, Code::GroupNotEmpty);
    let responses = node
        .coordinator
        .check_delete_offsets("g", ["orders", "mail", "x"].into_iter())
        .expect("a group of consumers");
    assert_eq!(responses.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, false, true]);
    assert!(
        node.coordinator.is_unsubscribed_from("g", "x")
            && !node.coordinator.is_unsubscribed_from("g", "mail")
    );
    node.step(heartbeat_of("a", -1));
    let last = node.offsets.subscription("g").and_then(Subscription::generation);
    let empty = node.coordinator.describe_consumers("g", last).expect("it is stored");
    assert_eq!((empty.status, empty.epoch), (ConsumerStatus::Empty, 3));
    assert_eq!(node.coordinator.consumer_status("g", last), Some(ConsumerStatus::Empty));
    assert_eq!(node.coordinator.check_delete("g"), Ok(()));
}

#[test]
fn member_group_and_memory_limits_are_enforced() {
    let mut node = Node::with(Settings { group_bytes_max: 2_000, ..settings() });
    Topics::of(&mut node, &[("orders", 2)]);
    let long = vec!["o".repeat(249); 10];
    assert_eq!(
        node.refused(ConsumerHeartbeat { topics: Some(long.clone()), ..join_of("a") }),
        Code::GroupFull
    );
    (0..4).for_each(|number| drop(node.step(join_of(&format!("m{number}")))));
    assert_eq!(node.refused(join_of("fifth")), Code::GroupFull);
    assert_eq!(node.step(join_of("m3")).0, 5, "an existing member may rejoin a full group");
    let grows = ConsumerHeartbeat { topics: Some(long), ..heartbeat_of("m3", 5) };
    assert_eq!(node.refused(grows), Code::GroupFull);
    for group in ["h", "i"] {
        node.durable(ConsumerHeartbeat { group: group.into(), ..join_of("a") });
    }
    assert_eq!(node.refused(ConsumerHeartbeat { group: "j".into(), ..join_of("a") }), Code::LimitReached);
}
