//! A group without a quorum cannot commit what it has open, and must not hold the shared journal for that: all of it is
//! written again behind its checkpoint, and what the journal had of the group before is void.

use super::appends::indexes;
use super::checkpointer::PART_BYTES_MAX;
use super::{AppendPurpose, LogEvents, ShardLog};
use crate::frames;
use crate::journal::frame_bytes;
use crate::raft_group_log::RaftGroupLog;
use crate::recovery::append_bytes_max;
use crate::superblock::Feature;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_replication::Write;
use std::rc::Rc;

impl<B: IoBackend> ShardLog<B> {
    /// Whether others vote in a group: a sole voter commits all that is durable here.
    pub(super) fn has_other_voters(log: &RaftGroupLog<B>) -> bool {
        let state = log.state();
        !state.start.conf.is_sole_voter(state.replica)
    }

    /// Writes a group's checkpoint with its open entries, as one append. Nothing happens when some of them commit meanwhile:
    /// then the usual way is open again. Nor when they are more than an append takes.
    pub(super) async fn checkpoint_uncommitted(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        events: &dyn LogEvents,
    ) -> Result<()> {
        self.enable_feature(Feature::Cluster).await?;
        self.flush_to_segments(log, events, true).await?;
        let Some(machine) = events.machine_snapshot(log.raft_group()).filter(|_| !log.is_removed()) else {
            return Ok(());
        };
        // One instant: applied point, segments and machine belong together.
        let (mut state, incarnation) = (log.state().clone(), log.incarnation());
        state.machine = machine;
        if let Some(segments) = log.segments() {
            state.segments = segments.state().encode();
            segments.sync(&self.backend).await?;
        }
        let Some(uncommitted) = events.unapplied_entries(log.raft_group()) else { return Ok(()) };
        let applied = log.state().start.index;
        if log.is_removed() || log.incarnation() != incarnation || applied != state.start.index {
            return Ok(());
        }
        let last_part = state.encode().len() % PART_BYTES_MAX;
        let payloads = uncommitted.iter().map(|entry| entry.data.len()).chain([last_part, 0, 0]);
        let bytes = payloads.map(frame_bytes).sum::<usize>();
        if bytes > self.journal.append_bytes_max() {
            return self.enable_large_appends(log, bytes).await;
        }
        state.hard_state = log.state().hard_state;
        let write = Write { hard_state: Some(state.hard_state), entries: uncommitted, ..Write::default() };
        log.next_incarnation();
        let again = AppendPurpose::Rewritten { raft_group: log.raft_group(), indexes: indexes(&write) };
        self.append_reset(log.raft_group(), &state, frames::of_write(log.raft_group(), &write), Some(again));
        tracing::info!(
            group = log.raft_group().0,
            entries = write.entries.len(),
            "open entries are written again: the group has no quorum"
        );
        Ok(())
    }

    /// Large appends are taken from the next time on, unless even they are too small.
    async fn enable_large_appends(&self, log: &RaftGroupLog<B>, bytes: usize) -> Result<()> {
        if !self.journal.allows_large_appends() && bytes <= append_bytes_max(self.spec.journal_file_bytes) {
            self.enable_feature(Feature::LargeBatches).await?;
            self.journal.allow_large_appends();
        } else {
            tracing::warn!(
                group = log.raft_group().0,
                bytes,
                "a group without a quorum has more open than one append takes: it holds the journal until it has one"
            );
        }
        Ok(())
    }
}
