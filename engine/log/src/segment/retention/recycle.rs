//! Recycling of expired segment files. It saves the discard of their blocks, and a write to blocks that were
//! written before needs no filesystem metadata update. Files are kept only while the shard writes and rolls
//! segments, and are never reused after a restart.

use crate::partition_label::partition_event;
use crate::segment::files::{FileKind, OpenFiles};
use crate::segment::retention::Retention;
use crate::segment::retention::delete::{Pace, list, remove_file};
use flumen_io::{IoBackend, Mono, PathKind};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// How long a recycled file is kept, and how long after a segment roll files are recycled.
const KEPT_FOR: Duration = Duration::from_secs(120);
/// A shard that has written no segment for this long keeps no file.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// A file may be this much larger than the previous segment. The rest is freed at once when the segment is
/// sealed.
const EXCESS_BYTES_MAX: u64 = 2 << 20;
/// The most recycled files per shard. Each costs three directory fsyncs during a trim.
const RECYCLED_FILES_MAX: usize = 16;

/// A file in which all blocks are written.
pub(in crate::segment) struct RecycledFile {
    path: PathBuf,
    bytes: u64,
    since: Mono,
}

/// The recycled files of one shard.
#[derive(Default)]
pub(in crate::segment) struct RecycledFiles {
    /// The directory of the recycled files. It is set once the files left by an earlier run have been listed.
    dir: RefCell<Option<PathBuf>>,
    bytes_max: Cell<u64>,
    wanted_at: Cell<Option<Mono>>,
    pub(in crate::segment) written_at: Cell<Mono>,
    files: RefCell<Vec<RecycledFile>>,
}

impl RecycledFiles {
    fn is_idle(&self, now: Mono) -> bool {
        now.since(self.written_at.get()) >= IDLE_AFTER
    }

    /// The directory to move a file of this size to, if it should be recycled.
    fn dir_for(&self, bytes: u64, now: Mono) -> Option<PathBuf> {
        let kept: u64 = self.files.borrow().iter().map(|recycled_file| recycled_file.bytes).sum();
        let is_wanted = self.wanted_at.get().is_some_and(|at| now.since(at) < KEPT_FOR) && !self.is_idle(now);
        let has_capacity =
            self.files.borrow().len() < RECYCLED_FILES_MAX && kept + bytes <= self.bytes_max.get();
        self.dir.borrow().clone().filter(|_| is_wanted && has_capacity)
    }
}

impl<B: IoBackend> OpenFiles<B> {
    /// Deletes, in the background, the recycled files that have expired, or all of them if `bytes_max` is 0.
    /// The first call also deletes those of an earlier run. One task must call this about once per second.
    pub(crate) async fn expire_recycled_files(self: &Rc<Self>, backend: &B, dir: PathBuf, bytes_max: u64) {
        let recycled = &self.recycled;
        let mut to_delete = Vec::new();
        if recycled.dir.borrow().is_none() {
            let Ok(left) = list(backend, self, &dir).await else { return };
            to_delete = left;
            recycled.dir.replace(Some(dir));
        }

        recycled.bytes_max.set(bytes_max);
        let is_over = |recycled_file: &mut RecycledFile| {
            bytes_max == 0
                || recycled.is_idle(backend.now())
                || backend.now().since(recycled_file.since) >= KEPT_FOR
        };
        to_delete.extend(
            recycled.files.borrow_mut().extract_if(.., is_over).map(|recycled_file| recycled_file.path),
        );

        // A deletion keeps to the device's rate, and must not delay the caller's next check.
        if !to_delete.is_empty() {
            let backend = backend.clone();
            let files = self.clone();
            drop(backend.clone().spawn(async move {
                for path in to_delete {
                    files.discard_recycled_file(&backend, &path, Pace::Limited).await;
                }
            }));
        }
    }

    async fn discard_recycled_file(&self, backend: &B, path: &Path, pace: Pace) {
        if let Err(error) = remove_file(backend, self, path, pace).await {
            tracing::warn!(
                %error,
                "failed to delete a recycled segment file; it stays until the next restart"
            );
        }
    }
}

impl<B: IoBackend> Retention<'_, B> {
    /// Sets whether the partition gives and takes recycled files. A compacted one must not, or deleted values
    /// would stay on disk.
    pub fn set_recycling(self, recycles: bool) {
        self.segments.inner_mut().retention.recycles = recycles;
    }

    /// Recycles a trimmed segment's file if one is needed. The caller holds the write lock, so no other task
    /// is deleting it.
    pub(in crate::segment) async fn recycle_file(self, backend: &B, base_offset: u64, bytes: u64) {
        let files = &self.segments.spec.open_files;
        let Some(dir) =
            files.recycled.dir_for(bytes, backend.now()).filter(|_| self.segments.inner().retention.recycles)
        else {
            return;
        };
        let from = self.segments.path(base_offset, FileKind::Log);
        let path = dir.join(format!("{:016x}", backend.entropy()));
        let is_complete = matches!(backend.path_kind(&from).await, Ok(PathKind::File(size)) if size == bytes);
        if !is_complete
            || backend.create_dir_all(&dir).await.is_err()
            || backend.rename(&from, &path).await.is_err()
        {
            return;
        }
        // The rename must be durable. If the old name reappeared after a crash, the next startup would delete
        // the file along with its new contents.
        for changed in [&self.segments.spec.dir, &dir].into_iter().map(PathBuf::as_path).chain(dir.parent()) {
            if files.sync_dir(backend, changed).await.is_err() {
                return files.discard_recycled_file(backend, &path, Pace::Unlimited).await;
            }
        }
        files.recycled.files.borrow_mut().push(RecycledFile { path, bytes, since: backend.now() });
    }

    /// Renames a recycled file to a new segment's name, if it is about as large as the previous segment.
    /// The caller holds the write lock.
    pub(in crate::segment) async fn reuse_recycled_file(self, backend: &B, base_offset: u64) {
        let before = self.segments.inner().sealed.last().map(|last| last.bytes);
        let files = &self.segments.spec.open_files;

        // The rename replaces any file of that name, which must not have blocks that the journal references.
        let is_free = self.segments.inner().bypass.kept_bytes(base_offset).is_none();
        let Some(before) = before.filter(|_| is_free && self.segments.inner().retention.recycles) else {
            return;
        };

        // Also set if no file fits, since trims keep files only while some are wanted.
        files.recycled.wanted_at.set(Some(backend.now()));
        let fits = |recycled_file: &mut RecycledFile| {
            (before / 2..=before + EXCESS_BYTES_MAX.min(before / 4)).contains(&recycled_file.bytes)
        };
        let Some(recycled_file) = files.recycled.files.borrow_mut().extract_if(.., fits).next() else {
            return;
        };

        match backend.rename(&recycled_file.path, &self.segments.path(base_offset, FileKind::Log)).await {
            Ok(()) => {
                recycled_file
                    .path
                    .parent()
                    .into_iter()
                    .for_each(|dir| self.segments.writer().note_dirty_dir(dir));
                partition_event!(
                    debug,
                    self.segments.label(),
                    base_offset,
                    "reusing the file of an expired segment"
                );
            }
            Err(_) => files.recycled.files.borrow_mut().push(recycled_file),
        }
    }
}
