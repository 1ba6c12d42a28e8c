//! The subcommands. Each turns its arguments into calls to the client or the node, and prints the result as
//! text or JSON. None makes decisions about records.

mod acl;
mod admin_operations;
mod backup;
mod bench;
mod check;
mod cluster;
mod committer;
mod consume;
pub(crate) mod credentials;
mod drive;
mod expand;
pub(crate) mod format;
pub(crate) mod group;
pub(crate) mod lines;
mod live_settings;
mod maintenance;
mod mirror;
mod oldest_unread;
mod produce;
mod queue;
mod quota;
mod recover;
mod rights;
pub(crate) mod security;
pub(crate) mod status;
mod tiering;
mod top;
mod topic;
mod transaction;
mod user;

pub(crate) use bench::run as bench;

use crate::cli::node::ShowConfigArgs;
use crate::cli::{Cli, Command, manual};
use crate::exit::Exit;
use crate::print::{self, OutputFormat};
use flumen_model::Result;

/// Runs a subcommand that talks to a running node or inspects a stopped one.
pub(crate) fn run(cli: &Cli) -> Exit {
    dispatch(cli).unwrap_or_else(|error| print::fail(&error))
}

fn dispatch(cli: &Cli) -> Result<Exit> {
    // Lazy, so that invalid servers or credentials only affect subcommands that connect to a node.
    let servers =
        || credentials::load(cli).and_then(|servers| rights::check(&cli.command, &servers).map(|()| servers));
    let output = OutputFormat::of(cli.json);
    match &cli.command {
        Command::Topic(command) => topic::run(command, &servers()?, output)?,
        Command::Queue(command) => return queue::run(command, &servers()?, output),
        Command::Group(command) => group::run(command, &servers()?, output)?,
        Command::Security(command) => security::run(command, servers, output)?,
        Command::User(command) => user::run(command, &servers()?, credentials::path(cli).as_deref(), output)?,
        Command::Acl(command) => acl::run(command, &servers()?, output)?,
        Command::Transaction(command) => transaction::run(command, &servers()?, output)?,
        Command::Tiering(command) => tiering::run(command, &servers()?, output)?,
        Command::Mirror(command) => mirror::run(command, &servers()?, output)?,
        Command::Quota(command) => quota::run(command, &servers()?, output)?,
        Command::Backup(args) => return backup::run(args, &servers()?, output),
        Command::Completion { shell } => print::out(&manual::completion(*shell)),
        Command::Man { directory } => manual::write_pages(directory)?,
        Command::Top(args) => top::run(args, &servers()?, output)?,
        Command::Client(command) => top::list_clients(command, &servers()?, output)?,
        Command::Config(ShowConfigArgs { command: Some(command), .. }) => {
            live_settings::run(command, &servers()?, output)?
        }
        Command::Status => status::run(&servers()?, output)?,
        Command::Cluster(command) => return admin_operations::run(command, &servers()?, output),
        Command::Produce(args) => return produce::run(args, &servers()?, output),
        Command::Consume(args) => return consume::run(args, &servers()?, output),
        Command::Check(args) => return check::check(args, output),
        Command::Repair(args) => return check::repair(args, output),
        Command::Finalize(args) => check::finalize(args, output)?,
        Command::Drive(command) => drive::run(command, output)?,
        Command::Expand(args) => expand::run(&args.config, output)?,
        other => unreachable!("{other:?} is dispatched by main"),
    }
    Ok(Exit::Ok)
}
