//! The fsync of flushed data: the files written and the directories changed since the last fsync. It runs off
//! the ack path. A failed fsync is never retried, since the state on disk is then unknown. An open that fails
//! for lack of a file descriptor is retried.

use crate::segment::files::FileKind;
use crate::segment::files::dir_syncs::SyncEpoch;
use crate::segment::write::Writer;
use flumen_io::{File, IoBackend};
use flumen_model::{Code, Error, Result};
use std::io;
use std::path::{Path, PathBuf};

pub(super) fn sync_failed(path: &Path, error: &io::Error) -> Error {
    Error::new(Code::LogFailed, format!("failed to fsync {}: {error}; restart the node", path.display()))
}

impl<B: IoBackend> Writer<'_, B> {
    /// Records that a directory has a new entry that must be made durable.
    pub(in crate::segment) fn note_dirty_dir(self, dir: &Path) {
        let dirs = &mut self.segments.inner_mut().writer.dirty_dirs;
        let now = self.segments.spec.open_files.dir_syncs.now();
        match dirs.iter_mut().find(|(known, _)| known == dir) {
            Some((_, created)) => *created = now,
            None if dir.as_os_str().is_empty() => {}
            None => dirs.push((dir.to_owned(), now)),
        }
    }

    /// Makes all flushed data durable: data files, index files and directory entries. After an error the
    /// state on disk is unknown, so this partition neither flushes nor fsyncs again until a restart.
    pub async fn sync(self, backend: &B) -> Result<()> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.segments.check_failed()?;
        if self.segments.inner().writer.retired {
            return Ok(());
        }
        self.sync_dirty(backend).await.map_err(|error| self.segments.label().annotate(error))
    }

    /// [`Writer::sync`] for a caller that holds the write lock.
    pub(in crate::segment) async fn sync_dirty(self, backend: &B) -> Result<()> {
        // The lists are cleared only at the end, so that the next call repeats the work if this future is
        // dropped.
        let (dirty, dirs) = {
            let inner = self.segments.inner();
            (inner.writer.dirty.clone(), inner.writer.dirty_dirs.clone())
        };
        let result = self.sync_all(backend, &dirty, &dirs).await;
        let inner = &mut *self.segments.inner_mut();
        match &result {
            Ok(()) => {
                inner.writer.dirty.clear();
                inner.writer.dirty_dirs.clear();
            }
            Err(_) => inner.writer.failed = true,
        }
        result
    }

    async fn sync_all(
        self,
        backend: &B,
        dirty: &[(u64, FileKind)],
        dirs: &[(PathBuf, SyncEpoch)],
    ) -> Result<()> {
        for &(base_offset, kind) in dirty {
            let path = self.segments.path(base_offset, kind);
            let file = match self.segments.spec.open_files.get(
                self.segments.owner,
                self.segments.id(base_offset),
                kind,
            ) {
                Some(file) => file,
                // The file was closed since its write. An fsync covers the file, whichever descriptor wrote
                // to it.
                None => {
                    let open = || backend.open(&path, FileKind::WRITE_EXISTING);
                    match self.segments.spec.open_files.with_descriptor(backend, open).await {
                        Err(error) if self.is_gone(&error) => continue,
                        opened => opened.map_err(|error| sync_failed(&path, &error))?,
                    }
                }
            };
            let _busy = self.segments.spec.open_files.filesystem_work.enter(backend);
            file.sync_data().await.map_err(|error| sync_failed(&path, &error))?;
        }

        // Partitions share their parent directories, so another one's fsync may have covered the new entry.
        let files = &self.segments.spec.open_files;
        for (dir, created) in dirs {
            if !files.dir_syncs.covers(dir, *created)
                && let Err(error) = files.sync_dir(backend, dir).await
                && !self.is_gone(&error)
            {
                return Err(sync_failed(dir, &error));
            }
        }
        Ok(())
    }

    /// Whether a file or directory was deleted or moved after its write. The file check reports its records,
    /// and stopping the node would not bring them back.
    fn is_gone(self, error: &io::Error) -> bool {
        let is_gone = error.kind() == io::ErrorKind::NotFound;
        self.segments.spec.open_files.needs_file_check.update(|needs| needs || is_gone);
        is_gone
    }
}
