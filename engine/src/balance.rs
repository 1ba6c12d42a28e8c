//! Where replicas had better lie, and who had better lead: a plan, made from the metadata and from what partitions weigh.
//!
//! First what must be: replicas leave nodes that are dead or shall be emptied, and partitions get as many as they shall have.
//! Then, where a balance is asked for: racks, replicas by node, leaders by node, replicas by core.
//!
//! A plan names each partition once, with its last place, and a balance is over when its plan is done. So nothing goes to and fro,
//! whatever the load does meanwhile. It is no part of any format: only the commands that come of it are.

mod even;
mod layout;
mod repair;
#[cfg(test)]
mod tests;

use crate::metadata::{MetadataView, Node, NodeState, Places};
use even::Level;
use flumen_model::node::limits::REPLICAS_MAX;
use flumen_model::{NodeId, RaftGroupId};
use layout::Layout;
use std::collections::{BTreeMap, BTreeSet};

/// What a partition weighs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Weight {
    /// What each of its replicas stores.
    pub bytes: u64,
    /// What is written to it of late: its load.
    pub bytes_per_second: u64,
}

/// What a plan is made from, beside the metadata.
#[derive(Clone, Debug, Default)]
pub struct PlanInput {
    /// The partitions that have a leader. The others cannot move. None takes all for led, and empty.
    pub led: Option<BTreeMap<RaftGroupId, Weight>>,
    /// Nodes that have been away for too long.
    pub dead: BTreeSet<NodeId>,
    /// Nodes whose disks take no more.
    pub full: BTreeSet<NodeId>,
    /// Whether partitions with one replica get more although nobody has named a number.
    pub grows: bool,
    /// Whether a balance is asked for.
    pub balances: bool,
    /// The most replicas that a shard may hold.
    pub per_shard_max: usize,
}

/// One partition's way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The partition.
    pub raft_group: RaftGroupId,
    /// Where it was wanted when the plan was made.
    pub from: Places,
    /// Where it shall be.
    pub to: Places,
    /// What is to be copied for that.
    pub bytes: u64,
}

/// What is to be done, the most urgent first: partitions with few replicas that answer. Others have their turn in each `pause`.
pub async fn plan(view: &MetadataView, input: &PlanInput, pause: &impl AsyncFn()) -> Vec<Reassignment> {
    let mut layout = Layout::new(view, input, pause).await;
    layout.repair(pause).await;
    if input.balances {
        layout.spread_over_racks(pause).await;
        let cores =
            view.nodes().iter().filter(|node| input.is_eligible(node)).map(|node| Level::Cores(node.id));
        for level in [Level::Replicas, Level::Leaders].into_iter().chain(cores) {
            layout.even(level, pause).await;
        }
    }
    let mut steps = layout.steps(pause).await;
    steps.sort_by_key(|step| step.from.iter().filter(|(node, _)| !layout.node(*node).offline).count());
    steps
}

/// Does something for each of so many partitions, with pauses between.
async fn for_each_partition(parts: usize, pause: &impl AsyncFn(), mut work: impl FnMut(usize)) {
    const PARTITIONS_PER_YIELD: usize = 256;
    for first in (0..parts).step_by(PARTITIONS_PER_YIELD) {
        (first..parts.min(first + PARTITIONS_PER_YIELD)).for_each(&mut work);
        pause().await;
    }
}

impl PlanInput {
    /// Whether a node can take a replica now.
    fn accepts_replicas(&self, node: &Node) -> bool {
        node.is_eligible() && !node.offline && !self.full.contains(&node.id)
    }

    /// Whether it shall have its share of replicas and leaderships too.
    fn is_eligible(&self, node: &Node) -> bool {
        node.state == NodeState::Active && self.accepts_replicas(node)
    }
}

/// How much speaks against leaving something on a node. Whoever is away for a moment keeps what he has.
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

/// Who shall vote in the state groups, by number: three from three nodes on, in different racks where there are such; else one.
pub fn voters(view: &MetadataView, dead: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let mut able: Vec<&Node> =
        view.nodes().iter().filter(|node| node.votes || (node.is_eligible() && !node.offline)).collect();
    let count = if view.size().min(able.len()) >= REPLICAS_MAX { REPLICAS_MAX } else { 1 };
    let mut chosen: Vec<&Node> = Vec::new();
    while chosen.len() < count {
        let rank = |node: &Node| {
            let in_same_rack = chosen.iter().filter(|other| node.shares_rack(other)).count();
            (objection(node, dead), in_same_rack, !node.votes, node.offline)
        };
        let Some(best) = (0..able.len()).min_by_key(|at| rank(able[*at])) else { break };
        chosen.push(able.remove(best));
    }
    let mut chosen: Vec<NodeId> = chosen.iter().map(|node| node.id).collect();
    chosen.sort_unstable();
    chosen
}
