//! Tests of disk replacement: a new data directory takes over a node's number, and every lost replica gets a
//! new one.

use super::cluster::{announcement, member};
use super::*;

const NEW: Uuid = Uuid::from_u128(0x99);

/// Another directory for node `id`.
fn new(id: u32, shards: u16) -> Member {
    Member { directory: NEW, shards, ..member(id, 1) }
}

fn offline(fixture: &mut Fixture, id: u32) {
    fixture.run(Command::SetOffline { node: NodeId(id), offline: true });
}

#[test]
fn only_an_offline_node_is_replaced_and_only_by_a_suitable_directory() {
    let mut fixture = Fixture::cluster(3, 2);
    let answers = fixture.refused(Command::ReplaceNode(new(2, 2)));
    assert!(answers.code == Code::Busy && answers.message.contains("node 2 is online"), "{answers}");
    offline(&mut fixture, 2);
    let small = Member { batch_bytes_max: 4096, ..new(2, 2) };
    let others = Member { directory: member(3, 1).directory, ..new(2, 2) };
    for bad in [small, others, new(2, 0), new(4, 1)] {
        assert_eq!(fixture.refused(Command::ReplaceNode(bad)).code, Code::InvalidRequest, "{bad:?}");
    }
    assert_eq!(fixture.run(Command::ReplaceNode(new(2, 2))), Outcome::Node);
    assert_eq!(fixture.run(Command::ReplaceNode(new(2, 2))), Outcome::Unchanged, "the command is idempotent");
    let old = fixture.refused(Command::Announce(announcement(2)));
    assert!(old.message.contains(&NEW.to_string()), "the old disk is permanently rejected: {old}");
    let replicas = |fixture: &Fixture| {
        fixture.machine.view().nodes().iter().map(Node::state_replica).collect::<Vec<_>>()
    };
    assert_eq!(replicas(&fixture)[1], state_replica(NodeId(2), Some(NEW)));
    assert_eq!([replicas(&fixture)[0], replicas(&fixture)[2]], [1, 3].map(ReplicaId));
    let mut alone = Fixture::standalone(1);
    assert_eq!(alone.refused(Command::ReplaceNode(new(1, 1))).code, Code::InvalidRequest);
}

#[test]
fn one_disk_is_replaced_after_the_other() {
    let mut fixture = Fixture::cluster(3, 1);
    offline(&mut fixture, 2);
    offline(&mut fixture, 3);
    fixture.run(Command::ReplaceNode(new(2, 1)));
    let next = Command::ReplaceNode(Member { directory: Uuid::from_u128(0x98), ..new(3, 1) });
    let early = fixture.refused(next.clone());
    assert!(early.code == Code::Busy && early.message.contains("node 2 is still being rebuilt"), "{early}");
    let old = member(2, 1).directory;
    assert_eq!(fixture.run(Command::NodeRebuilt { node: NodeId(2), directory: old }), Outcome::Unchanged);
    // It may lose its disk again meanwhile.
    let again = Uuid::from_u128(0x97);
    assert_eq!(fixture.run(Command::ReplaceNode(Member { directory: again, ..new(2, 1) })), Outcome::Node);
    fixture.refused(next.clone());
    assert_eq!(fixture.run(Command::NodeRebuilt { node: NodeId(2), directory: again }), Outcome::Node);
    assert_eq!(fixture.run(next), Outcome::Node);
}

#[test]
fn each_lost_replica_gets_a_new_one_that_joins_those_that_are_there() {
    let mut fixture = Fixture::cluster(3, 4);
    let before = fixture.create("orders", 8);
    offline(&mut fixture, 2);
    fixture.run(Command::ReplaceNode(new(2, 2)));
    let after = fixture.machine.view().topic("orders").expect("it stays").clone();
    let mut given: Vec<_> =
        before.partitions.iter().flat_map(|one| &one.replicas).map(|one| one.id).collect();
    for (old, new) in before.partitions.iter().zip(&after.partitions) {
        assert_eq!(
            (old.initial_replicas, new.leader_epoch_base),
            (new.initial_replicas, 0),
            "the initial replicas are unchanged"
        );
        for (old, new) in old.replicas.iter().zip(&new.replicas) {
            if old.node != NodeId(2) {
                assert_eq!(old, new);
                continue;
            }
            assert_eq!(
                (new.node, new.shard),
                (old.node, ShardId(old.shard.0 % 2)),
                "the new directory has two shards"
            );
            assert!(!given.contains(&new.id), "an id is never used again");
            given.push(new.id);
        }
    }
    let held = |shard| fixture.machine.held_by(NodeId(2), ShardId(shard));
    assert_eq!([0, 1, 2, 3].map(held), [4, 4, 0, 0]);
    let again = Metadata::restore(&fixture.machine.snapshot()).expect("its own bytes");
    assert!(again.loads == fixture.machine.loads && again.snapshot() == fixture.machine.snapshot());
}

#[test]
fn a_partition_without_another_replica_is_recreated_above_all_its_old_epochs() {
    let mut fixture = Fixture::cluster(3, 1);
    let before = fixture.create_replicated("single", 3, 1).expect("one replica is possible");
    offline(&mut fixture, 2);
    fixture.run(Command::ReplaceNode(new(2, 1)));
    let after = fixture.machine.view().topic("single").expect("it stays").clone();
    for (old, new) in before.partitions.iter().zip(&after.partitions) {
        let replica = new.replicas[0];
        match replica.node {
            NodeId(2) => {
                assert_eq!(
                    new.initial_replicas.ids().collect::<Vec<_>>(),
                    [replica.id],
                    "the new replica starts empty"
                );
                assert!(new.leader_epoch_base > 1_000_000, "{}", new.leader_epoch_base);
            }
            _ => assert_eq!(old, new),
        }
    }
}

#[test]
fn pending_purges_on_a_lost_disk_count_as_done() {
    let mut fixture = Fixture::cluster(3, 2);
    let topic = fixture.create("gone", 4);
    fixture.run(Command::DeleteTopic { topic: topic.id });
    offline(&mut fixture, 3);
    fixture.run(Command::ReplaceNode(new(3, 1)));
    let left = |node| {
        (0..2)
            .map(|shard| fixture.machine.view().unpurged_of(NodeId(node), ShardId(shard)).count())
            .sum::<usize>()
    };
    assert_eq!([1, 2, 3].map(left), [4, 4, 0]);
    assert_eq!([0, 1].map(|shard| fixture.machine.held_by(NodeId(3), ShardId(shard))), [0, 0]);
}
