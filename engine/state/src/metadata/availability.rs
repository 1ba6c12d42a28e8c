//! What the loss of nodes means for partitions: what stands still, and what one more lost node would stop. A pure function
//! of the metadata and of who is alive.

use super::topic::{Partition, Place};
use super::view::MetadataView;
use flumen_model::NodeId;
use flumen_model::node::limits::REPLICAS_MAX;
use std::collections::BTreeMap;

/// How partitions stand while some nodes may be away.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// Partitions that stand still: most of their voters are away.
    pub unavailable: usize,
    /// For each node that is alive, how many partitions would stop with it that go on now.
    pub unavailable_without: BTreeMap<NodeId, usize>,
    /// By node, how many partitions have acked records that no other one must have.
    pub lost_with: BTreeMap<NodeId, usize>,
    /// Partitions that have one replica because their topic asked for one: they stop with its node, whatever the others do.
    pub single_replica: usize,
    /// Replicas that are away, or that the cluster could give and has not made yet.
    pub replicas_missing: usize,
}

impl MetadataView {
    /// How partitions stand when these nodes are alive. Looks through all partitions: for status and metrics.
    pub fn availability(&self, is_alive: impl Fn(NodeId) -> bool) -> Availability {
        let alive = self.nodes().iter().map(|node| node.id).filter(|node| is_alive(*node));
        let mut availability = Availability {
            unavailable_without: alive.map(|node| (node, 0)).collect(),
            ..Availability::default()
        };
        let most = self.size().min(REPLICAS_MAX);
        for partition in self.partitions() {
            availability.add(partition, if partition.is_single { 1 } else { most });
            availability.single_replica += usize::from(partition.is_single);
        }
        availability
    }
}

impl Availability {
    fn add(&mut self, partition: &Partition, wanted: usize) {
        // Until a move is over, nobody counts on those that come.
        let places = partition
            .reassignment
            .as_ref()
            .map_or_else(|| partition.places(), |reassignment| reassignment.original.clone());
        let is_alive = |(node, _): &&Place| self.unavailable_without.contains_key(node);
        let here = places.iter().filter(is_alive).count();
        self.replicas_missing += wanted.saturating_sub(here);
        let voters = if places.len() == 2 { &places[..1] } else { &places[..] };
        if let [(only, _)] = voters {
            *self.lost_with.entry(*only).or_default() += 1;
        }
        let majority = voters.len() / 2 + 1;
        let voting: Vec<_> = voters.iter().filter(is_alive).map(|(node, _)| *node).collect();
        if voting.len() < majority {
            self.unavailable += 1;
        } else if voting.len() == majority {
            for node in voting {
                *self.unavailable_without.entry(node).or_default() += 1;
            }
        }
    }
}
