//! Checkpoints of a Raft group without a quorum. Its uncommitted entries must not pin the shared journal, so
//! they are rewritten after a new checkpoint, and its earlier frames are invalidated.

use super::appends::indexes;
use super::checkpointer::PART_BYTES_MAX;
use super::{AppendPurpose, LogEvents, ShardLog};
use crate::frames;
use crate::journal::frame_bytes;
use crate::partition_label::partition_event;
use crate::raft_group_log::RaftGroupLog;
use crate::recovery::append_bytes_max;
use crate::superblock::Feature;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_replication::Write;
use std::rc::Rc;

impl<B: IoBackend> ShardLog<B> {
    /// Whether the Raft group has other voters. A sole voter commits every durable entry.
    pub(super) fn has_other_voters(log: &RaftGroupLog<B>) -> bool {
        let state = log.state();
        !state.start.conf.is_sole_voter(state.replica)
    }

    /// Writes a Raft group's checkpoint and its unapplied entries as one append. It does nothing if some of
    /// them are applied meanwhile, since a normal checkpoint then works, or if they exceed the append size
    /// limit.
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
        // The applied point, the segment state and the machine snapshot must be captured without an await in
        // between.
        let mut state = log.state().clone();
        let incarnation = log.incarnation();
        state.machine = machine;
        if let Some(segments) = log.segments() {
            state.segments = segments.state().encode();
            segments.writer().sync(&self.backend).await?;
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
            self.enable_large_appends(log, bytes);
            return Ok(());
        }
        state.hard_state = log.state().hard_state;
        let write = Write { hard_state: Some(state.hard_state), entries: uncommitted, ..Write::default() };
        log.next_incarnation();
        let rewritten = AppendPurpose::Rewritten { raft_group: log.raft_group(), indexes: indexes(&write) };
        self.append_reset(
            log.raft_group(),
            &state,
            frames::of_write(log.raft_group(), &write).collect(),
            Some(rewritten),
        );
        partition_event!(
            info,
            log.label(),
            entries = write.entries.len(),
            "partition has no quorum; rewrote its uncommitted entries so that a journal file can be freed"
        );
        Ok(())
    }

    /// Allows large appends for the next attempt, unless `bytes` exceeds even their limit.
    fn enable_large_appends(&self, log: &RaftGroupLog<B>, bytes: usize) {
        if !self.journal.allows_large_appends() && bytes <= append_bytes_max(self.spec.journal_file_bytes) {
            self.journal.allow_large_appends();
        } else {
            partition_event!(
                warn,
                log.label(),
                bytes,
                "partition has no quorum and too many uncommitted bytes to rewrite; journal files cannot be \
                 freed until a majority of its replicas is back"
            );
        }
    }
}
