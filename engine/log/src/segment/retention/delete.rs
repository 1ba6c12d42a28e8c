//! File deletion that does not stall the device. A large file is truncated in steps with pauses before it is
//! unlinked, and a directory is first renamed into the trash. Every step is safe to interrupt by a crash and
//! to repeat at startup. A step waits if no file descriptor is available.

use crate::segment::files::{FileKind, OpenFiles, write_failed};
use flumen_io::{File, IoBackend, PathKind};
use flumen_model::Result;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The size of one truncation step. Unlinking 2 GiB at once stalled the device for 300 ms; a step of this
/// size takes 6 to 20 ms.
const SHRINK_BYTES: u64 = 16 << 20;
/// The pause between two steps, which lets appends reach the device.
const SHRINK_PAUSE: Duration = Duration::from_millis(20);

/// Deletes a file, in steps if it is large. A missing file is not an error.
pub(in crate::segment) async fn remove_file<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    path: &Path,
) -> Result<()> {
    let result = match files.with_descriptor(backend, || backend.path_kind(path)).await {
        Ok(PathKind::File(size)) if size > SHRINK_BYTES => shrink(backend, files, path).await,
        Ok(_) => Ok(()),
        Err(error) => Err(error),
    };
    let result = match result {
        Ok(()) => files.with_descriptor(backend, || backend.remove_file(path)).await,
        Err(error) => Err(error),
    };
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(write_failed(path, "delete", &error)),
        _ => Ok(()),
    }
}

async fn shrink<B: IoBackend>(backend: &B, files: &OpenFiles<B>, path: &Path) -> io::Result<()> {
    let file = files.with_descriptor(backend, || backend.open(path, FileKind::WRITE_EXISTING)).await?;
    shrink_open(backend, files, &file, || (SHRINK_BYTES, SHRINK_PAUSE)).await
}

/// Truncates an open file in steps, until it is small enough to unlink. `step` returns the size of the next step,
/// and the pause after it.
pub(in crate::segment) async fn shrink_open<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    file: &B::File,
    step: impl Fn() -> (u64, Duration),
) -> io::Result<()> {
    let mut size = file.size()?;
    while let (bytes, pause) = step()
        && size > bytes
    {
        size -= bytes;
        files.with_descriptor(backend, || file.truncate(size)).await?;
        backend.sleep(pause).await;
    }
    Ok(())
}

/// Deletes a directory recursively. A missing directory is not an error.
pub(super) async fn remove_tree<B: IoBackend>(backend: &B, files: &OpenFiles<B>, root: &Path) -> Result<()> {
    let mut todo = vec![(root.to_owned(), false)];
    while let Some((path, emptied)) = todo.pop() {
        if emptied {
            let removed = files.with_descriptor(backend, || backend.remove_dir(&path)).await;
            if let Err(error) = removed.or_else(missing_is_fine) {
                return Err(write_failed(&path, "delete", &error));
            }
            continue;
        }
        match files.with_descriptor(backend, || backend.path_kind(&path)).await {
            Ok(PathKind::Directory) => {
                todo.push((path.clone(), true));
                todo.extend(list(backend, files, &path).await?.into_iter().map(|entry| (entry, false)));
            }
            _ => remove_file(backend, files, &path).await?,
        }
    }
    Ok(())
}

fn missing_is_fine(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
}

/// Lists a directory. A missing directory is empty.
pub(crate) async fn list<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    dir: &Path,
) -> Result<Vec<PathBuf>> {
    match files.with_descriptor(backend, || backend.list_dir(dir)).await {
        Ok(entries) => Ok(entries),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(write_failed(dir, "list", &error)),
    }
}

/// Durably moves the directory of a partition or topic into `trash`, and then deletes it in throttled steps.
/// A missing directory is not an error, so this can be repeated. After a crash, [`empty_trash`] deletes the
/// rest.
pub async fn delete_all<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    dir: &Path,
    trash: &Path,
) -> Result<()> {
    match move_to_trash(backend, files, dir, trash).await? {
        Some(to_delete) => remove_tree(backend, files, &to_delete).await,
        None => Ok(()),
    }
}

/// The first half of [`delete_all`]. Returns the directory's new path, if it existed.
pub async fn move_to_trash<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    dir: &Path,
    trash: &Path,
) -> Result<Option<PathBuf>> {
    match files.with_descriptor(backend, || backend.path_kind(dir)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(write_failed(dir, "stat", &error)),
        Ok(_) => {}
    }
    let made = files.with_descriptor(backend, || backend.create_dir_all(trash)).await;
    made.map_err(|error| write_failed(trash, "create", &error))?;
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let to_delete = trash.join(format!("{name}-{:016x}", backend.entropy()));
    match files.with_descriptor(backend, || backend.rename(dir, &to_delete)).await {
        // A concurrent deletion has already moved it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        moved => moved.map_err(|error| write_failed(dir, "move to the trash", &error))?,
    }
    for changed in [Some(trash), dir.parent(), trash.parent()].into_iter().flatten() {
        let flushed = files.sync_dir(backend, changed).await;
        flushed.map_err(|error| write_failed(changed, "fsync", &error))?;
    }
    Ok(Some(to_delete))
}

/// Deletes what interrupted deletions left in the trash. It is called at startup, and also creates the trash
/// directory while there is space for it, so that a deletion can still free a completely full disk.
pub async fn empty_trash<B: IoBackend>(backend: &B, files: &OpenFiles<B>, trash: &Path) -> Result<()> {
    if let Err(error) = files.with_descriptor(backend, || backend.create_dir_all(trash)).await {
        tracing::warn!(dir = %trash.display(), %error,
            "failed to create the trash directory; the next deletion will retry");
    }
    for entry in list(backend, files, trash).await? {
        remove_tree(backend, files, &entry).await?;
    }
    Ok(())
}
