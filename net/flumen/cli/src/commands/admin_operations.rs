//! The `flumen cluster` subcommands that change a cluster. Each submits an admin operation and then only
//! watches its progress. The cluster stores the operation, and continues it if this program or the contacted
//! node stops.

use super::{cluster, maintenance, recover};
use crate::args::cluster::{ClusterCommand, ReassignArgs, WaitArgs};
use crate::exit::Exit;
use crate::print::{self, OutputFormat, progress, units};
use flumen_admin::health::snapshot::next_level;
use flumen_admin::node_client::{NodeClient, call_once, settings};
use flumen_client::Servers;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress};
use flumen_model::{Code, Error, Kind, NodeId, Result};
use flumen_wire::{AdminOperationRequest, ReplicasRequest};
use serde::Serialize;
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How often progress is printed when there is no terminal for a progress bar.
const NOTE_INTERVAL: Duration = Duration::from_secs(5);
/// How long to retry while no node responds, and how long to wait for leadership transfers once everything
/// else is done.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of the operation when the command exits.
#[derive(Serialize)]
struct OperationResult {
    done: bool,
    partitions_left: u64,
    bytes_left: u64,
    leaders_left: u32,
    obstacles: Vec<String>,
}

/// `flumen cluster …`
pub(crate) fn run(command: &ClusterCommand, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    let (operation, wait) = match command {
        ClusterCommand::Status => return cluster::run(servers, output).map(|()| Exit::Ok),
        ClusterCommand::Check(args) => return cluster::check(*args, servers, output),
        ClusterCommand::Maintenance { of, end } => {
            return maintenance::run(*of, *end, servers, output).map(|()| Exit::Ok);
        }
        ClusterCommand::Recover { lost, accept_loss } => {
            return recover::run(servers, lost, *accept_loss, output).map(|()| Exit::Ok);
        }
        ClusterCommand::Balance { stop, wait } => {
            (if *stop { AdminOperation::StopBalance } else { AdminOperation::Balance }, *wait)
        }
        ClusterCommand::Drain(of) => (AdminOperation::Drain(of.node), of.wait),
        ClusterCommand::Undrain(of) => (AdminOperation::Undrain(of.node), of.wait),
        ClusterCommand::Remove { of, shrink } => (AdminOperation::Remove(of.node, *shrink), of.wait),
        ClusterCommand::Reassign(args) => (reassignment_of(args, servers)?, args.wait),
        ClusterCommand::Finalize => (AdminOperation::Finalize, WaitArgs { no_wait: true }),
    };
    let last = submit_and_wait(&mut NodeClient::connect(servers)?, &operation, wait)?;
    if let ClusterCommand::Reassign(args) = command
        && is_done(&operation, &last)
    {
        check_reassigned(args, servers)?;
    }
    if matches!(command, ClusterCommand::Finalize) {
        check_finalized(servers)?;
    }
    let result = OperationResult {
        done: is_done(&operation, &last),
        partitions_left: partitions_left(&last),
        bytes_left: last.bytes_left,
        leaders_left: last.leaders_astray,
        obstacles: last.obstacles.iter().map(|(_, why)| why.clone()).collect(),
    };
    output.print(&result, |result| {
        let head =
            if result.done { done(&operation, &last) } else { format!("in progress: {}", left(&last)) };
        [&[head], &result.obstacles[..]].concat().join("\n") + "\n"
    });
    Ok(Exit::Ok)
}

fn reassignment_of(args: &ReassignArgs, servers: &Servers) -> Result<AdminOperation> {
    let mut node_client = NodeClient::connect(servers)?;
    let name = &args.partition.topic;
    let number = args.partition.partition;
    let raft_group = NodeClient::partition(&node_client.topic(name)?, number)?.group;
    let replicas = nodes_of(args, &node_client)?.len();
    if !(args.cancel || args.shrink) && args.to.len() < replicas {
        let message = format!(
            "{name}/{number} has {replicas} replicas; name a node for each, or use --shrink to remove the \
             others"
        );
        return Err(Error::new(Code::InvalidRequest, message));
    }
    Ok(AdminOperation::Move(raft_group, args.to.clone()))
}

/// The partition's target nodes.
fn nodes_of(args: &ReassignArgs, node_client: &NodeClient) -> Result<BTreeSet<NodeId>> {
    let placement = call_once(
        node_client.server(),
        &ReplicasRequest { topic: args.partition.topic.clone() },
        &settings(),
    )?;
    let placement = placement.partitions.get(args.partition.partition.0 as usize);
    Ok(placement.into_iter().flat_map(|one| &one.wanted).map(|(node, _)| *node).collect())
}

/// Checks that the partition ended up on the requested nodes. A reassignment also ends when it is cancelled
/// or one of its nodes is drained.
fn check_reassigned(args: &ReassignArgs, servers: &Servers) -> Result<()> {
    let began = Instant::now();
    // The contacted node's metadata may lag behind the controller's.
    while !args.cancel
        && nodes_of(args, &NodeClient::connect(servers)?)? != args.to.iter().map(|(node, _)| *node).collect()
    {
        if began.elapsed() > NOTE_INTERVAL {
            let message =
                "the partition was reassigned elsewhere in the meantime; see `flumen topic describe`";
            return Err(Error::new(Code::InvalidRequest, message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// A controller of an earlier release reports success at the level of that release.
fn check_finalized(servers: &Servers) -> Result<()> {
    let began = Instant::now();
    // A node's metadata may lag behind the controller's.
    while let Ok(cluster) = cluster::gather(servers)
        && let Some(next) = cluster.nodes.iter().find_map(|node| next_level(&node.shards))
    {
        if began.elapsed() > NOTE_INTERVAL {
            let message = match &cluster.nodes_without_next_level()[..] {
                [] => format!("the release level has not risen to {next}; run this again"),
                [node] => format!("node {node} runs an earlier release than {next}; upgrade it first"),
                nodes => {
                    format!(
                        "nodes {} run an earlier release than {next}; upgrade them first",
                        nodes.join(" and ")
                    )
                }
            };
            return Err(Error::new(Code::Unsupported, message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Submits an operation, and shows its progress until it is done.
pub(super) fn submit_and_wait(
    node_client: &mut NodeClient,
    operation: &AdminOperation,
    wait: WaitArgs,
) -> Result<ReassignmentProgress> {
    let mut nodes = VecDeque::from([node_client.server().to_owned()]);
    nodes.extend(cluster::addresses(node_client)?);
    let mut now = call_any_node(&mut nodes, operation)?;
    let bar = progress::fraction("reassigning");
    let began = Instant::now();
    let mut most = (0, 0);
    let mut noted = None::<Instant>;
    let mut changed = began;
    let waits_for_leaders = !matches!(operation, AdminOperation::Remove(..));
    let is_running = |now: &ReassignmentProgress, changed: Instant| {
        !is_done(operation, now)
            || (waits_for_leaders && now.leaders_astray > 0 && changed.elapsed() < RETRY_TIMEOUT)
    };
    while !wait.no_wait && is_running(&now, changed) {
        let obstacle = now.obstacles.first().map(|(_, why)| why);
        if let Some(why) = obstacle.filter(|_| !is_done(operation, &now) && changed.elapsed() > RETRY_TIMEOUT)
        {
            return Err(Error::new(Code::NotReady, format!("{why}; the operation remains pending")));
        }
        most = (now.bytes_left.max(most.0), partitions_left(&now).max(most.1));
        let (fraction, estimate) = estimate(&now, most, began.elapsed());
        let line = [Some(left(&now)), estimate, obstacle.cloned()]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("; ");
        if bar.is_hidden() && noted.is_none_or(|at| at.elapsed() > NOTE_INTERVAL) {
            print::note(&line);
            noted = Some(Instant::now());
        }
        bar.set_position((fraction * progress::FRACTION_STEPS as f64) as u64);
        bar.set_message(line);
        std::thread::sleep(POLL_INTERVAL);
        let next = call_any_node(&mut nodes, &AdminOperation::Look)?;
        if next.bytes_left < now.bytes_left
            || (&next.moving, next.leaders_astray) != (&now.moving, now.leaders_astray)
        {
            changed = Instant::now();
        }
        now = next;
    }
    bar.finish_and_clear();
    Ok(now)
}

fn call_any_node(nodes: &mut VecDeque<String>, operation: &AdminOperation) -> Result<ReassignmentProgress> {
    let began = Instant::now();
    loop {
        match call_once(&nodes[0], &AdminOperationRequest { order: operation.clone() }, &settings()) {
            Err(error)
                if matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed)
                    && began.elapsed() < RETRY_TIMEOUT =>
            {
                nodes.rotate_left(1);
                std::thread::sleep(POLL_INTERVAL);
            }
            response => return response.map(|reply| reply.progress),
        }
    }
}

fn partitions_left(progress: &ReassignmentProgress) -> u64 {
    progress.moving.len() as u64 + u64::from(progress.waiting)
}

fn is_done(operation: &AdminOperation, progress: &ReassignmentProgress) -> bool {
    match operation {
        AdminOperation::Finalize => true,
        AdminOperation::Move(raft_group, _) => !progress.moving.contains(raft_group),
        AdminOperation::Remove(node, _) => !progress.leaving.contains(node),
        AdminOperation::Balance | AdminOperation::Undrain(_) if progress.is_balancing => false,
        _ => partitions_left(progress) == 0,
    }
}

fn done(operation: &AdminOperation, progress: &ReassignmentProgress) -> String {
    match operation {
        AdminOperation::Drain(node) if progress.obstacles.iter().any(|(other, _)| other == node) => {
            format!("node {node} is drained as far as possible")
        }
        AdminOperation::Drain(node) => format!("node {node} is empty"),
        AdminOperation::Undrain(node) => {
            format!("node {node} is active again")
        }
        AdminOperation::Remove(node, _) => format!("node {node} has left the cluster"),
        AdminOperation::Move(..) => "the reassignment has finished".to_owned(),
        AdminOperation::Finalize => "the cluster has the newest release level of its nodes".to_owned(),
        AdminOperation::Balance if !progress.obstacles.is_empty() => {
            "the cluster is balanced as far as possible".to_owned()
        }
        AdminOperation::Balance => "the cluster is balanced".to_owned(),
        AdminOperation::Look | AdminOperation::StopBalance | AdminOperation::Replicate(..) => {
            "no reassignment is running".to_owned()
        }
    }
}

fn left(progress: &ReassignmentProgress) -> String {
    match partitions_left(progress) {
        0 => format!("{} to transfer", units::counted(progress.leaders_astray.into(), "leadership")),
        left => format!(
            "{} to reassign, {} to copy",
            units::counted(left, "partition"),
            units::bytes(progress.bytes_left)
        ),
    }
}

/// The fraction done, relative to the most bytes and partitions that were ever pending, and the remaining
/// time at the rate so far.
fn estimate(
    progress: &ReassignmentProgress,
    (bytes, partitions): (u64, u64),
    took: Duration,
) -> (f64, Option<String>) {
    // Reassigning an empty partition takes about as long as copying this many bytes.
    const EMPTY_BYTES: u64 = 1 << 20;
    let all = bytes + partitions * EMPTY_BYTES;
    let left = progress.bytes_left + partitions_left(progress) * EMPTY_BYTES;
    let remaining = Duration::try_from_secs_f64(took.as_secs_f64() * left as f64 / (all - left) as f64)
        .ok()
        .filter(|_| left > 0);
    (
        1.0 - left as f64 / all.max(1) as f64,
        remaining.map(|remaining| format!("about {} left", units::duration(remaining))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_estimated_only_once_there_is_progress() {
        let at = |bytes_left| {
            estimate(
                &ReassignmentProgress { bytes_left, ..ReassignmentProgress::default() },
                (4 << 30, 0),
                Duration::from_secs(10),
            )
        };
        assert_eq!(at(4 << 30), (0.0, None));
        assert_eq!(
            at(3 << 30),
            (0.25, Some(format!("about {} left", units::duration(Duration::from_secs(30)))))
        );
        assert_eq!(at(0), (1.0, None));
    }
}
