//! Segment replacement: new segments are written for a range of offsets, and swapped for the stored ones. It
//! serves the cleaner, and the backfill, repair and backup of compacted partitions.
//!
//! The checkpoint is the manifest, so a crash leaves either the old or the new segments. The old files are
//! deleted only when the last two checkpoints no longer list them.

use super::backfill::validate_batches;
use super::space::ReserveLoan;
use super::{LogEvents, RollLimits, ShardLog};
use crate::raft_group_log::RaftGroupLog;
use crate::segment::{Cleaning, Origin, SegmentInfo, Segments};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;
use std::time::Duration;

/// A segment replacement in progress. Dropping it aborts it, and leaves its files to
/// [`ShardLog::delete_replaced`].
pub struct Replacement<B: IoBackend> {
    log: Rc<RaftGroupLog<B>>,
    output: Rc<Segments<B>>,
    from: Offset,
    roll: RollLimits,
    loan: Option<ReserveLoan>,
}

impl<B: IoBackend> Replacement<B> {
    /// The total size of the appended batches.
    pub fn bytes(&self) -> u64 {
        self.output.stored_bytes()
    }

    /// Spreads the writes of large batches, with this pause between their chunks. Zero writes them at once.
    pub fn set_chunk_pause(&self, pause: Duration) {
        self.output.writer().set_chunk_pause(pause);
    }
}

impl<B: IoBackend> Drop for Replacement<B> {
    fn drop(&mut self) {
        segments_of(&self.log).compaction().end_replacement();
    }
}

fn segments_of<B: IoBackend>(log: &RaftGroupLog<B>) -> &Segments<B> {
    log.segments().expect("only partitions are compacted")
}

/// Checks that the replica allows a change with records of this origin, and returns its log start offset.
fn check_origin<B: IoBackend>(
    log: &RaftGroupLog<B>,
    (from, to): (Offset, Offset),
    origin: Origin,
) -> Result<Offset> {
    let cause = match origin {
        _ if log.is_removed() => "the replica was removed",
        Origin::Cleaner(_) if !log.is_complete() => "the replica is missing records",
        Origin::Cleaner(cleaning) if cleaning.purged > segments_of(log).end_offset() => {
            "the tombstone horizon would be after the last batch"
        }
        Origin::Cleaner(_) | Origin::Replica(_) if to > log.high_watermark() => {
            "the range ends after the high watermark"
        }
        Origin::Backup(_) if from > log.high_watermark().max(log.log_start()) => {
            "the range does not continue the log"
        }
        _ => return Ok(log.log_start()),
    };
    Err(Error::new(Code::NotReady, format!("failed to update the segment list: {cause}")))
}

impl<B: IoBackend> ShardLog<B> {
    /// Flushes a partition, and seals its active segment if that begins below `offset`.
    ///
    /// # Errors
    /// [`Code::DiskFull`] if even the disk reserve does not suffice, [`Code::NotReady`] if the partition is
    /// being deleted, or an I/O error.
    pub async fn seal_below(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        offset: Offset,
        events: &dyn LogEvents,
    ) -> Result<()> {
        let segments = segments_of(log);
        if segments.unsealed().is_none_or(|unsealed| unsealed.base_offset >= offset) {
            return Ok(());
        }
        let seal = || async {
            self.flush_to_segments(log, events, true).await?;
            segments.compaction().seal_below(&self.backend, offset).await
        };
        let is_sealed = self.with_reserve(&mut None, seal).await?;
        self.bump(|stats| stats.segments_rolled += u64::from(is_sealed));
        Ok(())
    }

    /// Raises a complete replica's tombstone horizon toward `to`, but not above its lowest cleaned offset.
    /// Returns the horizon, which is durable with the next checkpoint.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn raise_tombstone_horizon(&self, log: &Rc<RaftGroupLog<B>>, to: Offset) -> Result<Offset> {
        if log.is_complete() {
            segments_of(log).compaction().raise_horizon(to);
        }
        Ok(segments_of(log).compaction().tombstone_horizon())
    }

    /// Records that a pass found nothing to remove in a segment. Durable with the next checkpoint.
    ///
    /// # Errors
    /// [`Code::NotReady`] if the segment is gone, the replica is incomplete, or the offsets are not allowed.
    pub async fn mark_cleaned(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        segment: &SegmentInfo,
        cleaning: Cleaning,
    ) -> Result<()> {
        let log_start =
            check_origin(log, (segment.base_offset, segment.end_offset), Origin::Cleaner(cleaning))?;
        segments_of(log).compaction().mark_cleaned(segment, cleaning, log_start)
    }

    /// Starts to replace the records from `from` on. That offset must not be inside a segment, unless the log
    /// start offset has reached it. The output is split into segments at `roll`.
    ///
    /// # Errors
    /// [`Code::NotReady`] if the partition has another replacement or is being deleted, or an I/O error.
    pub async fn begin_replacement(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        from: Offset,
        roll: RollLimits,
    ) -> Result<Replacement<B>> {
        let output = segments_of(log).compaction().begin_replacement(&self.backend).await?;
        Ok(Replacement { log: log.clone(), output, from, roll, loan: None })
    }

    /// Writes complete batches in ascending order, with any gaps. It keeps no reference to the buffers.
    ///
    /// # Errors
    /// [`Code::Corrupt`] if the batches are invalid or out of order; nothing is appended then. After any
    /// other error, drop the replacement.
    pub async fn append_replacement(&self, replacement: &mut Replacement<B>, runs: &[Bytes]) -> Result<()> {
        let Replacement { output, from, roll, loan, .. } = replacement;
        output.compaction().check_writable()?;
        let batches = validate_batches(runs, (output.end_offset().max(*from), Offset(i64::MAX as u64)))?;
        if batches.first().is_some_and(|first| first.base_offset < output.end_offset().0) {
            return Err(Error::new(
                Code::Corrupt,
                "a batch of a segment replacement overlaps the previous one",
            ));
        }
        batches.into_iter().for_each(|batch| output.push(batch));
        self.with_reserve(loan, || output.writer().flush(&self.backend, true, *roll)).await?;
        output.evict(usize::MAX);
        Ok(())
    }

    /// Makes the output durable, and swaps it for all stored and missing records up to `to`, which must not
    /// be inside a segment. There is no await after the swap, and the next checkpoint makes it durable.
    ///
    /// # Errors
    /// [`Code::NotReady`] if the range or the offsets of `origin` are not allowed, or an I/O error. The
    /// stored records are then unchanged.
    pub async fn commit_replacement(
        &self,
        mut replacement: Replacement<B>,
        to: Offset,
        origin: Origin,
        events: &dyn LogEvents,
    ) -> Result<()> {
        let Replacement { log, output, from, loan, .. } = &mut replacement;
        let range = (*from, to);
        self.with_reserve(loan, || output.writer().finish(&self.backend)).await?;
        self.seal_below(log, to, events).await?;
        segments_of(log)
            .compaction()
            .swap_in(output, range, origin, || check_origin(log, range, origin))
            .await?;
        log.note_replaced(*from, to);
        Ok(())
    }

    /// Deletes the files of aborted replacements and, after two durable checkpoints, those of replaced
    /// segments. A file in which the journal references an uncommitted batch stays until a later call.
    ///
    /// # Errors
    /// An I/O error. The call can be repeated.
    pub async fn delete_replaced(&self, log: &Rc<RaftGroupLog<B>>, events: &dyn LogEvents) -> Result<()> {
        let segments = segments_of(log);
        segments.compaction().delete_aborted(&self.backend).await?;
        let Some(deletable) = segments.compaction().deletable(log.state().start.index.0) else {
            return Ok(());
        };
        if self.checkpoint_twice(log, events).await? {
            // The log start offset may have passed some of the new segments while they were written.
            self.trim_unreferenced(log, log.log_start()).await?;
            segments.compaction().delete_checkpointed(&self.backend, deletable).await?;
        }
        Ok(())
    }

    /// The first segment that is marked for a rewrite, sealed if it was active. Replacing it clears the mark.
    ///
    /// # Errors
    /// As [`ShardLog::seal_below`].
    pub async fn segment_to_repair(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        events: &dyn LogEvents,
    ) -> Result<Option<SegmentInfo>> {
        let segments = segments_of(log);
        while let Some(base_offset) = segments.repairer().first_to_rewrite() {
            self.seal_below(log, base_offset.plus(1), events).await?;
            if segments.repairer().first_to_rewrite() == Some(base_offset) {
                return Ok(segments.sealed_at(base_offset));
            }
        }
        Ok(None)
    }
}
