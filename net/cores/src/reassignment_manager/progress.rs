//! How far moves are, by what their replicas have said: what has arrived, what is left, and what stands in the way. Pure.

use super::PlanState;
use crate::reassignment::ReplicaReports;
use flumen_engine::metadata::{MetadataView, Node, NodeState, Partition, Replica};
use flumen_model::NodeId;
use flumen_model::cluster::Holding;

fn report<'a>(partition: &Partition, replica: &Replica, reports: &'a ReplicaReports) -> Option<&'a Holding> {
    reports
        .of(partition.raft_group)
        .iter()
        .map(|(_, report)| report)
        .find(|report| report.replica == replica.id.0)
}

/// The ticket of a move whose leavers may be deleted: they vote no more, and all that they had is on the disks of those that stay.
/// Of these only one that was there before may be away, or full.
pub(super) fn is_complete(
    view: &MetadataView,
    partition: &Partition,
    reports: &ReplicaReports,
) -> Option<u64> {
    let ticket = partition.reassignment.as_ref()?.ticket;
    let fence = reports.fence(partition.raft_group, ticket)?;
    let has_all = |replica: &Replica| {
        report(partition, replica, reports).is_some_and(|one| one.is_whole && one.applied >= fence)
    };
    let is_excused = |replica: &Replica| {
        let is_full = report(partition, replica, reports).is_some_and(|one| one.is_full);
        !partition.is_adding(replica) && (is_full || view.is_any_offline(&[replica.place()]))
    };
    let voters = partition.voters();
    let is_safe = 2 * voters.iter().filter(|voter| has_all(voter)).count() > voters.len()
        && partition.target_replicas().iter().all(|replica| has_all(replica) || is_excused(replica));
    is_safe.then_some(ticket)
}

/// What is still to be copied for a move.
pub(super) fn bytes_left(partition: &Partition, reports: &ReplicaReports) -> u64 {
    let all = reports.of(partition.raft_group).iter().map(|(_, report)| report.bytes).max().unwrap_or(0);
    let newcomers = partition.target_replicas().iter().filter(|replica| partition.is_adding(replica));
    newcomers.map(|replica| all - report(partition, replica, reports).map_or(0, |one| one.bytes)).sum()
}

/// Nodes that hold something up, and what a person can do.
pub(super) fn obstacles(
    view: &MetadataView,
    state: &PlanState,
    reassigning: &[&Partition],
    reports: &ReplicaReports,
) -> Vec<(NodeId, String)> {
    let shape = &state.shape;
    let obstacle = |node: &Node| {
        let id = node.id;
        let awaits =
            |one: &&Partition| one.target_replicas().iter().any(|new| new.node == id && one.is_adding(new));
        let is_awaited = shape.balance.is_some() && shape.awaited() == Some(node);
        if is_awaited || (node.offline && reassigning.iter().any(awaits)) {
            return Some(format!(
                "node {id} is away, and moves wait for it: start it, or `flumen cluster remove {id}`"
            ));
        }
        if state.full.contains(&id) && reassigning.iter().any(awaits) {
            return Some(format!(
                "node {id} has a full disk, and moves wait for it: give it room, or take them back"
            ));
        }
        let is_stranded = |one: &&Partition| awaits(one) && reports.leader(one.raft_group).is_none();
        if reassigning.iter().any(is_stranded) {
            return Some(format!(
                "node {id} waits for partitions without a leader: start the nodes that are away, or see `flumen cluster recover`"
            ));
        }
        let must_be_empty = node.state != NodeState::Active || shape.dead.contains(&id);
        let (led, leaderless): (Vec<&Partition>, Vec<_>) =
            reassigning.iter().partition(|one| reports.leader(one.raft_group).is_some());
        if !(must_be_empty && state.steps.is_empty() && led.is_empty()) {
            return None;
        }
        match view.partitions().filter(|partition| partition.on(id).is_some()).count() {
            0 => None,
            kept if state.leaderless + leaderless.len() > 0 => Some(format!(
                "node {id} keeps replicas ({kept}) of partitions without a leader: start the nodes that are away, or see `flumen cluster recover`"
            )),
            kept => Some(format!(
                "node {id} keeps replicas ({kept}) that no other node can take: let one join, make room, or start those that are away"
            )),
        }
    };
    view.nodes().iter().filter_map(|node| Some((node.id, obstacle(node)?))).collect()
}
