//! The data directories after the first. An empty marker file names the node and the position of each, so
//! that a missing or swapped mount is detected. A marker is pending until the superblock lists its directory,
//! and only a directory without a confirmed marker is ever formatted. The marker of a replacement also has
//! its generation, so that the old drive is rejected if it returns.

use super::drive_records::{DriveRecords, record_failure};
use super::{failed, has_superblock, list, lock, refuse_foreign, sync_ancestors, sync_dir};
use flumen_io::{Access, IoBackend, Lock};
use flumen_log::superblock::{Feature, Superblock};
use flumen_model::{Code, Error, Result};
use std::path::{Path, PathBuf};

pub(super) const PENDING: &str = "pending-drive.";
const CONFIRMED: &str = "drive.";

pub(super) fn marker(state: &str, superblock: &Superblock, index: usize, generation: u32) -> String {
    let suffix = if generation == 0 { String::new() } else { format!(".{generation}") };
    format!("{state}{}.{}{suffix}", superblock.directory_id, index + 1)
}

pub(super) fn is_marked(names: &[String], superblock: &Superblock, index: usize, generation: u32) -> bool {
    [CONFIRMED, PENDING].iter().any(|state| names.contains(&marker(state, superblock, index, generation)))
}

/// The directory id and the position in a confirmed marker.
pub(super) fn owner(names: &[String]) -> Option<(uuid::Uuid, &str)> {
    let mut markers = names.iter().filter_map(|name| name.strip_prefix(CONFIRMED)?.split_once('.'));
    markers.find_map(|(id, position)| Some((id.parse().ok()?, position.split('.').next()?)))
}

/// The error for a directory at the wrong position.
pub(super) fn misplaced(path: &Path, index: usize, position: &str) -> Error {
    let message = format!(
        "{} is listed as data directory {}, but holds directory {position}; check the mounts and the order \
         of the directories",
        path.display(),
        index + 1
    );
    Error::new(Code::InvalidSetting, message)
}

/// Checks that these are exactly the directories of a superblock. Writes nothing.
pub(crate) async fn verify<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    superblock: &Superblock,
) -> Result<()> {
    let records = DriveRecords::read(backend, paths).await?;
    for index in 1..paths.len() {
        verify_one(backend, paths, superblock, index, records.state(index).generation).await?;
    }
    check_count(paths, superblock)
}

pub(super) async fn verify_one<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    superblock: &Superblock,
    index: usize,
    generation: u32,
) -> Result<()> {
    let count = superblock.layout.directories();
    let first = paths[0].display();
    let path = &paths[index];
    let invalid = |message| Error::new(Code::InvalidSetting, message);
    let names = list(backend, path).await?;
    let shown = path.display();
    if index < count && is_marked(&names, superblock, index, generation) {
        return Ok(());
    }
    Err(match owner(&names) {
        Some((id, position))
            if id == superblock.directory_id && position == (index + 1).to_string() && index < count =>
        {
            invalid(format!(
                "{shown} holds a drive that was replaced; mount its replacement. If the controller has not \
                 accepted that one, `flumen drive retry` returns to this drive"
            ))
        }
        Some((id, position)) if id == superblock.directory_id && index < count => {
            misplaced(path, index, position)
        }
        owner if owner.is_some() || has_superblock(&names) => {
            invalid(format!("{shown} does not belong to the node in {first}; check its mount"))
        }
        _ if index >= count => invalid(format!(
            "{shown} is new to the node in {first}; add it with `flumen expand` and the same configuration"
        )),
        _ => {
            let message = format!(
                "{shown} does not hold data directory {} of the node in {first}; check that its drive is \
                 mounted, and list new directories last. If the drive is lost, run `flumen drive fail` to \
                 start without it, or mount a new one and run `flumen drive replace`",
                index + 1
            );
            Error::new(Code::NotReady, message)
        }
    })
}

fn check_count(paths: &[PathBuf], superblock: &Superblock) -> Result<()> {
    let count = superblock.layout.directories();
    let first = paths[0].display();
    if paths.len() >= count {
        return Ok(());
    }
    let message = format!(
        "the node in {first} has {count} data directories, not {}; list all of them. The next one contains \
         the file {}",
        paths.len(),
        marker(CONFIRMED, superblock, paths.len(), 0)
    );
    Err(Error::new(Code::InvalidSetting, message))
}

/// Verifies and locks the directories of a superblock, and finishes a formatting or an expansion that was
/// interrupted after its commit. It leaves the failed drives alone.
pub(crate) async fn open<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    superblock: &Superblock,
) -> Result<Vec<Lock>> {
    let records = DriveRecords::read(backend, paths).await?;
    let states = (1..paths.len()).map(|index| (index, records.state(index)));
    let working = Vec::from_iter(states.filter(|(_, state)| !state.has_failed));
    for &(index, state) in &working {
        if let Err(error) = verify_one(backend, paths, superblock, index, state.generation).await {
            return Err(record_failure(backend, paths, index, error).await);
        }
    }
    check_count(paths, superblock)?;
    if superblock.has(Feature::ShardLayout) {
        superblock.store_shards(backend, &paths[0]).await?;
    }
    let mut locks = Vec::new();
    for (index, state) in working {
        match open_one(backend, &paths[index], superblock, index, state.generation).await {
            Ok(lock) => locks.push(lock),
            Err(error) => return Err(record_failure(backend, paths, index, error).await),
        }
    }
    Ok(locks)
}

/// Locks a verified directory, and confirms its marker.
pub(super) async fn open_one<B: IoBackend>(
    backend: &B,
    path: &Path,
    superblock: &Superblock,
    index: usize,
    generation: u32,
) -> Result<Lock> {
    let lock = lock(backend, path).await?;
    let [pending, confirmed] = [PENDING, CONFIRMED].map(|state| marker(state, superblock, index, generation));
    if list(backend, path).await?.contains(&pending) {
        let renamed = backend.rename(&path.join(pending), &path.join(confirmed)).await;
        renamed.map_err(|error| failed("failed to rename a file in", path, &error))?;
    }
    sync_dir(backend, path).await.map(|()| lock)
}

/// Checks that a directory with these names may replace a lost one.
pub(super) fn check_empty(path: &Path, names: &[String]) -> Result<()> {
    if owner(names).is_none() && !has_superblock(names) {
        return refuse_foreign(path, names);
    }
    let message = format!(
        "{} holds a node's data; mount an empty drive there, or use the old one again with `flumen drive \
         retry`",
        path.display()
    );
    Err(Error::new(Code::InvalidRequest, message))
}

/// Checks that the directories from index `from` on may be formatted. Writes nothing.
pub(super) async fn check_unused<B: IoBackend>(backend: &B, paths: &[PathBuf], from: usize) -> Result<()> {
    for path in &paths[from..] {
        let names = list(backend, path).await?;
        if owner(&names).is_some() || has_superblock(&names) {
            let message = format!(
                "{} belongs to a node that is not in {}; check the mounts, and list new directories last. If \
                 a drive is lost, see docs/recovery.md",
                path.display(),
                paths[0].display()
            );
            return Err(Error::new(Code::NotReady, message));
        }
        refuse_foreign(path, &names)?;
    }
    Ok(())
}

/// Creates and locks the directories that a superblock does not list yet, and gives each a pending marker.
pub(super) async fn claim<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    superblock: &Superblock,
) -> Result<Vec<Lock>> {
    let from = superblock.layout.directories();
    let mut locks = Vec::new();
    check_unused(backend, paths, from).await?;
    for (index, path) in paths.iter().enumerate().skip(from) {
        let write_failed = |error| failed("failed to write to", path, &error);
        backend.create_dir_all(path).await.map_err(write_failed)?;
        locks.push(lock(backend, path).await?);
        for earlier in list(backend, path).await?.iter().filter(|name| name.starts_with(PENDING)) {
            backend.remove_file(&path.join(earlier)).await.map_err(write_failed)?;
        }
        backend
            .open(&path.join(marker(PENDING, superblock, index, 0)), Access::WRITE)
            .await
            .map_err(write_failed)?;
        sync_ancestors(backend, path).await?;
    }
    Ok(locks)
}
