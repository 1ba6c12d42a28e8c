//! Randomized command histories. Two replicas, one of them repeatedly restored from snapshots, must stay
//! equal, and the invariants must hold after every command.

use super::cluster::{announcement, member};
use super::*;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const SHARDS: u16 = 3;
const NODES_MAX: u32 = 5;

#[derive(Clone, Debug)]
enum Step {
    Create { name: u8, partitions: u32, random: u64, requested: i16 },
    Delete { topic: usize },
    Alter { topic: usize, value: u8 },
    Add { topic: usize, partitions: u32 },
    Purge { tombstone: usize, node: u32, shard: u16 },
    Allocate { count: u32 },
    Finalize { features: u64 },
    Announce { node: u32, port: u16 },
    Drain { node: u32, is_over: bool },
    Offline { node: u32, offline: bool },
    Replace { node: u32, directory: u8, shards: u16 },
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let topic = 0..20_usize;
    let node = 0..NODES_MAX + 2;
    prop_oneof![
        6 => (0..12_u8, 0..5_u32, any::<u64>(), -1..4_i16)
            .prop_map(|(name, partitions, random, requested)| Step::Create { name, partitions, random, requested }),
        2 => topic.clone().prop_map(|topic| Step::Delete { topic }),
        2 => (topic.clone(), 0..4_u8).prop_map(|(topic, value)| Step::Alter { topic, value }),
        2 => (topic.clone(), 0..8_u32).prop_map(|(topic, partitions)| Step::Add { topic, partitions }),
        8 => (topic, node.clone(), 0..SHARDS + 1)
            .prop_map(|(tombstone, node, shard)| Step::Purge { tombstone, node, shard }),
        1 => (node.clone(), 0..3_u16).prop_map(|(node, port)| Step::Announce { node, port }),
        1 => (node.clone(), any::<bool>()).prop_map(|(node, is_over)| Step::Drain { node, is_over }),
        1 => (node.clone(), any::<bool>()).prop_map(|(node, offline)| Step::Offline { node, offline }),
        2 => (node, 0..9_u8, SHARDS..SHARDS + 2)
            .prop_map(|(node, directory, shards)| Step::Replace { node, directory, shards }),
        1 => (0..9_u32).prop_map(|count| Step::Allocate { count }),
        1 => (0..8_u64).prop_map(|features| Step::Finalize { features }),
        2 => Just(Step::Restart),
    ]
}

/// The command for a step. Topics are chosen by index, and may not exist.
fn command(state: &Metadata, step: &Step) -> Option<Command> {
    let view = state.view();
    let alive = |place: usize| view.topics().nth(place).map_or(TopicId::from_random(1), |topic| topic.id);
    let dead = |place: usize| view.tombstones().nth(place).map_or(TopicId::from_random(1), |tomb| tomb.topic);
    Some(match *step {
        Step::Create { name, partitions, random, requested } => Command::CreateTopic(CreateTopic {
            replication: view
                .replication_factor(requested)
                .unwrap_or(ReplicationFactor::Fixed(requested as u16)),
            id_bits: u128::from(random),
            partitions_per_shard_max: 9,
            ..create(&format!("topic-{name}"), partitions)
        }),
        Step::Delete { topic } => Command::DeleteTopic { topic: alive(topic) },
        Step::Alter { topic, value } => {
            let value = if value == 0 { String::new() } else { value.to_string() };
            Command::AlterTopic(
                AlterTopic::from_pairs(alive(topic), [("segment.ms", &*value)]).expect("legal"),
            )
        }
        Step::Add { topic, partitions } => {
            Command::AddPartitions { topic: alive(topic), partitions, partitions_per_shard_max: 9 }
        }
        Step::Purge { tombstone, node, shard } => {
            Command::PurgeDone { topic: dead(tombstone), node: NodeId(node), shard: ShardId(shard) }
        }
        Step::Announce { node, port } => {
            let mut announced = announcement(node);
            announced.addresses.native.port = port;
            Command::Announce(announced)
        }
        Step::Drain { node, is_over } => {
            let state = if is_over { NodeState::Active } else { NodeState::Draining };
            Command::SetNodeState { node: NodeId(node), state }
        }
        Step::Offline { node, offline } => Command::SetOffline { node: NodeId(node), offline },
        Step::Replace { node, directory, shards } => {
            let directory = Uuid::from_u128(directory.into());
            Command::ReplaceNode(Member { directory, shards, ..member(node, 1) })
        }
        Step::Allocate { count } => Command::AllocateProducers { count },
        Step::Finalize { features } => Command::FinalizeFeatures { features },
        Step::Restart => return None,
    })
}

/// Checks the invariants. `next` is the first Raft group id that was unallocated before the command.
fn check(state: &Metadata, next: RaftGroupId) {
    let view = state.view();
    let mut held = BTreeMap::new();
    for topic in view.topics() {
        assert_eq!(view.topic_by_id(topic.id), Some(topic));
        let replicas = topic.replication.replicas(view.nodes().len());
        for (number, partition) in topic.partitions.iter().enumerate() {
            assert_eq!(partition.number.0 as usize, number);
            assert_eq!(view.partition(partition.raft_group), Some((topic, partition)));
            let nodes: BTreeSet<_> = partition.replicas.iter().map(|replica| replica.node).collect();
            assert_eq!((nodes.len(), partition.replicas.len()), (replicas, replicas), "on different nodes");
            for replica in &partition.replicas {
                *held.entry((replica.node, replica.shard)).or_insert(0) += 1;
            }
        }
    }
    assert_eq!(view.topics().map(|topic| topic.partitions.len()).sum::<usize>(), view.partition_count());
    for node in view.nodes() {
        for shard in (0..node.shards).map(ShardId) {
            let unpurged = view.unpurged_of(node.id, shard).count();
            let held = held.remove(&(node.id, shard)).unwrap_or(0) + unpurged;
            assert_eq!(state.held_by(node.id, shard) as usize, held);
            // A new disk with fewer shards takes all that the old one had.
            assert!(held <= 9 || node.joined_later, "the limit holds");
        }
    }
    assert!(held.is_empty(), "replicas lie on shards that are there");
    assert!(view.next_raft_group() >= next, "no Raft group id is allocated twice");
}

proptest! {
    #[test]
    fn replicas_stay_equal_through_any_history_and_any_restart(
        // 0 is a standalone node.
        nodes in 0..=NODES_MAX,
        steps in prop::collection::vec(step(), 1..150),
    ) {
        let initial = if nodes == 0 { Fixture::standalone(SHARDS) } else { Fixture::cluster(nodes, SHARDS) };
        let (mut replica, mut restarted) = (initial.machine.clone(), initial.machine);
        for (index, step) in (2..).zip(&steps) {
            let Some(command) = command(&replica, step) else {
                restarted = Metadata::restore(&restarted.snapshot()).expect("its own bytes");
                continue;
            };
            let before = replica.view();
            let applied = replica.apply(index, &command.encode());
            prop_assert_eq!(&restarted.apply(index, &command.encode()), &applied);
            prop_assert_eq!(replica.snapshot(), restarted.snapshot());
            prop_assert_eq!(&replica.loads, &restarted.loads);
            prop_assert_eq!(replica.snapshot()[0], 1 + u8::from(replica.view().is_cluster()));
            check(&replica, before.next_raft_group());
            if applied.is_err() {
                prop_assert_eq!(replica.view().version(), before.version());
            }
        }
    }
}
