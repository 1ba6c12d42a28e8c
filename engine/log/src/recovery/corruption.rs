//! The assessment of journal corruption after replay: which Raft groups may have lost acknowledged data.

use super::Replay;
use super::raft_group_replay::RaftGroupReplay;
use super::replayer::Replayer;
use crate::journal::{AffectedRaftGroups, DirectoryEntry, FrameKind, JournalCorruption};
use crate::partition_label::partition_event;
use crate::raft_group_state::CorruptRange;
use crate::recovery_paths;
use flumen_io::IoBackend;
use flumen_model::RaftGroupId;
use std::collections::BTreeSet;

impl<B: IoBackend, R: Replay> Replayer<'_, B, R> {
    /// Marks the Raft groups that the corrupt ranges may affect. A Raft group is unaffected if its checkpoint
    /// is after the corruption, or if its later entries and hard state continue without a gap. With other
    /// voters, later entries prove nothing about earlier ones, since the corrupt frames may have replaced
    /// them.
    pub(super) fn assess_corruption(&mut self, corruption: &[JournalCorruption]) {
        let mut lost_tails = BTreeSet::new();
        for one in corruption {
            match &one.owners {
                AffectedRaftGroups::Known(owners) => {
                    recovery_paths::record(recovery_paths::OWNERS_KNOWN);
                    for owner in owners {
                        self.assess_known(one, owner, &mut lost_tails);
                    }
                }
                // The write's directory is lost too, so any Raft group may have had frames there, even one
                // that recovery has never seen.
                AffectedRaftGroups::Unknown => {
                    recovery_paths::record(recovery_paths::OWNERS_UNKNOWN);
                    self.orphans.lost_unknown();
                    for (id, raft_group) in &self.raft_groups {
                        if raft_group.base < one.to
                            && (raft_group.proven < one.to || !raft_group.is_sole_voter)
                        {
                            Self::mark_corrupt(raft_group, one);
                            lost_tails.insert(*id);
                        }
                    }
                }
            }
        }

        // No other replica knows which offsets a sole voter had assigned. The set gives it one term step,
        // however many ranges affect it.
        let partitions = lost_tails.iter().filter(|id| !id.is_state()).map(|id| &self.raft_groups[id]);
        partitions
            .filter(|raft_group| raft_group.is_sole_voter)
            .for_each(|raft_group| raft_group.log.note_lost_tail());
    }

    fn assess_known(
        &mut self,
        corruption: &JournalCorruption,
        owner: &DirectoryEntry,
        lost_tails: &mut BTreeSet<RaftGroupId>,
    ) {
        let id = owner.raft_group;
        let had = |kind: FrameKind| owner.kinds & kind.bit() != 0;
        let Some(raft_group) = self.raft_groups.get(&id) else {
            recovery_paths::record(recovery_paths::STATE_LOST);
            // The topic and partition were in the lost checkpoint, so only the metadata can tell them.
            tracing::error!(group = id.0, file = %corruption.file.display(), cause = corruption.what,
                "journal corruption destroyed the whole state of a Raft group; run `flumen check`");
            self.orphans.note_corruption(id);
            return;
        };
        let vote_lost = had(FrameKind::HardState)
            && raft_group.hard_state_proven < corruption.from
            && raft_group.base < corruption.from;
        let entries_lost = match raft_group.is_sole_voter {
            true => raft_group.last_index() < owner.last_index,
            false => owner.last_index > 0,
        };
        if raft_group.base < corruption.to && (entries_lost || vote_lost || had(FrameKind::Reset)) {
            if vote_lost {
                recovery_paths::record(recovery_paths::VOTE_LOST);
            }
            Self::mark_corrupt(raft_group, corruption);
            lost_tails.extend(entries_lost.then_some(id));
        } else {
            recovery_paths::record(recovery_paths::CORRUPTION_SUPERSEDED);
        }
    }

    fn mark_corrupt(raft_group: &RaftGroupReplay<B>, corruption: &JournalCorruption) {
        if raft_group.log.corrupt_range().is_none() {
            let from = raft_group.log.high_watermark();
            raft_group.log.set_corrupt_range(Some(CorruptRange { from, to: from }));
        }
        partition_event!(error, raft_group.log.label(),
            file = %corruption.file.display(), position = corruption.position, cause = corruption.what,
            "journal corruption affects a Raft group: acknowledged data may be lost, and its partition is \
             read-only; run `flumen check`");
    }
}
