//! The operations on a stopped node's directory, and on a backup.

use crate::BoxFuture;
use flumen_engine::Inspected;
use flumen_engine::backup::BackupSource;
use flumen_io::mem::{MemBackend, MemMachine};
use flumen_log::ShardLogSpec;
use flumen_model::node::limits::Limits;
use flumen_model::{Offset, PartitionNumber, Result, ShardId};
use flumen_node::backup::BackupOutcome;
use flumen_node::check::Report;
use flumen_node::{DataDirectory, DataPaths, Expansion, NodeConfig, on_one_core};

/// [`flumen_node::check::check`].
///
/// # Errors
/// See that function.
#[inline(never)]
pub fn check(machine: MemMachine, data: DataPaths, limits: Limits) -> Result<Report> {
    flumen_node::check::check(machine, data, limits)
}

/// [`flumen_node::repair::accept_loss`].
///
/// # Errors
/// See that function.
#[inline(never)]
pub fn accept_loss(
    machine: MemMachine,
    data: DataPaths,
    limits: Limits,
    topic: String,
    partition: PartitionNumber,
) -> Result<Vec<(Offset, Offset)>> {
    flumen_node::repair::accept_loss(machine, data, limits, topic, partition).map(|outcome| outcome.lost)
}

/// [`flumen_node::repair::accept`].
#[inline(never)]
pub fn repair<'a>(
    backend: &'a MemBackend,
    data: &'a DataPaths,
    limits: &'a Limits,
    topic: &'a str,
    partition: PartitionNumber,
) -> BoxFuture<'a, Result<Vec<(Offset, Offset)>>> {
    Box::pin(
        async move { Ok(flumen_node::repair::accept(backend, data, limits, topic, partition).await?.lost) },
    )
}

/// Formats a data directory.
///
/// # Errors
/// See [`flumen_node::open_directory`].
#[inline(never)]
pub fn format(machine: MemMachine, config: NodeConfig) -> Result<()> {
    on_one_core(machine, |backend| async move { open_directory(&backend, &config).await.map(drop) })
}

/// [`flumen_node::open_directory`].
#[inline(never)]
pub fn open_directory<'a>(
    backend: &'a MemBackend,
    config: &'a NodeConfig,
) -> BoxFuture<'a, Result<DataDirectory>> {
    Box::pin(flumen_node::open_directory(backend, config, |_, _| {}))
}

/// [`flumen_engine::inspect`].
#[inline(never)]
pub fn inspect(backend: &MemBackend, spec: ShardLogSpec) -> BoxFuture<'_, Result<Inspected<MemBackend>>> {
    Box::pin(flumen_engine::inspect(backend, spec))
}

/// [`flumen_node::backup::back_up`].
#[inline(never)]
pub fn back_up<'a>(
    backend: &'a MemBackend,
    config: &'a NodeConfig,
    source: &'a mut dyn BackupSource,
) -> BoxFuture<'a, Result<BackupOutcome>> {
    Box::pin(flumen_node::backup::back_up(backend, config, source))
}

/// [`flumen_node::expand`].
#[inline(never)]
pub fn expand<'a>(
    backend: &'a MemBackend,
    data: &'a DataPaths,
    shards: Option<u16>,
    limits: &'a Limits,
) -> BoxFuture<'a, Result<Expansion>> {
    Box::pin(flumen_node::expand(backend, data, shards, limits, |_, _| {}))
}

/// [`flumen_node::replace_drive`].
#[inline(never)]
pub fn replace_drive<'a>(
    backend: &'a MemBackend,
    drive: (&'a DataPaths, usize),
    accepts_loss: bool,
    limits: &'a Limits,
) -> BoxFuture<'a, Result<Vec<ShardId>>> {
    Box::pin(flumen_node::replace_drive(backend, drive, accepts_loss, limits, |_, _| {}))
}

/// [`flumen_node::retry_drive`].
#[inline(never)]
pub fn retry_drive<'a>(
    backend: &'a MemBackend,
    drive: (&'a DataPaths, usize),
    limits: &'a Limits,
) -> BoxFuture<'a, Result<Vec<ShardId>>> {
    Box::pin(flumen_node::retry_drive(backend, drive, limits))
}

/// [`flumen_node::fail_drive`].
#[inline(never)]
pub fn fail_drive<'a>(
    backend: &'a MemBackend,
    drive: (&'a DataPaths, usize),
) -> BoxFuture<'a, Result<Vec<ShardId>>> {
    Box::pin(flumen_node::fail_drive(backend, drive))
}
