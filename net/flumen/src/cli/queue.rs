//! Arguments of `flumen queue`.

use super::values::duration_ms;
use crate::commands::format::Format;
use clap::{Args, Subcommand};

/// `flumen queue …`
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum QueueCommand {
    /// Process records as a worker: acquire each one, print it or pass it to a command, and acknowledge it.
    Take(WorkerArgs),
    /// Show each queue's ready, acquired, waiting and dead records, and the age of the oldest.
    Stats {
        /// Show only this queue.
        name: Option<String>,
    },
    /// Print a queue's dead-letter records, which are stored in the topic dlq.NAME.
    Dead {
        /// The queue.
        name: String,
    },
    /// Move a queue's dead-letter records back into the queue, as new jobs.
    #[command(
        alias = "requeue",
        after_help = "\
Moves the dead letters that exist when the command starts, and deletes them from dlq.NAME. If the command is interrupted, run it
again: no job is lost, and none is added twice."
    )]
    Redrive {
        /// The queue.
        name: String,
    },
    /// Permanently delete all records of a queue, including acquired ones.
    Purge {
        /// The queue.
        name: String,
    },
}

/// `flumen queue consume`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Without --exec each record is printed, and then done. With it the command is run for each: the record's value is its standard
input, and its exit code says what becomes of the record. 0: it is done. 100: it can never be done, and goes to the dead letters.
Anything else: somebody tries again later. If the shell cannot find or execute the command, the worker stops and no delivery counts.

Examples:
  flumen queue take jobs --count 10
  flumen queue take jobs --exec ./resize.sh")]
pub(crate) struct WorkerArgs {
    /// The queue.
    pub(crate) name: String,
    /// Stop after this many records.
    #[arg(short = 'n', long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Stop when no record has arrived for this many seconds, or for a duration such as 5m.
    #[arg(long = "idle", value_name = "SECONDS", value_parser = duration_ms)]
    pub(crate) idle_ms: Option<u64>,
    /// Run this shell command for each record.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: Option<String>,
    /// How records are printed or passed to the command: value, json, or a template as for `flumen consume`.
    #[arg(short, long, default_value = "value")]
    pub(crate) format: Format,
}
