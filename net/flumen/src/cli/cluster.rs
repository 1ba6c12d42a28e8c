//! Flags of `flumen cluster`.

use super::values::TopicPartition;
use clap::{Args, Subcommand};
use flumen_model::cluster::Target;
use flumen_model::{NodeId, ShardId};

/// `flumen cluster …`
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum ClusterCommand {
    /// Show who leads, who lags behind, and what would stop if one more node died.
    Status,
    /// Exit with 0 if the cluster is healthy, or if a node may restart now; else with 75.
    #[command(after_help = "\
Healthy means that every node responds, every partition is served and every replica is in sync. A node may restart when the
cluster is healthy, or when all problems are confined to that node. Every node's native address must be reachable from here.

Examples:
  flumen cluster check
  flumen cluster check --restart
  flumen cluster check --restart 2")]
    Check(ClusterCheckArgs),
    /// Spread replicas and leaders evenly over racks, nodes and cores, by count and by load.
    Balance {
        /// Begin no further move of the balance that is under way.
        #[arg(long)]
        stop: bool,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Move everything off a node, as far as others can take it. It stays in the cluster.
    Drain(NodeArgs),
    /// Take back a drain, or a removal that is not over.
    Undrain(NodeArgs),
    /// Empty a node, running or dead, and take it out of the cluster for good.
    #[command(alias = "decommission")]
    Remove {
        #[command(flatten)]
        of: NodeArgs,
        /// Even if fewer than three nodes are left: an ack means one disk then.
        #[arg(long)]
        shrink: bool,
    },
    /// Move one partition. It stays there until the next balance.
    #[command(after_help = "\
Examples:
  flumen cluster move orders/3 --to 4,2,3
  flumen cluster move orders/3 --to 4:1,2,3
  flumen cluster move orders/3 --cancel")]
    Move(ReassignArgs),
    /// Turn on all that this release can do. From then on no node can go back to an earlier one.
    Finalize,
    /// Go on after most nodes, or most replicas of some partitions, are lost for good. Acked records may be lost with them.
    #[command(after_help = "\
Without --accept-loss it only says what may be lost. Ask a node that is left; all that are left must run, and the lost ones
must never be started again with their old directories.

Examples:
  flumen cluster recover --lost 2,3
  flumen cluster recover --lost 2,3 --accept-loss")]
    Recover {
        /// The nodes that never come back; none where a disk was lost and its node runs again.
        #[arg(long, value_name = "NODE,...", value_parser = node, value_delimiter = ',')]
        lost: Vec<NodeId>,
        /// Do it.
        #[arg(long)]
        accept_loss: bool,
    },
}

/// `flumen cluster check`
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ClusterCheckArgs {
    /// Check whether this node may restart now [default: the node at --server].
    #[arg(long, value_name = "NODE", value_parser = node)]
    pub(crate) restart: Option<Option<NodeId>>,
}

/// Whether a verb stays until the cluster is done.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct WaitArgs {
    /// End when the cluster has taken note. It goes on by itself, as it does after Ctrl-C; the same command shows how far it is.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// A verb about one node.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct NodeArgs {
    /// The node's number, as `flumen cluster status` shows it.
    #[arg(id = "number", value_name = "NODE", value_parser = node)]
    pub(crate) node: NodeId,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

/// `flumen cluster move`
#[derive(Args, Clone, Debug)]
pub(crate) struct ReassignArgs {
    /// The partition.
    #[arg(value_name = "TOPIC/PARTITION")]
    pub(crate) partition: TopicPartition,
    /// The nodes of all its replicas, its leader first; NODE:SHARD names the core too.
    #[arg(long, value_name = "NODE,...", value_parser = target, value_delimiter = ',', required_unless_present = "cancel")]
    pub(crate) to: Vec<Target>,
    /// Take its move back.
    #[arg(long, conflicts_with = "to")]
    pub(crate) cancel: bool,
    /// Even if that leaves it fewer replicas than it has.
    #[arg(long)]
    pub(crate) shrink: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
}

fn node(text: &str) -> Result<NodeId, String> {
    text.trim()
        .parse()
        .map(NodeId)
        .map_err(|_| "a node is named by its number, as `flumen cluster status` shows it".to_owned())
}

fn target(text: &str) -> Result<Target, String> {
    let Some((number, shard)) = text.split_once(':') else { return Ok((node(text)?, None)) };
    Ok((node(number)?, Some(ShardId(shard.trim().parse().map_err(|_| "a shard is a number from 0 on")?))))
}
