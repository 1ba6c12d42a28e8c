//! `flumen dev`: a throwaway node or cluster. All nodes run in this process, so none can outlive it.

mod cluster;
mod command;
mod config;
mod directory;
mod signals;

use crate::logging;
use cluster::Cluster;
use directory::TemporaryDirectory;
use flumen_cli::args::dev::DevArgs;
use flumen_cli::commands::credentials;
use flumen_cli::exit::Exit;
use flumen_cli::print::{self, OutputFormat};
use flumen_model::Result;
use signals::Signals;
use std::process::ExitCode;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn run(args: &DevArgs, output: OutputFormat) -> ExitCode {
    serve(args, output).unwrap_or_else(|error| {
        print::report_error(&error.message);
        Exit::of_start(&error).into()
    })
}

fn serve(args: &DevArgs, output: OutputFormat) -> Result<ExitCode> {
    let mut signals = Signals::install()?;
    let directory = TemporaryDirectory::create()?;
    let configs = config::of_nodes(args, directory.path())?;
    logging::start(&configs[0].log_level, configs[0].log_format, false)?;
    // It is dropped before the directory, so the nodes have stopped when their files are deleted.
    let mut cluster = Cluster::launch(&configs)?;
    let endpoints = cluster.await_ready(directory.path())?;
    cluster.create_topics(&args.topics)?;
    for problem in cluster.await_health()? {
        print::note(&format!("warning: {problem}"));
    }

    if !args.listen.is_loopback() {
        print::note(&format!(
            "warning: every client that reaches {} can read and delete all data",
            args.listen
        ));
        if args.listen.is_unspecified() && args.advertise.is_none() {
            print::note(
                "note: Kafka clients are told to use loopback; for a container or another machine, add --advertise",
            );
        }
    }

    if let Some((program, arguments)) = args.command.split_first() {
        // Standard output belongs to the command.
        print::note(&endpoints.ready_line());
        return command::run(program, arguments, &endpoints, &mut signals, || cluster.check());
    }
    // A fixture reads one line, because the output stays open.
    let line = match output {
        OutputFormat::Json => serde_json::json!(endpoints).to_string(),
        _ => endpoints.ready_line(),
    };
    print::out(&(line + "\n"));
    if let Some(source) = credentials::redirection() {
        print::note(&format!(
            "warning: other subcommands follow {source}; give them --server {} to reach this node",
            endpoints.native
        ));
    }
    print::note(&format!(
        "The console is at http://{}. Ctrl-C stops Flumen and deletes its data.",
        endpoints.http
    ));
    while signals.take().is_none() {
        cluster.check()?;
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(ExitCode::SUCCESS)
}
