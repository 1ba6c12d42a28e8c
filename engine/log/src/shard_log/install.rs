//! Snapshot install and log reset, which invalidate a Raft group's earlier frames in the journal. A follower
//! installs the leader's snapshot when the entries that it needs are no longer available. A reset also lets a
//! Raft group return to a shard as a new replica.

use super::appends::{Append, indexes};
use super::{AppendPurpose, LogEvents, ShardLog};
use crate::frames;
use crate::journal::Frame;
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::RaftGroupState;
use crate::superblock::Feature;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_replication::{HardState, Term, TermIds, Write};
use std::rc::Rc;

/// The contents of a leader's snapshot besides its point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotState {
    /// The log start offset.
    pub log_start: Offset,
    /// The offset of the first record after the point.
    pub next_offset: Offset,
    /// The first offset of each leader epoch, ascending.
    pub epochs: Vec<(Term, Offset)>,
    /// The newest term ids up to the point.
    pub term_ids: TermIds,
    /// The state machine's snapshot at the point.
    pub machine: Bytes,
}

impl<B: IoBackend> ShardLog<B> {
    /// Writes a `Ready` that has a snapshot point, and restarts the Raft group's log after it. This is atomic
    /// with respect to crashes.
    ///
    /// Stored records are kept. Those between them and the point are missing, and are recorded in
    /// [`RaftGroupState::holes`] for a backfill; until then the replica cannot serve all records. The caller
    /// must not write or apply anything else for this Raft group until this returns. [`LogEvents::durable`]
    /// reports when the `Ready` is durable.
    ///
    /// # Errors
    /// An I/O error, in which case nothing of the `Ready` is written.
    ///
    /// # Panics
    /// If the write has no point, or its point is below the applied index.
    pub async fn install(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        number: u64,
        write: &Write,
        snapshot: SnapshotState,
        events: &dyn LogEvents,
    ) -> Result<()> {
        let point = write.point.clone().expect("install requires a snapshot point");
        assert!(point.index >= log.state().start.index, "the applied index never decreases");
        self.enable_feature(Feature::Cluster).await?;
        self.enable_term_ids_of(&snapshot.term_ids).await?;
        if self.exceeds_inline_limit(log) {
            self.flush_to_segments(log, events, true).await?;
        }
        let state = loop {
            let mut state = log.state().clone();
            if let Some(segments) = log.segments() {
                state.segments = segments.state().encode();
                segments.writer().sync(&self.backend).await?;
            }
            // A backfill may have completed during the fsync.
            if state.holes == log.state().holes {
                break state;
            }
        };
        if log.is_removed() {
            return Ok(());
        }
        let SnapshotState { log_start, next_offset, epochs, term_ids, machine } = snapshot;
        let known = write.hard_state.unwrap_or(state.hard_state);
        let hard_state = HardState { commit: known.commit.max(point.index), ..known };
        let end = state.next_offset;
        let mut state = RaftGroupState {
            start: point,
            hard_state,
            log_start,
            next_offset,
            epochs,
            term_ids,
            machine,
            ..state
        };
        state.note_hole(end, next_offset);
        let ready = AppendPurpose::Ready {
            raft_group: log.raft_group(),
            number,
            indexes: indexes(write),
            is_replicated: false,
        };
        self.append_reset(
            log.raft_group(),
            &state,
            frames::of_write(log.raft_group(), write).collect(),
            Some(ready),
        );
        log.reset_to(state);
        Ok(())
    }

    /// Queues one atomic append with a `Reset` frame, a checkpoint and the frames that follow it. The earlier
    /// parts of a large checkpoint are queued first, and have no effect without the last.
    pub(super) fn append_reset(
        &self,
        raft_group: RaftGroupId,
        state: &RaftGroupState,
        following: Vec<Frame>,
        also: Option<AppendPurpose>,
    ) {
        let last = self.append_parts(raft_group, state);
        let reset = frames::of_reset(raft_group, last.base_offset);
        let frames = [reset, last].into_iter().chain(following).collect();
        let purpose = AppendPurpose::Reset { raft_group, index: state.start.index.0 };
        self.append(Append { also, ..Append::new(frames, purpose) });
    }
}
