//! Staging of backfilled records. They are written to separate segments in the partition's directory, and are
//! merged into the segment list once they are durable. Existing segments are never rewritten.

use crate::segment::segments::{Segments, SegmentsSpec};
use crate::segment::write::Writer;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The state of a handle that takes part in a backfill or a segment replacement.
pub(in crate::segment) struct Staging<B: IoBackend> {
    /// The generation that this handle writes: 0, unless it is the output of a replacement.
    generation: u64,
    /// Unless it is zero, this handle writes one chunk at a time, with this pause in between.
    chunk_pause: Cell<Duration>,
    /// The outputs of a running backfill and of a running replacement, in the same directory.
    backfill: RefCell<Option<Rc<Segments<B>>>>,
    pub(in crate::segment) replacement: RefCell<Option<Rc<Segments<B>>>>,
    /// A backfill has prevented the removal of orphans.
    pub(in crate::segment) has_postponed_orphans: Cell<bool>,
}

impl<B: IoBackend> Staging<B> {
    pub(in crate::segment) fn new(generation: u64) -> Box<Staging<B>> {
        Box::new(Staging {
            generation,
            chunk_pause: Cell::default(),
            backfill: RefCell::default(),
            replacement: RefCell::default(),
            has_postponed_orphans: Cell::default(),
        })
    }
}

impl<B: IoBackend> Segments<B> {
    pub(in crate::segment) fn staging(&self) -> &Staging<B> {
        self.staging.get_or_init(|| Staging::new(0))
    }

    /// The generation of the segments that this handle writes.
    pub(in crate::segment) fn generation(&self) -> u64 {
        self.staging.get().map_or(0, |staging| staging.generation)
    }

    pub(in crate::segment) fn backfill_output(&self) -> Option<Rc<Segments<B>>> {
        self.staging.get()?.backfill.borrow().clone()
    }

    pub(in crate::segment) fn replacement_output(&self) -> Option<Rc<Segments<B>>> {
        self.staging.get()?.replacement.borrow().clone()
    }
}

impl<B: IoBackend> Writer<'_, B> {
    pub(in crate::segment) fn chunk_pause(self) -> Duration {
        self.segments.staging.get().map_or(Duration::ZERO, |staging| staging.chunk_pause.get())
    }

    pub(crate) fn set_chunk_pause(self, pause: Duration) {
        self.segments.staging().chunk_pause.set(pause);
    }

    /// Sets the missing ranges. The active segment rolls at each of them, so that backfilled segments fit in
    /// between.
    pub fn set_missing(self, missing: &[(Offset, Offset)]) {
        let cuts = &mut self.segments.inner_mut().writer.cuts;
        cuts.clear();
        cuts.extend(missing.iter().map(|(_, to)| to.0));
    }

    /// Starts a set of staged segments for a backfill. There is one at a time, until
    /// [`Writer::end_staging`].
    pub async fn begin_staging(self) -> Rc<Segments<B>> {
        // Wait until any running orphan removal has finished.
        let _write_lock = self.segments.write_lock.acquire(1).await;
        let SegmentsSpec { dir, label, seed, open_files } = &self.segments.spec;
        let spec = SegmentsSpec {
            dir: dir.clone(),
            label: label.clone(),
            seed: *seed,
            open_files: open_files.clone(),
        };
        let staged = Rc::new(Segments::empty(spec));
        staged.inner_mut().writer.retired = self.segments.inner().writer.retired;
        *self.segments.staging().backfill.borrow_mut() = Some(staged.clone());
        staged
    }

    /// Ends staging. Staged files that were not merged stay on disk until the next restart.
    pub fn end_staging(self) {
        self.segments.staging().backfill.take();
    }

    /// Seals the active segment and makes everything that was flushed durable.
    ///
    /// # Errors
    /// [`Code::DiskFull`] if some batches are not flushed yet, or an I/O error.
    pub async fn finish(self, backend: &B) -> Result<()> {
        {
            let _write_lock = self.segments.write_lock.acquire(1).await;
            self.segments.check_failed()?;
            if self.segments.inner().writer.retired {
                return Ok(());
            }
            if self.segments.inner().cache.pending().next().is_some() {
                return Err(Error::new(
                    Code::DiskFull,
                    "failed to flush some records to a segment: the disk is full",
                ));
            }
            self.seal_active(backend).await?;
        }
        self.sync(backend).await
    }

    /// Merges finished staged segments into this partition. Returns false if older batches are not flushed
    /// yet.
    pub async fn merge_staged(self, backend: &B, staged: &Segments<B>) -> Result<bool> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.segments.check_failed()?;
        if self.segments.inner().writer.retired {
            return Ok(true);
        }
        let Some(first) = staged.inner().sealed.first().map(|first| first.base_offset) else {
            return Ok(true);
        };

        // Tombstones below the horizon may be gone, and nothing would supersede the older records of their
        // keys.
        if first < self.segments.compaction().tombstone_horizon().0 {
            let message = "failed to backfill records below the tombstone horizon: deleted keys could return";
            return Err(Error::new(Code::NotReady, message));
        }

        // Flushes append to the segment list, which must stay sorted. So all older batches must be sealed
        // before the staged segments follow them.
        let is_older = |base_offset: u64| base_offset < first;
        if self.segments.inner().cache.pending().next().is_some_and(|batch| is_older(batch.base_offset)) {
            return Ok(false);
        }
        if self.segments.inner().active.as_ref().is_some_and(|active| is_older(active.base_offset)) {
            self.seal_active(backend).await?;
        }

        // There is no await from here on, so a read or a checkpoint sees all of the merge or none.
        let inner = &mut *self.segments.inner_mut();
        let joined = std::mem::take(&mut staged.inner_mut().sealed);
        let end = joined.last().expect("the list is not empty").end_offset;
        let at = inner.sealed.partition_point(|segment| is_older(segment.base_offset));
        inner.sealed.splice(at..at, joined);
        inner.end_offset = inner.end_offset.max(end);
        inner.cache.note_backfilled(end);
        Ok(true)
    }
}
