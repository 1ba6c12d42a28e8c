//! The definition of a complete copy, and the check that enough of them remain before the controller disowns
//! a replica. The metadata cannot tell, because it lists an empty replica like any other.

use crate::replica_reports::ReplicaReports;
use flumen_engine::metadata::{Command, MetadataView, Partition, Replica};
use flumen_io::IoBackend;
use flumen_model::cluster::{ReplicaReport, ReplicaReportScope};
use flumen_model::{Code, Error, NodeId, Result};
use flumen_rpc::Router;

/// An error message names at most this many partitions.
const PARTITIONS_NAMED_MAX: usize = 5;
/// A replica that joins has applied nothing before its first snapshot.
const FIRST_INDEX: u64 = 1;

/// Whether a replica has every record up to a Raft index, and knows of no corruption.
pub(crate) fn is_complete_copy(report: &ReplicaReport, index: u64) -> bool {
    report.is_whole && !report.is_damaged && report.applied >= index
}

/// A partition's only copy, if that is corrupt and no replica that is being added has all records. Only
/// `flumen repair` on its node can then end a reassignment that copies it.
pub(crate) fn corrupt_only_copy<'a>(
    view: &MetadataView,
    partition: &'a Partition,
    reports: &ReplicaReports,
) -> Option<&'a Replica> {
    let only = view.only_copy(partition)?;
    let is_corrupt = reports.of_replica(partition, only).is_some_and(|one| one.is_damaged);
    let has_successor =
        reports.of(partition.raft_group).iter().any(|(_, one)| is_complete_copy(one, FIRST_INDEX));
    (is_corrupt && !has_successor).then_some(only)
}

/// Whether a replica is its partition's only voter, before or after a reassignment in progress.
fn is_sole(partition: &Partition, replica: &Replica) -> bool {
    partition.current_voters()[..] == [replica.place()] || partition.voters() == [*replica]
}

/// The partitions whose records may be on one node alone, as `topic/number`.
pub fn sole_replicas(view: &MetadataView, node: NodeId) -> Vec<String> {
    let all = view.topics().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    all.filter(|(_, one)| one.replicas.iter().any(|replica| replica.node == node && is_sole(one, replica)))
        .map(|(topic, one)| format!("{}/{}", topic.name, one.number))
        .collect()
}

/// Whether a command gives a replica up, and the operator has not accepted a loss.
fn disowns(command: &Command, view: &MetadataView, partition: &Partition, replica: &Replica) -> bool {
    match command {
        Command::Drive(change) => {
            // A higher generation means a new drive, on which the shards' replicas start empty.
            !change.accepts_loss
                && change.node == replica.node
                && change.shards.contains(&replica.shard)
                && view.drive(replica.place()).generation < change.state.generation
        }
        Command::ReplaceNode(new) => {
            // A sole voter's records are lost with its disk, and waiting would not bring them back. The
            // node that sends the command has checked that the operator accepts that.
            if new.id != replica.node || is_sole(partition, replica) {
                return false;
            }

            // A node that keeps its directory keeps its records.
            view.node(new.id).is_some_and(|old| old.directory != new.directory)
        }
        Command::RenewReplica { replica: id, .. } => *id == replica.id,
        _ => false,
    }
}

/// Whether the complete copies among some replicas are a majority of the voters. Each acknowledged record is
/// on one of them then, even if they lag.
fn are_enough(remaining: &[&ReplicaReport]) -> bool {
    let complete = Vec::from_iter(remaining.iter().filter(|one| is_complete_copy(one, FIRST_INDEX)));

    // The replica that has applied the most knows the latest configuration.
    let Some(newest) = complete.iter().max_by_key(|one| one.applied) else { return false };

    // A replica that knows no voters cannot show a majority.
    if newest.voters.is_empty() {
        return false;
    }

    // A joint configuration has two sets of voters, and needs a majority of each.
    for voters in &newest.voters {
        let complete_voters = complete.iter().filter(|one| voters.contains(&one.replica)).count();
        if 2 * complete_voters <= voters.len() {
            return false;
        }
    }
    true
}

/// Fails with [`Code::Busy`] while a replica that the command gives up may have the only copy of a record.
pub(crate) async fn check_disowning<B: IoBackend>(
    router: &Router<B>,
    view: &MetadataView,
    command: &Command,
) -> Result<()> {
    let mut affected = Vec::new();
    for topic in view.topics() {
        for partition in topic.partitions.iter() {
            if partition.replicas.iter().any(|replica| disowns(command, view, partition, replica)) {
                affected.push((topic, partition));
            }
        }
    }
    if affected.is_empty() {
        return Ok(());
    }

    // Only the replicas know whether they are complete. One without a report counts as incomplete.
    let online = view.nodes().iter().filter(|node| !node.offline);
    let reports = ReplicaReports::collect(router, online, ReplicaReportScope::All).await;

    let mut at_risk = Vec::new();
    for (topic, partition) in affected {
        let mut remaining = Vec::new();
        for replica in partition.replicas.iter() {
            if !disowns(command, view, partition, replica)
                && let Some(report) = reports.of_replica(partition, replica)
            {
                remaining.push(report);
            }
        }
        if !are_enough(&remaining) {
            at_risk.push(format!("{}/{}", topic.name, partition.number));
        }
    }

    if at_risk.is_empty() { Ok(()) } else { Err(too_few_copies(command, &at_risk)) }
}

/// The refusal of a command that puts some partitions at risk.
fn too_few_copies(command: &Command, at_risk: &[String]) -> Error {
    let named = &at_risk[..at_risk.len().min(PARTITIONS_NAMED_MAX)];
    let remedy = match command {
        Command::Drive(_) => {
            "mount the old drive and run `flumen drive retry`. If it is lost, run `flumen drive replace` \
             with --accept-loss, which discards the records that only the old drive has"
        }
        Command::ReplaceNode(_) => {
            "start the node on its old directory. If that is lost, see `flumen cluster recover`"
        }
        _ => "see `flumen cluster status`",
    };
    let message = format!(
        "too few complete replicas would remain of these partitions ({} in all): {}; wait until the other \
         nodes are online and in sync, or {remedy}",
        at_risk.len(),
        named.join(", ")
    );
    Error::new(Code::Busy, message)
}
