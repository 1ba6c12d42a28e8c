//! Tests of online migration from the classic protocol to the consumer protocol and back.

use super::fixture::*;
use crate::groups::consumer::tests_of_classic::{encode_assignment, encode_subscription};
use crate::groups::tests::node::*;
use crate::groups::*;
use bytes::Bytes;
use flumen_model::Code;

/// A classic member that owns these partitions of `orders`.
fn classic(member: &str, has: &[u32]) -> JoinGroup {
    JoinGroup {
        protocols: vec![Protocol { name: "range".into(), metadata: encode_subscription(&["orders"], has) }],
        ..consumer(member)
    }
}

/// Two classic members with two partitions each; their ids, the leader first, and their generation.
fn classic_group(node: &mut Node) -> (Vec<String>, i32) {
    let calls = [node.join(classic("", &[])), node.join(classic("", &[]))];
    node.pass(2 * FIRST_MS);
    let joined = calls.map(|call| node.joined(call));
    let ids: Vec<String> = joined.iter().map(|joined| joined.member.to_string()).collect();
    let shares: Vec<(String, Bytes)> = ids
        .iter()
        .cloned()
        .zip([encode_assignment("orders", &[0, 1]), encode_assignment("orders", &[2, 3])])
        .collect();
    for joined in &joined {
        node.sync(SyncGroup { assignments: shares.clone(), ..sync(joined) });
    }
    assert_eq!(node.status(), GroupStatus::Stable);
    (ids, joined[0].generation)
}

/// Rejoins and syncs a classic member that owns these partitions. Returns its generation and assignment.
fn rejoin(node: &mut Node, member: &str, has: &[u32]) -> (i32, Bytes) {
    let call = node.join(classic(member, has));
    node.pass(1);
    let joined = node.joined(call);
    assert_ne!(joined.leader, joined.member, "it assigns nothing");
    let call = node.sync(SyncGroup { assignments: Vec::new(), ..sync(&joined) });
    (joined.generation, node.syncs[&call].as_ref().expect("no newer epoch exists").assignment.clone())
}

fn must_rejoin(node: &mut Node, member: &str, generation: i32) -> bool {
    node.heartbeat(member, generation).is_err_and(|error| error.code == Code::RebalanceInProgress)
}

#[test]
fn a_member_rejected_by_a_full_group_triggers_no_rebalance() {
    let mut node = Node::with(Settings { members_max: 2, ..settings() });
    Topics::of(&mut node, &[("orders", 4)]);
    let (ids, generation) = classic_group(&mut node);
    assert_eq!(node.refused(join_of("new")), Code::GroupFull);
    assert!(!must_rejoin(&mut node, &ids[0], generation));
    assert_eq!(node.status(), GroupStatus::Stable);
}

#[test]
fn a_classic_group_is_upgraded_and_downgraded_while_it_runs() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 4)]);
    let (ids, generation) = classic_group(&mut node);
    let (epoch, has) = node.step(join_of("new"));
    assert_eq!((epoch, has), (generation + 1, Some(vec![])), "the others keep their partitions");
    // Three members get one or two partitions each, and partitions that stay are never paused.
    assert!(must_rejoin(&mut node, &ids[0], generation) && must_rejoin(&mut node, &ids[1], generation));
    let mut sizes = Vec::new();
    for (id, has) in ids.iter().zip([[0, 1], [2, 3]]) {
        let (at, assignment) = rejoin(&mut node, id, &has);
        let moves = assignment != encode_assignment("orders", &has);
        assert_eq!(at, if moves { generation } else { epoch });
        if moves {
            assert_eq!(assignment, encode_assignment("orders", &has[..1]));
            assert!(must_rejoin(&mut node, id, at), "it confirms the revocation by rejoining");
            assert_eq!(rejoin(&mut node, id, &has[..1]), (epoch, assignment.clone()));
        }
        assert_eq!(node.heartbeat(id, epoch), Ok(()));
        sizes.push(assignment.len());
    }
    assert_eq!(node.step(heartbeat_of("new", epoch)).1.map(|has| has.len()), Some(1));
    let group = node.consumers();
    assert_eq!(group.status, ConsumerStatus::Stable);
    assert_eq!(group.members.iter().filter(|member| member.is_classic).count(), 2);
    // The last consumer-protocol member leaves, so the group is downgraded.
    node.step(heartbeat_of("new", -1));
    assert!(node.coordinator.describe_consumers("g", None).is_err());
    assert_eq!(node.status(), GroupStatus::PreparingRebalance);
    assert!(must_rejoin(&mut node, &ids[0], epoch) && must_rejoin(&mut node, &ids[1], epoch));
    let calls = [node.join(classic(&ids[0], &[0])), node.join(classic(&ids[1], &[2]))];
    let joined = calls.map(|call| node.joined(call));
    assert!(joined[0].generation > epoch);
    assert_eq!(joined.iter().map(|joined| joined.members.len()).sum::<usize>(), 2, "one leads");
    node.sync_all(&calls);
    assert_eq!(node.status(), GroupStatus::Stable);
}

#[test]
fn an_eager_classic_member_gets_its_assignment_back_immediately() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 4)]);
    node.step(join_of("a"));
    let call = node.join(classic("", &[]));
    node.pass(1);
    let id = node.joined(call).member.to_string();
    assert_eq!(rejoin(&mut node, &id, &[]), (3, encode_assignment("orders", &[])));
    assert_eq!(node.step(heartbeat_of("a", 2)), (2, Some(vec![0, 1])));
    assert_eq!(node.heartbeat(&id, 3), Ok(()), "nothing is free yet");
    node.step(ConsumerHeartbeat { owned: Some(topics.places("orders", &[0, 1])), ..heartbeat_of("a", 2) });
    assert!(must_rejoin(&mut node, &id, 3), "partitions have become free");
    assert_eq!(rejoin(&mut node, &id, &[]), (3, encode_assignment("orders", &[2, 3])));
    assert_eq!(
        rejoin(&mut node, &id, &[]),
        (3, encode_assignment("orders", &[2, 3])),
        "whenever it joins again"
    );
}

#[test]
fn members_in_a_classic_rebalance_rejoin_when_the_group_is_upgraded() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 4)]);
    let (ids, _) = classic_group(&mut node);
    let waits = node.join(classic("", &[]));
    let also = node.join(classic(&ids[0], &[0, 1]));
    node.step(join_of("new"));
    assert_eq!([node.refused_join(waits), node.refused_join(also)], [Code::RebalanceInProgress; 2]);
    assert_ne!(rejoin(&mut node, &ids[1], &[2, 3]).1, encode_assignment("orders", &[]));
    assert_eq!(node.consumers().members.len(), 3, "no member remains that does not know its id");
}

#[test]
fn a_group_with_a_custom_assignment_format_is_neither_upgraded_nor_disturbed() {
    let mut node = Node::new();
    Topics::of(&mut node, &[("orders", 4)]);
    let (generation, ids) = node.form(2);
    assert_eq!(
        node.refused(join_of("new")),
        Code::UnknownGroup,
        "its assignments are not in the consumer format"
    );
    assert_eq!((node.status(), node.heartbeat(&ids[0], generation)), (GroupStatus::Stable, Ok(())));
    let connect = JoinGroup { group: "h".into(), protocol_type: "connect".into(), ..consumer("") };
    node.join(connect);
    assert_eq!(node.refused(ConsumerHeartbeat { group: "h".into(), ..join_of("new") }), Code::UnknownGroup);
}

#[test]
fn a_mixed_group_survives_a_coordinator_failover() {
    let mut node = Node::new();
    let topics = Topics::of(&mut node, &[("orders", 4)]);
    let (ids, generation) = classic_group(&mut node);
    let (epoch, _) = node.step(join_of("new"));
    node.restart(settings());
    assert!(must_rejoin(&mut node, &ids[0], generation), "it must rejoin, but keeps its partitions");
    assert!(must_rejoin(&mut node, &ids[1], generation));
    let owned = Some(topics.places("orders", &[]));
    assert_eq!(node.step(ConsumerHeartbeat { owned, ..heartbeat_of("new", epoch) }), (epoch, None));
    let mut left = 0;
    for (id, has) in ids.iter().zip([[0, 1], [2, 3]]) {
        let assignment = rejoin(&mut node, id, &has).1;
        left += usize::from(assignment == encode_assignment("orders", &has));
    }
    assert_eq!(left, 1, "one member revokes a partition, and the other keeps both");
    let classic = node.join(JoinGroup { protocols: protocols(&["sticky"]), ..consumer("") });
    assert_eq!(node.refused_join(classic), Code::InconsistentProtocol);
}
