//! The reassignment budget: how much data may be in transit to each node. Re-replication for an offline node
//! has a separate budget, so it never waits for other reassignments. No I/O.

use flumen_engine::metadata::{MetadataView, ShardAddress};
use flumen_model::NodeId;
use std::collections::BTreeMap;

/// The maximum number of concurrent reassignments to one node, however small.
const REASSIGNMENTS_MAX: usize = 32;

/// The reassignments in transit to each node, against their limits.
pub(super) struct Budget<'a> {
    view: &'a MetadataView,
    bytes_max: u64,
    /// The number and bytes of reassignments, by node and by whether they are repairs.
    reserved: BTreeMap<(NodeId, bool), (usize, u64)>,
}

/// The nodes to which a reassignment copies data.
pub(super) fn receivers(from: &[ShardAddress], to: &[ShardAddress]) -> impl Iterator<Item = NodeId> {
    to.iter().filter(|place| !from.contains(place)).map(|(node, _)| *node)
}

impl<'a> Budget<'a> {
    pub(super) fn new(view: &'a MetadataView, bytes_max: u64) -> Budget<'a> {
        Budget { view, bytes_max, reserved: BTreeMap::new() }
    }

    /// Whether a reassignment may start. The first one to a node always may, however large.
    pub(super) fn admits(&self, from: &[ShardAddress], to: &[ShardAddress], bytes: u64) -> bool {
        let is_repair = self.view.is_any_offline(from);
        let each = bytes_each(from, to, bytes);
        let mut reserved = receivers(from, to).filter_map(|node| self.reserved.get(&(node, is_repair)));
        reserved.all(|(reassignments, reserved)| {
            *reassignments < REASSIGNMENTS_MAX && reserved + each <= self.bytes_max
        })
    }

    pub(super) fn reserve(&mut self, from: &[ShardAddress], to: &[ShardAddress], bytes: u64) {
        let is_repair = self.view.is_any_offline(from);
        let each = bytes_each(from, to, bytes);
        for node in receivers(from, to) {
            let (reassignments, reserved) = self.reserved.entry((node, is_repair)).or_default();
            *reassignments += 1;
            *reserved += each;
        }
    }
}

fn bytes_each(from: &[ShardAddress], to: &[ShardAddress], bytes: u64) -> u64 {
    bytes / receivers(from, to).count().max(1) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::ShardId;

    #[test]
    fn each_node_admits_one_reassignment_of_any_size_and_more_within_its_budget() {
        let view = MetadataView::default();
        let on = |node| [(NodeId(node), ShardId(0))];
        let mut budget = Budget::new(&view, 100);
        assert!(budget.admits(&on(1), &on(2), 1_000));
        budget.reserve(&on(1), &on(2), 60);
        assert!(budget.admits(&on(1), &on(2), 40) && !budget.admits(&on(1), &on(2), 41));
        (0..REASSIGNMENTS_MAX).for_each(|_| budget.reserve(&on(1), &on(3), 0));
        assert!(!budget.admits(&on(1), &on(3), 0) && budget.admits(&on(1), &on(4), 100));
    }
}
