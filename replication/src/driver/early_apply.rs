//! Early apply: a leader hands out entries that its followers have committed, while its own write is in
//! flight.
//!
//! The `raft` crate does not learn of it. Its own applied index still follows the durable log, so the entries
//! stay in memory, and in the log, until then.

use super::Driver;
use crate::entry::{Entry, EntryKind};
use crate::ids::Index;

/// With more than this waiting for its disk, a leader applies nothing early, which holds its clients back.
const PENDING_WRITES_MAX: usize = 4096;
const PENDING_BYTES_MAX: usize = 4 << 20;

impl Driver {
    /// Continues [`Driver::take_committed`] with this leader's own entries that are not durable here yet, up
    /// to the next configuration change. The caller must make nothing that results from them durable before
    /// they are.
    pub fn take_committed_early(&mut self, out: &mut Vec<Entry>) {
        assert!(self.committed.is_empty(), "the durable entries come first");
        if !self.is_leader() || !self.in_flight.is_within(PENDING_WRITES_MAX, PENDING_BYTES_MAX) {
            return;
        }
        let commit = self.commit();
        let term = self.term();
        let entries = self.raw.store().entries_after(self.handed_out());
        for entry in
            entries.take_while(|one| one.index <= commit && one.term == term && one.kind != EntryKind::Conf)
        {
            self.taken_early = entry.index;
            self.is_commit_due |= entry.kind != EntryKind::Batch;
            out.push(entry.clone());
        }
    }

    /// The last entry that the caller has taken.
    pub(super) fn handed_out(&self) -> Index {
        let all = Index(self.raw.raft.raft_log.applied).max(self.taken_early);
        self.committed.first().map_or(all, |next| Index(next.index.0 - 1))
    }

    /// The last entry that both the caller and the `raft` crate have applied.
    pub(super) fn applied_durably(&self) -> Index {
        self.applied.min(Index(self.raw.raft.raft_log.applied))
    }
}
