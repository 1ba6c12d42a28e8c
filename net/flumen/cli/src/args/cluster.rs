//! Arguments of `flumen cluster`.

use super::values::TopicPartition;
use clap::{Args, Subcommand};
use flumen_model::cluster::Target;
use flumen_model::{NodeId, ShardId};

/// `flumen cluster …`
#[derive(Subcommand, Clone, Debug)]
pub enum ClusterCommand {
    /// Show the nodes with their leaderships and lag, and the effect of one more node failure.
    #[command(alias = "info")]
    Status,
    /// Check that the cluster is healthy, or that a node may restart now. Exits with 0 if so, otherwise with
    /// 75.
    #[command(after_help = "\
Healthy means that every node responds, every partition is served and every replica is in sync. A node may
restart when the cluster is healthy, or when all problems are confined to that node. Every node's native
address must be reachable from here.

Examples:
  flumen cluster check
  flumen cluster check --restart
  flumen cluster check --restart 2")]
    #[command(alias = "health")]
    Check(ClusterCheckArgs),
    /// Balance replicas and leaders across racks, nodes and cores, by count and by load.
    Balance {
        /// Stop a running balance: start no further reassignments.
        #[arg(long)]
        stop: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Move all leaderships off a node, but no data. Its replicas stay in sync. The mode survives restarts.
    Maintenance {
        #[command(flatten)]
        of: NodeArgs,
        /// End the maintenance. The leaderships return gradually.
        #[arg(long)]
        end: bool,
    },
    /// Reassign all replicas of a node that other nodes can take. The node stays in the cluster.
    Drain(NodeArgs),
    /// Cancel a drain or an unfinished removal.
    Undrain(NodeArgs),
    /// Drain a running or failed node and remove it from the cluster permanently.
    #[command(alias = "decommission")]
    Remove {
        #[command(flatten)]
        of: NodeArgs,
        /// Allow fewer than three nodes to remain. An acknowledged record may then be on only one disk.
        /// Also allows fewer than five where topics or the metadata have five replicas.
        #[arg(long)]
        shrink: bool,
    },
    /// Reassign the replicas of one partition. The assignment lasts until the next balance.
    #[command(after_help = "\
Examples:
  flumen cluster reassign orders/3 --to 4,2,3
  flumen cluster reassign orders/3 --to 4:1,2,3
  flumen cluster reassign orders/3 --cancel")]
    Reassign(ReassignArgs),
    /// Raise the release level, once all nodes are online and upgraded. Irreversible: no node can be downgraded afterwards.
    Finalize,
    /// Force the cluster to continue after it has permanently lost a majority of its nodes, or of a
    /// partition's replicas. Acknowledged records may be lost.
    #[command(after_help = "\
Without --accept-loss, only shows what may be lost. Connect to a surviving node. All surviving nodes must be
running, and the lost ones must never be started again with their old data directories.

Examples:
  flumen cluster recover --lost 2,3
  flumen cluster recover --lost 2,3 --accept-loss")]
    Recover {
        /// The nodes that are permanently lost. Omit it if only a disk was lost and its node is running
        /// again.
        #[arg(long, value_name = "NODE,...", value_parser = node, value_delimiter = ',')]
        lost: Vec<NodeId>,
        /// Perform the recovery. Without this flag the command is a dry run.
        #[arg(long)]
        accept_loss: bool,
    },
}

/// `flumen cluster check`
#[derive(Args, Clone, Copy, Debug)]
pub struct ClusterCheckArgs {
    /// Check whether this node may restart now [default: the node at --server].
    #[arg(long, value_name = "NODE", value_parser = node)]
    pub restart: Option<Option<NodeId>>,
}

/// Whether a subcommand waits for the cluster to finish the operation.
#[derive(Args, Clone, Copy, Debug)]
pub struct WaitArgs {
    /// Exit once the cluster has accepted the operation. It continues in the background, as it does after
    /// Ctrl-C; repeat the command to see its progress.
    #[arg(long)]
    pub no_wait: bool,
}

/// Arguments of a subcommand that operates on one node.
#[derive(Args, Clone, Copy, Debug)]
pub struct NodeArgs {
    /// The node id, as shown by `flumen cluster status`.
    #[arg(id = "number", value_name = "NODE", value_parser = node)]
    pub node: NodeId,
    #[command(flatten)]
    pub wait: WaitArgs,
}

/// `flumen cluster reassign`
#[derive(Args, Clone, Debug)]
pub struct ReassignArgs {
    /// The partition.
    #[arg(value_name = "TOPIC/PARTITION")]
    pub partition: TopicPartition,
    /// The nodes of all replicas, with the leader first. NODE:SHARD also selects the shard.
    #[arg(long, value_name = "NODE,...", value_parser = target, value_delimiter = ',')]
    #[arg(required_unless_present = "cancel")]
    pub to: Vec<Target>,
    /// Cancel the partition's reassignment.
    #[arg(long, conflicts_with = "to")]
    pub cancel: bool,
    /// Allow the number of replicas to decrease.
    #[arg(long)]
    pub shrink: bool,
    #[command(flatten)]
    pub wait: WaitArgs,
}

fn node(text: &str) -> Result<NodeId, String> {
    text.trim()
        .parse()
        .map(NodeId)
        .map_err(|_| "must be a node id, as shown by `flumen cluster status`".to_owned())
}

fn target(text: &str) -> Result<Target, String> {
    let Some((number, shard)) = text.split_once(':') else { return Ok((node(text)?, None)) };
    Ok((
        node(number)?,
        Some(ShardId(shard.trim().parse().map_err(|_| "the shard must be a number, starting at 0")?)),
    ))
}
