//! Arguments of `flumen transaction`.

use clap::Subcommand;

/// `flumen transaction …`
#[derive(Subcommand, Clone, Debug)]
pub enum TransactionCommand {
    /// List the transactional ids, those with the oldest open transaction first.
    List {
        /// Only ids whose transaction holds back consumers.
        #[arg(long)]
        open: bool,
    },
    /// Show the state of a transactional id, and the partitions and groups of its transaction.
    Describe {
        /// The transactional id.
        id: String,
    },
    /// Abort the open transaction of a transactional id, in all its partitions.
    #[command(after_help = "\
The transaction's records and offsets are discarded, and its producer's commit fails. A Flink job loses the
records of a completed checkpoint that it has not committed yet. A committed transaction cannot be aborted.

Examples:
  flumen transaction list --open
  flumen transaction abort billing-1")]
    Abort {
        /// The transactional id.
        id: String,
    },
}
