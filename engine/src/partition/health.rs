//! The rule for a partition's [health](crate::health). It uses the checks that admit reads and appends.

use super::Partition;
use crate::health::{HealthReport, PartitionStatus};
use crate::metadata;
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_model::NodeId;
use flumen_replication::Driver;
use std::collections::BTreeSet;

impl<B: IoBackend> Partition<B> {
    /// The partition's status; `Unavailable` unless this replica serves it.
    pub fn status(&self, placed: &metadata::Partition, is_disk_full: bool) -> PartitionStatus {
        // The first test spares each follower of a scan the construction of an error.
        if self.is_follower()
            || self.readable_end().is_err()
            || (self.log.has_holes() && self.corruption().is_none())
        {
            return PartitionStatus::Unavailable;
        }
        // A replica that a reassignment adds or removes is not missing.
        let target = placed.target_replicas().len();
        let replicas = placed.reassignment.as_ref().map_or(target, |one| one.original.len().min(target));
        let driver = self.driver.borrow();
        let count = |driver: &Driver| {
            (self.nodes_among(driver.members().in_sync()), self.nodes_among(driver.members().caught_up()))
        };
        // A follower that is backfilling is outside the ISR, but stores new batches for
        // `min.insync.replicas`.
        let (storing, isr) = driver.as_ref().map(count).unwrap_or_default();
        let conditions = [
            (self.is_corrupt(), PartitionStatus::Corrupt),
            (is_disk_full, PartitionStatus::Full),
            (self.stalled.get() && self.in_flight_bytes.get() > 0, PartitionStatus::NotCommitting),
            (super::full_followers::are_needed(self), PartitionStatus::NotCommitting),
            (storing.max(1) < self.min_insync(), PartitionStatus::UnderMinIsr),
            (super::QueueSize::of(self).is_full(), PartitionStatus::QueueFull),
            (isr.max(1) < replicas, PartitionStatus::UnderReplicated),
            (
                self.lacks_remote_records.get() && self.settings.borrow().is_tiered(),
                PartitionStatus::Unreadable,
            ),
            (placed.reassignment.is_some(), PartitionStatus::Reassigning),
        ];
        conditions
            .into_iter()
            .find(|(holds, _)| *holds)
            .map_or(PartitionStatus::Healthy, |(_, status)| status)
    }

    /// The status with the ISR. `node` is this replica's node.
    pub fn health(&self, placed: &metadata::Partition, is_disk_full: bool, node: NodeId) -> HealthReport {
        let driver = self.driver.borrow();
        let caught_up = driver.iter().flat_map(|driver| driver.members().caught_up());
        let isr = BTreeSet::from_iter(caught_up.filter_map(|id| Some(self.location_of(id)?.0)).chain([node]));
        HealthReport { status: self.status(placed, is_disk_full).into(), isr: Vec::from_iter(isr) }
    }
}

/// The nodes without any one of which a partition that is led here would take no more writes. `node` is this
/// one.
pub fn essential_nodes<B: IoBackend>(partition: &Partition<B>, node: NodeId) -> Vec<NodeId> {
    let driver = partition.driver.borrow();
    let Some(driver) = driver.as_ref() else { return Vec::new() };
    let node_of = |id| partition.location_of(id).map_or(node, |place| place.0);
    let storing = || driver.members().in_sync();
    let voters = &driver.conf().voters;
    let is_essential = |lost: &NodeId| {
        let left = storing().filter(|id| voters.contains(id) && node_of(*id) != *lost).count();
        2 * left <= voters.len() || partition.nodes_among(storing()) == partition.min_insync()
    };
    Vec::from_iter(BTreeSet::from_iter(storing().map(node_of).filter(is_essential)))
}
