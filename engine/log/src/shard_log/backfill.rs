//! Backfill of the records that a replica is missing. They arrive in chunks and are written to staged
//! segments. Each time one is full, it is durably merged in front of the newer segments. New records are
//! appended as usual meanwhile.

use super::{LogEvents, RollLimits, ShardLog};
use crate::raft_group_log::RaftGroupLog;
use crate::segment::{BatchRef, Segments};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::{Batches, Stop};
use flumen_model::node::limits::BACKFILL_SEGMENT_BYTES;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;

/// The state of one partition's backfill.
pub struct Backfill<B: IoBackend> {
    log: Rc<RaftGroupLog<B>>,
    staged: Rc<Segments<B>>,
    /// All missing records below this offset are staged or deleted.
    next: Offset,
}

impl<B: IoBackend> Backfill<B> {
    /// The next half-open offset range to fetch; `None` if nothing is missing.
    pub fn next_range(&self) -> Option<(Offset, Offset)> {
        let (from, to) = self.log.missing().first().copied()?;
        Some((from.max(self.next), to)).filter(|(from, to)| from < to)
    }
}

impl<B: IoBackend> Drop for Backfill<B> {
    fn drop(&mut self) {
        self.log.segments().iter().for_each(|segments| segments.writer().end_staging());
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Starts a backfill. A partition can have only one at a time.
    ///
    /// # Panics
    /// For a Raft group that is not a partition.
    pub async fn begin_backfill(&self, log: &Rc<RaftGroupLog<B>>) -> Backfill<B> {
        let staged = log.segments().expect("only partitions are backfilled").writer().begin_staging().await;
        Backfill { log: log.clone(), staged, next: Offset(0) }
    }

    /// Appends complete batches from the start of [`Backfill::next_range`]. They cover the offsets up to
    /// `end`, including any gap after the last batch.
    ///
    /// # Errors
    /// [`Code::Corrupt`] if the batches are invalid: nothing is appended, and the caller should try another
    /// replica. After [`Code::DiskFull`], retry without batches. Any other error is a device failure.
    pub async fn backfill(
        &self,
        backfill: &mut Backfill<B>,
        (runs, end): (&[Bytes], Offset),
        events: &dyn LogEvents,
    ) -> Result<()> {
        if let Some((from, to)) = backfill.next_range() {
            let batches = validate_batches(runs, (from, to.min(end)))?;
            batches.into_iter().for_each(|batch| backfill.staged.push(batch));
            backfill.next = end.clamp(from, to);
        }

        // Staged batches are outside the shard's cache accounting, so they are written and evicted at once.
        let log = &backfill.log;
        let staged = &backfill.staged;
        let roll = RollLimits { segment_bytes: u64::MAX, ..events.roll_limits(log.raft_group()) };
        staged.writer().flush(&self.backend, true, roll).await?;
        staged.evict(usize::MAX);

        // A restart deletes what is only staged. A merge after each segment bounds what must be fetched
        // again.
        let segment_bytes = events.roll_limits(log.raft_group()).segment_bytes.min(BACKFILL_SEGMENT_BYTES);
        match backfill.next_range().is_none() || staged.stored_bytes() >= segment_bytes {
            true => self.commit_backfill(backfill, events).await,
            false => Ok(()),
        }
    }

    /// Durably merges the records that were backfilled so far into the partition.
    ///
    /// # Errors
    /// As [`ShardLog::backfill`].
    pub async fn commit_backfill(&self, backfill: &Backfill<B>, events: &dyn LogEvents) -> Result<()> {
        let Backfill { log, staged, next } = backfill;
        let is_known = log.missing().first().is_none_or(|(from, _)| from >= next);
        if is_known && staged.stored_bytes() == 0 {
            return Ok(());
        }
        staged.writer().finish(&self.backend).await?;
        self.flush_to_segments(log, events, true).await?;
        let segments = log.segments().expect("only partitions are backfilled");
        if !segments.writer().merge_staged(&self.backend, staged).await? {
            return Err(Error::new(
                Code::DiskFull,
                "failed to flush older records to a segment: the disk is full",
            ));
        }
        // There is no await since the merge, so a checkpoint has both changes or neither.
        log.note_backfilled(*next);
        // The log start offset may have passed some of these records during the backfill.
        self.trim_unreferenced(log, log.log_start()).await?;
        self.checkpoint(log, events).await
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// The next range of corrupt records to fetch from another replica; see
    /// [`Repairer::next_rewrite_range`](crate::segment::Repairer::next_rewrite_range).
    ///
    /// # Errors
    /// An I/O error.
    pub async fn next_rewrite_range(&self, log: &RaftGroupLog<B>) -> Result<Option<(Offset, Offset)>> {
        match log.segments() {
            Some(segments) => {
                segments.repairer().next_rewrite_range(&self.backend, &self.budget, log.log_start()).await
            }
            None => Ok(None),
        }
    }

    /// Overwrites that range with complete batches, which are validated as in [`ShardLog::backfill`].
    ///
    /// # Errors
    /// [`Code::Corrupt`] if the batches are invalid or do not fit. Any other error is a device failure.
    pub async fn rewrite(
        &self,
        log: &RaftGroupLog<B>,
        (from, to): (Offset, Offset),
        (runs, end): (&[Bytes], Offset),
    ) -> Result<()> {
        let batches = validate_batches(runs, (from, to.min(end)))?;
        let segments = log.segments().expect("only partitions are rewritten");
        segments.repairer().rewrite(&self.backend, &batches, end.clamp(from, to)).await
    }
}

/// Splits buffers into batches, and checks that they are complete, match their checksums, and are in order
/// within a range.
pub(super) fn validate_batches(runs: &[Bytes], (from, to): (Offset, Offset)) -> Result<Vec<BatchRef>> {
    let invalid = |what: &str| Error::new(Code::Corrupt, format!("records from another replica {what}"));
    let mut batches = Vec::new();
    let mut next = from;
    for run in runs {
        let mut of_run = Batches::new(run);
        let mut at = 0;
        while let Some(batch) = of_run.next() {
            batch.check_crc()?;
            // The first batch may start below `from`, if the log start offset is inside it.
            let follows = batch.base_offset() >= next || (batches.is_empty() && batch.next_offset() > from);
            if !follows || batch.next_offset() > to {
                return Err(invalid("are outside the requested offset range"));
            }
            next = batch.next_offset();
            batches.push(BatchRef {
                // Backfilled batches are never looked up by Raft index.
                index: 0,
                term: u32::try_from(batch.leader_epoch()).unwrap_or(0),
                base_offset: batch.base_offset().0,
                last_offset: batch.last_offset().0,
                max_timestamp: batch.max_timestamp().0,
                padding: 0,
                bytes: run.slice(at..of_run.position()),
            });
            at = of_run.position();
        }
        if of_run.stop() != Some(&Stop::End) {
            return Err(invalid("end within a batch"));
        }
    }
    Ok(batches)
}
