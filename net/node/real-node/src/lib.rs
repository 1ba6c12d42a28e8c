//! The node's entry points for the real I/O backends. The node is generic over its backend, so the crate that
//! names one compiles all of the node's machine code. That happens here, and a change of a subcommand does
//! not repeat it.
//!
//! Every public function must therefore be `#[inline(never)]`, and neither generic nor `async`. Otherwise its
//! caller compiles it.
#![forbid(unsafe_code)]

mod stored_batches;

pub use stored_batches::{StoredBatches, send_stored_batches};

use flumen_engine::backup::BackupSource;
use flumen_io::any_backend::AnyMachine;
use flumen_log::superblock::Superblock;
use flumen_model::node::limits::Limits;
use flumen_model::{PartitionNumber, Result, ShardId};
use flumen_node::backup::BackupOutcome;
use flumen_node::check::Report;
use flumen_node::repair::RepairOutcome;
use flumen_node::{DataPaths, Expansion, Handle, NodeConfig, Observer, on_one_core};
use std::path::PathBuf;
use std::sync::Arc;

/// A callback that receives the bytes done and the total.
pub type Progress = Box<dyn FnMut(u64, u64) + Send>;

/// [`flumen_node::run`].
#[inline(never)]
pub fn run(
    machine: AnyMachine,
    cores: usize,
    config: NodeConfig,
    observer: Arc<dyn Observer>,
    handle: Arc<Handle>,
) -> std::io::Result<()> {
    flumen_node::run(machine, cores, config, observer, handle)
}

/// [`Superblock::read`].
#[inline(never)]
pub fn read_superblock(machine: AnyMachine, data: PathBuf) -> Result<Option<Superblock>> {
    let read = on_one_core(machine, |backend| async move { Superblock::read(&backend, &data).await })?;
    Ok(read.map(|(superblock, _)| superblock))
}

/// [`flumen_node::check::check`].
#[inline(never)]
pub fn check(machine: AnyMachine, data: DataPaths, limits: Limits) -> Result<Report> {
    flumen_node::check::check(machine, data, limits)
}

/// [`flumen_node::repair::accept_loss`].
#[inline(never)]
pub fn accept_loss(
    machine: AnyMachine,
    data: DataPaths,
    limits: Limits,
    topic: String,
    partition: PartitionNumber,
) -> Result<RepairOutcome> {
    flumen_node::repair::accept_loss(machine, data, limits, topic, partition)
}

/// [`flumen_node::finalize`].
#[inline(never)]
pub fn finalize(machine: AnyMachine, data: PathBuf) -> Result<bool> {
    flumen_node::finalize(machine, data)
}

/// [`flumen_node::backup::back_up`].
#[inline(never)]
pub fn back_up(
    machine: AnyMachine,
    config: NodeConfig,
    mut source: Box<dyn BackupSource + Send>,
) -> Result<BackupOutcome> {
    on_one_core(machine, |backend| async move {
        flumen_node::backup::back_up(&backend, &config, &mut *source).await
    })
}

/// [`flumen_node::expand`].
#[inline(never)]
pub fn expand(
    machine: AnyMachine,
    data: DataPaths,
    shards: Option<u16>,
    limits: Limits,
    progress: Progress,
) -> Result<Expansion> {
    on_one_core(machine, move |backend| async move {
        flumen_node::expand(&backend, &data, shards, &limits, progress).await
    })
}

/// [`flumen_node::replace_drive`].
#[inline(never)]
pub fn replace_drive(
    machine: AnyMachine,
    data: DataPaths,
    index: usize,
    accepts_loss: bool,
    limits: Limits,
    progress: Progress,
) -> Result<Vec<ShardId>> {
    on_one_core(machine, move |backend| async move {
        flumen_node::replace_drive(&backend, (&data, index), accepts_loss, &limits, progress).await
    })
}

/// [`flumen_node::retry_drive`].
#[inline(never)]
pub fn retry_drive(
    machine: AnyMachine,
    data: DataPaths,
    index: usize,
    limits: Limits,
) -> Result<Vec<ShardId>> {
    on_one_core(machine, move |backend| async move {
        flumen_node::retry_drive(&backend, (&data, index), &limits).await
    })
}

/// [`flumen_node::fail_drive`].
#[inline(never)]
pub fn fail_drive(machine: AnyMachine, data: DataPaths, index: usize) -> Result<Vec<ShardId>> {
    on_one_core(
        machine,
        move |backend| async move { flumen_node::fail_drive(&backend, (&data, index)).await },
    )
}
