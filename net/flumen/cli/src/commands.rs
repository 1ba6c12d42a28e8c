//! The subcommands that administer a cluster. Each turns its arguments into requests, and prints the result
//! as text or JSON. None makes decisions about records.

mod acl;
mod admin_operations;
mod cluster;
mod context;
pub mod credentials;
mod group;
mod live_settings;
mod maintenance;
mod mirror;
mod oldest_unread;
mod quota;
mod recover;
mod rights;
mod security;
mod status;
mod tiering;
mod top;
mod topic;
mod transaction;
mod user;

pub use rights::Rights;
pub use topic::{is_compacted, is_queue};

use crate::args::node::ShowConfigArgs;
use crate::args::{Cli, Command, manual};
use crate::exit::Exit;
use crate::print::{self, OutputFormat};
use flumen_client::Servers;
use flumen_model::Result;

/// Loads the credentials, checks the user's rights for the subcommand, and returns the nodes to connect to.
pub fn servers(cli: &Cli) -> Result<Servers> {
    Ok(target(cli)?.servers)
}

fn target(cli: &Cli) -> Result<credentials::Target> {
    let target = credentials::load(cli)?;
    rights::check(&cli.command, &target.servers)?;
    Ok(target)
}

/// Runs one of this crate's subcommands.
pub fn run(cli: &Cli) -> Result<Exit> {
    // Lazy, so that invalid servers or credentials only affect subcommands that connect to a node.
    let servers = || servers(cli);
    let output = OutputFormat::of(cli.json);
    match &cli.command {
        Command::Topic(command) => topic::run(command, &servers()?, output)?,
        Command::Group(command) => group::run(command, &servers()?, output)?,
        Command::Security(command) => security::run(command, servers, output)?,
        Command::User(command) => {
            let target = target(cli)?;
            user::run(command, &target.servers, target.credentials.as_deref(), output)?
        }
        Command::Context(command) => context::run(command, cli, output)?,
        Command::Acl(command) => acl::run(command, &servers()?, output)?,
        Command::Transaction(command) => transaction::run(command, &servers()?, output)?,
        Command::Tiering(command) => tiering::run(command, &servers()?, output)?,
        Command::Mirror(command) => return mirror::run(command, &servers()?, output),
        Command::Quota(command) => quota::run(command, &servers()?, output)?,
        Command::Completion { shell } => print::out(&manual::completion(*shell)),
        Command::Man { directory } => manual::write_pages(directory)?,
        Command::Top(args) => top::run(args, &servers()?, output)?,
        Command::Client(command) => top::list_clients(command, &servers()?, output)?,
        Command::Config(ShowConfigArgs { command: Some(command), .. }) => {
            live_settings::run(command, &servers()?, output)?
        }
        Command::Status => status::run(&servers()?, output)?,
        Command::Cluster(command) => return admin_operations::run(command, &servers()?, output),
        other => unreachable!("{other:?} is dispatched by the flumen crate"),
    }
    Ok(Exit::Ok)
}
