//! Hints for flags and subcommands of the Kafka, Redpanda and NATS tools that have a different form here.
//! Those with the same meaning are aliases instead.

use super::{Cli, Command};
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use std::ffi::OsString;

const HINTS: &[(&[&str], &str)] = &[
    (&["--topic", "-t"], "the topic is a positional argument: flumen consume orders"),
    (
        &["--create", "--list", "--describe", "--delete", "--alter"],
        "use a subcommand: flumen topic create orders",
    ),
    (&["consume", "sub", "-C"], "use `flumen consume TOPIC`"),
    (&["produce", "pub", "-P"], "use `flumen produce TOPIC`"),
    (&["add-partitions"], "use `flumen topic alter TOPIC --partitions N`, where N is the new total"),
    (&["alter-config", "--add-config"], "use `flumen topic alter TOPIC --set KEY=VALUE`"),
    (&["--property"], "use --key-separator to produce keys, and --format '%k %v' to print them"),
    (
        &["--reset-offsets", "--to-earliest", "--to-latest", "--execute"],
        "use `flumen group reset NAME --to start` (or end); it takes effect unless --dry-run is given",
    ),
    (&["--group"], "the group is a positional argument: flumen group describe billing"),
    (&["--include", "--whitelist"], "a topic can be a pattern: flumen consume 'orders-*', or use --regex"),
    (&["-G"], "use `flumen consume TOPIC --group NAME`"),
    (&["-f", "-l"], "produce reads a file with --file, and keys with --key-separator"),
    (&["--if-exists"], "check first: flumen topic describe orders && flumen topic delete orders"),
    (
        &["--timeout-ms"],
        "stop consuming with --to-end, --count or --until, or use timeout(1) for a time limit",
    ),
    (
        &["--shift-by"],
        "`flumen group describe NAME` shows the committed offsets; set one with --partition P --to OFFSET",
    ),
    (&["--all-topics"], "without --topic, a reset applies to all topics that the group has consumed"),
    (&["--password"], "other users can read a process's arguments; use --password-file or --credentials"),
    (&["serve", "server"], "use `flumen start`, or `flumen dev` for a throwaway node"),
    (&["version"], "use `flumen --version`"),
    (&["profile", "--profile"], "clusters are saved with `flumen context add`, and chosen with --context"),
    (&["--zookeeper", "-X"], "use --server to name a node"),
];

/// Hints that apply only if the command line also has one of the first words. The first match is used.
const SCOPED_HINTS: &[(&[&str], &[&str], &str)] = &[
    (&["queue"], &["create", "add"], "a queue is a topic: use `flumen topic create NAME --queue`"),
    (&["queue"], &["list", "ls"], "`flumen queue stats` lists the queues"),
    (&["queue"], &["describe"], "use `flumen queue stats NAME`, or `flumen topic describe NAME`"),
    (&["queue"], &["delete", "rm"], "a queue is a topic: use `flumen topic delete NAME`"),
    (
        &["--last", "--tail"],
        &["--follow"],
        "--last stops at the end; to print recent records and then follow, use --from @-5m instead",
    ),
    (&["context"], &["current", "show"], "`flumen context list` marks the default"),
    (&["alter"], &["--config"], "use --set KEY=VALUE"),
    (&["consume"], &["--follow"], "consume follows the topic by default"),
];

fn find(typed: &str, args: &[OsString]) -> Option<&'static str> {
    let words = Vec::from_iter(args.iter().filter_map(|arg| arg.to_str()?.split('=').next()));
    for (scope, spellings, hint) in SCOPED_HINTS {
        if spellings.contains(&typed) && scope.iter().any(|word| words.contains(word)) {
            return Some(hint);
        }
    }
    if words.get(1) == Some(&"dev") && !typed.is_empty() && !typed.starts_with('-') {
        return Some("put -- before the command: flumen dev -- pytest");
    }
    HINTS.iter().find(|(spellings, _)| spellings.contains(&typed)).map(|(_, hint)| *hint)
}

/// Adds a hint to an error about an unknown flag or subcommand, if there is one.
pub(super) fn add(mut error: Error, args: &[OsString]) -> Error {
    let typed = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        _ => None,
    };
    let typed = typed.map(ToString::to_string).unwrap_or_default();
    if let Some(hint) = find(&typed, args) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![hint.into()]));
    }
    error
}

/// Rejects --server for a subcommand that starts a node and has no listen address: the user most likely meant
/// --native.
pub(super) fn reject_server_without_listener(cli: Cli) -> Result<Cli, Error> {
    if matches!(cli.command, Command::Dev(_)) && cli.node.is_some() {
        let message = "--server names a node to connect to, but `flumen dev` starts its own; to avoid the \
            default ports, use --free-ports\n";
        return Err(Error::raw(ErrorKind::ArgumentConflict, message));
    }
    let has_address = match &cli.command {
        Command::Start(start) => start.config.overrides().iter().any(|given| given.path == "native"),
        Command::Quickstart(quickstart) => quickstart.native.is_some(),
        _ => true,
    };
    match &cli.node {
        Some(server) if !has_address => Err(Error::raw(
            ErrorKind::ArgumentConflict,
            format!(
                "--server names a node to connect to; to set the listen address, use --native {server}\n"
            ),
        )),
        _ => Ok(cli),
    }
}
