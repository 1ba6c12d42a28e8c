//! Recovery of batches that bypassed the journal, which holds only references to them. The first pass
//! collects the valid references, so that no flush overwrites their blocks. The second pass reads the batches
//! from their segments and then treats them like other entries. An unreadable batch is corruption, unless a
//! later leader replaced its entry.

use super::Replay;
use super::replayer::Replayer;
use crate::journal::{Frame, FrameKind, ScannedFrame};
use crate::raft_group_state::CorruptRange;
use crate::recovery_paths;
use crate::reference::{BatchLocation, Reference};
use crate::segment::SegmentCorruption;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use std::collections::BTreeMap;

/// The Raft index, term and location of a reference.
pub(super) type FoundReference = (u64, u32, BatchLocation);

/// The references that no later frame has replaced, per Raft group and in log order.
#[derive(Default)]
pub(super) struct References(BTreeMap<RaftGroupId, Vec<FoundReference>>);

impl References {
    /// Handles the next entry in the journal, of any kind.
    ///
    /// # Errors
    /// The entry is a reference that this build cannot read.
    pub(super) fn entry(&mut self, frame: &Frame) -> Result<()> {
        if let Some(found) = self.0.get_mut(&frame.raft_group) {
            found.truncate(found.partition_point(|(index, ..)| *index < frame.index));
        }
        if frame.kind == FrameKind::Reference {
            self.0.entry(frame.raft_group).or_default().push((
                frame.index,
                frame.term,
                decode(frame)?.location,
            ));
        }
        Ok(())
    }

    pub(super) fn take(&mut self, raft_group: RaftGroupId) -> Vec<FoundReference> {
        self.0.remove(&raft_group).unwrap_or_default()
    }
}

fn decode(frame: &Frame) -> Result<Reference> {
    Reference::decode(&frame.payload).filter(|_| !frame.raft_group.is_state()).ok_or_else(|| {
        let message = format!(
            "the journal has a batch reference for Raft group {} in a format that this build cannot \
             read; run a newer version of Flumen",
            frame.raft_group
        );
        Error::new(Code::Unsupported, message)
    })
}

/// A reference whose batch is missing or corrupt.
pub(super) struct UnreadableBatch {
    pub(super) index: u64,
    pub(super) corruption: SegmentCorruption,
}

impl<B: IoBackend, R: Replay> Replayer<'_, B, R> {
    /// Replays a frame. For a reference, it first reads the batch from its segment.
    pub(super) async fn read_back(&mut self, ScannedFrame { lsn, mut frame }: ScannedFrame) -> Result<()> {
        // A void or checkpointed reference no longer protects its blocks, which may be overwritten or
        // deleted.
        let is_void = self.resets.get(&frame.raft_group).is_some_and(|reset| reset.voids(lsn, &frame));
        let log = self.raft_groups.get(&frame.raft_group).map(|raft_group| raft_group.log.clone());
        let log = log.filter(|log| !is_void && frame.index > log.state().start.index.0);

        if let Some(segments) = log.as_ref().and_then(|log| log.segments())
            && frame.kind == FrameKind::Reference
        {
            match segments
                .bypass()
                .read_back(&self.backend, &decode(&frame)?, Offset(frame.base_offset))
                .await?
            {
                Ok(batch) => {
                    recovery_paths::record(recovery_paths::READ_BACK);
                    frame.kind = FrameKind::Batch;
                    frame.payload = batch;
                }
                // The frame stays a reference, which leads it to `skip_unreadable` if its entry is still
                // valid.
                Err(corruption) => self.unread = Some(UnreadableBatch { index: frame.index, corruption }),
            }
        }

        self.frame(lsn, &frame)
    }

    /// Handles an entry whose batch is unreadable. A sole voter had committed it, so its log continues after
    /// a gap. With other voters, a later frame may still replace the entry.
    pub(super) fn skip_unreadable(&mut self, frame: &Frame) -> Result<()> {
        recovery_paths::record(recovery_paths::NOT_READ_BACK);
        let unread = self.unread.take().expect("the read was attempted");
        debug_assert_eq!(unread.index, frame.index, "the failed read is that of this entry");
        if self.raft_groups[&frame.raft_group].is_sole_voter {
            self.skip_gap(frame)?;

            // The frame has the batch's offsets, so the gap covers them and they are not assigned again.
            let log = &self.raft_groups[&frame.raft_group].log;
            let from = log.high_watermark();
            let mut point = log.state().start.clone();
            let to = Offset(frame.base_offset).plus(u64::from(frame.last_offset_delta) + 1);
            log.note_gap(CorruptRange { from, to: to.max(from) });
            point.index.0 = frame.index;
            log.set_point(&point);
        }

        // The first unreadable batch is the one to report. An entry that replaces it replaces the later ones
        // too.
        self.raft_groups
            .get_mut(&frame.raft_group)
            .expect("the caller looked it up")
            .unread
            .get_or_insert(unread);
        Ok(())
    }

    /// Marks the Raft groups that still lack a batch after replay as corrupt. It logs nothing, since this is
    /// normal for deleted topics.
    pub(super) fn assess_unreadable(&mut self) -> BTreeMap<RaftGroupId, SegmentCorruption> {
        let mut corruptions = BTreeMap::new();
        for (&id, raft_group) in &mut self.raft_groups {
            let Some(UnreadableBatch { corruption, .. }) = raft_group.unread.take() else { continue };
            if raft_group.log.corrupt_range().is_none() {
                let from = raft_group.log.high_watermark();
                raft_group.log.set_corrupt_range(Some(CorruptRange { from, to: from }));
            }
            corruptions.insert(id, corruption);
        }
        corruptions
    }
}
