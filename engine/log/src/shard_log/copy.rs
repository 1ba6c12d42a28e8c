//! A log that no driver writes: a backup's. It follows the image of a group elsewhere, and is whole at each checkpoint on the way.

use super::backfill::validate_batches;
use super::{LogEvents, ShardLog};
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::RaftGroupState;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;

impl<B: IoBackend> ShardLog<B> {
    /// Takes over an image's term and log start, and what it says of the records up to `end`, which are here.
    pub fn follow_snapshot(&self, log: &RaftGroupLog<B>, snapshot: &RaftGroupState, end: Offset) {
        let mut state = log.state().clone();
        state.start.index = state.start.index.max(snapshot.start.index);
        state.start.term = state.start.term.max(snapshot.start.term);
        (state.hard_state.term, state.hard_state.commit) = (state.start.term, state.start.index);
        state.next_offset = end.max(snapshot.log_start);
        state.epochs =
            snapshot.epochs.iter().copied().filter(|(_, first)| *first < state.next_offset).collect();
        state.move_log_start(snapshot.log_start);
        log.set_state(state);
    }

    /// Takes whole batches that follow on the log, and reach to `end` with whatever gap is behind them.
    ///
    /// # Errors
    /// [`Code::Corrupt`] for what is none, or what the disk says.
    pub async fn copy(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        snapshot: &RaftGroupState,
        (runs, end): (&[Bytes], Offset),
        events: &dyn LogEvents,
    ) -> Result<()> {
        let (from, segments) = (log.high_watermark(), log.segments().expect("only partitions have records"));
        let batches = validate_batches(runs, (from, end))?;
        if end <= from
            || end > snapshot.next_offset
            || batches.first().is_some_and(|first| first.base_offset < segments.end_offset().0)
        {
            return Err(Error::new(Code::Corrupt, "the records do not follow on the copy: make a new one"));
        }
        batches.into_iter().for_each(|batch| segments.push(batch));
        self.follow_snapshot(log, snapshot, end);
        segments.flush(&self.backend, true, events.roll_limits(log.raft_group())).await?;
        segments.evict(usize::MAX);
        Ok(())
    }
}
