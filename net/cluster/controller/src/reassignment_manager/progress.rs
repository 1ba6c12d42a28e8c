//! The progress of reassignments, from replica reports: which are complete, how many bytes remain, and what
//! blocks them. No I/O.

use super::PlanState;
use crate::complete_copies::{corrupt_only_copy, is_complete_copy};
use crate::replica_reports::ReplicaReports;
use flumen_engine::metadata::{MetadataView, Node, NodeState, Partition, Replica};
use flumen_model::NodeId;

/// The ticket of a reassignment whose old replicas may be deleted: they no longer vote, and the remaining
/// replicas have all their data on disk. A remaining replica may be offline or full only if it is not a new
/// one.
pub(super) fn is_complete(
    view: &MetadataView,
    partition: &Partition,
    reports: &ReplicaReports,
) -> Option<u64> {
    let ticket = partition.reassignment.as_ref()?.ticket;
    if corrupt_only_copy(view, partition, reports).is_some_and(|only| partition.target_replicas() == [*only])
    {
        // A cancellation. That replica may have no leadership to confirm it with, and nothing depends on others.
        return Some(ticket);
    }
    let fence = reports.fence(partition.raft_group, ticket)?;
    let has_all = |replica: &Replica| {
        reports.of_replica(partition, replica).is_some_and(|one| is_complete_copy(one, fence))
    };
    let is_excused = |replica: &Replica| {
        let is_full = reports.of_replica(partition, replica).is_some_and(|one| one.is_full);
        !partition.is_adding(replica) && (is_full || view.is_any_offline(&[replica.place()]))
    };
    let voters = partition.voters();
    let is_safe = 2 * voters.iter().filter(|voter| has_all(voter)).count() > voters.len()
        && partition.target_replicas().iter().all(|replica| has_all(replica) || is_excused(replica));
    is_safe.then_some(ticket)
}

/// The bytes that a reassignment has yet to copy.
pub(super) fn bytes_left(partition: &Partition, reports: &ReplicaReports) -> u64 {
    let all = reports.of(partition.raft_group).iter().map(|(_, report)| report.bytes).max().unwrap_or(0);
    let newcomers = partition.target_replicas().iter().filter(|replica| partition.is_adding(replica));
    newcomers.map(|replica| all - reports.of_replica(partition, replica).map_or(0, |one| one.bytes)).sum()
}

/// The nodes that block progress, each with a remedy for the operator.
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
                "node {id} is offline and reassignments are waiting for it; start it, or run `flumen \
                 cluster remove {id}`"
            ));
        }
        if state.full.contains(&id) && reassigning.iter().any(awaits) {
            return Some(format!(
                "node {id} has a full disk and reassignments are waiting for it; free some space, or \
                 cancel them"
            ));
        }
        let corrupt_on = |one: &Partition| corrupt_only_copy(view, one, reports).map(|only| only.node);
        if let Some(one) = reassigning.iter().find(|one| corrupt_on(one) == Some(id)) {
            let (topic, _) = view.partition(one.raft_group)?;
            let name = format!("{}/{}", topic.name, one.number);
            return Some(format!(
                "node {id} has the only copy of {name}, which is corrupt and cannot be reassigned; stop the \
                 node, run `flumen repair DIRECTORY --accept-loss {name}` there, and start it"
            ));
        }
        let is_stranded = |one: &&Partition| {
            awaits(one) && reports.leader(one.raft_group).is_none() && corrupt_on(one).is_none()
        };
        if reassigning.iter().any(is_stranded) {
            return Some(format!(
                "node {id} is waiting for partitions that have no leader; start the offline nodes, or \
                 see `flumen cluster recover`"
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
            remaining if state.leaderless + leaderless.len() > 0 => Some(format!(
                "node {id} still has replicas ({remaining}) of partitions that have no leader; start the \
                 offline nodes, or see `flumen cluster recover`"
            )),
            remaining => Some(format!(
                "node {id} still has replicas ({remaining}) that no other node can take; add a node, free \
                 disk space, or start the offline nodes"
            )),
        }
    };
    // A full drive blocks no other reassignment, so it is named only once they are done.
    let is_done = state.steps.is_empty() && reassigning.is_empty();
    let is_active = |id| view.node(id).is_some_and(|node| node.state == NodeState::Active);
    let full =
        state.unrelieved.iter().filter(|((id, _), _)| is_done && is_active(*id)).map(|((id, _), drive)| {
            let directory = &drive.directory;
            (
                *id,
                format!(
                    "{directory} on node {id} is still full, and no other drive can take its replicas; add a \
                     drive or a node, or lower retention.ms"
                ),
            )
        });
    view.nodes().iter().filter_map(|node| Some((node.id, obstacle(node)?))).chain(full).collect()
}
