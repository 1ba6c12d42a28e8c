//! `flumen expand`: adds shards and data directories to a stopped node. The superblock is written last, so an
//! interrupted run leaves the node as it was, and the next run starts over.

use super::{
    DataPaths, DriveRecords, discard_extra_shards, drives, failed, journal_specs, lock_node, sync_dir,
};
use crate::backup::label::Label;
use flumen_io::{IoBackend, Lock};
use flumen_log::journal;
use flumen_log::superblock::{ShardLayout, Superblock};
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Result};

/// The result of an expansion.
#[derive(Debug)]
pub struct Expansion {
    /// The number of shards that were added.
    pub added: u16,
    /// The new superblock.
    pub superblock: Superblock,
}

/// Raises a node's shard count. Without a count, it adds as many shards for each new directory as the others
/// have on average.
///
/// # Errors
/// The node is running, a directory is unsuitable or too full, the count is out of range, or a disk fails.
pub async fn expand<B: IoBackend>(
    backend: &B,
    data: &DataPaths,
    shards: Option<u16>,
    limits: &Limits,
    progress: impl FnMut(u64, u64),
) -> Result<Expansion> {
    let (_lock, old) = lock_node(backend, data).await?;
    let records = DriveRecords::read(backend, data.all()).await?;
    if let Some((_, path)) = data.all().iter().enumerate().find(|(index, _)| records.state(*index).has_failed)
    {
        let message = format!("the drive of {} has failed; run `flumen drive replace` first", path.display());
        return Err(Error::new(Code::InvalidRequest, message));
    }
    if Label::of(&old).is_some() {
        return Err(Error::new(
            Code::InvalidRequest,
            format!(
                "{} is a backup; start a node on it once, with only that directory in `data`, and then expand it",
                data.display()
            ),
        ));
    }
    let known = old.layout.directories();
    let wanted = data.all().len();
    let locks = drives::open(backend, &data.all()[..known.min(wanted)], &old).await?;
    let shards = shards.unwrap_or((usize::from(old.shards) * wanted / known).try_into().unwrap_or(u16::MAX));
    if (shards, wanted) == (old.shards, known) {
        discard_extra_shards(backend, data, &old, limits).await?;
        return Ok(Expansion { added: 0, superblock: old });
    }
    let (new, new_locks) = lay_out(backend, data, &old, shards, limits).await?;
    journal::format_all(backend, &journal_specs(data, &new, limits)[old.shards.into()..], progress).await?;
    for path in data.all() {
        sync_dir(backend, path).await?;
    }
    new.store_shards(backend, data).await?;
    drop((locks, new_locks));
    drives::open(backend, data.all(), &new).await?;
    Ok(Expansion { added: shards - old.shards, superblock: new })
}

/// Claims the new directories, and assigns the new shards to directories with space for their journals.
pub(super) async fn lay_out<B: IoBackend>(
    backend: &B,
    data: &DataPaths,
    old: &Superblock,
    shards: u16,
    limits: &Limits,
) -> Result<(Superblock, Vec<Lock>)> {
    let least = usize::from(old.shards.max(1)) + data.all().len() - old.layout.directories();
    if usize::from(shards) < least || shards > ShardLayout::SHARDS_MAX {
        let message = format!(
            "this node cannot have {shards} shards: each data directory needs one, and none can be removed; \
             set shards to a number from {least} to {}",
            ShardLayout::SHARDS_MAX
        );
        return Err(Error::new(Code::InvalidSetting, message));
    }
    let locks = drives::claim(backend, data.all(), old).await?;
    let mut free = Vec::new();
    discard_extra_shards(backend, data, old, limits).await?;
    for path in data.all() {
        free.push(backend.space(path).await.map_err(|error| failed("failed to stat", path, &error))?.free);
    }
    let new = old.with_shards(shards, &free);
    for (index, path) in data.all().iter().enumerate() {
        let (before, after) = (old.shards_in(index).count() as u64, new.shards_in(index).count() as u64);
        let reserve = if before == 0 { limits.disk_reserve_bytes } else { 0 };
        let journals = (after - before) * new.journal_file_bytes * u64::from(new.journal_files);
        let needed = journals.saturating_add(reserve).saturating_add(limits.disk_refuse_bytes);
        if after > before && free[index] < needed {
            let message = format!(
                "{} has {} MiB free, but needs {} MiB to take its new shards and still accept records; free \
                 disk space, or configure fewer shards",
                path.display(),
                free[index] >> 20,
                needed.div_ceil(1 << 20)
            );
            return Err(Error::new(Code::DiskFull, message));
        }
    }
    Ok((new, locks))
}
