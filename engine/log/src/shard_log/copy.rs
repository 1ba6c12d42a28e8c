//! The write path of a backup, whose log has no Raft driver. It copies records according to a snapshot of the
//! source partition, and is consistent at every checkpoint along the way.

use super::backfill::validate_batches;
use super::{LogEvents, ShardLog};
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::RaftGroupState;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;

impl<B: IoBackend> ShardLog<B> {
    /// Adopts a snapshot's term, term ids and log start offset, and its leader epochs for the records up to
    /// `end`, which are already copied.
    pub fn follow_snapshot(&self, log: &RaftGroupLog<B>, snapshot: &RaftGroupState, end: Offset) {
        let mut state = log.state().clone();
        state.start.index = state.start.index.max(snapshot.start.index);
        state.start.term = state.start.term.max(snapshot.start.term);
        (state.hard_state.term, state.hard_state.commit) = (state.start.term, state.start.index);
        state.term_ids.clone_from(&snapshot.term_ids);
        state.next_offset = end.max(snapshot.log_start);
        state.epochs =
            snapshot.epochs.iter().copied().filter(|(_, first)| *first < state.next_offset).collect();
        state.move_log_start(snapshot.log_start);
        log.set_state(state);
    }

    /// Appends complete batches that continue the log. They cover the offsets up to `end`, including any gap
    /// after the last batch.
    ///
    /// # Errors
    /// [`Code::Corrupt`] if the batches are invalid or do not continue the log; otherwise an I/O error.
    pub async fn copy(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        snapshot: &RaftGroupState,
        (runs, end): (&[Bytes], Offset),
        events: &dyn LogEvents,
    ) -> Result<()> {
        let from = log.high_watermark();
        let segments = log.segments().expect("only partitions have records");

        // All checks precede the first push, which panics on an overlap and cannot be undone.
        let batches = validate_batches(runs, (from, end))?;
        if end <= from
            || end > snapshot.next_offset
            || batches.first().is_some_and(|first| first.base_offset < segments.end_offset().0)
        {
            return Err(Error::new(
                Code::Corrupt,
                "the records do not continue the existing backup; make a new backup",
            ));
        }

        // There is no await between these two, so a checkpoint has the batches and their offsets or neither.
        batches.into_iter().for_each(|batch| segments.push(batch));
        self.follow_snapshot(log, snapshot, end);

        // Nothing reads a backup while it is written, so the cache would only grow.
        segments.writer().flush(&self.backend, true, events.roll_limits(log.raft_group())).await?;
        segments.evict(usize::MAX);
        Ok(())
    }
}
