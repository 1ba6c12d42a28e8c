//! Arguments of `flumen queue`.

use super::values::duration_ms;
use crate::format::Format;
use clap::{Args, Subcommand};

/// `flumen queue …`
#[derive(Subcommand, Clone, Debug)]
pub enum QueueCommand {
    /// Process records as a worker: acquire each one, print it or pass it to a command, and acknowledge it.
    #[command(alias = "take")]
    Consume(WorkerArgs),
    /// Show each queue's ready, acquired, waiting and dead records, and the age of the oldest.
    Stats {
        /// Show only this queue.
        name: Option<String>,
    },
    /// Print a queue's dead-letter records, which are stored in the topic dlq.NAME.
    #[command(alias = "dead")]
    DeadLetters {
        /// The queue.
        name: String,
    },
    /// Move a queue's dead-letter records back into the queue, as new jobs.
    #[command(
        alias = "requeue",
        after_help = "\
Moves the dead-letter records that exist when the command starts, and deletes them from dlq.NAME. If the command is
interrupted, run it again: no job is lost, and none is added twice."
    )]
    Redrive {
        /// The queue.
        name: String,
    },
    /// Permanently delete all records of a queue, including acquired ones, up to the first open transaction.
    Purge {
        /// The queue.
        name: String,
    },
}

/// `flumen queue consume`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Without --exec, each record is printed and then accepted. With --exec, the command runs once per record with the record's
value on its standard input, and its exit code acknowledges the record: 0 accepts it, 100 rejects it (it goes to the
dead-letter topic), and any other code releases it for a later retry. If the shell cannot find or execute the command, the
worker stops, and the delivery attempt is not counted.

Examples:
  flumen queue consume jobs --count 10
  flumen queue consume jobs --exec ./resize.sh")]
pub struct WorkerArgs {
    /// The queue.
    pub name: String,
    /// Stop after this many records.
    #[arg(short = 'n', long, value_name = "N")]
    pub count: Option<u64>,
    /// Stop when no record has arrived for this many seconds, or for a duration such as 5m.
    #[arg(long = "idle", value_name = "SECONDS", value_parser = duration_ms)]
    pub idle_ms: Option<u64>,
    /// Run this shell command for each record.
    #[arg(long, value_name = "COMMAND")]
    pub exec: Option<String>,
    /// Run the command for up to this many records at a time. With queue.order=key, their keys differ.
    #[arg(long, value_name = "N", default_value_t = 1, requires = "exec", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub parallel: u16,
    /// How records are printed or passed to the command: value, json, or a template as for `flumen consume`.
    #[arg(short, long, default_value = "value")]
    pub format: Format,
}
