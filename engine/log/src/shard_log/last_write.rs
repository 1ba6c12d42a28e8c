//! The contents of the journal's last write, which decide how soon it needs a mark.
//!
//! Until a mark or another write follows, corruption of a write looks like a torn one, and the replica
//! forgets it. That loses nothing if the write has only batches that all replicas of their partitions have,
//! so its mark can wait.

use super::LogEvents;
use super::appends::AppendPurpose;
use flumen_model::RaftGroupId;

#[derive(Default)]
pub(super) struct LastWrite {
    /// The partitions with batches in it.
    partitions: Vec<RaftGroupId>,
    /// It has something that no other node has, such as a vote or a checkpoint.
    is_unique: bool,
}

impl LastWrite {
    pub(super) fn begin(&mut self, is_unique: bool) {
        self.partitions.clear();
        self.is_unique = is_unique;
    }

    pub(super) fn add(&mut self, purpose: &AppendPurpose) {
        match purpose {
            AppendPurpose::Ready { raft_group, indexes, is_replicated: true, .. } => {
                self.partitions.extend(indexes.map(|_| *raft_group))
            }
            _ => self.is_unique = true,
        }
    }

    pub(super) fn is_redundant(&self, events: &dyn LogEvents) -> bool {
        !self.is_unique && self.partitions.iter().all(|raft_group| events.is_on_all_replicas(*raft_group))
    }
}
