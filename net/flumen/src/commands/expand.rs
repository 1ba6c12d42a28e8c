//! `flumen expand`. The node crate does the work; this file reads the configuration and prints the result.

use crate::owner::require_owner;
use crate::{machine, start};
use flumen_cli::args::node::ConfigArgs;
use flumen_cli::print::table::{Align, Table};
use flumen_cli::print::{OutputFormat, note, progress, units};
use flumen_config::LoadedConfig;
use flumen_config::sizing;
use flumen_model::Result;
use flumen_node::Expansion;
use serde::Serialize;

#[derive(Serialize)]
struct ExpandResult {
    shards: u16,
    shards_added: u16,
    directories: Vec<DirectoryResult>,
}

#[derive(Serialize)]
struct DirectoryResult {
    directory: String,
    shards: Vec<u16>,
}

pub(crate) fn run(args: &ConfigArgs, output: OutputFormat) -> Result<()> {
    let config = LoadedConfig::read(args.config.as_deref(), &args.overrides())?.config;
    start::require_mounts(&config)?;
    require_owner(&config.data)?;
    start::prepare_other_drives(&config)?.iter().for_each(|warning| note(warning));
    let data = config.data.clone();
    let shards = config.shards;
    let limits = sizing::limits(&config, machine::read_superblock)?;
    let Expansion { added, superblock } = flumen_real_node::expand(
        machine::for_tool(false)?,
        data,
        shards,
        limits,
        progress::journal_writes(),
    )?;
    let directories = config.data.texts().into_iter().enumerate().map(|(index, directory)| DirectoryResult {
        directory,
        shards: superblock.shards_in(index).map(|shard| shard.0).collect(),
    });
    let next = match (added, &superblock.member) {
        (0, _) => "To add some, raise --shards or list another --data directory.",
        (_, Some(_)) if config.limits.auto_balance => {
            "Start the node with these directories; partitions then move to the new shards."
        }
        (_, Some(_)) => "Start the node with these directories, and run `flumen cluster balance`.",
        (_, None) => {
            "Start the node with these directories; new partitions then use the new shards. To move existing \
             ones too, add --peer 127.0.0.1:9300, which makes it a cluster of one node, and run `flumen \
             cluster balance`."
        }
    };
    let result =
        ExpandResult { shards: superblock.shards, shards_added: added, directories: directories.collect() };
    output.print(&result, |result| {
        let mut table = Table::new(&[("DIRECTORY", Align::Left), ("SHARDS", Align::Left)]);
        for DirectoryResult { directory, shards } in &result.directories {
            table.row([directory.clone(), Vec::from_iter(shards.iter().map(u16::to_string)).join(",")]);
        }
        format!("{table}Added {}. {next}\n", units::counted(added.into(), "shard"))
    });
    Ok(())
}
