//! The data directories after the first. An empty marker file names the node and the position of each, so that a missing or
//! swapped mount is detected. A marker is pending until the superblock lists its directory, and only a directory without a
//! confirmed marker is ever formatted.

use super::{failed, has_superblock, list, lock, refuse_foreign, sync_ancestors, sync_dir};
use flumen_io::{Access, IoBackend, Lock};
use flumen_log::superblock::{Feature, Superblock};
use flumen_model::{Code, Error, Result};
use std::path::{Path, PathBuf};

pub(super) const PENDING: &str = "pending-drive.";
const CONFIRMED: &str = "drive.";

fn marker(state: &str, superblock: &Superblock, index: usize) -> String {
    format!("{state}{}.{}", superblock.directory_id, index + 1)
}

/// The directory id and the position in a confirmed marker.
pub(super) fn owner(names: &[String]) -> Option<(uuid::Uuid, &str)> {
    let mut markers = names.iter().filter_map(|name| name.strip_prefix(CONFIRMED)?.split_once('.'));
    markers.find_map(|(id, position)| Some((id.parse().ok()?, position)))
}

/// The error for a directory at the wrong position.
pub(super) fn misplaced(path: &Path, index: usize, position: &str) -> Error {
    let message = format!(
        "{} is listed as data directory {}, but holds directory {position}; check the mounts and the order of the directories",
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
    let (count, first) = (superblock.layout.directories(), paths[0].display());
    let invalid = |message| Error::new(Code::InvalidSetting, message);
    for (index, path) in paths.iter().enumerate().skip(1) {
        let (names, shown) = (list(backend, path).await?, path.display());
        if index < count
            && [CONFIRMED, PENDING].iter().any(|state| names.contains(&marker(state, superblock, index)))
        {
            continue;
        }
        return Err(match owner(&names) {
            Some((id, position)) if id == superblock.directory_id && index < count => {
                misplaced(path, index, position)
            }
            owner if owner.is_some() || has_superblock(&names) => {
                invalid(format!("{shown} does not belong to the node in {first}; check its mount"))
            }
            _ if index >= count => {
                invalid(format!("{shown} is new to the node in {first}; add it with `flumen expand`"))
            }
            _ => {
                let message = format!(
                    "{shown} does not hold data directory {} of the node in {first}; check that its drive is mounted, and list \
                     new directories last. If the drive is lost, see docs/hardware.md",
                    index + 1
                );
                Error::new(Code::NotReady, message)
            }
        });
    }
    if paths.len() < count {
        return Err(invalid(format!(
            "the node in {first} has {count} data directories, not {}; list all of them. The next one contains the file {}",
            paths.len(),
            marker(CONFIRMED, superblock, paths.len())
        )));
    }
    Ok(())
}

/// Verifies and locks the directories of a superblock, and finishes a formatting or an expansion that was interrupted after
/// its commit.
pub(crate) async fn open<B: IoBackend>(
    backend: &B,
    paths: &[PathBuf],
    superblock: &Superblock,
) -> Result<Vec<Lock>> {
    verify(backend, paths, superblock).await?;
    if superblock.has(Feature::ShardLayout) {
        superblock.store_shards(backend, &paths[0]).await?;
    }
    let mut locks = Vec::new();
    for (index, path) in paths.iter().enumerate().skip(1) {
        locks.push(lock(backend, path).await?);
        let [pending, confirmed] = [PENDING, CONFIRMED].map(|state| marker(state, superblock, index));
        if list(backend, path).await?.contains(&pending) {
            let renamed = backend.rename(&path.join(pending), &path.join(confirmed)).await;
            renamed.map_err(|error| failed("failed to rename a file in", path, &error))?;
        }
        sync_dir(backend, path).await?;
    }
    Ok(locks)
}

/// Checks that the directories from index `from` on may be formatted. Writes nothing.
pub(super) async fn check_unused<B: IoBackend>(backend: &B, paths: &[PathBuf], from: usize) -> Result<()> {
    for path in &paths[from..] {
        let names = list(backend, path).await?;
        if owner(&names).is_some() || has_superblock(&names) {
            let message = format!(
                "{} belongs to a node that is not in {}; check the mounts, and list new directories last. If a drive is lost, \
                 see docs/hardware.md",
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
    let (from, mut locks) = (superblock.layout.directories(), Vec::new());
    check_unused(backend, paths, from).await?;
    for (index, path) in paths.iter().enumerate().skip(from) {
        let write_failed = |error| failed("failed to write to", path, &error);
        backend.create_dir_all(path).await.map_err(write_failed)?;
        locks.push(lock(backend, path).await?);
        for earlier in list(backend, path).await?.iter().filter(|name| name.starts_with(PENDING)) {
            backend.remove_file(&path.join(earlier)).await.map_err(write_failed)?;
        }
        backend
            .open(&path.join(marker(PENDING, superblock, index)), Access::WRITE)
            .await
            .map_err(write_failed)?;
        sync_ancestors(backend, path).await?;
    }
    Ok(locks)
}
