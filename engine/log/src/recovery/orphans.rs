//! What the journal shows of groups that have no checkpoint left. Most were removed long ago; one that should be here has
//! lost its state, and must never be taken for new. It decides neither: only the metadata know which groups there are.

use crate::journal::Frame;
use flumen_model::{Offset, RaftGroupId};
use flumen_replication::{Index, ReplicaId, Term};
use std::collections::BTreeMap;

/// What is known of a group whose state is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LostState {
    /// Behind the last record that was seen of it; records beyond may have been there too.
    pub end: Offset,
    /// The largest index that was seen of it: a new log must begin behind it.
    pub index_max: Index,
    /// The largest term that was seen of it.
    pub term_max: Term,
}

/// When a replica was born, by its group and id: state groups come first, in their own order; all others in that of the ids.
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

/// Groups without a checkpoint, and how far births had come.
#[derive(Clone, Debug, Default)]
pub struct OrphanFrames {
    without_checkpoint: BTreeMap<RaftGroupId, LostState>,
    /// The newest replica that is here.
    newest: Option<CreationOrder>,
    /// Something is lost, and whose it was cannot be told.
    unknown: bool,
}

impl OrphanFrames {
    /// A replica that is asked for and was not recovered: what is known of it when it was here once, nothing when it is
    /// new. Every placement gives a higher replica id, and **a shard gives birth in the order of replica ids**: one below
    /// the newest was born. A group's own id tells nothing, for an old group may move here. `at_start`: the metadata name
    /// the replica as of the start; then it may have been in what is lost of nobody knows whom.
    ///
    /// Where a group has frames and no state, the replica that is asked for first after a start is taken for theirs.
    /// A member of a cluster voids the frames of what it removes, so that none are left when the group comes back.
    pub fn lost(&self, raft_group: RaftGroupId, replica: ReplicaId, at_start: bool) -> Option<LostState> {
        let created = CreationOrder::new(raft_group, replica);
        let created = || (Some(created) < self.newest || at_start && self.unknown).then(LostState::default);
        self.without_checkpoint.get(&raft_group).copied().or_else(created)
    }

    /// A group with a checkpoint.
    pub(super) fn found(&mut self, raft_group: RaftGroupId, replica: ReplicaId) {
        self.newest = self.newest.max(Some(CreationOrder::new(raft_group, replica)));
    }

    /// A group of which only damage tells.
    pub(super) fn note_corruption(&mut self, raft_group: RaftGroupId) {
        self.without_checkpoint.entry(raft_group).or_default();
    }

    /// Damage that does not tell whose frames it had.
    pub(super) fn lost_unknown(&mut self) {
        self.unknown = true;
    }

    /// A frame of a group without a checkpoint.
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
    fn a_replica_below_the_newest_was_born_and_one_above_is_new_whatever_its_group() {
        let mut orphans = OrphanFrames::default();
        assert_eq!(orphans.lost(RaftGroupId(16), ReplicaId(16), true), None);
        orphans.found(RaftGroupId(18), ReplicaId(30));
        assert_eq!(orphans.lost(RaftGroupId(19), ReplicaId(29), false), Some(LostState::default()));
        assert_eq!(orphans.lost(RaftGroupId(17), ReplicaId(31), true), None, "an old group moves in");
        orphans.lost_unknown();
        let lost = orphans.lost(RaftGroupId(17), ReplicaId(31), true);
        assert_eq!(lost, Some(LostState::default()), "it may have been in what is lost");
        assert_eq!(orphans.lost(RaftGroupId(17), ReplicaId(31), false), None, "it was made since");
    }

    #[test]
    fn state_groups_are_born_first_in_their_own_order_whatever_their_replicas_ids() {
        let mut orphans = OrphanFrames::default();
        orphans.found(RaftGroupId::METADATA, ReplicaId(1));
        assert_eq!(
            orphans.lost(RaftGroupId::POSITIONS, ReplicaId(1), true),
            None,
            "a crash came between the births"
        );
        orphans.found(RaftGroupId::POSITIONS, ReplicaId(1));
        assert_eq!(orphans.lost(RaftGroupId::METADATA, ReplicaId(1), true), Some(LostState::default()));
        orphans.found(RaftGroupId::POSITIONS, ReplicaId(u64::MAX));
        assert_eq!(
            orphans.lost(RaftGroupId(16), ReplicaId(16), true),
            None,
            "a directory that took a number over"
        );
    }

    #[test]
    fn frames_without_a_checkpoint_tell_how_far_the_group_had_come() {
        let mut orphans = OrphanFrames::default();
        orphans.frame(&batch(20, 7, 100));
        orphans.frame(&batch(20, 6, 90));
        let lost = LostState { end: Offset(105), index_max: Index(7), term_max: Term(3) };
        assert_eq!(orphans.lost(RaftGroupId(20), ReplicaId(40), false), Some(lost));
        orphans.note_corruption(RaftGroupId(30));
        assert_eq!(orphans.lost(RaftGroupId(30), ReplicaId(40), false), Some(LostState::default()));
        assert_eq!(orphans.lost(RaftGroupId(29), ReplicaId(40), false), None, "nothing tells of it");
    }
}
