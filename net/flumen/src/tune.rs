//! `flumen tune`. The tuning crate does the work; this file completes its flags from the node's
//! configuration.

use flumen_cli::exit::Exit;
use flumen_cli::print;
use flumen_config::{Config, Cores, LoadedConfig, split_directories};
use flumen_model::Result;
use flumen_tuning::{PlanArgs, Root, TuneArgs, TuneCommand};
use std::path::PathBuf;
use std::process::ExitCode;

/// The file that flumen.service starts the node with.
const SERVICE_CONFIG: &str = "/etc/flumen/flumen.toml";

pub(crate) fn run(mut args: TuneArgs, json: bool) -> ExitCode {
    match complete(&mut args.command) {
        Ok(()) => flumen_tuning::run(&args, json).into(),
        Err(error) => {
            print::report_error(&error.message);
            Exit::Config.into()
        }
    }
}

fn complete(command: &mut TuneCommand) -> Result<()> {
    match command {
        TuneCommand::Check(args) => {
            let config = args.config.as_deref().map(LoadedConfig::read_partial).transpose()?;
            args.data = directories(&args.data, &config.unwrap_or_default());
        }
        TuneCommand::Plan(args) | TuneCommand::Apply(args) => {
            let config = args.config.as_deref().map(LoadedConfig::read_partial).transpose()?;
            let config = config.or_else(|| service_config(args)).unwrap_or_default();
            args.data = directories(&args.data, &config);
            if let (None, Cores::List(cpus)) = (&args.cores, config.cores) {
                args.cores = Some(cpus.into_iter().map(|cpu| cpu.try_into().unwrap_or(u16::MAX)).collect());
            }
        }
        TuneCommand::Probe(_) | TuneCommand::Undo(_) => {}
    }
    Ok(())
}

/// The user has not named this file, so an error in it does not fail the command.
fn service_config(args: &PlanArgs) -> Option<Config> {
    let file = Root::at(&args.machine.root).path(SERVICE_CONFIG);
    let config = file.try_exists().unwrap_or(true).then(|| LoadedConfig::read_partial(&file))?;
    print::note(&match &config {
        Ok(_) => format!("--cores and --data default to the values in {}", file.display()),
        Err(error) => format!("ignoring the node's configuration: {}", error.message),
    });
    config.ok()
}

fn directories(flags: &[PathBuf], config: &Config) -> Vec<PathBuf> {
    if flags.is_empty() { config.data.all().to_vec() } else { split_directories(flags) }
}
