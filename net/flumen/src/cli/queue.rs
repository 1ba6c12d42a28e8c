//! Flags of `flumen queue`.

use super::values::duration_ms;
use crate::commands::format::Format;
use clap::{Args, Subcommand};

/// `flumen queue …`
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum QueueCommand {
    /// Take records one by one: each is this worker's alone, and gone once it is done.
    Take(WorkerArgs),
    /// Show how many records of queues wait, are worked on, or are given up, and how old the oldest is.
    Stats {
        /// Only this queue.
        name: Option<String>,
    },
    /// Print the records that a queue has given up: those of the topic dlq.NAME.
    Dead {
        /// The queue.
        name: String,
    },
    /// Move a queue's dead letters back into the queue, as new jobs.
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
    /// Delete all records of a queue, taken or not, for good.
    Purge {
        /// The queue.
        name: String,
    },
}

/// `flumen queue take`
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
    /// Stop when nothing has come for so many seconds, or for a span such as 5m.
    #[arg(long = "idle", value_name = "SECONDS", value_parser = duration_ms)]
    pub(crate) idle_ms: Option<u64>,
    /// Run this command, by the shell, for each record.
    #[arg(long, value_name = "COMMAND")]
    pub(crate) exec: Option<String>,
    /// How records are printed, or given to the command: value, json, or a template as for consume.
    #[arg(short, long, default_value = "value")]
    pub(crate) format: Format,
}
