//! Arguments of `flumen mirror`.

use clap::Subcommand;

/// `flumen mirror …`
#[derive(Subcommand, Clone, Debug)]
pub enum MirrorCommand {
    /// Start to copy topics and committed offsets from Kafka or Flumen, with every offset kept.
    #[command(after_help = "\
The topics are read-only here until they are promoted. The source is never changed.

Examples:
  flumen mirror create old --from kafka1:9092 --topics 'orders.*' --groups '.*' --dry-run
  flumen mirror create old --from kafka1:9093 --topics '.*' --groups '.*' --source-credentials old")]
    Create {
        /// The mirror's name.
        name: String,
        /// Kafka listeners of the source, separated by commas.
        #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT")]
        from: Vec<String>,
        /// A regular expression for whole topic names. It may be repeated.
        #[arg(long, required = true, value_name = "REGEX")]
        topics: Vec<String>,
        /// A regular expression for the groups whose offsets are copied. It may be repeated.
        #[arg(long, value_name = "REGEX")]
        groups: Vec<String>,
        /// Use the TLS settings and the login in /etc/flumen/mirrors/NAME/client.toml on each node.
        #[arg(long, value_name = "NAME")]
        source_credentials: Option<String>,
        /// Also copy the ACLs that the source has now.
        #[arg(long)]
        acls: bool,
        /// Only show what matches, the disk space needed, and what Flumen treats differently.
        #[arg(long)]
        dry_run: bool,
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
    /// Stop copying until the mirror is resumed.
    Pause {
        /// The mirror.
        name: String,
    },
    /// Continue a paused mirror.
    Resume {
        /// The mirror.
        name: String,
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
        /// The source is lost: discard what is not copied, and abort open transactions.
        #[arg(long)]
        accept_loss: bool,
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
