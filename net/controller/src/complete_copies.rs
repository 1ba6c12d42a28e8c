//! The definition of a complete copy, and the check that enough of them remain before the controller disowns
//! a replica. The metadata cannot tell, because it lists an empty replica like any other.

use crate::replica_reports::ReplicaReports;
use flumen_engine::metadata::{Command, MetadataView, Partition, Replica};
use flumen_io::IoBackend;
use flumen_model::cluster::{ReplicaReport, ReplicaReportScope};
use flumen_model::{Code, Error, Result};
use flumen_rpc::Router;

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

/// Whether a command gives a replica up, and the operator has not accepted a loss.
fn disowns(command: &Command, view: &MetadataView, partition: &Partition, replica: &Replica) -> bool {
    match command {
        Command::Drive(change) => {
            !change.accepts_loss
                && change.node == replica.node
                && change.shards.contains(&replica.shard)
                && view.drive(replica.place()).generation < change.state.generation
        }
        Command::ReplaceNode(new) => {
            // A sole voter's records are lost with its disk, and waiting would not bring them back.
            let is_sole =
                partition.current_voters()[..] == [replica.place()] || partition.voters() == [*replica];
            new.id == replica.node
                && !is_sole
                && view.node(new.id).is_some_and(|old| old.directory != new.directory)
        }
        Command::RenewReplica { replica: id, .. } => *id == replica.id,
        _ => false,
    }
}

/// Whether the complete copies among some replicas are a majority of the voters. Each acknowledged record is
/// on one of them then, even if they lag.
fn are_enough(remaining: &[&ReplicaReport]) -> bool {
    let complete = || remaining.iter().filter(|one| is_complete_copy(one, FIRST_INDEX));
    let are_majority =
        |voters: &Vec<u64>| 2 * complete().filter(|one| voters.contains(&one.replica)).count() > voters.len();
    complete().max_by_key(|one| one.applied).is_some_and(|newest| newest.voters.iter().all(are_majority))
}

/// Fails with [`Code::Busy`] while a replica that the command gives up may have the only copy of a record.
pub(crate) async fn check_disowning<B: IoBackend>(
    router: &Router<B>,
    view: &MetadataView,
    command: &Command,
) -> Result<()> {
    let all = view.topics().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    let mut at_risk = Vec::from_iter(
        all.filter(|(_, one)| one.replicas.iter().any(|replica| disowns(command, view, one, replica))),
    );
    if at_risk.is_empty() {
        return Ok(());
    }
    let online = view.nodes().iter().filter(|node| !node.offline);
    let reports = ReplicaReports::collect(router, online, ReplicaReportScope::All).await;
    at_risk.retain(|(_, partition)| {
        let remaining =
            partition.replicas.iter().filter(|replica| !disowns(command, view, partition, replica));
        !are_enough(&Vec::from_iter(remaining.filter_map(|replica| reports.of_replica(partition, replica))))
    });
    if at_risk.is_empty() {
        return Ok(());
    }
    let names = at_risk
        .iter()
        .take(PARTITIONS_NAMED_MAX)
        .map(|(topic, one)| format!("{}/{}", topic.name, one.number));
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
        Vec::from_iter(names).join(", ")
    );
    Err(Error::new(Code::Busy, message))
}
