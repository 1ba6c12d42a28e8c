//! Files of expired segments that wait a moment for the next segment of a partition with long runs: a durable write into blocks
//! that were written before needs no work of the filesystem. None is kept unless such a segment was begun lately, and none is
//! ever used after a restart.

use super::delete::{list, remove_file};
use super::files::{FileKind, OpenFiles};
use super::segments::Segments;
use flumen_io::{IoBackend, Mono, PathKind};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// So long a spare waits, and so long after a segment was begun it is worth keeping one.
const KEPT_FOR: Duration = Duration::from_secs(20);
/// Each costs a trim three flushes.
const RECYCLED_FILES_MAX: usize = 16;

/// A file whose blocks are all written.
pub(super) struct RecycledFile {
    path: PathBuf,
    bytes: u64,
    since: Mono,
}

/// Those of one shard.
#[derive(Default)]
pub(super) struct RecycledFiles {
    /// Known once what an earlier run left there is listed.
    dir: RefCell<Option<PathBuf>>,
    bytes_max: Cell<u64>,
    wanted_at: Cell<Option<Mono>>,
    files: RefCell<Vec<RecycledFile>>,
}

impl RecycledFiles {
    /// Where a file of this size is welcome.
    fn dir_for(&self, bytes: u64, now: Mono) -> Option<PathBuf> {
        let kept: u64 = self.files.borrow().iter().map(|recycled_file| recycled_file.bytes).sum();
        let is_wanted = self.wanted_at.get().is_some_and(|at| now.since(at) < KEPT_FOR);
        let has_capacity =
            self.files.borrow().len() < RECYCLED_FILES_MAX && kept + bytes <= self.bytes_max.get();
        self.dir.borrow().clone().filter(|_| is_wanted && has_capacity)
    }
}

impl<B: IoBackend> OpenFiles<B> {
    /// Deletes the spares that are too old or too many, in the background; the first time, what an earlier run left. To be called
    /// every second or so, by one task.
    pub(crate) async fn expire_recycled_files(self: &Rc<Self>, backend: &B, dir: PathBuf, bytes_max: u64) {
        let (recycled, mut to_delete) = (&self.recycled, Vec::new());
        if recycled.dir.borrow().is_none() {
            let Ok(left) = list(backend, self, &dir).await else { return };
            to_delete = left;
            recycled.dir.replace(Some(dir));
        }
        recycled.bytes_max.set(bytes_max);
        let is_over = |recycled_file: &mut RecycledFile| {
            bytes_max == 0 || backend.now().since(recycled_file.since) >= KEPT_FOR
        };
        to_delete.extend(
            recycled.files.borrow_mut().extract_if(.., is_over).map(|recycled_file| recycled_file.path),
        );
        if !to_delete.is_empty() {
            let (backend, files) = (backend.clone(), self.clone());
            drop(backend.clone().spawn(async move {
                for path in to_delete {
                    files.discard_recycled_file(&backend, &path).await;
                }
            }));
        }
    }

    async fn discard_recycled_file(&self, backend: &B, path: &Path) {
        if let Err(error) = remove_file(backend, self, path).await {
            tracing::warn!(%error, "left-over files stay until the next start");
        }
    }
}

impl<B: IoBackend> Segments<B> {
    /// Makes a spare of a trimmed segment's file, if one is welcome. The caller has the turn: nobody else is deleting it.
    pub(super) async fn recycle_file(&self, backend: &B, base_offset: u64, bytes: u64) {
        let files = &self.spec.open_files;
        let Some(dir) = files.recycled.dir_for(bytes, backend.now()) else { return };
        let (from, path) =
            (self.path(base_offset, FileKind::Log), dir.join(format!("{:016x}", backend.entropy())));
        let is_complete = matches!(backend.path_kind(&from).await, Ok(PathKind::File(size)) if size == bytes);
        if !is_complete
            || backend.create_dir_all(&dir).await.is_err()
            || backend.rename(&from, &path).await.is_err()
        {
            return;
        }
        // Were its old name back after a crash, the next start would delete what it holds by then.
        for changed in [&self.spec.dir, &dir].into_iter().map(PathBuf::as_path).chain(dir.parent()) {
            if files.sync_dir(backend, changed).await.is_err() {
                return files.discard_recycled_file(backend, &path).await;
            }
        }
        files.recycled.files.borrow_mut().push(RecycledFile { path, bytes, since: backend.now() });
    }

    /// Gives a new segment's name to a spare of about the size of the segment before, where runs are long. The caller has the turn.
    pub(super) async fn reuse_recycled_file(&self, backend: &B, base_offset: u64) {
        let (before, files) = (self.inner().sealed.last().map(|last| last.bytes), &self.spec.open_files);
        let is_free = self.inner().bypass.kept_bytes(base_offset).is_none();
        let Some(before) = before.filter(|_| is_free && self.inner().bypass.is_wanted) else { return };
        files.recycled.wanted_at.set(Some(backend.now()));
        let fits = |recycled_file: &mut RecycledFile| {
            (before / 2..=before + before / 4).contains(&recycled_file.bytes)
        };
        let Some(recycled_file) = files.recycled.files.borrow_mut().extract_if(.., fits).next() else {
            return;
        };
        match backend.rename(&recycled_file.path, &self.path(base_offset, FileKind::Log)).await {
            Ok(()) => {
                recycled_file.path.parent().into_iter().for_each(|dir| self.note_dirty_dir(dir));
                tracing::debug!(base_offset, "the file of an expired segment is used again");
            }
            Err(_) => files.recycled.files.borrow_mut().push(recycled_file),
        }
    }
}
