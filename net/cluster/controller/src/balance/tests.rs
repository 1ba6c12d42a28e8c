//! Tests that apply balancer plans to the metadata: how even the result is, how little moves, and that
//! planning converges.

mod drives;

use super::*;
use flumen_engine::metadata::*;
use flumen_model::UnixMillis;
use flumen_model::node::features::Feature;
use flumen_model::node::topic::{TopicName, TopicSettings};
use proptest::prelude::*;
use uuid::Uuid;

/// The metadata, and the index of its last command.
struct Cluster {
    machine: Metadata,
    index: u64,
}

fn member(node: u32, shards: u16) -> Member {
    Member { id: NodeId(node), directory: Uuid::from_u128(node.into()), shards, batch_bytes_max: 4096 }
}

fn address(node: u32) -> Address {
    Address { host: format!("node{node}"), port: 1 }
}

fn set(node: u32, state: NodeState) -> Command {
    Command::SetNodeState { node: NodeId(node), state }
}

/// A few partitions are a hundred times as busy as most; each measurement is off by up to 5%.
fn load(group: RaftGroupId, look: u64) -> u64 {
    let drawn = |salt: u64| {
        (group.0 * 31 + salt)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(23)
            .wrapping_mul(0xd6e8_feb8_6659_fd93)
            >> 40
    };
    10_000_000 / (1 + drawn(0) % 100) * (95 + drawn(1 + look) % 11) / 100
}

impl Cluster {
    fn with_moves(nodes: u32, shards: u16) -> Cluster {
        let mut group = Cluster { machine: Metadata::new(), index: 0 };
        let members = (1..=nodes).map(|node| member(node, shards)).collect();
        group.run(Command::Init(Init::cluster(Uuid::max(), members, UnixMillis(5))));
        group.run(Command::FinalizeFeatures { features: Feature::Reassignments.bit() });
        group
    }

    fn apply(&mut self, command: Command) -> flumen_model::Result<Outcome> {
        self.index += 1;
        self.machine.apply(self.index, &command.encode())
    }

    fn run(&mut self, command: Command) {
        self.apply(command).expect("must not be refused");
    }

    fn fill(&mut self, topics: u32, partitions: u32) {
        for _ in 0..topics {
            self.run(Command::CreateTopic(CreateTopic {
                name: TopicName::new(&format!("t{}", self.index)).expect("a legal name"),
                id_bits: self.index.into(),
                time: UnixMillis(7),
                partitions,
                partitions_per_shard_max: 10_000,
                settings: TopicSettings::default(),
                replication: ReplicationFactor::Cluster,
            }));
        }
    }

    fn let_join(&mut self, node: u32, shards: u16) {
        self.run(
            TopologyChange::Join(JoinNode {
                member: member(node, shards),
                peers: address(node),
                rebalances: true,
            })
            .into(),
        );
        self.run(Command::SetOffline { node: NodeId(node), offline: false });
        self.put_in_rack(node, "");
    }

    fn put_in_rack(&mut self, node: u32, rack: impl ToString) {
        let Member { id, directory, batch_bytes_max, .. } = member(node, 1);
        let addresses = Addresses { peers: address(node), native: address(node), kafka: Vec::new() };
        self.run(Command::Announce(Announcement {
            node: id,
            directory,
            batch_bytes_max,
            rack: rack.to_string(),
            addresses,
        }));
    }

    /// Each partition stores one byte, and has the load of a measurement or none.
    fn input(&self, balances: bool, look: Option<u64>) -> PlanInput {
        let weight =
            |group| (group, Weight { bytes: 1, bytes_per_second: look.map_or(0, |look| load(group, look)) });
        let led = self.machine.view().partitions().map(|one| weight(one.raft_group)).collect();
        PlanInput { led: Some(led), grows: true, balances, per_shard_max: 10_000, ..PlanInput::default() }
    }

    fn begin(&mut self, input: &PlanInput) -> Vec<Reassignment> {
        self.run(TopologyChange::SetVoters(voters(&self.machine.view(), &input.dead)).into());
        let steps = futures_lite::future::block_on(plan(&self.machine.view(), input, &async || ())).steps;
        self.run(
            TopologyChange::Assign(
                steps
                    .iter()
                    .map(|step| (step.raft_group, Assignment { places: step.to.clone(), is_single: None }))
                    .collect(),
            )
            .into(),
        );
        steps
    }

    /// Applies a plan, and returns the number of replicas copied.
    fn carry_out(&mut self, input: &PlanInput) -> u64 {
        let steps = self.begin(input);
        let view = self.machine.view();
        let moves =
            view.partitions().filter_map(|one| Some((one.raft_group, one.reassignment.as_ref()?.ticket)));
        self.run(TopologyChange::FinishReassignments(moves.collect()).into());
        steps.iter().map(|step| step.bytes).sum()
    }

    /// The count and load of each partition's `first` replicas, grouped by a key.
    fn sums<K: Ord>(&self, first: usize, by: impl Fn(&Replica) -> K) -> Vec<(u64, u64)> {
        let mut sums: BTreeMap<K, (u64, u64)> = BTreeMap::new();
        for partition in self.machine.view().partitions() {
            for replica in partition.replicas.iter().take(first) {
                let sum = sums.entry(by(replica)).or_default();
                *sum = (sum.0 + 1, sum.1 + load(partition.raft_group, 0));
            }
        }
        sums.into_values().collect()
    }

    fn held(&self) -> Vec<u64> {
        self.sums(3, |replica| replica.node).into_iter().map(|(count, _)| count).collect()
    }
}

fn is_within_one(sums: &[(u64, u64)]) -> bool {
    sums.iter().all(|(one, _)| sums.iter().all(|(other, _)| one.abs_diff(*other) <= 1))
}

#[test]
fn a_thousand_partitions_balance_within_one_replica_and_ten_percent_of_load_and_stay_stable() {
    let mut group = Cluster::with_moves(3, 4);
    group.fill(10, 100);
    for nodes in 4..=8 {
        group.let_join(nodes, 4);
        let copied = group.carry_out(&group.input(true, Some(0)));
        let share = 3000 / u64::from(nodes);
        assert!((share..=share + share / 10).contains(&copied), "{copied} are copied for a share of {share}");
        for sums in [group.sums(3, |one| one.node), group.sums(1, |one| one.node)] {
            let mean = sums.iter().map(|(_, load)| load).sum::<u64>() / u64::from(nodes);
            assert!(
                is_within_one(&sums) && sums.iter().all(|(_, load)| load.abs_diff(mean) <= mean / 10),
                "{sums:?}"
            );
        }
        assert!(group.sums(3, Replica::place).chunks(4).all(is_within_one));
        assert_eq!(group.begin(&group.input(true, Some(0))), [], "the same load needs no further moves");
        // A load just within the tolerance may be measured just outside it, once.
        let again: u64 = (1..20).map(|look| group.carry_out(&group.input(true, Some(look)))).sum();
        assert!(
            again <= 30,
            "{nodes} nodes: 19 more rebalances on noisy loads copy {again} of 3,000 replicas"
        );
    }
}

#[test]
fn nodes_that_join_together_get_their_share_and_nothing_else_moves_even_when_the_plan_is_made_twice() {
    let mut group = Cluster::with_moves(3, 2);
    group.fill(4, 30);
    (4..=6).for_each(|node| group.let_join(node, 2));
    assert_eq!(group.begin(&group.input(false, None)), [], "no rebalance was requested");
    assert_eq!(group.begin(&group.input(true, None)).iter().map(|step| step.bytes).sum::<u64>(), 180);
    assert_eq!(group.carry_out(&group.input(true, None)), 0, "reassignments in progress count");
    assert_eq!(group.held(), [60; 6]);
}

#[test]
fn replicas_that_move_to_new_nodes_mostly_keep_their_shard_number() {
    let mut group = Cluster::with_moves(3, 4);
    group.fill(1, 240);
    (4..=5).for_each(|node| group.let_join(node, 4));
    assert_eq!(group.carry_out(&group.input(true, None)), 288);
    let view = group.machine.view();
    let mixed = view
        .partitions()
        .filter(|one| one.replicas.iter().any(|other| other.shard != one.replicas[0].shard))
        .count();
    assert!(mixed <= 24, "{mixed} of 240");
}

#[test]
fn a_node_that_joins_a_rack_shares_with_that_rack_alone() {
    let mut group = Cluster::with_moves(3, 1);
    group.fill(1, 60);
    group.let_join(4, 1);
    (1..=4).for_each(|node| group.put_in_rack(node, node.min(3)));
    assert_eq!(group.carry_out(&group.input(true, None)), 30);
    assert_eq!(group.held(), [60, 60, 30, 30]);
    group.fill(1, 2);
    assert_eq!(group.held()[..2], [62, 62]);
}

#[test]
fn replicas_of_a_dead_rack_move_to_the_others_and_return_with_it() {
    let mut group = Cluster::with_moves(4, 1);
    (1..=4).for_each(|node| group.put_in_rack(node, node.min(3)));
    group.fill(1, 20);
    group.run(Command::SetOffline { node: NodeId(1), offline: true });
    assert_eq!(group.carry_out(&group.input(false, None)), 0, "it may be back in a moment");
    let dead = PlanInput { dead: [NodeId(1)].into(), ..group.input(false, None) };
    assert_eq!(
        group.carry_out(&PlanInput { led: Some(BTreeMap::new()), ..dead.clone() }),
        0,
        "nothing moves without a leader"
    );
    assert_eq!((group.carry_out(&dead), group.held()), (20, vec![20; 3]));
    assert_eq!(voters(&group.machine.view(), &dead.dead), [2, 3, 4].map(NodeId));
    group.run(Command::SetOffline { node: NodeId(1), offline: false });
    assert_eq!((group.carry_out(&group.input(true, None)), group.held()), (20, vec![20, 20, 10, 10]));
}

#[test]
fn the_voter_count_changes_between_one_and_three_and_is_never_two() {
    let mut group = Cluster::with_moves(1, 1);
    group.fill(1, 6);
    let voting = |group: &mut Cluster| {
        group.carry_out(&group.input(true, None));
        let view = group.machine.view();
        let of_partitions: BTreeSet<_> =
            view.partitions().flat_map(Partition::voters).map(|one| one.node).collect();
        assert!(view.nodes().iter().all(|node| node.votes == of_partitions.contains(&node.id)));
        (of_partitions.len(), group.held())
    };
    group.let_join(2, 1);
    assert_eq!(group.begin(&PlanInput { grows: false, ..group.input(false, None) }), []);
    assert_eq!(voting(&mut group), (1, vec![6, 6]));
    group.let_join(3, 1);
    assert_eq!(voting(&mut group), (3, vec![6, 6, 6]));
    group.run(set(1, NodeState::Draining));
    assert_eq!(voting(&mut group), (3, vec![6, 6, 6]), "a drain costs no replica");
    assert_eq!(group.sums(1, |one| one.node).len(), 2, "it leads nothing");
    group.run(set(1, NodeState::Leaving));
    assert_eq!(voting(&mut group), (1, vec![6, 6]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn for_any_nodes_the_plan_is_accepted_and_leaves_no_required_move(
        partitions in 1..60_u32,
        nodes in prop::collection::vec((1..4_u16, 0..4_u32, 0..6_usize), 3..9),
        look in prop::option::of(0..1_u64),
    ) {
        let mut group = Cluster::with_moves(3, 2);
        group.fill(1, partitions);
        for (node, (shards, rack, state)) in (1..).zip(nodes) {
            group.let_join(node, shards);
            group.put_in_rack(node, rack);
            let state = [NodeState::Draining, NodeState::Leaving].get(state).copied().unwrap_or_default();
            let _ = group.apply(set(node, state));
        }
        group.carry_out(&group.input(true, look));
        prop_assert_eq!(group.begin(&group.input(false, look)), []);
        let view = group.machine.view();
        let stays = |replica: &&Replica| view.node(replica.node).is_some_and(Node::stays);
        prop_assert!(view.partitions().all(|one| one.replicas.iter().filter(stays).count() == view.size().min(3)));
    }
}
