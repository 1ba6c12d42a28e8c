//! Command-line definition: every subcommand and flag, with its help text and examples. Parsing only; nothing
//! is run here.

pub mod acl;
pub mod cluster;
pub mod context;
pub mod dev;
pub mod drive;
mod help;
mod hints;
pub mod manual;
pub mod mirror;
pub mod node;
pub mod operations;
pub mod queue;
pub mod quota;
pub mod records;
pub mod registry;
pub mod security;
pub mod security_mode;
pub mod service;
pub mod tiering;
pub mod topic;
pub mod transaction;
pub mod user;
pub mod values;

#[cfg(test)]
mod tests;

use crate::exit;
use acl::AclCommand;
use clap::error::ErrorKind;
use clap::{Args, Parser, Subcommand};
use cluster::ClusterCommand;
use flumen_bench::BenchArgs;
use flumen_client::Servers;
use flumen_config::NATIVE_PORT;
use flumen_tuning::TuneArgs;
use node::{
    BackupArgs, CheckArgs, ExpandArgs, FinalizeArgs, QuickstartArgs, RepairArgs, ShowConfigArgs, StartArgs,
};
use queue::QueueCommand;
use quota::QuotaCommand;
use records::{ConsumeArgs, ProduceArgs};
use security::SecurityCommand;
use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, SocketAddr};
use topic::{GroupCommand, TopicCommand};
use transaction::TransactionCommand;
use user::UserCommand;

/// The variable that stands in for --server.
pub(crate) const SERVER_VARIABLE: &str = "FLUMEN_SERVER";

/// The value of an environment variable. An empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The global flags and a subcommand.
#[derive(Parser, Clone, Debug)]
#[command(
    name = "flumen",
    version = env!("FLUMEN_VERSION"),
    about = "A Kafka-compatible broker in one binary.",
    long_about = "A Kafka-compatible broker in one binary. It runs on one node or replicated across \
        several, and by default acknowledges records only after they are on disk.",
    max_term_width = help::COLUMNS_MAX,
    after_help = "Start with `flumen dev` or `flumen quickstart`. `flumen COMMAND --help` shows examples.",
    after_long_help = exit::help(),
    arg_required_else_help = true,
    subcommand_required = true
)]
pub struct CommandLine<C: Subcommand> {
    /// The node to connect to: host, port or host:port, or a comma-separated list of them [default:
    /// $FLUMEN_SERVER, the servers of --credentials, those of the context, or 127.0.0.1:9644].
    #[arg(id = "node", short = 'b', long = "server", value_name = "ADDR", value_parser = values::servers)]
    #[arg(short_alias = 's', aliases = ["bootstrap-server", "brokers", "broker-list"])]
    #[arg(global = true, help_heading = help::GLOBAL_OPTIONS)]
    pub node: Option<Servers>,
    /// The folder or client.toml with the TLS settings and the login for a secured node [default:
    /// $FLUMEN_CREDENTIALS, or those of the context].
    #[arg(id = "credentials_path", long = "credentials", value_name = "PATH")]
    #[arg(value_parser = values::existing_path(), global = true, help_heading = help::GLOBAL_OPTIONS)]
    pub credentials: Option<std::path::PathBuf>,
    /// The saved cluster to connect to, unless a flag or variable names a server [default: $FLUMEN_CONTEXT,
    /// or that of `flumen context use`].
    #[arg(id = "context_name", long = "context", value_name = "NAME")]
    #[arg(global = true, help_heading = help::GLOBAL_OPTIONS)]
    pub context: Option<String>,
    /// Print JSON instead of text.
    #[arg(id = "print_json", long = "json", global = true, help_heading = help::GLOBAL_OPTIONS)]
    pub json: bool,
    /// The subcommand.
    #[command(subcommand)]
    pub command: C,
}

/// The command line with all subcommands.
pub type Cli = CommandLine<Command>;

impl Cli {
    /// The bootstrap nodes if no context applies. They are tried in order until one responds.
    pub fn servers(&self, of_credentials: Option<&Servers>) -> flumen_model::Result<Servers> {
        match (&self.node, variable(SERVER_VARIABLE)) {
            (Some(given), _) => Ok(given.clone()),
            (None, Some(text)) => values::servers(&text.to_string_lossy()).map_err(|error| {
                flumen_model::Error::new(error.code, format!("{SERVER_VARIABLE}: {}", error.message))
            }),
            (None, None) => Ok(of_credentials
                .cloned()
                .unwrap_or_else(|| SocketAddr::from((Ipv4Addr::LOCALHOST, NATIVE_PORT)).into())),
        }
    }
}

/// The subcommands.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// Run a node.
    Start(StartArgs),
    /// Run a throwaway node or cluster, for development and tests.
    Dev(dev::DevArgs),
    /// Run a demo: start a node, create a topic, produce records and consume them.
    Quickstart(QuickstartArgs),
    /// Create, list, describe, alter, trim and delete topics.
    #[command(subcommand, alias = "topics")]
    Topic(TopicCommand),
    /// Work with queues: topics created with --queue, whose records are deleted once they are acknowledged.
    #[command(subcommand)]
    Queue(QueueCommand),
    /// Produce one record for each line of input.
    Produce(ProduceArgs),
    /// Consume records and print one line for each.
    Consume(ConsumeArgs),
    /// List, describe, reset and delete consumer groups and named subscriptions.
    #[command(subcommand, alias = "groups")]
    Group(GroupCommand),
    /// List, describe and abort transactions.
    #[command(subcommand, alias = "transactions")]
    Transaction(TransactionCommand),
    /// Copy topics from Kafka or another Flumen cluster, to migrate or as a standby site.
    #[command(subcommand, alias = "mirrors")]
    Mirror(mirror::MirrorCommand),
    /// Keep the older records of topics in S3 or in a directory.
    #[command(subcommand)]
    Tiering(tiering::TieringCommand),
    /// Save the servers and credentials of clusters under names, and switch between them.
    #[command(subcommand, alias = "contexts")]
    Context(context::ContextCommand),
    /// Show the status of a running node and its shards.
    Status,
    /// Watch the load, latency and free disk space of all nodes, and the busiest topics and clients.
    Top(operations::TopArgs),
    /// Show the connected clients.
    #[command(subcommand, alias = "clients")]
    Client(operations::ClientCommand),
    /// Inspect a cluster, reassign partitions, and drain or remove nodes.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Set up TLS and logins, issue certificates, and change the security mode.
    #[command(subcommand)]
    Security(SecurityCommand),
    /// Add, list and delete users, change their passwords, and make them super users.
    #[command(subcommand, alias = "users")]
    User(UserCommand),
    /// Add, list and delete ACLs, which say what each user may do.
    #[command(subcommand, alias = "acls")]
    Acl(AclCommand),
    /// Limit the produce and consume rates of users and client ids.
    #[command(subcommand, alias = "quotas")]
    Quota(QuotaCommand),
    /// Copy a running node or cluster into a directory that a node can start from.
    Backup(BackupArgs),
    /// Check a stopped node's data directory for corruption.
    Check(CheckArgs),
    /// Discard corrupt records so that the rest of a partition can be served again.
    Repair(RepairArgs),
    /// Raise the release level of a stopped single node. Irreversible: earlier releases cannot open the directory
    /// afterwards.
    Finalize(FinalizeArgs),
    /// Add shards or drives to a stopped node.
    Expand(ExpandArgs),
    /// Replace a failed drive of a stopped node, or use it again.
    #[command(subcommand)]
    Drive(drive::DriveCommand),
    /// Print the effective configuration, or change the live settings of a running cluster.
    Config(ShowConfigArgs),
    /// Fit the systemd unit to the node's drives, folders and CPUs.
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Check and tune this machine's settings, and measure its disk.
    Tune(TuneArgs),
    /// Benchmark Flumen against this machine's baseline.
    // The benchmark's own --json and --server would shadow the global flags. So `parse` rewrites
    // `--json FILE` to --json-file, and `commands::bench` passes on the global --server.
    #[command(
        mut_arg("json", |arg| arg.long(JSON_FILE_FLAG).help("Write the report as JSON to this file; `--json \
            FILE` is the same")),
        mut_arg("server", |arg| arg.long("load").hide(true))
    )]
    Bench(BenchArgs),
    /// Print a shell completion script.
    #[command(alias = "completions")]
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the man pages of all subcommands to a directory.
    Man {
        /// The output directory, such as /usr/local/share/man/man1.
        #[arg(value_name = "DIR", value_parser = flumen_config::units::path)]
        directory: std::path::PathBuf,
    },
}

/// Parses the command line. The error is clap's output: help, version or a usage error.
pub fn parse(
    args: impl IntoIterator<Item = impl Into<std::ffi::OsString> + Clone>,
) -> Result<Cli, clap::Error> {
    let args = rewrite_bench_json_flag(args.into_iter().map(Into::into).collect());
    parse_record_command(&args)
        .map_or_else(|| Cli::try_parse_from(&args), Ok)
        .map_err(|error| match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                help::command().try_get_matches_from(&args).err().unwrap_or(error)
            }
            _ => hints::add(error, &args),
        })
        .and_then(hints::reject_server_without_listener)
}

/// The subcommands that scripts may run once for each record.
#[derive(Subcommand)]
enum RecordCommand {
    Produce(ProduceArgs),
    Consume(ConsumeArgs),
}

/// Parses a valid `produce` or `consume`. Defining all other subcommands would take longer than sending a
/// record.
fn parse_record_command(args: &[OsString]) -> Option<Cli> {
    let CommandLine { node, credentials, context, json, command } = CommandLine::try_parse_from(args).ok()?;
    let command = match command {
        RecordCommand::Produce(args) => Command::Produce(args),
        RecordCommand::Consume(args) => Command::Consume(args),
    };
    Some(Cli { node, credentials, context, json, command })
}

/// The `bench` flag that names the JSON report file.
const JSON_FILE_FLAG: &str = "json-file";

/// In `bench`, `--json FILE` names the report file, and `--json` without a file is the global flag.
fn rewrite_bench_json_flag(mut args: Vec<OsString>) -> Vec<OsString> {
    // A context may be named `bench`, and the arguments after `--` belong to the command of `flumen dev`.
    let mut pairs = args.windows(2).take_while(|pair| pair[1] != "--");
    let Some(bench) = pairs.position(|pair| pair[1] == "bench" && pair[0] != "--context") else {
        return args;
    };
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

/// Whether an argument of `bench` is a file name, as opposed to a flag or a subcommand.
fn is_file(arg: &OsStr) -> bool {
    let subcommands = BenchArgs::augment_args(clap::Command::new("bench"));
    !arg.as_encoded_bytes().starts_with(b"-")
        && arg.to_str().is_none_or(|arg| subcommands.find_subcommand(arg).is_none())
}
