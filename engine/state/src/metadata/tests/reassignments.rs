//! Tests of nodes joining and leaving, and of partition reassignment: what is kept until when, and what is
//! rejected.

use super::cluster::{address, announcement, member};
use super::*;
use flumen_model::node::features::Feature;
use proptest::prelude::*;

fn join(machine: u32, number: u32, shards: u16) -> TopologyChange {
    let member = Member { id: NodeId(number), ..member(machine, shards) };
    TopologyChange::Join(JoinNode { member, peers: address("new", machine as u16), rebalances: true })
}

fn assign(raft_group: RaftGroupId, nodes: &[u32]) -> TopologyChange {
    let places = nodes.iter().map(|node| (NodeId(*node), ShardId(0))).collect();
    TopologyChange::Assign(vec![(raft_group, Assignment { places, is_single: Some(nodes.len() == 1) })])
}

fn nodes(replicas: &[Replica]) -> Vec<u32> {
    replicas.iter().map(|replica| replica.node.0).collect()
}

fn set(node: u32, state: NodeState) -> Command {
    Command::SetNodeState { node: NodeId(node), state }
}

impl Fixture {
    fn with_moves(nodes: u32, shards: u16) -> Fixture {
        let mut fixture = Fixture::cluster(nodes, shards);
        fixture.run(Command::FinalizeFeatures { features: Feature::Reassignments.bit() });
        fixture
    }

    /// Five nodes, and a partition on the first three.
    fn with_partition() -> (Fixture, RaftGroupId) {
        let mut fixture = Fixture::with_moves(3, 1);
        let id = fixture.create("orders", 1).partitions[0].raft_group;
        fixture.run(assign(id, &[1, 2, 3]).into());
        for node in [4, 5] {
            fixture.run(join(node, 0, 1).into());
            fixture.run(Command::Announce(Announcement { batch_bytes_max: 4096, ..announcement(node) }));
        }
        (fixture, id)
    }

    fn partition(&self, id: RaftGroupId) -> Partition {
        self.machine.view().partition(id).expect("it is there").1.clone()
    }

    /// The command that completes the reassignments in progress.
    fn finish(&self) -> Command {
        let view = self.machine.view();
        TopologyChange::FinishReassignments(
            view.partitions()
                .filter_map(|one| Some((one.raft_group, one.reassignment.as_ref()?.ticket)))
                .collect(),
        )
        .into()
    }
}

#[test]
fn an_outgoing_replica_is_retired_only_when_the_newest_target_is_reached() {
    let (mut fixture, id) = Fixture::with_partition();
    assert_eq!(fixture.partition(id).reassignment, None, "a new preferred leader is not a reassignment");
    fixture.run(assign(id, &[4, 2, 3]).into());
    let late = fixture.finish();
    fixture.run(assign(id, &[5, 1, 3]).into());
    assert_eq!(fixture.run(late), Outcome::Unchanged);
    assert_eq!(nodes(&fixture.partition(id).replicas), [5, 1, 3, 4, 2]);
    fixture.run(fixture.finish());
    let Partition { replicas, retired, .. } = fixture.partition(id);
    assert_eq!((nodes(&replicas), nodes(&retired)), (vec![5, 1, 3], vec![4, 2]));

    // The node gets a new replica before the old files are deleted. The report of that deletion must not
    // apply to the new one.
    fixture.run(assign(id, &[2, 1, 3]).into());
    assert!(fixture.partition(id).replicas[0].id > retired[1].id);
    fixture.run(assign(id, &[5, 1, 3]).into());
    fixture.run(fixture.finish());
    fixture.run(TopologyChange::Discarded(retired.iter().map(|replica| (id, replica.id)).collect()).into());
    assert_eq!(nodes(&fixture.partition(id).retired), [2]);
}

#[test]
fn a_topic_deleted_during_a_reassignment_is_purged_on_all_its_nodes() {
    let (mut fixture, id) = Fixture::with_partition();
    fixture.run(assign(id, &[4, 2, 3]).into());
    fixture.run(fixture.finish());
    fixture.run(assign(id, &[4, 5, 3]).into());
    let late = fixture.finish();
    let topic = fixture.machine.view().partition_ref(id).expect("it is there").topic;
    fixture.run(Command::DeleteTopic { topic });
    assert_eq!(fixture.run(late), Outcome::Unchanged);
    assert!((1..=5).all(|node| fixture.machine.view().unpurged_of(NodeId(node), ShardId(0)).count() == 1));
}

#[test]
fn a_node_is_removed_only_without_replicas_or_vote_and_its_number_is_never_reused() {
    let (mut fixture, id) = Fixture::with_partition();
    let remove = || TopologyChange::RemoveNode(NodeId(3)).into();
    fixture.run(set(3, NodeState::Leaving));
    fixture.run(assign(id, &[1, 2, 4]).into());
    fixture.run(TopologyChange::SetVoters([1, 2, 4].map(NodeId).into()).into());
    assert!(fixture.refused(remove()).message.contains("still in use"));
    fixture.run(fixture.finish());
    assert!(fixture.refused(assign(id, &[1, 2, 3]).into()).message.contains("orders/0: node 3 is leaving"));
    assert_eq!(
        (fixture.run(remove()), fixture.run(remove())),
        (Outcome::TopologyChanged, Outcome::Unchanged)
    );
    for taken in [3, 4] {
        assert!(fixture.refused(join(9, taken, 1).into()).message.contains("numbers are never reused"));
    }
    assert_eq!(
        (fixture.run(join(9, 0, 1).into()), fixture.run(join(9, 0, 1).into())),
        (Outcome::TopologyChanged, Outcome::Unchanged)
    );
    assert!(fixture.machine.view().nodes().iter().map(|node| node.id.0).eq([1, 2, 4, 5, 6]));
    assert!(
        fixture
            .refused(TopologyChange::SetVoters([1, 2].map(NodeId).into()).into())
            .message
            .contains("two would lose quorum")
    );
}

#[test]
fn nodes_that_the_others_never_reach_get_no_replica() {
    let mut fixture = Fixture::with_moves(1, 1);
    (2..=3).for_each(|node| drop(fixture.run(join(node, 0, 1).into())));
    let alone = fixture.create("before", 1).partitions[0].clone();
    assert_eq!(nodes(&alone.replicas), [1]);
    assert!(
        fixture.refused(assign(alone.raft_group, &[2]).into()).message.contains("has not been contacted")
    );
    (2..=3).for_each(|node| drop(fixture.run(Command::Announce(announcement(node)))));
    assert_eq!(fixture.create("after", 1).partitions[0].replicas.len(), 3);
}

#[test]
fn topology_changes_need_their_feature() {
    let mut fixture = Fixture::cluster(3, 1);
    for command in [join(4, 0, 1).into(), TopologyChange::Balance.into(), set(1, NodeState::Leaving)] {
        assert!(fixture.refused(command).message.contains("start it with --peer"));
    }
}

#[test]
fn the_encoding_of_topology_changes_never_changes() {
    let (mut fixture, id) = Fixture::with_partition();
    let topic = fixture.machine.view().partition_ref(id).expect("it is there").topic;
    let commands = [
        join(6, 300, 2),
        TopologyChange::SetVoters(vec![NodeId(2)]),
        assign(id, &[4]),
        TopologyChange::FinishReassignments(vec![(id, 7)]),
        TopologyChange::RecreateEmpty(vec![(id, (NodeId(2), ShardId(0)))]),
        TopologyChange::Discarded(vec![(id, ReplicaId(19))]),
        TopologyChange::SetReplication(topic, ReplicationFactor::Fixed(3)),
        assign(id, &[2, 3, 4]),
        TopologyChange::Balance,
        TopologyChange::EndBalance(1),
        TopologyChange::Throttle(NodeId(1), ThrottleSide::Follower, 9),
        TopologyChange::RemoveNode(NodeId(5)),
    ]
    .map(Command::from);
    fixture.run(set(5, NodeState::Lost));
    commands.iter().for_each(|command| drop(fixture.run(command.clone())));
    let all = commands.iter().map(Command::encode).chain([fixture.machine.snapshot()]);
    let lines: String = all.map(|bytes| format!("{bytes:x}\n")).collect();
    assert_eq!(lines, include_str!("moves.hex"));
}

proptest! {
    #[test]
    fn a_restart_changes_nothing_during_any_reassignment(
        steps in prop::collection::vec((0..11_u8, 1..8_u32, prop::collection::vec((1..7_u32, 0..2_u16), 1..4)), 1..80),
    ) {
        let mut fixture = Fixture::with_moves(3, 2);
        for (turn, (kind, node, places)) in (10..).zip(steps) {
            let places: Places = places.into_iter().map(|(node, shard)| (NodeId(node), ShardId(shard))).collect();
            let _ = fixture.apply(drawn(&fixture, (turn, kind, node), places));
            let restored = Metadata::restore(&fixture.machine.snapshot()).expect("its own bytes");
            prop_assert_eq!(restored.snapshot(), fixture.machine.snapshot());
            prop_assert_eq!(&restored.loads, &fixture.machine.loads);
        }
    }
}

fn drawn(fixture: &Fixture, (turn, kind, node): (u32, u8, u32), places: Places) -> Command {
    let view = fixture.machine.view();
    let Some(topic) = view.topics().next() else {
        return Command::CreateTopic(create(&format!("t{turn}"), 2));
    };
    let id = topic.partitions[node as usize % 2].raft_group;
    match kind {
        0 => join(turn, 0, 2).into(),
        1 => set(node, [NodeState::Active, NodeState::Leaving, NodeState::Lost][places.len() - 1]),
        2 => TopologyChange::RemoveNode(NodeId(node)).into(),
        3 => fixture.finish(),
        4 => TopologyChange::RecreateEmpty(vec![(id, places[0])]).into(),
        5 => Command::ReplaceNode(Member { id: NodeId(node), ..member(turn, 1) }),
        7 => Command::Announce(Announcement {
            directory: view.node(NodeId(node)).map(|known| known.directory).unwrap_or_default(),
            batch_bytes_max: 4096,
            ..announcement(node)
        }),
        6 if node == 1 => Command::DeleteTopic { topic: topic.id },
        _ => TopologyChange::Assign(vec![(id, Assignment { is_single: Some(places.len() == 1), places })])
            .into(),
    }
}
