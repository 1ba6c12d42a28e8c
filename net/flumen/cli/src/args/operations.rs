//! Arguments of `flumen top`, `flumen client` and the subcommands of `flumen config`.

use super::values::duration_ms;
use clap::{Args, Subcommand};

fn interval(text: &str) -> Result<u64, String> {
    Some(duration_ms(text)?)
        .filter(|ms| (100..=60_000).contains(ms))
        .ok_or_else(|| "must be from 100ms to 60s, such as 5s".to_owned())
}

/// `flumen top`
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Runs until q or Ctrl-C. With --json, or when piped, it prints one report. The latencies are p99 over the
interval: ACK consists of QUEUE, the leader's DISK and the wait for FOLLOWERS. JOURNAL is one durable write,
also as a follower.

Examples:
  flumen top
  flumen top --once --interval 10s")]
pub struct TopArgs {
    /// The time over which rates are measured.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = interval)]
    pub interval: u64,
    /// Print one report with all rows, and exit.
    #[arg(long)]
    pub once: bool,
}

/// `flumen client …`
#[derive(Subcommand, Clone, Debug)]
pub enum ClientCommand {
    /// List the clients of all nodes with their topics and rates, the busiest first.
    List {
        /// Only clients that have produced to this topic, or consumed from it.
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
        /// The time over which rates are measured.
        #[arg(long, value_name = "TIME", default_value = "1s", value_parser = interval)]
        interval: u64,
    },
}

/// `flumen config …`
#[derive(Subcommand, Clone, Debug)]
pub enum ConfigCommand {
    /// Translate a Kafka broker's server.properties into a configuration file.
    #[command(after_help = "\
Comments list the settings that are unnecessary or have no equivalent. No password is printed.
The exit code is 78 if authentication or authorization cannot be carried over.

Example:
  flumen config import server.properties > flumen.toml")]
    Import {
        /// The file.
        file: std::path::PathBuf,
    },
    /// Show the live settings that are in effect on each running node.
    #[command(alias = "list")]
    Get {
        /// Only this setting.
        key: Option<String>,
    },
    /// Change live settings of a running cluster. They survive restarts, and override files and flags.
    #[command(after_help = "\
All values change, or none.

Examples:
  flumen config set limits.catch_up_bytes_per_second=256MiB
  flumen config set log_level=debug --node 2")]
    Set {
        /// The settings.
        #[arg(value_name = "KEY=VALUE", required = true)]
        values: Vec<String>,
        /// Set them for this node only.
        #[arg(id = "node_number", long = "node", value_name = "N")]
        #[arg(value_parser = clap::value_parser!(u32).range(1..1 << 31))]
        node: Option<u32>,
    },
    /// Remove values that `flumen config set` has set.
    Unset {
        /// The settings.
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
        /// Remove the values that were set for this node only.
        #[arg(id = "node_number", long = "node", value_name = "N")]
        #[arg(value_parser = clap::value_parser!(u32).range(1..1 << 31))]
        node: Option<u32>,
    },
}
