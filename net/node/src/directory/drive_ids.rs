//! The id under which other nodes remember the journals of a drive, and the markers of a drive that is an old
//! copy.

use super::{failed, list, sync_dir};
use flumen_io::{Access, IoBackend};
use flumen_model::{Code, Error, Result};
use std::path::{Path, PathBuf};

/// Each empty file with this prefix changes the id.
const PREFIX: &str = "journal-id.";
const MARKER: &str = "old-copy";
const WARNING_MARKER: &str = "lost-writes";

async fn create<B: IoBackend>(backend: &B, dir: &Path, name: &str) -> Result<()> {
    backend
        .open(&dir.join(name), Access::WRITE)
        .await
        .map_err(|error| failed("failed to write to", dir, &error))?;
    sync_dir(backend, dir).await
}

/// It is 0 until its first change.
pub(crate) async fn read<B: IoBackend>(backend: &B, dir: &Path) -> Result<u32> {
    let names = list(backend, dir).await?;
    Ok(names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).fold(0, u32::wrapping_add))
}

/// Voids what other nodes remember of a drive.
pub(crate) async fn change<B: IoBackend>(backend: &B, dir: &Path) -> Result<()> {
    create(backend, dir, &format!("{PREFIX}{}", backend.entropy() as u32)).await
}

/// Prevents further starts until an operator accepts the drive.
pub(crate) async fn mark_old<B: IoBackend>(backend: &B, dir: &Path) -> Result<()> {
    create(backend, dir, MARKER).await?;
    change(backend, dir).await
}

/// Keeps a warning in the status until an operator deletes the marker.
pub(crate) async fn mark_lost_writes<B: IoBackend>(backend: &B, dir: &Path) -> Result<()> {
    create(backend, dir, WARNING_MARKER).await
}

/// A drive that cannot be listed has failed, which the status already says.
pub(crate) async fn has_lost_writes<B: IoBackend>(backend: &B, dir: &Path) -> bool {
    list(backend, dir).await.is_ok_and(|names| names.iter().any(|name| name == WARNING_MARKER))
}

pub(crate) fn old_copy_error(dir: &Path) -> Error {
    let message = format!(
        "{} is an old copy, or its drive has lost writes: another node has seen it in a later state. Start \
         the node on the current directory. If that is lost, see \"An old copy of a node\" in \
         docs/recovery.md",
        dir.display()
    );
    Error::new(Code::InvalidSetting, message)
}

/// Fails if a working drive has the marker.
pub(crate) async fn refuse_old<B: IoBackend>(backend: &B, paths: &[PathBuf]) -> Result<()> {
    let records = super::DriveRecords::read(backend, paths).await?;
    for (index, dir) in paths.iter().enumerate() {
        if !records.state(index).has_failed && list(backend, dir).await?.iter().any(|name| name == MARKER) {
            return Err(old_copy_error(dir));
        }
    }
    Ok(())
}
