//! Proposals of batches and commands on a leader. A proposal is never forwarded: it is appended here or
//! rejected.

use super::Driver;
use crate::change::ProposeError;
use crate::entry::{EntryKind, proposal};
use crate::ids::Index;
use bytes::Bytes;

impl Driver {
    /// Appends an entry if this replica leads. Returns the index that it has **if** it commits in this term;
    /// a new leader may replace it. Several proposals share the next Ready.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], also during a leadership transfer; [`ProposeError::Full`].
    ///
    /// # Panics
    /// If `kind` is neither `Batch` nor `Command`.
    pub fn propose(&mut self, kind: EntryKind, data: Bytes) -> Result<Index, ProposeError> {
        assert!(
            matches!(kind, EntryKind::Batch | EntryKind::Command),
            "only the driver proposes other kinds"
        );
        self.append(kind, data)
    }

    /// Proposes a no-op entry. If it commits in this term, there was no other leader when it was proposed.
    ///
    /// # Errors
    /// As for [`Driver::propose`].
    pub fn propose_noop(&mut self) -> Result<Index, ProposeError> {
        self.append(EntryKind::Noop, Bytes::new())
    }

    /// Whether a proposal of this size stays within the limits on uncommitted entries; if not, it gets
    /// [`ProposeError::Full`].
    #[inline]
    pub fn has_capacity(&self, bytes: usize) -> bool {
        let raft = &self.raw.raft;
        let entries = raft.raft_log.last_index() - raft.raft_log.committed;
        let held = raft.uncommitted_size();
        entries < self.config.uncommitted_entries_max
            && (held == 0 || bytes == 0 || (held + bytes) as u64 <= self.config.uncommitted_bytes_max)
    }

    pub(super) fn append(&mut self, kind: EntryKind, data: Bytes) -> Result<Index, ProposeError> {
        self.check_leads()?;
        if !self.has_capacity(data.len()) || !self.raw.raft.append_entry(&mut [proposal(kind, data)]) {
            return Err(ProposeError::Full);
        }
        self.broadcast = true;
        Ok(self.last_index())
    }

    pub(super) fn check_leads(&self) -> Result<(), ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        match self.raw.raft.lead_transferee {
            Some(_) => Err(ProposeError::NotLeader { leader: None }),
            None => Ok(()),
        }
    }
}
