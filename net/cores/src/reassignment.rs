//! The requests of a cluster that changes its shape, beside those that people give too; and how all shards are asked what they have.

use crate::router::Router;
use flumen_engine::metadata::{Node, Place};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::cluster::{Holding, Survey, Target};
use flumen_model::{NodeId, Offset, RaftGroupId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A survey goes on without those that take longer.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Has partitions lie there, their leaders first; none takes a move back. Answered for each, when the cluster has taken note.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Reassign(pub Vec<(RaftGroupId, Vec<Target>)>);

/// Has partitions that are led on the shard be led by their first replicas. Answered when that is so, or took too long.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ElectPreferred(pub Vec<RaftGroupId>);

/// Has the shard's replicas of groups go on as their only voters: the others are lost. Each comes with the records that nobody has.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ForceReconfigure(pub Vec<(RaftGroupId, Vec<(Offset, Offset)>)>);

/// Asks a node what it leads. Answered when that is not the version that the asker knows, or after a while.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct PollLeaderships(pub u64);

/// What a node leads.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct NodeLeaderships {
    /// Names this answer; never 0.
    pub version: u64,
    /// Each with its shard and its epoch.
    pub partitions: Vec<(RaftGroupId, ShardId, u32)>,
}

/// What a survey has found.
#[derive(Default)]
pub(crate) struct ReplicaReports {
    replicas: BTreeMap<RaftGroupId, Vec<(Place, Holding)>>,
    /// Nodes of which a shard has not answered.
    pub(crate) unresponsive: BTreeSet<NodeId>,
}

impl ReplicaReports {
    /// The replicas of a group that have answered, and where they are.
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

    /// The nodes with a shard that takes no more records.
    pub(crate) fn full(&self) -> BTreeSet<NodeId> {
        self.replicas.values().flatten().filter(|(_, one)| one.is_full).map(|((node, _), _)| *node).collect()
    }

    /// The committed index from which on a group is as the aim of a ticket wants it.
    pub(crate) fn fence(&self, raft_group: RaftGroupId, ticket: u64) -> Option<u64> {
        self.leader(raft_group)?.fence.filter(|(reached, _)| *reached == ticket).map(|(_, index)| index)
    }
}

impl<B: IoBackend> Router<B> {
    /// Asks all shards of some nodes at once.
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
