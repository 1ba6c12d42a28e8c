//! Flags of `flumen topic` and `flumen subscription`: the operator's verbs that ask a running node.

use super::values::{KeyValue, OffsetSpec, offset, partition};
use clap::{Args, Subcommand};
use flumen_model::{Offset, PartitionNumber};

/// `flumen topic …`
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum TopicCommand {
    /// Make a topic.
    #[command(after_help = "\
Examples:
  flumen topic create orders --partitions 8
  flumen topic create jobs --partitions 8 --queue
  flumen topic create audit --partitions 1 --set retention.ms=-1")]
    Create(CreateTopic),
    /// List the topics.
    #[command(alias = "ls")]
    List,
    /// Show a topic's settings and its partitions' offsets and sizes.
    #[command(alias = "info")]
    Describe {
        /// The topic, or a pattern with * or ?; all without one.
        name: Option<String>,
    },
    /// Change a topic's settings, its number of partitions or of replicas.
    #[command(after_help = "\
Examples:
  flumen topic alter orders --set retention.ms=86400000
  flumen topic alter orders --partitions 16 --replicas 3
  flumen topic alter orders --unset retention.ms")]
    Alter(AlterTopic),
    /// Delete a partition's records before an offset, for good.
    #[command(after_help = "\
Examples:
  flumen topic trim orders --partition 0 --before 100000")]
    Trim(TrimTopic),
    /// Delete a topic and all its records, for good.
    #[command(alias = "rm")]
    Delete(DeleteTopics),
}

/// `flumen topic delete`
#[derive(Args, Clone, Debug)]
pub(crate) struct DeleteTopics {
    /// The topics. Several, or a pattern with * or ?, are listed first, with a question.
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// The topics are regular expressions.
    #[arg(short, long)]
    pub(crate) regex: bool,
    /// Ask nothing. Needed where there is no terminal.
    #[arg(short, long)]
    pub(crate) yes: bool,
}

/// `flumen topic create`
#[derive(Args, Clone, Debug)]
pub(crate) struct CreateTopic {
    /// The topic's name: 1 to 249 of a-z A-Z 0-9 . _ -
    pub(crate) name: String,
    /// How many partitions. Records of one key keep their order within one [default: the node's default_partitions].
    #[arg(short, long, value_name = "N")]
    pub(crate) partitions: Option<u32>,
    /// How many replicas each partition has: 1, 3, or -1 to follow the cluster [default: the node's default_replicas].
    #[arg(short, long, alias = "replication-factor", value_name = "N", allow_negative_numbers = true)]
    pub(crate) replicas: Option<i16>,
    /// Make a queue: its records go once workers have done them. The same as --set queue=true
    #[arg(long)]
    pub(crate) queue: bool,
    /// A setting of the topic. May be given again. `flumen topic describe` lists them.
    #[arg(short = 'c', long, aliases = ["config", "topic-config"], value_name = "KEY=VALUE")]
    pub(crate) set: Vec<KeyValue>,
}

/// `flumen topic alter`
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct AlterTopic {
    /// The topic.
    pub(crate) name: String,
    /// A setting and its new value. May be given again.
    #[arg(long, value_name = "KEY=VALUE", group = "change")]
    pub(crate) set: Vec<KeyValue>,
    /// A setting that goes back to its default. May be given again.
    #[arg(long, value_name = "KEY", group = "change")]
    pub(crate) unset: Vec<String>,
    /// How many partitions it shall have in all; never fewer. Keys go to other partitions from then on.
    #[arg(short, long, value_name = "N", group = "change")]
    pub(crate) partitions: Option<u32>,
    /// How many replicas each shall have: 1, 3, or -1 to follow the cluster.
    #[arg(
        short,
        long,
        alias = "replication-factor",
        value_name = "N",
        group = "change",
        allow_negative_numbers = true
    )]
    pub(crate) replicas: Option<i16>,
    #[command(flatten)]
    pub(crate) wait: super::cluster::WaitArgs,
}

impl AlterTopic {
    /// The changes as the protocol has them: an empty value goes back to the default.
    pub(crate) fn changes(&self) -> Vec<(String, String)> {
        let set = self.set.iter().map(|pair| (pair.key.clone(), pair.value.clone()));
        set.chain(self.unset.iter().map(|key| (key.clone(), String::new()))).collect()
    }
}

/// `flumen topic trim`
#[derive(Args, Clone, Debug)]
pub(crate) struct TrimTopic {
    /// The topic.
    pub(crate) name: String,
    /// The partition.
    #[arg(long, value_name = "P", value_parser = partition)]
    pub(crate) partition: PartitionNumber,
    /// The first offset that stays.
    #[arg(long, value_name = "OFFSET", value_parser = offset)]
    pub(crate) before: Offset,
}

/// `flumen subscription …`
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum GroupCommand {
    /// List groups and subscriptions with their lag and members; into a pipe, their names alone.
    #[command(alias = "ls")]
    List {
        /// The whole table, also into a pipe.
        #[arg(short, long)]
        long: bool,
    },
    /// Show a subscription's positions, and how far behind they are.
    Describe {
        /// The subscription.
        name: String,
    },
    /// Move a subscription's positions. No reader of it may be running.
    #[command(after_help = "\
Examples:
  flumen subscription reset billing --to start
  flumen subscription reset billing --to @-2h --topic orders --partition 0,3 --dry-run
  flumen subscription reset billing --to @2026-03-01T12:00:00Z")]
    #[command(alias = "seek")]
    Reset(ResetOffsets),
    /// Forget a subscription's positions, for good.
    Delete {
        /// The subscription.
        name: String,
    },
}

/// `flumen subscription reset`
#[derive(Args, Clone, Debug)]
pub(crate) struct ResetOffsets {
    /// The subscription.
    pub(crate) name: String,
    /// Where to: start, end, an offset, or a time such as 2026-12-21, @yesterday, @-1h30m or @SECONDS.
    #[arg(long, aliases = ["to-offset", "to-datetime"], value_name = "POSITION", allow_hyphen_values = true)]
    pub(crate) to: OffsetSpec,
    /// Only this topic's positions.
    #[arg(long, value_name = "TOPIC")]
    pub(crate) topic: Option<String>,
    /// Only these partitions, with commas between.
    #[arg(short, long, alias = "partitions", value_name = "P", value_parser = partition, value_delimiter = ',')]
    pub(crate) partition: Vec<PartitionNumber>,
    /// Show where it would go, and move nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}
