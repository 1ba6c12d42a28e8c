//! The operator's rules for where leaders should be: preferred racks, and nodes in maintenance. They are
//! preferences, and never prevent an election.

use super::{MetadataView, Partition, Replica};
use flumen_model::node::live::{DEFAULT_LEADER_RACKS, MAINTENANCE};
use flumen_model::node::racks;
use flumen_model::{NodeId, RaftGroupId};
use std::collections::BTreeSet;

/// The rules in one view of the metadata.
pub struct LeaderPolicy<'a> {
    view: &'a MetadataView,
    default_racks: &'a str,
    maintenance: Vec<NodeId>,
}

impl<'a> LeaderPolicy<'a> {
    /// Reads the rules.
    pub fn of(view: &'a MetadataView) -> LeaderPolicy<'a> {
        let settings = view.settings();
        let nodes = view.nodes().iter().map(|node| node.id);
        LeaderPolicy {
            view,
            default_racks: settings.get(None, DEFAULT_LEADER_RACKS).unwrap_or_default(),
            maintenance: nodes
                .filter(|node| settings.get(Some(*node), MAINTENANCE) == Some("true"))
                .collect(),
        }
    }

    /// The nodes that should lead nothing.
    pub(super) fn in_maintenance(&self) -> &[NodeId] {
        &self.maintenance
    }

    /// Whether a node should lead nothing.
    pub fn is_in_maintenance(&self, node: NodeId) -> bool {
        self.maintenance.contains(&node)
    }

    /// The preferred racks of a partition or an internal Raft group, separated by commas.
    pub fn racks(&self, raft_group: RaftGroupId) -> &'a str {
        let own = self.view.partition(raft_group).and_then(|(topic, _)| topic.settings.leader_racks());
        own.unwrap_or(self.default_racks)
    }

    /// The preferred racks that no node is in.
    pub fn unknown_racks(&self) -> BTreeSet<&'a str> {
        let lists =
            self.view.topics().filter_map(|topic| topic.settings.leader_racks()).chain([self.default_racks]);
        let listed = lists.flat_map(|list| list.split_terminator(','));
        listed.filter(|rack| self.view.nodes().iter().all(|node| node.rack != *rack)).collect()
    }

    /// The position of a node's rack in such a list.
    pub fn rack_rank(&self, racks: &str, node: NodeId) -> usize {
        racks::rank(racks, self.view.node(node).map_or("", |node| &node.rack))
    }

    /// The replica that should lead a partition: the first, unless others suit the rules better. Those take
    /// turns.
    pub fn preferred(&self, partition: &Partition) -> Replica {
        let voters = partition.voters();
        let racks = self.racks(partition.raft_group);
        let rank = |one: &&Replica| (self.is_in_maintenance(one.node), self.rack_rank(racks, one.node));
        let turn = partition.raft_group.0 as usize % (voters.len() - 1).max(1);
        let in_order = voters[..1].iter().chain(voters[1..].iter().cycle().skip(turn)).take(voters.len());
        *in_order.min_by_key(rank).expect("a partition has a voter")
    }
}
