//! Records that a replica was missing: they come piece by piece into segments of their own, and take their place in front of
//! the newer ones as often as a segment is full. Each such step is durable. What is committed meanwhile goes its usual way.

use super::{LogEvents, RollLimits, ShardLog};
use crate::raft_group_log::RaftGroupLog;
use crate::segment::{BatchRef, Segments};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::{Batches, Stop};
use flumen_model::node::limits::BACKFILL_SEGMENT_BYTES;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;

/// One group's missing records on their way.
pub struct Backfill<B: IoBackend> {
    log: Rc<RaftGroupLog<B>>,
    staged: Rc<Segments<B>>,
    /// All that was missing below is in the part, or was deleted.
    next: Offset,
}

impl<B: IoBackend> Backfill<B> {
    /// What comes next: from its first offset on, and never beyond the second. `None` when nothing is missing.
    pub fn next_range(&self) -> Option<(Offset, Offset)> {
        let (from, to) = self.log.missing().first().copied()?;
        Some((from.max(self.next), to)).filter(|(from, to)| from < to)
    }
}

impl<B: IoBackend> Drop for Backfill<B> {
    fn drop(&mut self) {
        self.log.segments().iter().for_each(|segments| segments.end_staging());
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Begins to fill what a group is missing; one at a time for each group.
    ///
    /// # Panics
    /// For a group without records.
    pub async fn begin_backfill(&self, log: &Rc<RaftGroupLog<B>>) -> Backfill<B> {
        let staged = log.segments().expect("only records are ever missing").begin_staging().await;
        Backfill { log: log.clone(), staged, next: Offset(0) }
    }

    /// Takes whole batches that follow on what is wanted, and reach to `end` with whatever gap is behind them.
    ///
    /// # Errors
    /// [`Code::Corrupt`] for what is none, and nothing is taken: ask somebody else. [`Code::DiskFull`] may be tried again with
    /// nothing, anything else is a failed device.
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
        let (log, staged) = (&backfill.log, &backfill.staged);
        let roll = RollLimits { segment_bytes: u64::MAX, ..events.roll_limits(log.raft_group()) };
        staged.flush(&self.backend, true, roll).await?;
        staged.evict(usize::MAX);
        let segment_bytes = events.roll_limits(log.raft_group()).segment_bytes.min(BACKFILL_SEGMENT_BYTES);
        match backfill.next_range().is_none() || staged.stored_bytes() >= segment_bytes {
            true => self.commit_backfill(backfill, events).await,
            false => Ok(()),
        }
    }

    /// Has what came so far take its place, durably.
    ///
    /// # Errors
    /// As [`ShardLog::fill`].
    pub async fn commit_backfill(&self, backfill: &Backfill<B>, events: &dyn LogEvents) -> Result<()> {
        let Backfill { log, staged, next } = backfill;
        let is_known = log.missing().first().is_none_or(|(from, _)| from >= next);
        if is_known && staged.stored_bytes() == 0 {
            return Ok(());
        }
        staged.finish(&self.backend).await?;
        self.flush_to_segments(log, events, true).await?;
        let segments = log.segments().expect("only records are ever missing");
        if !segments.merge_staged(&self.backend, staged).await? {
            return Err(Error::new(Code::DiskFull, "older records are in no segment yet, for lack of space"));
        }
        // In the same turn: a checkpoint has both or none.
        log.note_backfilled(*next);
        // Retention may have passed some of it on its way.
        segments.trim(&self.backend, log.log_start()).await?;
        self.checkpoint(log, events).await
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Damaged records of a group that other replicas have, the next ones: see [`Segments::rotten`].
    ///
    /// # Errors
    /// What the disk says.
    pub async fn next_rewrite_range(&self, log: &RaftGroupLog<B>) -> Result<Option<(Offset, Offset)>> {
        match log.segments() {
            Some(segments) => segments.next_rewrite_range(&self.backend, &self.budget, log.log_start()).await,
            None => Ok(None),
        }
    }

    /// Takes whole batches in the place of those, as [`ShardLog::fill`] does.
    ///
    /// # Errors
    /// [`Code::Corrupt`] for what is none or does not fit; anything else is a failed device.
    pub async fn rewrite(
        &self,
        log: &RaftGroupLog<B>,
        (from, to): (Offset, Offset),
        (runs, end): (&[Bytes], Offset),
    ) -> Result<()> {
        let batches = validate_batches(runs, (from, to.min(end)))?;
        let segments = log.segments().expect("only records are ever damaged");
        segments.rewrite(&self.backend, &batches, end.clamp(from, to)).await
    }
}

/// The batches of some runs, if they are whole, sound and in order within a range.
pub(super) fn validate_batches(runs: &[Bytes], (from, to): (Offset, Offset)) -> Result<Vec<BatchRef>> {
    let refuse = |what: &str| Error::new(Code::Corrupt, format!("records from another replica {what}"));
    let (mut batches, mut next) = (Vec::new(), from);
    for run in runs {
        let mut of_run = Batches::new(run);
        let mut at = 0;
        while let Some(batch) = of_run.next() {
            batch.check_crc()?;
            // The first may begin below a log start that lies within it.
            let follows = batch.base_offset() >= next || (batches.is_empty() && batch.next_offset() > from);
            if !follows || batch.next_offset() > to {
                return Err(refuse("are not those that were asked for"));
            }
            next = batch.next_offset();
            batches.push(BatchRef {
                // Nobody asks for these by their place in the Raft log.
                index: 0,
                term: u32::try_from(batch.leader_epoch()).unwrap_or(0),
                base_offset: batch.base_offset().0,
                last_offset: batch.last_offset().0,
                max_timestamp: batch.max_timestamp().0,
                bytes: run.slice(at..of_run.position()),
            });
            at = of_run.position();
        }
        if of_run.stop() != Some(&Stop::End) {
            return Err(refuse("end within a batch"));
        }
    }
    Ok(batches)
}
