//! `flumen drive`. The node crate does the work; this file reads the configuration and prints the result.

use crate::owner::require_owner;
use crate::{machine, start};
use flumen_cli::args::drive::{DriveArgs, DriveCommand};
use flumen_cli::print::{OutputFormat, note, progress, units};
use flumen_config::{LoadedConfig, sizing};
use flumen_model::{Code, Error, Result};
use serde_json::json;
use std::path::Path;

pub(super) fn run(command: &DriveCommand, output: OutputFormat) -> Result<()> {
    let (DriveArgs { directory, config: args }, state, next) = match command {
        DriveCommand::Replace { drive, .. } => (drive, "is ready for", "creates their replicas again"),
        DriveCommand::Retry(drive) => (drive, "is ready for", "recovers their replicas"),
        DriveCommand::Fail(drive) => (drive, "is marked as failed, with", "runs without their replicas"),
    };
    let config = LoadedConfig::read(args.config.as_deref(), &args.overrides())?.config;
    let resolved = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    let index = config.data.all().iter().position(|path| resolved(path) == resolved(directory));
    let index = index.ok_or_else(|| {
        let message = format!(
            "{} is not a configured data directory; pass the node's --config, or --data for each directory",
            directory.display()
        );
        Error::new(Code::InvalidRequest, message)
    })?;
    require_owner(&config.data)?;
    if matches!(command, DriveCommand::Replace { .. }) {
        start::require_mount(directory, "mount the new drive there first")?;
    }
    if matches!(command, DriveCommand::Replace { .. }) && config.security.is_some() {
        // The formatting would create it readable for all users. It reports a failure itself.
        let _ = start::create_directory(directory, true);
    }
    let data = config.data.clone();
    let limits = sizing::limits(&config, machine::read_superblock)?;
    let machine = machine::for_tool(false)?;
    let shards = match command {
        DriveCommand::Replace { accept_loss, .. } => flumen_real_node::replace_drive(
            machine,
            data,
            index,
            *accept_loss,
            limits,
            progress::journal_writes(),
        )?,
        DriveCommand::Fail(_) => flumen_real_node::fail_drive(machine, data, index)?,
        DriveCommand::Retry(_) => flumen_real_node::retry_drive(machine, data, index, limits)?,
    };
    start::prepare_other_drives(&config)?.iter().for_each(|warning| note(warning));
    if matches!(command, DriveCommand::Replace { accept_loss: false, .. }) {
        note("note: keep the old drive, and replace no other, until `flumen cluster check` passes");
    }
    let directory = directory.display().to_string();
    let count = units::counted(shards.len() as u64, "shard");
    let result =
        json!({ "directory": directory, "shards": Vec::from_iter(shards.iter().map(|shard| shard.0)) });
    output.print(&result, |_| format!("{directory} {state} {count}. Start the node; it {next}.\n"));
    Ok(())
}
