//! `flumen service`. The tuning crate does the work; this file reads the configuration and prints the result.

use flumen_cli::args::Command;
use flumen_cli::args::service::{ServiceArgs, ServiceCommand};
use flumen_cli::exit::Exit;
use flumen_cli::print::{self, OutputFormat, note};
use flumen_config::{Config, LoadedConfig};
use flumen_model::{Code, Error, Result};
use flumen_node::code_of;
use flumen_tuning::service::{self, DropIn, ExpectedMounts, ServiceNeeds};
use flumen_tuning::{Mount, Root};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub(super) fn run(command: &ServiceCommand, output: OutputFormat) -> Exit {
    let result = match command {
        ServiceCommand::Print(args) => print_drop_in(args, output),
        ServiceCommand::Install(args) => install(args, output),
        ServiceCommand::Prepare(args) => prepare(args),
        ServiceCommand::Reload { process } => reload(*process),
    };
    match result {
        Ok(()) => Exit::Ok,
        Err(error) => {
            print::report_error(&error.message);
            Exit::of_start(&error)
        }
    }
}

fn needs_of(args: &ServiceArgs) -> Result<ServiceNeeds> {
    LoadedConfig::read_partial(&args.config).map(|config| config.service_needs())
}

/// The unit's root step. The unit ignores its failure, because a node whose directories are ready does not need it.
fn prepare(args: &ServiceArgs) -> Result<()> {
    if !service::is_written_only_by_root(&args.config) {
        let message = format!(
            "failed to prepare the data directories: a user other than root can change {}; run `chown -R root:flumen` \
             and `chmod -R g=rX,o-w` on its folder",
            args.config.display()
        );
        return Err(Error::new(Code::LimitReached, message));
    }
    // The node reports an invalid file.
    let needs = needs_of(args).unwrap_or_else(|_| Config::default().service_needs());
    service::prepare(&needs, true).iter().for_each(|line| note(line));
    Ok(())
}

fn print_drop_in(args: &ServiceArgs, output: OutputFormat) -> Result<()> {
    let drop_in = DropIn::of(&Root::system(), &needs_of(args)?);
    let text = drop_in.map_err(|cause| Error::new(Code::InvalidSetting, cause))?.text();
    output.print(&serde_json::json!({ "drop_in": text }), |_| text.clone());
    Ok(())
}

fn install(args: &ServiceArgs, output: OutputFormat) -> Result<()> {
    if !geteuid().is_root() {
        return Err(Error::new(Code::LimitReached, "only root can install the drop-in; run this with sudo"));
    }
    let (root, needs) = (Root::system(), needs_of(args)?);
    if let Some(own) = service::configuration_of_unit(&root)
        && own.canonicalize().ok() != args.config.canonicalize().ok()
    {
        let message = format!(
            "flumen.service reads {}, so a drop-in for {} would break it; pass the unit's own file to --config. \
             For another unit, use `flumen service print`",
            own.display(),
            args.config.display()
        );
        return Err(Error::new(Code::InvalidSetting, message));
    }
    let mut installation = service::install(&root, &needs).map_err(|error| {
        let code =
            if error.kind() == ErrorKind::InvalidInput { Code::InvalidSetting } else { code_of(&error) };
        Error::new(code, error.to_string())
    })?;
    service::prepare(&needs, false).iter().for_each(|line| note(line));
    installation.warnings.extend(path_warnings(&root, &needs));
    if root.exists("/run/systemd/system") {
        let reloaded = std::process::Command::new("systemctl").arg("daemon-reload").status();
        if !reloaded.is_ok_and(|status| status.success()) {
            installation
                .warnings
                .push("systemd has not read the change; run `systemctl daemon-reload`".to_owned());
        }
    }
    installation.warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    output.print(&installation, |installation| {
        let files =
            String::from_iter(installation.changed.iter().map(|path| format!("wrote {}\n", path.display())));
        match files.is_empty() {
            true => "The drop-in is current.\n".to_owned(),
            false => files + "It applies from the node's next start.\n",
        }
    });
    Ok(())
}

/// The paths that are not where the operator probably expects them.
fn path_warnings(root: &Root, needs: &ServiceNeeds) -> Vec<String> {
    let mounts = ExpectedMounts::read(root);
    let mut warnings = Vec::new();
    for directory in &needs.data {
        let shown = directory.display();
        let mount = Mount::of(root, &root.nearest_existing(directory));
        if let Some(point) = mounts.missing(directory) {
            warnings.push(format!(
                "the drive of {shown} is not mounted at {}, so the node will not use it",
                point.display()
            ));
        } else if mount.is_some_and(|mount| mount.point == Path::new("/"))
            && *directory != *Config::default().data
        {
            warnings.push(format!(
                "{shown} is on the system disk; if it should be on a drive, mount that, and run this command again"
            ));
        }
    }
    let missing = needs.folders.iter().filter(|folder| !folder.is_dir());
    warnings.extend(missing.map(|folder| {
        format!(
            "the tiering folder {} is missing; mount or create it for the service's user",
            folder.display()
        )
    }));
    warnings
}

/// The signal comes first, because the certificates reload even if the file is invalid.
fn reload(process: i32) -> Result<()> {
    let pid = Pid::from_raw(process).expect("the parser accepts only positive numbers");
    kill_process(pid, Signal::HUP).map_err(|error| {
        Error::new(
            Code::InvalidRequest,
            format!("failed to signal process {process}: {error}; check that the node runs"),
        )
    })?;
    // The node's own flags may be what makes its file valid.
    let line = std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
    let words = line.strip_suffix(&[0]).unwrap_or(&line).split(|byte| *byte == 0).map(OsStr::from_bytes);
    let Ok(Command::Start(start)) = flumen_cli::args::parse(words).map(|cli| cli.command) else {
        return Ok(());
    };
    LoadedConfig::read(start.config.config.as_deref(), &start.config.overrides()).map(drop).map_err(|error| {
        Error::new(error.code, format!("the node keeps its previous configuration: {}", error.message))
    })
}
