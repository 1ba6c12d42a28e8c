//! Tests of plans for drives with little free space.

use super::*;
use flumen_model::ShardId;
use flumen_rpc::DriveReport;

const PARTITION_BYTES: u64 = 100;

impl Cluster {
    fn stored(&self, shard: ShardAddress) -> u64 {
        self.machine.view().partitions().filter(|one| one.at(shard).is_some()).count() as u64
    }

    fn shards(&self) -> Vec<ShardAddress> {
        let view = self.machine.view();
        view.nodes().iter().flat_map(|node| (0..node.shards).map(|shard| (node.id, ShardId(shard)))).collect()
    }

    /// Each shard has a drive of the given size, which is low on space below 100 bytes and full below 10.
    fn on_drives(&self, sizes: &[u64], look: Option<u64>) -> PlanInput {
        let mut input = self.input(true, look);
        input.led.iter_mut().flatten().for_each(|(_, weight)| weight.bytes = PARTITION_BYTES);
        for (shard, size) in self.shards().into_iter().zip(sizes) {
            let free_bytes = size.saturating_sub(self.stored(shard) * PARTITION_BYTES);
            input.drives.insert(
                shard,
                DriveReport {
                    directory: format!("/{}", shard.1.0),
                    free_bytes,
                    low_bytes: 100,
                    full_bytes: 10,
                },
            );
        }
        input
    }

    /// The replicas on each shard after a rebalance, which a second one must not change.
    fn balanced_on(&mut self, sizes: &[u64]) -> Vec<u64> {
        self.carry_out(&self.on_drives(sizes, None));
        assert_eq!(self.carry_out(&self.on_drives(sizes, None)), 0);
        self.shards().into_iter().map(|shard| self.stored(shard)).collect()
    }
}

#[test]
fn a_full_drive_loses_only_as_much_as_needed_and_fills_no_other() {
    for (sizes, expected) in [
        ([400, 5_000, 5_000], [2, 5, 5]),
        ([400, 520, 5_000], [2, 4, 6]),
        ([400, 520, 520], [4, 4, 4]),
        ([450, 460, 470], [4, 4, 4]),
        ([1_000, 5_000, 50_000], [4, 4, 4]),
    ] {
        let mut cluster = Cluster::with_moves(1, 3);
        cluster.fill(1, 12);
        assert_eq!(cluster.balanced_on(&sizes), expected, "{sizes:?}");
    }
}

#[test]
fn a_new_node_relieves_a_full_one_unless_that_costs_a_rack() {
    for (rack, expected) in [(1, [4, 6, 6, 2]), (3, [6, 6, 3, 3])] {
        let mut cluster = Cluster::with_moves(3, 1);
        cluster.fill(1, 6);
        cluster.let_join(4, 1);
        (1..).zip([1, 2, 3, rack]).for_each(|(node, rack)| cluster.put_in_rack(node, rack));
        cluster.carry_out(&PlanInput {
            full: [NodeId(1)].into(),
            ..cluster.on_drives(&[600, 5_000, 5_000, 5_000], None)
        });
        assert_eq!(cluster.held(), expected);
    }
}

#[test]
fn a_small_new_node_gets_only_what_it_can_hold_and_one_without_a_report_gets_its_share() {
    for (sizes, expected) in [(&[9_000, 9_000, 9_000, 500][..], 3), (&[9_000; 3], 9)] {
        let mut cluster = Cluster::with_moves(3, 1);
        cluster.fill(1, 12);
        cluster.let_join(4, 1);
        assert_eq!(cluster.balanced_on(sizes)[3], expected);
    }
}

#[test]
fn a_drain_prefers_the_node_with_space() {
    let mut cluster = Cluster::with_moves(3, 1);
    cluster.fill(1, 8);
    (4..=5).for_each(|node| cluster.let_join(node, 1));
    cluster.run(set(1, NodeState::Draining));
    cluster.carry_out(&PlanInput {
        balances: false,
        ..cluster.on_drives(&[9_000, 9_000, 9_000, 150, 9_000], None)
    });
    assert_eq!(cluster.held(), [8, 8, 1, 7]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn for_any_drives_rebalances_fill_none_and_come_to_an_end(
        partitions in 1..20_u32,
        free in prop::collection::vec(prop_oneof![0..300_u64, 0..3_000_u64], 8),
        look in prop::option::of(0..1_u64),
    ) {
        let mut cluster = Cluster::with_moves(3, 2);
        cluster.fill(1, partitions);
        cluster.let_join(4, 2);
        let used = |cluster: &Cluster| Vec::from_iter(cluster.shards().into_iter().map(|shard| cluster.stored(shard) * PARTITION_BYTES));
        let before = used(&cluster);
        let sizes = Vec::from_iter(before.iter().zip(free).map(|(used, free)| used + free));
        let has_ended = (0..20).any(|_| {
            let copied = cluster.carry_out(&cluster.on_drives(&sizes, look));
            assert!(used(&cluster).iter().enumerate().all(|(at, now)| *now <= before[at] || now + 10 <= sizes[at]));
            copied == 0
        });
        prop_assert!(has_ended);
    }
}
