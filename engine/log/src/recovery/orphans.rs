//! The journal's evidence of Raft groups without a checkpoint. Most of them were removed long ago. One that
//! should still be here has lost its state, and must never be mistaken for a new replica. Only the metadata
//! knows which Raft groups exist, so the caller decides.

use crate::journal::Frame;
use flumen_model::{Offset, RaftGroupId};
use flumen_replication::{Index, ReplicaId, Term};
use std::collections::BTreeMap;

/// What is known about a Raft group whose state is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LostState {
    /// The offset after the last record seen. Later records may have existed too.
    pub end: Offset,
    /// The highest index seen. A new log must start after it.
    pub index_max: Index,
    /// The highest term seen.
    pub term_max: Term,
}

/// The order in which a shard creates replicas: first the internal Raft groups by Raft group id, then the
/// partitions by replica id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CreationOrder {
    State(RaftGroupId),
    Data(ReplicaId),
}

impl CreationOrder {
    fn new(raft_group: RaftGroupId, replica: ReplicaId) -> CreationOrder {
        if raft_group.is_state() { CreationOrder::State(raft_group) } else { CreationOrder::Data(replica) }
    }
}

/// The Raft groups without a checkpoint, and the most recently created replica.
#[derive(Clone, Debug, Default)]
pub struct OrphanFrames {
    without_checkpoint: BTreeMap<RaftGroupId, LostState>,
    /// The most recently created replica that was recovered.
    newest: Option<CreationOrder>,
    /// There is corruption whose Raft groups are unknown.
    unknown: bool,
}

impl OrphanFrames {
    /// Classifies a replica that the metadata assigns to this shard but that was not recovered. Returns what
    /// is known about it if it existed here before, and `None` if it is new.
    ///
    /// Every placement gets a higher replica id, and **a shard creates replicas in the order of their ids**,
    /// so a replica below the newest must have existed. The Raft group id proves nothing, since an old
    /// partition may be reassigned here. `at_start` means that the metadata already listed the replica at
    /// startup, in which case it may have been in a corrupt range with unknown Raft groups.
    ///
    /// If a Raft group has frames but no checkpoint, they are attributed to the first of its replicas that is
    /// looked up after startup. A cluster member invalidates the frames of the replicas that it removes, so
    /// none are left if the Raft group returns.
    pub fn lost(&self, raft_group: RaftGroupId, replica: ReplicaId, at_start: bool) -> Option<LostState> {
        let created = CreationOrder::new(raft_group, replica);
        let created = || (Some(created) < self.newest || at_start && self.unknown).then(LostState::default);
        self.without_checkpoint.get(&raft_group).copied().or_else(created)
    }

    /// Records a Raft group that has a checkpoint.
    pub(super) fn found(&mut self, raft_group: RaftGroupId, replica: ReplicaId) {
        self.newest = self.newest.max(Some(CreationOrder::new(raft_group, replica)));
    }

    /// Records a Raft group that is known only from the directory of a corrupt write.
    pub(super) fn note_corruption(&mut self, raft_group: RaftGroupId) {
        self.without_checkpoint.entry(raft_group).or_default();
    }

    /// Records corruption whose Raft groups are unknown.
    pub(super) fn lost_unknown(&mut self) {
        self.unknown = true;
    }

    /// Records a frame of a Raft group without a checkpoint.
    pub(super) fn frame(&mut self, frame: &Frame) {
        let lost = self.without_checkpoint.entry(frame.raft_group).or_default();
        lost.term_max = lost.term_max.max(Term(frame.term));
        if frame.kind.is_entry() {
            lost.index_max = lost.index_max.max(Index(frame.index));
        }
        if frame.kind.has_offsets() {
            let last = Offset(frame.base_offset).plus(u64::from(frame.last_offset_delta));
            lost.end = lost.end.max(last.plus(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::FrameKind;
    use bytes::Bytes;

    fn batch(raft_group: u64, index: u64, base_offset: u64) -> Frame {
        Frame {
            kind: FrameKind::Batch,
            raft_group: RaftGroupId(raft_group),
            index,
            term: 3,
            base_offset,
            last_offset_delta: 4,
            payload: Bytes::new(),
        }
    }

    #[test]
    fn a_replica_id_below_the_newest_is_lost_and_one_above_is_new() {
        let mut orphans = OrphanFrames::default();
        assert_eq!(orphans.lost(RaftGroupId(16), ReplicaId(16), true), None);
        orphans.found(RaftGroupId(18), ReplicaId(30));
        assert_eq!(orphans.lost(RaftGroupId(19), ReplicaId(29), false), Some(LostState::default()));
        assert_eq!(
            orphans.lost(RaftGroupId(17), ReplicaId(31), true),
            None,
            "an old partition is reassigned here"
        );
        orphans.lost_unknown();
        let lost = orphans.lost(RaftGroupId(17), ReplicaId(31), true);
        assert_eq!(lost, Some(LostState::default()), "it may have been in the corrupt range");
        assert_eq!(orphans.lost(RaftGroupId(17), ReplicaId(31), false), None, "it was created after startup");
    }

    #[test]
    fn internal_raft_groups_are_created_first_regardless_of_replica_ids() {
        let mut orphans = OrphanFrames::default();
        orphans.found(RaftGroupId::METADATA, ReplicaId(1));
        assert_eq!(
            orphans.lost(RaftGroupId::OFFSETS, ReplicaId(1), true),
            None,
            "a crash came between the two creations"
        );
        orphans.found(RaftGroupId::OFFSETS, ReplicaId(1));
        assert_eq!(orphans.lost(RaftGroupId::METADATA, ReplicaId(1), true), Some(LostState::default()));
        orphans.found(RaftGroupId::OFFSETS, ReplicaId(u64::MAX));
        assert_eq!(
            orphans.lost(RaftGroupId(16), ReplicaId(16), true),
            None,
            "a directory that took over a node id"
        );
    }

    #[test]
    fn frames_without_a_checkpoint_give_the_last_index_term_and_offset() {
        let mut orphans = OrphanFrames::default();
        orphans.frame(&batch(20, 7, 100));
        orphans.frame(&batch(20, 6, 90));
        let lost = LostState { end: Offset(105), index_max: Index(7), term_max: Term(3) };
        assert_eq!(orphans.lost(RaftGroupId(20), ReplicaId(40), false), Some(lost));
        orphans.note_corruption(RaftGroupId(30));
        assert_eq!(orphans.lost(RaftGroupId(30), ReplicaId(40), false), Some(LostState::default()));
        assert_eq!(orphans.lost(RaftGroupId(29), ReplicaId(40), false), None, "there is no evidence of it");
    }
}
