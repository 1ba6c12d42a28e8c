//! The code of the `flumen` binary: configuration, subcommands and the startup of a node. No other crate
//! depends on it. It is a library because Cargo compiles a library beside its dependencies, and a binary only
//! after them.
#![forbid(unsafe_code)]

mod command_watchdog;
mod commands;
mod dev;
mod logging;
mod machine;
mod owner;
mod quickstart;
mod start;
mod tune;

use flumen_cli::args::Command;
use flumen_cli::args::node::{ShowConfigArgs, StartArgs};
use flumen_cli::args::operations::ConfigCommand;
use flumen_cli::exit::Exit;
use flumen_cli::print;
use flumen_config::LoadedConfig;
use flumen_config::import::{Import, NoteKind};
use std::path::Path;
use std::process::ExitCode;

/// What `start` and `bench` print on standard error in a build without optimization.
const UNOPTIMIZED_WARNING: &str = "this build is unoptimized, and several times slower than a release build; for \
    production and benchmarks, install a package or build with `cargo build --release`";

/// Runs the subcommand that the arguments of this process name.
pub fn run() -> ExitCode {
    let cli = match flumen_cli::args::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() => {
            let _ = error.print();
            return Exit::Usage.into();
        }
        Err(help) => {
            print::record_output(help.print());
            return checking_output(Exit::Ok.into());
        }
    };
    let exit = match &cli.command {
        Command::Tune(args) => tune::run(args.clone(), cli.json),
        Command::Config(args) if args.command.is_none() => show_config(args, cli.json).into(),
        Command::Config(ShowConfigArgs { command: Some(ConfigCommand::Import { file }), .. }) => {
            import_config(file, cli.json).into()
        }
        Command::Bench(args) => commands::bench(args, &cli),
        Command::Quickstart(args) => quickstart::run(args, print::OutputFormat::of(cli.json)).into(),
        Command::Dev(args) => dev::run(args, print::OutputFormat::of(cli.json)),
        Command::Start(args) => return start_node(args).into(),
        _ => commands::run(&cli).into(),
    };
    checking_output(exit)
}

fn checking_output(exit: ExitCode) -> ExitCode {
    let Some(error) = print::output_error() else { return exit };
    print::report_error(&format!(
        "failed to write to standard output: {error}; the command has run, but its output is incomplete"
    ));
    if exit == ExitCode::SUCCESS { Exit::Io.into() } else { exit }
}

/// `flumen config`
fn show_config(args: &ShowConfigArgs, json: bool) -> Exit {
    if args.sample {
        print::out(&flumen_config::sample());
        return Exit::Ok;
    }
    match LoadedConfig::read(args.config.config.as_deref(), &args.config.overrides()) {
        Ok(loaded) if json => print::out(&flumen_config::effective_json(&loaded)),
        Ok(loaded) => print::out(&flumen_config::effective_text(&loaded)),
        Err(error) => {
            print::report_error(&error.message);
            return Exit::Config;
        }
    }
    Exit::Ok
}

/// `flumen config import`
fn import_config(file: &Path, json: bool) -> Exit {
    let import = match Import::read(file) {
        Ok(import) => import,
        Err(error) => {
            print::report_error(&error.message);
            return Exit::Config;
        }
    };
    print::OutputFormat::of(json).print(&import, |import| import.toml.clone());
    if import.notes.iter().any(|note| note.kind != NoteKind::Unnecessary) {
        print::note("note: the comments at the end list what is left to do, and what has no equivalent");
    }
    let mut exit = Exit::Ok;
    for note in import.notes.iter().filter(|note| note.kind == NoteKind::Security) {
        print::report_error(&format!("failed to carry over {}: {}", note.setting, note.text));
        exit = Exit::Config;
    }
    exit
}

/// `flumen start`
fn start_node(args: &StartArgs) -> Exit {
    let loaded =
        LoadedConfig::read(args.config.config.as_deref(), &args.config.overrides()).and_then(|loaded| {
            logging::start(
                &loaded.config.log_level,
                loaded.config.log_format,
                loaded.config.security.is_some(),
            )?;
            Ok(loaded)
        });
    match loaded {
        Ok(loaded) => {
            if !flumen_cli::IS_OPTIMIZED {
                tracing::warn!("{UNOPTIMIZED_WARNING}");
            }
            start::start(&loaded, args)
        }
        Err(error) => {
            logging::report_error(&error.message);
            Exit::Config
        }
    }
}
