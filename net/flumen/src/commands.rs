//! The subcommands that move records or work on a data directory. `flumen-cli` has those that administer a
//! cluster.

mod backup;
mod bench;
mod check;
mod committer;
mod consume;
mod drive;
mod expand;
pub(crate) mod lines;
mod produce;
mod queue;
mod service;

pub(crate) use bench::run as bench;

use flumen_cli::args::{Cli, Command};
use flumen_cli::commands::servers;
use flumen_cli::exit::Exit;
use flumen_cli::print::{self, OutputFormat};
use flumen_model::Result;

/// Runs a subcommand that talks to a running node or inspects a stopped one.
pub(crate) fn run(cli: &Cli) -> Exit {
    dispatch(cli).unwrap_or_else(|error| print::fail(&error))
}

fn dispatch(cli: &Cli) -> Result<Exit> {
    let output = OutputFormat::of(cli.json);
    match &cli.command {
        Command::Queue(command) => queue::run(command, &servers(cli)?, output),
        Command::Backup(args) => backup::run(args, &servers(cli)?, output),
        Command::Produce(args) => produce::run(args, &servers(cli)?, output),
        Command::Consume(args) => consume::run(args, &servers(cli)?, output),
        Command::Check(args) => check::check(args, output),
        Command::Repair(args) => check::repair(args, output),
        Command::Finalize(args) => check::finalize(args, output).map(|()| Exit::Ok),
        Command::Drive(command) => drive::run(command, output).map(|()| Exit::Ok),
        Command::Service(command) => Ok(service::run(command, output)),
        Command::Expand(args) => expand::run(&args.config, output).map(|()| Exit::Ok),
        _ => flumen_cli::commands::run(cli),
    }
}
