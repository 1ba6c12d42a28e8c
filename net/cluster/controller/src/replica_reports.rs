//! Replica reports: the state of each replica, collected from all shards of the cluster.

use flumen_engine::metadata::{MetadataView, Node, Partition, Replica, ShardAddress};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::cluster::{ReplicaReport, ReplicaReportScope};
use flumen_model::{NodeId, RaftGroupId, ShardId};
use flumen_rpc::Router;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Shards that take longer to report are treated as unresponsive.
pub(crate) const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The replica reports of a cluster's shards.
#[derive(Default)]
pub(crate) struct ReplicaReports {
    replicas: BTreeMap<RaftGroupId, Vec<(ShardAddress, ReplicaReport)>>,
    /// Nodes with a shard that did not respond.
    pub(crate) unresponsive: BTreeSet<NodeId>,
}

impl ReplicaReports {
    /// The replicas of a Raft group that reported, with their locations.
    pub(crate) fn of(&self, raft_group: RaftGroupId) -> &[(ShardAddress, ReplicaReport)] {
        self.replicas.get(&raft_group).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn of_replica(&self, partition: &Partition, replica: &Replica) -> Option<&ReplicaReport> {
        self.of(partition.raft_group)
            .iter()
            .map(|(_, report)| report)
            .find(|report| report.replica == replica.id.0)
    }

    pub(crate) fn leader(&self, raft_group: RaftGroupId) -> Option<&ReplicaReport> {
        self.of(raft_group)
            .iter()
            .map(|(_, report)| report)
            .filter(|one| one.serves)
            .max_by_key(|one| one.last)
    }

    /// The nodes with a shard that rejects records for lack of disk space, and that placement does not avoid.
    pub(crate) fn full(&self, view: &MetadataView) -> BTreeSet<NodeId> {
        self.replicas
            .values()
            .flatten()
            .filter(|(shard, one)| one.is_full && !view.is_low_on_space(*shard))
            .map(|((node, _), _)| *node)
            .collect()
    }

    /// The committed index from which a Raft group has the configuration that `ticket` stands for.
    pub(crate) fn fence(&self, raft_group: RaftGroupId, ticket: u64) -> Option<u64> {
        self.leader(raft_group)?.fence.filter(|(reached, _)| *reached == ticket).map(|(_, index)| index)
    }

    /// Requests reports from all shards of the given nodes concurrently.
    pub(crate) async fn collect<B: IoBackend>(
        router: &Router<B>,
        nodes: impl Iterator<Item = &Node>,
        scope: ReplicaReportScope,
    ) -> ReplicaReports {
        let places = nodes.flat_map(|node| (0..node.shards).map(|shard| (node.id, ShardId(shard))));
        let send = |(node, shard): ShardAddress| {
            let backend = router.backend().clone();
            let call = router.call_node(node, shard, scope);
            (
                (node, shard),
                router.backend().spawn(async move { timeout(&backend, REPORT_TIMEOUT, call).await }),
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
