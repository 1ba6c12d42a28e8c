//! The subcommands of `flumen drive`, on a stopped node. The record in the first directory is written after
//! the new drive is formatted, so an interrupted replacement leaves the node as it was.

use super::drive_records::{ACCEPTED_LOSS, DriveRecords, FAILED, REPLACED, WITHDRAWN, create, record_name};
use super::{
    DataPaths, drives, failed, list, lock, lock_node, shard_spec, start_counts, sync_ancestors, sync_dir,
};
use flumen_engine::metadata::MetadataView;
use flumen_io::IoBackend;
use flumen_log::journal;
use flumen_log::superblock::Superblock;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, NodeId, Result, ShardId};

/// Formats the empty data directory at an index in place of a lost one, and returns its shards. Idempotent.
///
/// # Errors
/// The node is running, the directory is not empty, records would be lost without `accepts_loss`, or a disk
/// fails.
pub async fn replace_drive<B: IoBackend>(
    backend: &B,
    (data, index): (&DataPaths, usize),
    accepts_loss: bool,
    limits: &Limits,
    progress: impl FnMut(u64, u64),
) -> Result<Vec<ShardId>> {
    let (_lock, superblock) = lock_node(backend, data).await?;
    check_position(data, index, &superblock)?;
    let path = &data.all()[index];
    let shards = Vec::from_iter(superblock.shards_in(index));
    let records = DriveRecords::read(backend, data.all()).await?;
    let old = records.state(index);
    let names = list(backend, path).await?;
    let is_done = old.generation > 0
        && !old.has_failed
        && drives::is_marked(&names, &superblock, index, old.generation);
    let generation = if is_done { old.generation } else { records.last_generation(index) + 1 };
    if !is_done {
        drives::check_empty(path, &names)?;
    }
    if !accepts_loss {
        // The controller checks this again, and asks the other replicas.
        let (node, view) = stored_metadata(backend, data, &superblock, limits).await?;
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

/// Lets the next start use a data directory again that has failed, or whose replacement the controller has
/// not accepted. Returns its shards. Idempotent.
///
/// # Errors
/// The node is running, or the directory is unreadable or outdated.
pub async fn retry_drive<B: IoBackend>(
    backend: &B,
    (data, index): (&DataPaths, usize),
    limits: &Limits,
) -> Result<Vec<ShardId>> {
    let (_lock, superblock) = lock_node(backend, data).await?;
    check_position(data, index, &superblock)?;
    let path = &data.all()[index];
    let shards = Vec::from_iter(superblock.shards_in(index));
    let records = DriveRecords::read(backend, data.all()).await?;
    let names = list(backend, path).await?;
    let current = records.state(index).generation;
    let last = records.last_generation(index);
    let mounted =
        (0..=last).rfind(|one| drives::is_marked(&names, &superblock, index, *one)).unwrap_or(current);
    drives::verify_one(backend, data.all(), &superblock, index, mounted).await?;
    if mounted != current {
        // If the controller knows more than this, the drive's shards stay offline after the start.
        let (node, view) = stored_metadata(backend, data, &superblock, limits).await?;
        if shards.iter().any(|shard| view.drive((node, *shard)).generation > mounted) {
            let message = format!(
                "{} holds an outdated drive, whose replacement the controller has accepted; mount the \
                 replacement",
                path.display()
            );
            return Err(Error::new(Code::InvalidRequest, message));
        }
    }
    start_counts::verify_one(backend, data.all(), index, mounted).await?;
    for later in mounted + 1..=last {
        create(backend, data, &record_name(WITHDRAWN, index, later)).await?;
    }
    for kind in [WITHDRAWN, FAILED].into_iter().filter(|kind| records.has(kind, index, mounted)) {
        let record = data.join(record_name(kind, index, mounted));
        backend.remove_file(&record).await.map_err(|error| failed("failed to remove", &record, &error))?;
    }
    sync_dir(backend, data).await.map(|()| shards)
}

/// Lets the next start run without a data directory, and returns its shards. It does not touch that
/// directory. Idempotent.
///
/// # Errors
/// The node is running, or has no such drive.
pub async fn fail_drive<B: IoBackend>(
    backend: &B,
    (data, index): (&DataPaths, usize),
) -> Result<Vec<ShardId>> {
    let (_lock, superblock) = lock_node(backend, data).await?;
    check_position(data, index, &superblock)?;
    let generation = DriveRecords::read(backend, data.all()).await?.state(index).generation;
    create(backend, data, &record_name(FAILED, index, generation)).await?;
    Ok(superblock.shards_in(index).collect())
}

/// The node's id, and the metadata as it last knew it.
async fn stored_metadata<B: IoBackend>(
    backend: &B,
    data: &DataPaths,
    superblock: &Superblock,
    limits: &Limits,
) -> Result<(NodeId, MetadataView)> {
    let view = flumen_engine::inspect(backend, shard_spec(data, superblock, ShardId(0), limits)).await?.view;
    Ok((superblock.member.as_ref().map_or(NodeId::FIRST, |member| member.node), view))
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
            "the node cannot run without its first data directory; see docs/recovery.md".to_owned()
        }
        _ => return Ok(()),
    };
    Err(Error::new(Code::InvalidRequest, message))
}
