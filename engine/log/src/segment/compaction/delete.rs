//! Deletion of the files that segment replacements leave behind. They are never recycled, since they hold the
//! records that compaction has removed.

use crate::segment::files::{FileKind, SegmentId, write_failed};
use crate::segment::retention::delete::{remove_file, shrink_open};
use crate::segment::segments::Segments;
use flumen_io::IoBackend;
use flumen_model::Result;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

/// The size of a truncation and the pause after it, while producers write to the node and while they do not. On a
/// file system that discards freed blocks, an append waits for the whole truncation.
const THROTTLED_STEP: (u64, Duration) = (512 << 10, Duration::from_millis(5));
const UNTHROTTLED_STEP: (u64, Duration) = (16 << 20, Duration::from_millis(1));

/// The replaced segments that can be deleted after two more checkpoints.
pub(crate) struct Deletable {
    segments: Vec<SegmentId>,
    /// The number of swaps that those checkpoints include.
    replacements: u64,
}

impl<B: IoBackend> Segments<B> {
    /// Deletes the output of aborted replacements.
    pub(crate) async fn delete_aborted(&self, backend: &B) -> Result<()> {
        let aborted = self.inner().compaction.as_ref().map(|state| state.aborted.clone());
        self.delete_unlisted(backend, aborted.unwrap_or_default()).await
    }

    /// What two checkpoints from this applied index on would allow to delete; `None` if nothing. A file stays
    /// while the journal references a later batch in it.
    pub(crate) fn deletable(&self, applied: u64) -> Option<Deletable> {
        let inner = self.inner();
        let state = inner.compaction.as_ref()?;
        let is_referenced = |segment: &SegmentId| {
            segment.generation == 0
                && inner.bypass.last_into(|base| base == segment.base_offset) > Some(applied)
        };
        let segments: Vec<_> = state.replaced.iter().copied().filter(|one| !is_referenced(one)).collect();
        (state.has_orphans || !segments.is_empty())
            .then_some(Deletable { segments, replacements: state.replacements })
    }

    /// Deletes replaced segments and orphans, once the two checkpoints are durable.
    pub(crate) async fn delete_checkpointed(&self, backend: &B, deletable: Deletable) -> Result<()> {
        if deletable.replacements == self.replacements() {
            self.inner_mut().compaction_mut().is_list_recent = false;
        }
        self.delete_unlisted(backend, deletable.segments).await?;
        let has_orphans = std::mem::take(&mut self.inner_mut().compaction_mut().has_orphans);
        if has_orphans { self.remove_orphans(backend).await } else { Ok(()) }
    }

    async fn delete_unlisted(&self, backend: &B, segments: Vec<SegmentId>) -> Result<()> {
        for segment in segments {
            self.spec.open_files.forget(self.owner, segment);
            for kind in [FileKind::Log, FileKind::Index] {
                self.delete_file(backend, &self.path_of(segment, kind)).await?;
            }
            let inner = &mut *self.inner_mut();
            let state = inner.compaction_mut();
            state.replaced.retain(|one| *one != segment);
            state.aborted.retain(|one| *one != segment);
        }
        Ok(())
    }

    /// Deletes a file. The path is used only under the write lock, because it may belong to a new replica
    /// once this one is retired. The lock is not held during the pauses, which would stall flushes.
    async fn delete_file(&self, backend: &B, path: &Path) -> Result<()> {
        let files = &self.spec.open_files;
        let opened = {
            let _write_lock = self.write_lock.acquire(1).await;
            if self.inner().retired {
                return Ok(());
            }
            files.with_descriptor(backend, || backend.open(path, FileKind::WRITE_EXISTING)).await
        };
        let step = || if files.is_deletion_throttled.get() { THROTTLED_STEP } else { UNTHROTTLED_STEP };
        let shrunk = match opened {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => Err(error),
            Ok(file) => shrink_open(backend, files, &file, step).await,
        };
        shrunk.map_err(|error| write_failed(path, "delete", &error))?;
        let _write_lock = self.write_lock.acquire(1).await;
        if self.inner().retired {
            return Ok(());
        }
        remove_file(backend, files, path).await
    }
}
