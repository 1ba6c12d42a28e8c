//! The output of a segment replacement: segments of a new generation, which are written beside the listed
//! ones and enter the list once they are complete and durable.

use crate::segment::compaction::Compaction;
use crate::segment::compaction::swap::Origin;
use crate::segment::files::generation_of;
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::seed::generation_seed;
use crate::segment::retention::delete::list;
use crate::segment::segments::{Segments, SegmentsSpec};
use crate::segment::write::WriterState;
use crate::segment::write::staging::Staging;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;

impl<B: IoBackend> Compaction<'_, B> {
    /// Fails if the partition is being deleted, or an fsync has failed.
    pub(crate) fn check_writable(self) -> Result<()> {
        self.segments.check_failed()?;
        match self.segments.inner().writer.is_retired() {
            false => Ok(()),
            true => {
                Err(Error::new(Code::NotReady, "failed to replace segments: the replica is being deleted"))
            }
        }
    }

    /// Seals the active segment if it begins below an offset. Returns whether it did.
    ///
    /// # Errors
    /// [`Code::DiskFull`] if batches below the offset are not flushed yet, or an I/O error.
    pub(crate) async fn seal_below(self, backend: &B, offset: Offset) -> Result<bool> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.check_writable()?;
        if self.segments.inner().cache.pending().next().is_some_and(|batch| batch.base_offset < offset.0) {
            return Err(Error::new(Code::DiskFull, "failed to flush records to a segment: the disk is full"));
        }
        let is_below =
            self.segments.inner().active.as_ref().is_some_and(|active| active.base_offset < offset.0);
        if is_below {
            self.segments.writer().seal_active(backend).await?;
        }
        Ok(is_below)
    }

    /// Creates the output of a replacement. There is one at a time, until [`Compaction::end_replacement`].
    pub(crate) async fn begin_replacement(self, backend: &B) -> Result<Rc<Segments<B>>> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.check_writable()?;
        if self.segments.replacement_output().is_some() {
            return Err(Error::new(Code::NotReady, "another segment replacement is running; retry"));
        }

        // An aborted replacement's files may still wait for their deletion, so its generation is never used
        // again.
        let generation = self.highest_generation(backend).await? + 1;
        self.segments.inner_mut().compaction_mut().generation_max = Some(generation);

        let SegmentsSpec { dir, label, seed, open_files } = &self.segments.spec;
        let mut output = Segments::empty(SegmentsSpec {
            dir: dir.clone(),
            label: label.clone(),
            seed: generation_seed(*seed, generation),
            open_files: open_files.clone(),
        });
        output.staging = Staging::new(generation).into();
        output.inner_mut().writer = WriterState::new(self.segments.inner().writer.is_dir_made());

        let output = Rc::new(output);
        *self.segments.staging().replacement.borrow_mut() = Some(output.clone());
        Ok(output)
    }

    /// The highest generation in the list or the directory. Files that a crash left behind count, so that
    /// they are never overwritten.
    async fn highest_generation(self, backend: &B) -> Result<u64> {
        if let Some(known) = self.segments.inner().compaction.as_ref().and_then(|state| state.generation_max)
        {
            return Ok(known);
        }
        let files = list(backend, &self.segments.spec.open_files, &self.segments.spec.dir).await?;
        let listed = self.segments.inner().sealed.iter().map(|segment| segment.generation).max().unwrap_or(0);
        Ok(files.iter().map(|path| generation_of(path)).fold(listed, u64::max))
    }

    /// Swaps the finished output for the segments in a range, with no await after the swap. `check` runs
    /// right before it, and returns the log start offset.
    pub(crate) async fn swap_in(
        self,
        output: &Segments<B>,
        (from, to): (Offset, Offset),
        origin: Origin,
        check: impl FnOnce() -> Result<Offset>,
    ) -> Result<()> {
        let _write_lock = self.segments.write_lock.acquire(1).await;
        self.check_writable()?;
        let log_start = check()?;
        let stamp = |segment: &SealedSegment| SealedSegment { generation: output.generation(), ..*segment };
        let sealed = output.inner().sealed.iter().map(stamp).collect();
        self.segments.inner_mut().swap(from.0..to.0, sealed, origin, log_start.0)?;
        output.inner_mut().sealed.clear();
        Ok(())
    }

    /// Ends the replacement. Output that was not swapped in is queued for deletion.
    pub(crate) fn end_replacement(self) {
        let Some(output) = self.segments.staging().replacement.take() else { return };
        let left = output.inner();
        let bases = left.sealed.iter().map(|segment| segment.base_offset).chain(left.unsealed_from());
        self.segments
            .inner_mut()
            .compaction_mut()
            .aborted
            .extend(bases.map(|base_offset| output.id(base_offset)));
    }
}
