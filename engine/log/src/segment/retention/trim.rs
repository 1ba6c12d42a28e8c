//! Trimming: segments entirely below the log start offset are dropped from the state at once, and their files
//! are then deleted in throttled steps. A segment with any record at or above the log start offset is left
//! untouched.

use crate::segment::files::SegmentId;
use crate::segment::retention::Retention;
use crate::segment::segments::Inner;
use flumen_io::IoBackend;
use flumen_model::{Offset, Result};

/// A segment that was dropped from the state, and whose files still exist.
pub(super) struct Trimmed {
    base_offset: u64,
    generation: u64,
    /// The size of its data file, if that can be recycled: it is sealed and so fully written, and of
    /// generation 0.
    sealed_bytes: Option<u64>,
}

impl<B: IoBackend> Retention<'_, B> {
    /// Drops the segments that are entirely below `log_start`, and deletes their files. If no record is at or
    /// above `log_start`, the active segment and the cache are dropped too, and the next batch starts a new
    /// segment. Files that the journal references are kept until a later call.
    ///
    /// A crash may leave files behind, which [`Retention::remove_orphans`] deletes. An older checkpoint may
    /// list deleted files, so trim again after [`Segments::restore`](crate::segment::Segments::restore).
    pub async fn trim(self, backend: &B, log_start: Offset) -> Result<()> {
        let to_delete = {
            let _write_lock = self.segments.write_lock.acquire(1).await;
            if self.segments.inner().writer.is_retired() {
                return Ok(());
            }
            let to_delete = self.segments.inner_mut().trim_below(log_start.0);
            for (base_offset, bytes) in
                to_delete.iter().filter_map(|one| Some((one.base_offset, one.sealed_bytes?)))
            {
                self.recycle_file(backend, base_offset, bytes).await;
            }
            to_delete
        };

        // Deletions pause between their steps. They run outside the lock, so that flushes continue meanwhile.
        for Trimmed { base_offset, generation, .. } in to_delete {
            self.delete_files(backend, SegmentId { base_offset, generation }).await?;
            self.segments.spec.open_files.segments_deleted.update(|count| count + 1);
        }
        Ok(())
    }

    /// The index that a checkpoint must cover before all deferred deletions can proceed.
    pub(crate) fn deferred_delete_index(self) -> Option<u64> {
        let inner = self.segments.inner();
        let ahead = &inner.bypass;
        let deferred = &inner.retention.deferred_deletes;
        let waits = !deferred.is_empty() && !inner.writer.is_retired();
        waits.then(|| {
            ahead.last_into(|segment| deferred.iter().any(|one| one.base_offset == segment)).unwrap_or(0)
        })
    }
}

impl Inner {
    /// Drops the segments that are entirely below an offset. Returns all dropped segments whose files can be
    /// deleted now.
    fn trim_below(&mut self, log_start: u64) -> Vec<Trimmed> {
        let passed = self.sealed.iter().take_while(|segment| segment.end_offset <= log_start);
        // The sealed segments come first in the list of dropped ones.
        let mut passed = passed.copied().collect::<Vec<_>>().into_iter();
        let forgotten = self.forget_below(log_start).into_iter();
        let mut all = std::mem::take(&mut self.retention.deferred_deletes);
        all.extend(forgotten.map(|base_offset| {
            let sealed = passed.next();
            let sealed_bytes = sealed.filter(|one| one.generation == 0).map(|one| one.file_bytes());
            Trimmed { base_offset, generation: sealed.map_or(0, |one| one.generation), sealed_bytes }
        }));
        let to_delete;
        (to_delete, self.retention.deferred_deletes) =
            all.into_iter().partition(|one| self.bypass.kept_bytes(one.base_offset).is_none());
        to_delete
    }

    /// Drops the segments that are entirely below an offset, and returns their base offsets.
    fn forget_below(&mut self, log_start: u64) -> Vec<u64> {
        let gone = self.sealed.partition_point(|segment| segment.end_offset <= log_start);
        let mut to_delete: Vec<u64> =
            self.sealed.iter().take(gone).map(|segment| segment.base_offset).collect();
        if let Some(last) = gone.checked_sub(1).map(|last| self.sealed[last]) {
            self.trimmed_below = self.trimmed_below.max(last.end_offset);
            self.sealed.drain(..gone);
        }
        if log_start >= self.end_offset && log_start > self.trimmed_below {
            let has_files = self.active.is_some() || self.writer.may_have_next_files();
            to_delete.extend(self.unsealed_from().filter(|_| has_files));
            self.active = None;
            self.writer.forget_active();
            // The end offset stays, since recovery may still replay batches below the log start offset.
            self.trimmed_below = log_start;
            self.cache.clear(self.end_offset);
        }
        self.lost.forget_below(self.trimmed_below);
        let first = self.sealed.first().map(|segment| segment.first_index);
        let first = first.or(self.active.as_ref().map(|active| active.first_index));
        let first = first.or(self.cache.pending().next().map(|batch| batch.index));
        self.terms.forget_below(first.unwrap_or(self.covered.0));
        self.writer.forget_dirty(|base_offset, _| to_delete.contains(&base_offset));
        self.repair.forget_trimmed(&to_delete);
        to_delete
    }
}
