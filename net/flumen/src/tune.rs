//! `flumen tune`. The tuning crate does the work; this file completes its flags from the node's
//! configuration.

use crate::{machine, owner};
use flumen_cli::exit::Exit;
use flumen_cli::print;
use flumen_config::{Config, Cores, LoadedConfig, SERVICE_CONFIG, sizing, split_directories};
use flumen_model::Result;
use flumen_node::DataPaths;
use flumen_tuning::{CheckArgs, NodeFacts, PlanArgs, ProbeArgs, Root, TuneArea, TuneArgs, TuneCommand};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub(crate) fn run(mut args: TuneArgs, json: bool) -> ExitCode {
    let completed = match &mut args.command {
        TuneCommand::Check(args) => complete_check(args),
        TuneCommand::Plan(args) | TuneCommand::Apply(args) => complete_plan(args),
        TuneCommand::Probe(args) => complete_probe(args),
        TuneCommand::Undo(_) => Ok(()),
    };
    match completed {
        Ok(()) => flumen_tuning::run(&args, json).into(),
        Err(error) => {
            print::report_error(&error.message);
            Exit::Config.into()
        }
    }
}

/// The configuration that all `tune` commands use.
#[derive(Default)]
struct NodeFile {
    config: Config,
    is_of_service: bool,
    /// Why the service's file is unusable. The user has not named it, so that does not fail the command.
    unreadable: Option<String>,
}

impl NodeFile {
    fn read(root: &Root, named: Option<&Path>) -> Result<NodeFile> {
        let default = root.path(SERVICE_CONFIG);
        if let Some(file) = named {
            let is_of_service =
                file.canonicalize().is_ok_and(|file| default.canonicalize().is_ok_and(|own| own == file));
            return Ok(NodeFile {
                config: LoadedConfig::read_partial(file)?,
                is_of_service,
                unreadable: None,
            });
        }
        if !default.try_exists().unwrap_or(true) {
            return Ok(NodeFile::default());
        }
        Ok(match LoadedConfig::read_partial(&default) {
            Ok(config) => {
                print::note(&format!("the flags default to the values in {}", default.display()));
                NodeFile { config, is_of_service: true, unreadable: None }
            }
            Err(error) => {
                print::note(&format!("ignoring the node's configuration: {}", error.message));
                NodeFile { unreadable: Some(error.message), ..NodeFile::default() }
            }
        })
    }

    /// Lets `--data` replace the configured directories, and returns the result.
    fn override_data(&mut self, flags: &[PathBuf]) -> Vec<PathBuf> {
        let directories = split_directories(flags);
        if directories.is_empty() || directories == self.config.data.all() {
            self.unreadable.take_if(|_| !flags.is_empty());
            return self.config.data.all().to_vec();
        }
        self.is_of_service = false;
        self.unreadable = None;
        self.config.profile = None;
        // Directories that no node could use together can still be inspected.
        self.config.data =
            DataPaths::new(directories.clone()).unwrap_or_else(|_| directories[0].clone().into());
        directories
    }
}

fn complete_check(args: &mut CheckArgs) -> Result<()> {
    let root = Root::at(&args.root);
    let mut file = NodeFile::read(&root, args.config.as_deref())?;
    args.data = file.override_data(&args.data);
    let NodeFile { config, is_of_service, unreadable } = file;
    let needs = config.service_needs();
    args.node = NodeFacts {
        unreadable,
        later_drives: config.data.all()[1..].to_vec(),
        profile: config.profile.clone(),
        cores: needs.cores.clone(),
        space: root.is_system().then(|| sizing::space_needs(&config, machine::read_superblock)).flatten(),
        service: is_of_service.then_some(needs),
    };
    Ok(())
}

fn complete_plan(args: &mut PlanArgs) -> Result<()> {
    let root = Root::at(&args.machine.root);
    let mut file = NodeFile::read(&root, args.config.as_deref())?;
    let is_configured = file.is_of_service || args.config.is_some();
    args.data = file.override_data(&args.data);
    if file.unreadable.is_some() {
        print::note("no disk is tuned, because the data directory is unknown; pass --data");
        args.skip.push(TuneArea::Disk);
    }
    let cpus = match &file.config.cores {
        Cores::List(cpus) => Some(cpus.clone()),
        // The node will make the same choice.
        Cores::Auto if is_configured && root.is_system() => {
            sizing::cpus(&file.config, machine::read_superblock).ok()
        }
        Cores::Auto => None,
    };
    let cpus = cpus.map(|cpus| cpus.into_iter().map(|cpu| cpu.try_into().unwrap_or(u16::MAX)).collect());
    args.cores = args.cores.take().or(cpus);
    Ok(())
}

fn complete_probe(args: &mut ProbeArgs) -> Result<()> {
    if args.data.is_none() {
        let default = Some(Path::new(SERVICE_CONFIG)).filter(|file| file.try_exists().unwrap_or(true));
        // A profile of the wrong disk would be worse than none, so an unusable file is an error here.
        let config = NodeFile::read(&Root::system(), args.config.as_deref().or(default))?.config;
        if let Some(file) = &config.profile {
            print::note(&format!(
                "the node reads its profile from {}; copy the result there",
                file.display()
            ));
        }
        args.data = Some(config.data.to_path_buf());
    }
    if let Some(data) = &args.data {
        owner::create_files_as_owner_of(data);
    }
    Ok(())
}
