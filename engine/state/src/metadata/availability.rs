//! Partition availability under node failures: which partitions are unavailable now, and which would be after
//! one more failure. A pure function of the metadata and the set of live nodes.

use super::topic::{Partition, Places, ShardAddress, Topic};
use super::view::MetadataView;
use flumen_model::{NodeId, ShardId};
use std::collections::BTreeMap;

/// The availability of all partitions while some nodes may be offline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// The number of partitions without a quorum of live voters.
    pub unavailable: usize,
    /// For each live node, how many partitions that are available now would lose their quorum or their
    /// `min.insync.replicas` without it.
    pub unavailable_without: BTreeMap<NodeId, usize>,
    /// For each node, how many partitions may have acknowledged records on that node only.
    pub lost_with: BTreeMap<NodeId, usize>,
    /// The number of partitions with a requested replication factor of 1. Each is unavailable whenever its
    /// node is.
    pub single_replica: usize,
    /// The number of replicas that are offline, or that the cluster could provide but has not created yet.
    pub replicas_missing: usize,
}

/// What would stop with all nodes of a rack, and works now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RackLoss {
    /// The number of partitions.
    pub partitions: usize,
    /// Consumer groups, transactions and metadata changes.
    pub stops_metadata: bool,
}

impl MetadataView {
    /// The effect of losing each rack. Scans all partitions.
    pub fn rack_losses(&self, min_insync: impl Fn(&Topic) -> usize) -> BTreeMap<&str, RackLoss> {
        let racks = self.nodes().iter().map(|node| node.rack.as_str()).filter(|rack| !rack.is_empty());
        let mut losses = BTreeMap::from_iter(racks.map(|rack| (rack, RackLoss::default())));
        if losses.is_empty() {
            return losses;
        }
        let mut count = |voters: &[ShardAddress], min_insync: usize, add: fn(&mut RackLoss)| {
            let online = voters.iter().filter(|place| !self.is_any_offline(&[**place]));
            let mut racks =
                Vec::from_iter(online.filter_map(|(node, _)| Some(self.node(*node)?.rack.as_str())));
            racks.sort_unstable();
            let Some(spare) = spare_replicas(racks.len(), voters.len(), min_insync) else { return };
            for same in racks.chunk_by(PartialEq::eq).filter(|same| same.len() > spare) {
                losses.get_mut(same[0]).into_iter().for_each(add);
            }
        };
        let voters = self.nodes().iter().filter(|node| node.votes).map(|node| (node.id, ShardId(0)));
        count(&Places::from_iter(voters), 1, |loss| loss.stops_metadata = true);
        for topic in self.topics() {
            let min_insync = min_insync(topic);
            topic
                .partitions
                .iter()
                .for_each(|one| count(&one.current_voters(), min_insync, |loss| loss.partitions += 1));
        }
        losses
    }

    /// Computes availability for a set of live nodes. Scans all partitions; meant for status and metrics.
    pub fn availability(
        &self,
        is_alive: impl Fn(NodeId) -> bool,
        min_insync: impl Fn(&Topic) -> usize,
    ) -> Availability {
        let alive = self.nodes().iter().map(|node| node.id).filter(|node| is_alive(*node));
        let mut availability = Availability {
            unavailable_without: alive.map(|node| (node, 0)).collect(),
            ..Availability::default()
        };
        let size = self.size();
        for topic in self.topics() {
            let most = topic.replication.replicas_unless_single(size);
            let min_insync = min_insync(topic);
            for partition in &topic.partitions {
                availability.add(self, partition, if partition.is_single { 1 } else { most }, min_insync);
                availability.single_replica += usize::from(partition.is_single);
            }
        }
        availability
    }
}

/// How many online voters can fail before more writes do; `None` without a majority.
fn spare_replicas(online: usize, voters: usize, min_insync: usize) -> Option<usize> {
    let majority = voters / 2 + 1;
    online.checked_sub(min_insync.min(voters).max(majority)).or(online.checked_sub(majority))
}

impl Availability {
    fn add(&mut self, view: &MetadataView, partition: &Partition, wanted: usize, min_insync: usize) {
        let places = partition.current_places();
        let is_alive = |place: &&ShardAddress| {
            self.unavailable_without.contains_key(&place.0) && !view.drive(**place).has_failed
        };
        let here = places.iter().filter(is_alive).count();
        self.replicas_missing += wanted.saturating_sub(here);
        let voters = &partition.current_voters()[..];
        if let [(only, _)] = voters {
            *self.lost_with.entry(*only).or_default() += 1;
        }
        let majority = voters.len() / 2 + 1;
        let voting: Vec<_> = voters.iter().filter(is_alive).map(|(node, _)| *node).collect();
        if voting.len() < majority {
            self.unavailable += 1;
        } else {
            let is_needed = |node: &NodeId| {
                here == min_insync.min(places.len()) || (voting.len() == majority && voting.contains(node))
            };
            for node in
                Vec::from_iter(places.iter().filter(is_alive).map(|(node, _)| *node).filter(is_needed))
            {
                *self.unavailable_without.entry(node).or_default() += 1;
            }
        }
    }
}
