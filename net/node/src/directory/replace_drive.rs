//! `flumen drive replace` and `flumen drive retry`, on a stopped node. The record in the first directory is written after
//! the new drive is formatted, so an interrupted replacement leaves the node as it was.

use super::drive_records::{ACCEPTED_LOSS, DriveRecords, FAILED, REPLACED, create, record_name};
use super::{DataPaths, drives, failed, list, lock, lock_node, shard_spec, sync_ancestors, sync_dir};
use flumen_io::IoBackend;
use flumen_log::journal;
use flumen_log::superblock::Superblock;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, NodeId, Result, ShardId};

/// Formats the empty data directory at an index in place of a lost one, and returns its shards. Idempotent.
///
/// # Errors
/// The node is running, the directory is not empty, records would be lost without `accepts_loss`, or a disk fails.
pub async fn replace_drive<B: IoBackend>(
    backend: &B,
    (data, index): (&DataPaths, usize),
    accepts_loss: bool,
    limits: &Limits,
    progress: impl FnMut(u64, u64),
) -> Result<Vec<ShardId>> {
    let (_lock, superblock) = lock_node(backend, data).await?;
    check_position(data, index, &superblock)?;
    let (path, shards) = (&data.all()[index], Vec::from_iter(superblock.shards_in(index)));
    let (old, names) =
        (DriveRecords::read(backend, data.all()).await?.state(index), list(backend, path).await?);
    let is_done = old.generation > 0
        && !old.has_failed
        && drives::is_marked(&names, &superblock, index, old.generation);
    let generation = old.generation + u32::from(!is_done);
    if !is_done {
        drives::check_empty(path, &names)?;
    }
    if !accepts_loss {
        // The controller checks this again, with the latest metadata.
        let view =
            flumen_engine::inspect(backend, shard_spec(data, &superblock, ShardId(0), limits)).await?.view;
        let node = superblock.member.as_ref().map_or(NodeId::FIRST, |member| member.node);
        view.check_no_loss(|place| {
            place.0 == node && shards.contains(&place.1) && view.drive(place).generation < generation
        })?;
    }
    if !is_done {
        backend.create_dir_all(path).await.map_err(|error| failed("failed to create", path, &error))?;
        let _lock = lock(backend, path).await?;
        let specs =
            Vec::from_iter(shards.iter().map(|id| shard_spec(data, &superblock, *id, limits).journal_spec()));
        journal::format_all(backend, &specs, progress).await?;
        create(backend, path, &drives::marker(drives::PENDING, &superblock, index, generation)).await?;
        sync_ancestors(backend, path).await?;
        create(backend, data, &record_name(REPLACED, index, generation)).await?;
    }
    if accepts_loss {
        create(backend, data, &record_name(ACCEPTED_LOSS, index, generation)).await?;
    }
    drives::open_one(backend, path, &superblock, index, generation).await?;
    Ok(shards)
}

/// Lets the next start use a failed data directory again, and returns its shards. Idempotent.
///
/// # Errors
/// The node is running, or the directory is unreadable or not the one that failed.
pub async fn retry_drive<B: IoBackend>(
    backend: &B,
    (data, index): (&DataPaths, usize),
) -> Result<Vec<ShardId>> {
    let (_lock, superblock) = lock_node(backend, data).await?;
    check_position(data, index, &superblock)?;
    let state = DriveRecords::read(backend, data.all()).await?.state(index);
    drives::verify_one(backend, data.all(), &superblock, index, state.generation).await?;
    if state.has_failed {
        let record = data.join(record_name(FAILED, index, state.generation));
        backend.remove_file(&record).await.map_err(|error| failed("failed to remove", &record, &error))?;
        sync_dir(backend, data).await?;
    }
    Ok(superblock.shards_in(index).collect())
}

fn check_position(data: &DataPaths, index: usize, superblock: &Superblock) -> Result<()> {
    let message = match superblock.layout.directories() {
        count if count != data.all().len() => {
            format!(
                "the node in {} has {count} data directories; list all of them in their order",
                data.display()
            )
        }
        _ if index == 0 => {
            "the node cannot run without its first data directory; see docs/hardware.md".to_owned()
        }
        _ => return Ok(()),
    };
    Err(Error::new(Code::InvalidRequest, message))
}
