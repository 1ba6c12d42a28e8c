//! File deletion that does not stall the device. A large file is truncated in steps with pauses before it is
//! unlinked, and a directory is first renamed into the trash. Every step is safe to interrupt by a crash and
//! to repeat at startup. A step waits if no file descriptor is available.

use super::pace::{STEP_BYTES_MAX, STEP_BYTES_MIN};
use crate::segment::files::{FileKind, OpenFiles, SegmentId, write_failed};
use crate::segment::retention::Retention;
use flumen_io::{File, IoBackend, PathKind};
use flumen_model::Result;
use std::io;
use std::path::{Path, PathBuf};

/// Whether a deletion keeps to the device's rate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    Limited,
    /// For a caller that holds a partition's write lock, for which flushes and other deletions wait.
    Unlimited,
}

impl<B: IoBackend> Retention<'_, B> {
    /// Deletes the files of a segment that is no longer listed.
    pub(in crate::segment) async fn delete_files(self, backend: &B, segment: SegmentId) -> Result<()> {
        self.segments.spec.open_files.forget(self.segments.owner, segment);
        // A path is used only under the write lock, because it may belong to a new replica once this one is
        // retired.
        let lock = async || {
            let permit = self.segments.write_lock.acquire(1).await;
            (!self.segments.inner().writer.is_retired()).then_some(permit)
        };
        // The index is deleted last: an index without its data file is harmless, whereas a data file
        // without its index needs a repair.
        for kind in [FileKind::Log, FileKind::Index] {
            remove_guarded(
                backend,
                &self.segments.spec.open_files,
                &self.segments.path_of(segment, kind),
                Pace::Limited,
                &lock,
            )
            .await?;
        }
        Ok(())
    }
}

/// Deletes a file, in steps if it is large. A missing file is not an error.
pub(super) async fn remove_file<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    path: &Path,
    pace: Pace,
) -> Result<()> {
    remove_guarded(backend, files, path, pace, &async || Some(())).await
}

/// Holds the result of `guard` while it uses the path, but not during the pauses. `None` cancels the
/// deletion.
async fn remove_guarded<B: IoBackend, G>(
    backend: &B,
    files: &OpenFiles<B>,
    path: &Path,
    pace: Pace,
    guard: &impl AsyncFn() -> Option<G>,
) -> Result<()> {
    let _only_file = if pace == Pace::Limited { Some(files.deletions.begin_file().await) } else { None };
    let remove = async {
        let Some(held) = guard().await else { return Ok(()) };
        let kind = files.with_descriptor(backend, || backend.path_kind(path)).await?;
        let _held = if matches!(kind, PathKind::File(size) if size > STEP_BYTES_MIN) {
            let file =
                files.with_descriptor(backend, || backend.open(path, FileKind::WRITE_EXISTING)).await?;
            // The steps use the open file and not its path, so the guard is needed again only for the unlink.
            drop(held);
            shrink(backend, files, file, pace).await?;
            let Some(held) = guard().await else { return Ok(()) };
            held
        } else {
            held
        };
        files.with_descriptor(backend, || backend.remove_file(path)).await
    };

    remove.await.or_else(missing_is_fine).map_err(|error| write_failed(path, "delete", &error))
}

/// Truncates a file in steps, and leaves the last step to its unlink.
async fn shrink<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    file: B::File,
    pace: Pace,
) -> io::Result<()> {
    let mut size = file.size()?;
    loop {
        size -= match pace {
            Pace::Limited => files.deletions.next_step(backend, size).await,
            Pace::Unlimited => size.min(STEP_BYTES_MAX),
        };
        if size == 0 {
            return Ok(());
        }
        files.with_descriptor(backend, || file.truncate(size)).await?;
    }
}

/// Deletes a directory recursively. A missing directory is not an error.
pub(super) async fn remove_tree<B: IoBackend>(
    backend: &B,
    files: &OpenFiles<B>,
    root: &Path,
    pace: Pace,
) -> Result<()> {
    let mut todo = vec![(root.to_owned(), false)];
    while let Some((path, emptied)) = todo.pop() {
        if emptied {
            let removed = files.with_descriptor(backend, || backend.remove_dir(&path)).await;
            if let Err(error) = removed.or_else(missing_is_fine) {
                return Err(write_failed(&path, "delete", &error));
            }
            continue;
        }

        // A directory goes back on the stack below its entries, so that it is removed after them.
        match files.with_descriptor(backend, || backend.path_kind(&path)).await {
            Ok(PathKind::Directory) => {
                todo.push((path.clone(), true));
                todo.extend(list(backend, files, &path).await?.into_iter().map(|entry| (entry, false)));
            }
            _ => remove_file(backend, files, &path, pace).await?,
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
        Some(to_delete) => remove_tree(backend, files, &to_delete, Pace::Limited).await,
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
        remove_tree(backend, files, &entry, Pace::Limited).await?;
    }
    Ok(())
}
