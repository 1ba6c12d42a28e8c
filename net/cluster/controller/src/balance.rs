//! The balancer: plans replica and leader placement from the metadata and the partitions' size and load.
//!
//! Required moves come first: replicas leave dead or draining nodes, and partitions reach their replication
//! factor. If a rebalance was requested, the plan then evens out racks, relieves drives that are low on
//! space, and evens out replicas per node, leaders per node and replicas per core.
//!
//! A plan lists each partition once, with its final placement, and a rebalance ends when its plan is done.
//! Partitions therefore never oscillate, however the load changes meanwhile. Plans are not persisted; only
//! the resulting commands are.

mod drives;
mod even;
mod layout;
mod relief;
mod repair;
#[cfg(test)]
mod tests;

use crate::drive_reports::DriveReports;
use even::Level;
use flumen_engine::metadata::{LeaderPolicy, MetadataView, Node, NodeState, Places, ShardAddress};
use flumen_model::node::limits::FAILOVER_REPLICAS;
use flumen_model::{NodeId, RaftGroupId};
use layout::Layout;
use std::collections::{BTreeMap, BTreeSet};

/// The size and load of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    /// Bytes that each replica stores.
    pub(crate) bytes: u64,
    /// The recent write rate.
    pub(crate) bytes_per_second: u64,
}

/// The input of a plan, besides the metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct PlanInput {
    /// The partitions that have a leader; the others cannot move. `None` treats all partitions as led and
    /// empty.
    pub(crate) led: Option<BTreeMap<RaftGroupId, Weight>>,
    /// Nodes that have been offline for too long.
    pub(crate) dead: BTreeSet<NodeId>,
    /// Shards whose drive failed too long ago.
    pub(crate) dead_shards: BTreeSet<ShardAddress>,
    /// Nodes whose disks are full.
    pub(crate) full: BTreeSet<NodeId>,
    /// The free space behind each shard.
    pub(crate) drives: DriveReports,
    /// Whether single-replica partitions with the default replication factor get more replicas.
    pub(crate) grows: bool,
    /// Whether a rebalance was requested.
    pub(crate) balances: bool,
    /// The maximum number of replicas on one shard.
    pub(crate) per_shard_max: usize,
}

/// The planned reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reassignment {
    /// The partition.
    pub(crate) raft_group: RaftGroupId,
    /// Its target placement when the plan was made.
    pub(crate) from: Places,
    /// Its new placement.
    pub(crate) to: Places,
    /// Bytes that must be copied.
    pub(crate) bytes: u64,
}

/// The result of planning.
pub(crate) struct Plan {
    pub(crate) steps: Vec<Reassignment>,
    /// The drives that the steps leave full.
    pub(crate) full_drives: DriveReports,
}

/// Plans reassignments, the most urgent first: partitions with the fewest online replicas. Each `pause`
/// yields to other tasks.
pub(crate) async fn plan(view: &MetadataView, input: &PlanInput, pause: &impl AsyncFn()) -> Plan {
    let mut layout = Layout::new(view, input, pause).await;
    layout.repair(pause).await;
    if input.balances {
        layout.spread_over_racks(pause).await;
        layout.relieve_drives(pause).await;
        let cores =
            view.nodes().iter().filter(|node| input.is_eligible(node)).map(|node| Level::Cores(node.id));
        for level in [Level::Replicas, Level::Leaders].into_iter().chain(cores) {
            layout.even(level, pause).await;
        }
    }
    let mut steps = layout.steps(pause).await;
    steps.sort_by_key(|step| step.from.iter().filter(|(node, _)| !layout.node(*node).offline).count());
    Plan { steps, full_drives: layout.full_drives() }
}

/// Calls `work` for each partition index, and yields between chunks.
async fn for_each_partition(parts: usize, pause: &impl AsyncFn(), mut work: impl FnMut(usize)) {
    const PARTITIONS_PER_YIELD: usize = 256;
    for first in (0..parts).step_by(PARTITIONS_PER_YIELD) {
        (first..parts.min(first + PARTITIONS_PER_YIELD)).for_each(&mut work);
        pause().await;
    }
}

impl PlanInput {
    /// Whether a node can accept a replica now.
    fn accepts_replicas(&self, node: &Node) -> bool {
        node.is_eligible() && !node.offline && !self.full.contains(&node.id)
    }

    /// Whether a node should also get its share of replicas and leaders.
    fn is_eligible(&self, node: &Node) -> bool {
        node.state == NodeState::Active && self.accepts_replicas(node)
    }
}

/// How strongly a node should be vacated. A node that is only briefly offline keeps its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Objection {
    None,
    Draining,
    Leaving,
    Dead,
}

fn objection(node: &Node, dead: &BTreeSet<NodeId>) -> Objection {
    match node.state {
        _ if dead.contains(&node.id) => Objection::Dead,
        NodeState::Active => Objection::None,
        NodeState::Draining => Objection::Draining,
        NodeState::Leaving => Objection::Leaving,
        NodeState::Lost => Objection::Dead,
    }
}

/// The voters of the internal Raft groups, sorted by node id: `metadata_voters` of them, or three or one in a
/// smaller cluster. They are in different racks if possible.
pub(crate) fn voters(view: &MetadataView, dead: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let mut able: Vec<&Node> =
        view.nodes().iter().filter(|node| node.votes || (node.is_eligible() && !node.offline)).collect();
    let possible = view.size().min(able.len());
    let count =
        [view.voters_wanted(), FAILOVER_REPLICAS].into_iter().find(|count| *count <= possible).unwrap_or(1);
    let policy = LeaderPolicy::of(view);
    let racks = policy.racks(RaftGroupId::METADATA);
    let mut chosen: Vec<&Node> = Vec::new();
    while chosen.len() < count {
        let rank = |node: &Node| {
            let in_same_rack = chosen.iter().filter(|other| node.shares_rack(other)).count();
            (objection(node, dead), in_same_rack, policy.rack_rank(racks, node.id), !node.votes, node.offline)
        };
        let Some(best) = (0..able.len()).min_by_key(|at| rank(able[*at])) else { break };
        chosen.push(able.remove(best));
    }
    let mut chosen: Vec<NodeId> = chosen.iter().map(|node| node.id).collect();
    chosen.sort_unstable();
    chosen
}
