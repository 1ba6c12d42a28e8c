//! The command line: every verb and flag, its help and its examples. It says what was asked and does nothing.

pub(crate) mod cluster;
mod hints;
pub(crate) mod manual;
pub(crate) mod node;
pub(crate) mod queue;
pub(crate) mod records;
pub(crate) mod topic;
pub(crate) mod values;

#[cfg(test)]
mod tests;

use crate::config::NATIVE_PORT;
use crate::exit;
use clap::{Args, Parser, Subcommand};
use cluster::ClusterCommand;
use flumen_bench::BenchArgs;
use flumen_client::Servers;
use flumen_tuning::TuneArgs;
use node::{BackupArgs, CheckArgs, FinalizeArgs, QuickstartArgs, RepairArgs, ShowConfigArgs, StartArgs};
use queue::QueueCommand;
use records::{ConsumeArgs, ProduceArgs};
use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, SocketAddr};
use topic::{GroupCommand, TopicCommand};

/// A durable log in one binary.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "flumen",
    version = env!("FLUMEN_VERSION"),
    about,
    long_about = "A durable log, on one node or replicated over several: topics of records, in order, on disk before they are acknowledged.",
    after_help = "Start with `flumen quickstart`. `flumen VERB --help` shows examples.",
    after_long_help = exit::help(),
    arg_required_else_help = true,
    subcommand_required = true
)]
pub(crate) struct Cli {
    /// The node to ask: host, port or host:port; several with commas between [default: $FLUMEN_SERVER, or 127.0.0.1:9644].
    #[arg(id = "node", short = 'b', short_alias = 's', long = "server", aliases = ["bootstrap-server", "brokers", "broker-list"], global = true, value_name = "ADDR", value_parser = values::servers)]
    pub(crate) node: Option<Servers>,
    /// Print JSON instead of text.
    #[arg(id = "print_json", long = "json", global = true)]
    pub(crate) json: bool,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// The nodes to ask, one after the other until one answers.
    pub(crate) fn servers(&self) -> flumen_model::Result<Servers> {
        match (&self.node, std::env::var_os("FLUMEN_SERVER").filter(|text| !text.is_empty())) {
            (Some(given), _) => Ok(given.clone()),
            (None, Some(text)) => values::servers(&text.to_string_lossy()).map_err(|error| {
                flumen_model::Error::new(error.code, format!("FLUMEN_SERVER: {}", error.message))
            }),
            (None, None) => Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, NATIVE_PORT)).into()),
        }
    }
}

/// The verbs.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum Command {
    /// Run a node.
    Start(StartArgs),
    /// See it work: a node, a topic, records in and out.
    Quickstart(QuickstartArgs),
    /// Make, list, describe, change, trim and delete topics.
    #[command(subcommand, alias = "topics")]
    Topic(TopicCommand),
    /// What only queues have: topics made with --queue, whose records go once they are taken.
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Write lines as records.
    Produce(ProduceArgs),
    /// Read records as lines.
    Consume(ConsumeArgs),
    /// List, describe, move and delete groups and named subscriptions.
    #[command(subcommand, visible_alias = "group", aliases = ["groups", "subscriptions"])]
    Subscription(GroupCommand),
    /// Show what a running node is doing.
    Status,
    /// Show and check the nodes of a cluster; balance, empty and remove them.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Copy a running node or cluster into a directory that a node can start from.
    Backup(BackupArgs),
    /// Look for damage in a data directory.
    Check(CheckArgs),
    /// Give up damaged records, so that the rest is served again.
    Repair(RepairArgs),
    /// Let a data directory of an earlier version write long runs once; there is no way back.
    Finalize(FinalizeArgs),
    /// Print the configuration that holds, where each value comes from, and what it means.
    Config(ShowConfigArgs),
    /// Look at this machine and measure its disk.
    Tune(TuneArgs),
    /// Measure this machine and the product on it, side by side.
    // Its own --json and --server would hide the ones above, which mean the same for every verb: `parse` reads
    // `--json FILE` as --json-file, and whoever runs it hands it the node of --server.
    #[command(
        mut_arg("json", |arg| arg.long(JSON_FILE_FLAG).help("Write the report as JSON to this file; `--json FILE` is the same")),
        mut_arg("server", |arg| arg.long("load").hide(true))
    )]
    Bench(BenchArgs),
    /// Print what a shell needs to complete verbs and flags.
    #[command(alias = "completions")]
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the man pages of all verbs into a directory.
    Man {
        /// Such as /usr/local/share/man/man1.
        #[arg(value_name = "DIR", value_parser = crate::config::units::path)]
        directory: std::path::PathBuf,
    },
}

/// The command line, or clap's answer to it: help, version, or what is wrong.
pub(crate) fn parse(
    args: impl IntoIterator<Item = impl Into<std::ffi::OsString> + Clone>,
) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(rewrite_bench_json_flag(args.into_iter().map(Into::into).collect()))
        .map_err(hints::add)
        .and_then(hints::reject_server_without_listener)
}

/// The flag of `bench` for its report as JSON.
const JSON_FILE_FLAG: &str = "json-file";

/// In `bench`, a `--json` with a file is the report's file; without one it is the flag of every verb.
fn rewrite_bench_json_flag(mut args: Vec<OsString>) -> Vec<OsString> {
    let Some(bench) = args.iter().skip(1).position(|arg| arg == "bench") else { return args };
    for at in bench + 1..args.len() {
        let Some(text) = args[at].to_str() else { continue };
        let named = text.strip_prefix("--json=").map(|file| format!("--{JSON_FILE_FLAG}={file}"));
        let file = args.get(at + 1).filter(|next| text == "--json" && is_file(next));
        if let Some(named) = named.or(file.map(|_| format!("--{JSON_FILE_FLAG}"))) {
            args[at] = named.into();
        }
    }
    args
}

/// Whether an argument of `bench` is a file's name rather than a flag or one of its verbs.
fn is_file(arg: &OsStr) -> bool {
    let subcommands = BenchArgs::augment_args(clap::Command::new("bench"));
    !arg.as_encoded_bytes().starts_with(b"-")
        && arg.to_str().is_none_or(|arg| subcommands.find_subcommand(arg).is_none())
}
