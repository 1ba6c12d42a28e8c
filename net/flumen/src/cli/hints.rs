//! What the tools of Kafka, Redpanda and NATS call something, and how it is said here. Where both mean the same, it is an alias instead.

use super::{Cli, Command};
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

const HINTS: &[(&[&str], &str)] = &[
    (&["--topic", "-t"], "the topic stands without a flag: flumen consume orders"),
    (
        &["--create", "--list", "--describe", "--delete", "--alter"],
        "it is a verb here: flumen topic create orders",
    ),
    (&["consume", "sub", "-C"], "it is `flumen consume TOPIC`"),
    (&["produce", "pub", "-P"], "it is `flumen produce TOPIC`"),
    (&["add-partitions"], "it is `flumen topic alter TOPIC --partitions N`, with their number in all"),
    (&["alter-config", "--add-config"], "it is `flumen topic alter TOPIC --set KEY=VALUE`"),
    (&["--property"], "keys are read with --key-separator, and printed with --format '%k %v'"),
    (
        &["--reset-offsets", "--to-earliest", "--to-latest", "--execute"],
        "it is `flumen group reset NAME --to start` (or end), and done unless --dry-run is given",
    ),
    (&["--group"], "the group stands without a flag here: flumen group describe billing"),
    (&["--include", "--whitelist"], "a topic may be a pattern: flumen consume 'orders-*', or --regex"),
    (&["-G"], "it is `flumen consume TOPIC --group NAME`"),
    (&["-f", "-l"], "produce reads a file with --file, and keys with --key-separator"),
    (
        &["--if-not-exists", "--if-exists"],
        "ask first: flumen topic describe orders || flumen topic create orders",
    ),
    (&["--timeout-ms"], "consume stops with --to-end, --count or --until; timeout(1) ends it after a time"),
    (
        &["--shift-by"],
        "`flumen group describe NAME` shows the positions; move one with --partition P --to OFFSET",
    ),
    (&["--all-topics"], "without --topic, a reset moves all topics that the group has read"),
    (&["--follow"], "consume follows unless it is told where to stop"),
    (&["--zookeeper", "-X"], "name a node with --server"),
];

/// Gives an error the hint for what was typed, if there is one.
pub(super) fn add(mut error: Error) -> Error {
    let typed = match error.kind() {
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        _ => None,
    };
    let typed = typed.map(ToString::to_string).unwrap_or_default();
    if let Some((_, hint)) = HINTS.iter().find(|(spellings, _)| spellings.contains(&typed.as_str())) {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![(*hint).into()]));
    }
    error
}

/// Whoever gives --server to a verb that starts a node means where it shall listen.
pub(super) fn reject_server_without_listener(cli: Cli) -> Result<Cli, Error> {
    let has_address = match &cli.command {
        Command::Start(start) => start.config.overrides().iter().any(|given| given.path == "native"),
        Command::Quickstart(quickstart) => quickstart.native.is_some(),
        _ => true,
    };
    match &cli.node {
        Some(server) if !has_address => Err(Error::raw(
            ErrorKind::ArgumentConflict,
            format!("--server names a node to ask; one that starts listens on --native {server}\n"),
        )),
        _ => Ok(cli),
    }
}
