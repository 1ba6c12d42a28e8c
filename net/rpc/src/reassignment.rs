//! Requests for reassignments, leader elections and forced recovery, and the collection of replica reports
//! from all shards.

use crate::router::Router;
use flumen_engine::metadata::{Node, Place};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::cluster::{Holding, Survey, Target};
use flumen_model::{NodeId, Offset, RaftGroupId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Shards that take longer to report are treated as unresponsive.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Reassigns partitions to the given replicas, the preferred leader first. An empty list cancels a
/// reassignment. The response has a result per partition, once the change is committed.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Reassign(pub Vec<(RaftGroupId, Vec<Target>)>);

/// Runs a preferred leader election for partitions that this shard leads. Responds when the transfers have
/// finished or timed out.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ElectPreferred(pub Vec<RaftGroupId>);

/// Makes this shard's replicas the only voters of their Raft groups, because the others are lost. Each comes
/// with the offset ranges that no surviving replica has.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ForceReconfigure(pub Vec<(RaftGroupId, Vec<(Offset, Offset)>)>);

/// Long-polls a node for the partitions that it leads. Responds when they differ from the given version, or
/// after a timeout.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct PollLeaderships(pub u64);

/// The partitions that a node leads.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct NodeLeaderships {
    /// The version of this set; never 0.
    pub version: u64,
    /// Each partition with its shard and leader epoch.
    pub partitions: Vec<(RaftGroupId, ShardId, u32)>,
}

/// The replica reports of a cluster's shards.
#[derive(Default)]
pub(crate) struct ReplicaReports {
    replicas: BTreeMap<RaftGroupId, Vec<(Place, Holding)>>,
    /// Nodes with a shard that did not respond.
    pub(crate) unresponsive: BTreeSet<NodeId>,
}

impl ReplicaReports {
    /// The replicas of a Raft group that reported, with their locations.
    pub(crate) fn of(&self, raft_group: RaftGroupId) -> &[(Place, Holding)] {
        self.replicas.get(&raft_group).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn leader(&self, raft_group: RaftGroupId) -> Option<&Holding> {
        self.of(raft_group)
            .iter()
            .map(|(_, report)| report)
            .filter(|one| one.serves)
            .max_by_key(|one| one.last)
    }

    /// The nodes with a shard that rejects records for lack of disk space.
    pub(crate) fn full(&self) -> BTreeSet<NodeId> {
        self.replicas.values().flatten().filter(|(_, one)| one.is_full).map(|((node, _), _)| *node).collect()
    }

    /// The committed index from which a Raft group has the configuration that `ticket` stands for.
    pub(crate) fn fence(&self, raft_group: RaftGroupId, ticket: u64) -> Option<u64> {
        self.leader(raft_group)?.fence.filter(|(reached, _)| *reached == ticket).map(|(_, index)| index)
    }
}

impl<B: IoBackend> Router<B> {
    /// Requests reports from all shards of the given nodes concurrently.
    pub(crate) async fn collect_replica_reports(
        &self,
        nodes: impl Iterator<Item = &Node>,
        scope: Survey,
    ) -> ReplicaReports {
        let places = nodes.flat_map(|node| (0..node.shards).map(|shard| (node.id, ShardId(shard))));
        let send = |(node, shard): Place| {
            let (backend, call) = (self.backend().clone(), self.call_node(node, shard, scope));
            (
                (node, shard),
                self.backend().spawn(async move { timeout(&backend, REPORT_TIMEOUT, call).await }),
            )
        };
        let mut reports = ReplicaReports::default();
        for (place, response) in places.map(send).collect::<Vec<_>>() {
            match response.await {
                Ok(Ok(replicas)) => replicas
                    .into_iter()
                    .for_each(|one| reports.replicas.entry(one.group).or_default().push((place, one))),
                _ => drop(reports.unresponsive.insert(place.0)),
            }
        }
        reports
    }
}
