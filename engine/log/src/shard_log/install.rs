//! A log that begins anew: what the journal had of the group before is void from then on. So a follower takes a leader's
//! point in place of entries that nobody sends any more, and a group comes back to a shard as another replica.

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
use flumen_replication::{HardState, Term, Write};
use std::rc::Rc;

/// What a leader says of a log beside the point where it begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotState {
    /// Records below are deleted.
    pub log_start: Offset,
    /// The offset that the first record behind the point takes.
    pub next_offset: Offset,
    /// The first offset of each leader epoch, ascending.
    pub epochs: Vec<(Term, Offset)>,
    /// The state machine as of the point.
    pub machine: Bytes,
}

impl<B: IoBackend> ShardLog<B> {
    /// Writes a Ready with a point: the group's log begins anew behind it. After a crash all of that counts or nothing.
    /// Stored records stay; those between them and the point are a hole, noted in [`GroupState::holes`]: a replica with one
    /// has not all that it would have to serve. Nothing else of the group may be written or applied until this returns, and
    /// the Ready is durable when [`LogEvents::durable`] says so.
    ///
    /// # Errors
    /// The disk. Then nothing of it is written.
    ///
    /// # Panics
    /// When the write has no point, or one below what is applied here.
    pub async fn install(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        number: u64,
        write: &Write,
        snapshot: SnapshotState,
        events: &dyn LogEvents,
    ) -> Result<()> {
        let point = write.point.clone().expect("a point is installed");
        assert!(point.index >= log.state().start.index, "what is applied is never taken back");
        self.enable_feature(Feature::Cluster).await?;
        if self.exceeds_inline_limit(log) {
            self.flush_to_segments(log, events, true).await?;
        }
        let state = loop {
            let mut state = log.state().clone();
            if let Some(segments) = log.segments() {
                state.segments = segments.state().encode();
                segments.sync(&self.backend).await?;
            }
            // Missing records may have come meanwhile.
            if state.holes == log.state().holes {
                break state;
            }
        };
        if log.is_removed() {
            return Ok(());
        }
        let SnapshotState { log_start, next_offset, epochs, machine } = snapshot;
        let known = write.hard_state.unwrap_or(state.hard_state);
        let hard_state = HardState { commit: known.commit.max(point.index), ..known };
        let end = state.next_offset;
        let mut state =
            RaftGroupState { start: point, hard_state, log_start, next_offset, epochs, machine, ..state };
        state.note_hole(end, next_offset);
        let ready = AppendPurpose::Ready { raft_group: log.raft_group(), number, indexes: indexes(write) };
        self.append_reset(log.raft_group(), &state, frames::of_write(log.raft_group(), write), Some(ready));
        log.reset_to(state);
        Ok(())
    }

    /// Queues a state that voids what the journal has of its group, and what follows on it, as one append. Of a large state
    /// all parts but the last go ahead; without the last they mean nothing.
    pub(super) fn append_reset(
        &self,
        raft_group: RaftGroupId,
        state: &RaftGroupState,
        behind: Vec<Frame>,
        also: Option<AppendPurpose>,
    ) {
        let last = self.append_parts(raft_group, state);
        let reset = frames::of_reset(raft_group, last.base_offset);
        let frames = [reset, last].into_iter().chain(behind).collect();
        let purpose = AppendPurpose::Reset { raft_group, index: state.start.index.0 };
        self.append(Append { also, ..Append::new(frames, purpose) });
    }
}
