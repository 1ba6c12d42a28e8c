//! Arguments of `flumen topic` and `flumen group`.

use super::values::{KeyValue, OffsetSpec, duration_ms, offset, partition};
use clap::{Args, Subcommand};
use flumen_model::{Offset, PartitionNumber};

/// `flumen topic …`
#[derive(Subcommand, Clone, Debug)]
pub enum TopicCommand {
    /// Create a topic.
    #[command(after_help = "\
Examples:
  flumen topic create orders --partitions 8
  flumen topic create jobs --partitions 8 --queue
  flumen topic create prices --compact
  flumen topic create audit --partitions 1 --set retention.ms=-1")]
    Create(CreateTopic),
    /// List the topics.
    #[command(alias = "ls")]
    List,
    /// Show a topic's partitions, with their replicas, offsets and sizes, and its settings.
    #[command(alias = "info")]
    Describe {
        /// The topic, or a pattern with * or ? [default: all topics].
        name: Option<String>,
    },
    /// Change a topic's settings, partition count or replication factor.
    #[command(after_help = "\
Examples:
  flumen topic alter orders --set retention.ms=1d --dry-run
  flumen topic alter orders --set retention.ms=1d
  flumen topic alter orders --partitions 16 --replicas 3
  flumen topic alter orders --unset retention.ms")]
    Alter(AlterTopic),
    /// Compact a topic now, and wait until all replicas have finished.
    #[command(after_help = "\
Removes every record that a newer one with the same key has replaced, except under min.compaction.lag.ms. \
Exits with 75 and lists the causes if a replica is offline or cannot finish. Compaction continues \
after that, and after Ctrl-C.

Examples:
  flumen topic compact prices
  flumen topic compact prices --timeout 10m")]
    Compact(CompactTopic),
    /// Permanently delete a partition's records before an offset.
    #[command(after_help = "\
Examples:
  flumen topic trim orders --partition 0 --before 100000")]
    Trim(TrimTopic),
    /// Bring back a tiered topic from an object store alone, with its offsets.
    #[command(after_help = "\
Copies the objects into this cluster's store, and changes none of the old ones. If it is interrupted, \
run it again.

Examples:
  flumen topic restore orders --from s3://archive/flumen
  flumen topic restore orders --from file:///mnt/archive --as old-orders --set retention.ms=-1")]
    Restore(super::tiering::RestoreTopic),
    /// Permanently delete a topic and all its records.
    #[command(alias = "rm")]
    Delete(DeleteTopics),
}

/// `flumen topic delete`
#[derive(Args, Clone, Debug)]
pub struct DeleteTopics {
    /// The topics. For several topics, or a pattern with * or ?, the command lists them and asks for
    /// confirmation.
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,
    /// Treat the topics as regular expressions.
    #[arg(short, long)]
    pub regex: bool,
    /// Do not ask for confirmation. Without a terminal, several topics or a pattern require it.
    #[arg(short, long)]
    pub yes: bool,
}

/// `flumen topic create`
#[derive(Args, Clone, Debug)]
pub struct CreateTopic {
    /// The topic's name: 1 to 249 characters from a-z A-Z 0-9 . _ -
    pub name: String,
    /// Number of partitions. Records with the same key stay in order within one partition [default: the
    /// node's default_partitions].
    #[arg(short, long, value_name = "N")]
    pub partitions: Option<u32>,
    /// Replication factor: 1, 3, 5, or -1 to grow with the cluster [default: the node's default_replicas].
    #[arg(short, long, alias = "replication-factor", value_name = "N", allow_negative_numbers = true)]
    pub replicas: Option<i16>,
    /// Create a queue, whose records are deleted once workers acknowledge them. Same as --set queue=true
    #[arg(long)]
    pub queue: bool,
    /// Create a compacted topic, which keeps the newest record of each key. Same as --set
    /// cleanup.policy=compact
    #[arg(long, conflicts_with = "queue")]
    pub compact: bool,
    /// A topic setting. Can be repeated. `flumen topic describe` lists the settings.
    #[arg(short = 'c', long, aliases = ["config", "topic-config"], value_name = "KEY=VALUE")]
    pub set: Vec<KeyValue>,
    /// Succeed if the topic exists, and leave it unchanged.
    #[arg(long)]
    pub if_not_exists: bool,
}

/// `flumen topic alter`
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub struct AlterTopic {
    /// The topic.
    pub name: String,
    /// A setting and its new value. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", group = "change")]
    pub set: Vec<KeyValue>,
    /// A setting to reset to its default. Can be repeated.
    #[arg(long, value_name = "KEY", group = "change")]
    pub unset: Vec<String>,
    /// The new total number of partitions, which cannot decrease. Keys map to different partitions
    /// afterwards.
    #[arg(short, long, value_name = "N", group = "change")]
    pub partitions: Option<u32>,
    /// The new replication factor: 1, 3, 5, or -1 to grow with the cluster.
    #[arg(
        short,
        long,
        alias = "replication-factor",
        value_name = "N",
        group = "change",
        allow_negative_numbers = true
    )]
    pub replicas: Option<i16>,
    /// Change nothing. Show the old and new values, and how many records the change would delete.
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub wait: super::cluster::WaitArgs,
}

impl AlterTopic {
    /// The changes in protocol form, where an empty value resets a setting to its default.
    pub fn changes(&self) -> Vec<(String, String)> {
        let set = self.set.iter().map(|pair| (pair.key.clone(), pair.value.clone()));
        set.chain(self.unset.iter().map(|key| (key.clone(), String::new()))).collect()
    }
}

/// `flumen topic compact`
#[derive(Args, Clone, Debug)]
pub struct CompactTopic {
    /// The topic.
    pub name: String,
    /// Exit once the leaders have accepted the request.
    #[arg(long)]
    pub no_wait: bool,
    /// Stop waiting after this time, such as 90s or 10m [default: wait while a replica is cleaning].
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, conflicts_with = "no_wait")]
    pub timeout: Option<u64>,
}

/// `flumen topic trim`
#[derive(Args, Clone, Debug)]
pub struct TrimTopic {
    /// The topic.
    pub name: String,
    /// The partition.
    #[arg(long, value_name = "P", value_parser = partition)]
    pub partition: PartitionNumber,
    /// The first offset to keep.
    #[arg(long, value_name = "OFFSET", value_parser = offset)]
    pub before: Offset,
    /// Also trim a topic that is only compacted. Keys without a newer record are lost.
    #[arg(long)]
    pub accept_loss: bool,
}

/// `flumen group …`
#[derive(Subcommand, Clone, Debug)]
pub enum GroupCommand {
    /// List consumer groups and subscriptions with their lag and members.
    #[command(alias = "ls")]
    List,
    /// Show a group's members, committed offsets and lag.
    Describe {
        /// The consumer group or subscription.
        name: String,
    },
    /// Reset a group's committed offsets. All its consumers must be stopped.
    #[command(after_help = "\
Examples:
  flumen group reset billing --to start
  flumen group reset billing --to @-2h --topic orders --partition 0,3 --dry-run
  flumen group reset billing --to @2026-03-01T12:00:00Z")]
    #[command(alias = "seek")]
    Reset(ResetOffsets),
    /// Permanently delete a group and its committed offsets.
    Delete {
        /// The consumer group or subscription.
        name: String,
    },
}

/// `flumen group reset`
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("position").required(true))]
pub struct ResetOffsets {
    /// The consumer group or subscription.
    pub name: String,
    /// The new position: start, end, an offset, or a time such as 2026-12-21T03:00Z, @-1h30m or @SECONDS. A date
    /// or time of day needs a zone, unless the local zone is UTC.
    #[arg(
        long,
        alias = "to-offset",
        value_name = "POSITION",
        allow_hyphen_values = true,
        group = "position"
    )]
    #[arg(value_parser = |text: &str| text.parse::<OffsetSpec>()?.require_zone())]
    to: Option<OffsetSpec>,
    /// As in Kafka: a time such as 2026-12-21T03:00:00.000, which is in UTC unless it has a zone.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, group = "position")]
    #[arg(value_parser = OffsetSpec::parse_in_utc)]
    to_datetime: Option<OffsetSpec>,
    /// Reset only this topic.
    #[arg(long, value_name = "TOPIC")]
    pub topic: Option<String>,
    /// Reset only these partitions (comma-separated).
    #[arg(short, long, alias = "partitions", value_name = "P", value_parser = partition)]
    #[arg(value_delimiter = ',')]
    pub partition: Vec<PartitionNumber>,
    /// Show the new offsets without committing them.
    #[arg(long)]
    pub dry_run: bool,
}

impl ResetOffsets {
    /// The new position.
    pub fn position(&self) -> OffsetSpec {
        self.to.or(self.to_datetime).expect("the parser requires one of the flags")
    }
}
