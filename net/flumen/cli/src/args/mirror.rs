//! Arguments of `flumen mirror`.

use clap::builder::NonEmptyStringValueParser as NonEmpty;
use clap::{Args, Subcommand, ValueEnum};

/// `flumen mirror …`
#[derive(Subcommand, Clone, Debug)]
pub enum MirrorCommand {
    /// Start to copy topics and committed offsets from Kafka or Flumen, with every offset kept.
    #[command(after_help = "\
The topics are read-only here until they are promoted. The source is never changed.

Examples:
  flumen mirror create old --from kafka1:9092,kafka2:9092 --topics 'orders.*' --dry-run
  flumen mirror create old --from kafka1:9093 --topics '.*' --source-credentials old")]
    Create {
        /// The mirror's name.
        name: String,
        /// Kafka listeners of the source, separated by commas.
        #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT")]
        from: Vec<String>,
        /// A regular expression for whole topic names. It may be repeated.
        #[arg(long, required = true, value_name = "REGEX")]
        topics: Vec<String>,
        /// A regular expression for the groups whose offsets in these topics are copied. It may be repeated. A
        /// promotion is refused while a group of the topics is neither copied nor excluded.
        #[arg(long, value_name = "REGEX", default_value = ".*")]
        groups: Vec<String>,
        /// A regular expression for topics to leave out. It may be repeated.
        #[arg(long, value_name = "REGEX")]
        exclude_topics: Vec<String>,
        /// A regular expression for groups to leave out, or '.*' for all. It may be repeated.
        #[arg(long, value_name = "REGEX")]
        exclude_groups: Vec<String>,
        /// Use the TLS settings and the login in /etc/flumen/mirrors/NAME/client.toml on each node.
        #[arg(long, value_name = "NAME")]
        source_credentials: Option<String>,
        /// Also copy the ACLs that the source has now.
        #[arg(long)]
        acls: bool,
        #[command(flatten)]
        standby: StandbyArgs,
        /// Only show what matches, the disk space needed, and what Flumen treats differently.
        #[arg(long)]
        dry_run: bool,
        /// Exit with 75 if the dry run finds a problem.
        #[arg(long, requires = "dry_run")]
        check: bool,
    },
    /// Change a mirror's servers, credentials, patterns or options. A list replaces the earlier one.
    #[command(after_help = "\
The servers must belong to the same cluster as before. A topic that no longer matches is copied until you
promote or delete it.

Examples:
  flumen mirror alter old --from kafka4:9092,kafka5:9092
  flumen mirror alter old --exclude-groups 'console-consumer-.*' --drop-deleted-groups")]
    Alter {
        /// The mirror.
        name: String,
        /// Kafka listeners of the source, separated by commas.
        #[arg(long, value_delimiter = ',', value_name = "HOST:PORT")]
        from: Vec<String>,
        /// A regular expression for whole topic names. It may be repeated.
        #[arg(long, value_name = "REGEX", value_parser = NonEmpty::new())]
        topics: Vec<String>,
        /// A regular expression for the groups whose offsets are copied. It may be repeated.
        #[arg(long, value_name = "REGEX", value_parser = NonEmpty::new())]
        groups: Vec<String>,
        /// A regular expression for topics to leave out. It may be repeated.
        #[arg(long, value_name = "REGEX", value_parser = NonEmpty::new())]
        exclude_topics: Vec<String>,
        /// A regular expression for groups to leave out. It may be repeated.
        #[arg(long, value_name = "REGEX", value_parser = NonEmpty::new())]
        exclude_groups: Vec<String>,
        /// Use the TLS settings and the login in /etc/flumen/mirrors/NAME/client.toml on each node.
        #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
        source_credentials: Option<String>,
        #[command(flatten)]
        standby: StandbyArgs,
        /// Remove what this flag has set. It may be repeated.
        #[arg(long, value_name = "FLAG")]
        unset: Vec<MirrorFlag>,
    },
    /// Compare the copy with its source: records, keys, groups, settings, replicas and copied ACLs. It exits
    /// with 75 on a difference.
    #[command(after_help = "It reads every record on both sides. Records that retention or compaction has \
        removed on one side are no difference.")]
    Verify {
        /// The mirror.
        name: String,
        /// The topics [default: all].
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
    },
    /// List the mirrors.
    List,
    /// Show a mirror's progress, its lag, and what blocks its promotion.
    Status {
        /// The mirror.
        name: String,
    },
    /// Add the source's ACLs that this cluster lacks.
    Acls {
        /// The mirror.
        name: String,
        /// Only show them.
        #[arg(long)]
        dry_run: bool,
    },
    /// Let --follow-acls and --follow-users manage the entries that this cluster already has, as after a
    /// failback.
    #[command(
        after_help = "It adopts the ACLs, users and quotas that are equal on both sides, and lists the \
        others. Super users are never changed."
    )]
    Adopt {
        /// The mirror.
        name: String,
        /// Also adopt the listed ones. That deletes those that the source lacks, and replaces the rest.
        #[arg(long)]
        all: bool,
    },
    /// Stop copying until the mirror is resumed.
    Pause {
        /// The mirror.
        name: String,
    },
    /// Continue a paused mirror.
    Resume {
        /// The mirror.
        name: String,
        /// The topics for which --accept-loss holds [default: all].
        #[arg(value_name = "TOPIC", requires = "accept_loss")]
        topics: Vec<String>,
        /// Let stopped partitions skip the records that the source has deleted.
        #[arg(long)]
        accept_loss: bool,
    },
    /// End the copy and make the topics writable. It refuses while anything would be lost.
    #[command(after_help = "\
Stop the source's producers and consumers first, and revoke Write there: Flumen cannot fence them.
A promotion cannot be undone, and is safe to repeat.")]
    Promote {
        /// The mirror.
        name: String,
        /// The topics [default: all, which also ends the mirror].
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// The source is lost: discard the records and committed offsets that are not copied, and abort open
        /// transactions.
        #[arg(long)]
        accept_loss: bool,
        /// Only run the checks, and show what applications would notice. It exits with 75 if the promotion
        /// would be refused, or a group would miss records.
        #[arg(long, conflicts_with = "accept_loss")]
        dry_run: bool,
    },
    /// Delete a mirror. Its topics, records and committed offsets stay.
    Delete {
        /// The mirror.
        name: String,
        /// First promote its topics, even if they are incomplete.
        #[arg(long)]
        accept_loss: bool,
    },
}

/// The options of a mirror that are on or off.
#[derive(Args, Clone, Copy, Debug)]
pub struct StandbyArgs {
    /// Delete the copied offsets that the source has deleted, unless a consumer has used them here.
    #[arg(long)]
    pub drop_deleted_groups: bool,
    /// Keep adding the source's ACLs, and remove the copied ones that it has removed.
    #[arg(long)]
    pub follow_acls: bool,
    /// Copy a Flumen source's users and quotas, except super users, and follow their changes. It needs TLS
    /// and a super user there.
    #[arg(long)]
    pub follow_users: bool,
    /// Let the checks pass although default_replicas = 1 gives a replicated topic only one replica here.
    #[arg(long)]
    pub accept_one_replica: bool,
}

/// A flag of `flumen mirror alter` that can be unset.
#[allow(missing_docs)]
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorFlag {
    Groups,
    ExcludeTopics,
    ExcludeGroups,
    SourceCredentials,
    DropDeletedGroups,
    FollowAcls,
    FollowUsers,
    AcceptOneReplica,
}
