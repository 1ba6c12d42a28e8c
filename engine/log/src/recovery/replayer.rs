//! The second recovery pass. It replays the frames after each Raft group's checkpoint, in journal order.
//! Committed entries go to the segments and the state machines, and the others are handed to Raft.

use super::checkpoints::{BaseCheckpoint, Reset, restore_segments};
use super::raft_group_replay::RaftGroupReplay;
use super::references::UnreadableBatch;
use super::{OrphanFrames, Replay};
use crate::frames;
use crate::journal::{FileSpan, Frame, FrameKind, JournalCorruption, ScanVisitor, ScannedFrame};
use crate::partition_label::partition_event;
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::{CorruptRange, RaftGroupState};
use crate::recovery_paths;
use crate::segment::OpenFiles;
use crate::shard_log::{RollLimits, ShardLogSpec};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Lsn, Offset, RaftGroupId, Result};
use flumen_replication::{Entry, EntryKind};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The visitor of the second pass.
pub(super) struct Replayer<'a, B: IoBackend, R: Replay> {
    pub(super) backend: B,
    spec: ShardLogSpec,
    pub(super) raft_groups: BTreeMap<RaftGroupId, RaftGroupReplay<B>>,
    pub(super) resets: BTreeMap<RaftGroupId, Reset>,
    pub(super) by_file: BTreeMap<u64, Vec<RaftGroupId>>,
    pub(super) orphans: OrphanFrames,
    unflushed: Vec<Rc<RaftGroupLog<B>>>,
    /// The frames of a write that contains references, held until their batches can be read asynchronously.
    waiting: Vec<ScannedFrame>,
    /// The reason why the batch of the current reference is unreadable.
    pub(super) unread: Option<UnreadableBatch>,
    cached_bytes: usize,
    file_seq: u64,
    error: Option<Error>,
    replay: &'a mut R,
}

impl<B: IoBackend, R: Replay> ScanVisitor for Replayer<'_, B, R> {
    fn on_file(&mut self, span: FileSpan) {
        self.file_seq = span.seq;
    }

    fn on_write(&mut self, _: Lsn, frames: &[ScannedFrame]) {
        if frames.iter().any(|scanned| scanned.frame.kind == FrameKind::Reference) {
            return self.waiting.extend_from_slice(frames);
        }
        for scanned in frames {
            if self.error.is_none() {
                self.error = self.frame(scanned.lsn, &scanned.frame).err();
            }
        }
    }

    fn on_corruption(&mut self, _: &JournalCorruption) {}

    async fn after_write(&mut self) -> Result<()> {
        if let Some(error) = self.error.take() {
            return Err(super::failed_in(&self.spec, error));
        }
        for scanned in std::mem::take(&mut self.waiting) {
            self.read_back(scanned).await?;
            self.flush_if_over_budget().await?;
        }
        self.flush_if_over_budget().await
    }
}

impl<'a, B: IoBackend, R: Replay> Replayer<'a, B, R> {
    pub(super) fn new(
        backend: B,
        spec: ShardLogSpec,
        open_files: &Rc<OpenFiles<B>>,
        (bases, resets): (BTreeMap<RaftGroupId, BaseCheckpoint>, BTreeMap<RaftGroupId, Reset>),
        replay: &'a mut R,
    ) -> Result<Self> {
        let mut raft_groups = BTreeMap::new();
        let mut orphans = OrphanFrames::default();
        for (id, base) in bases {
            let state = RaftGroupState::decode(base.state, id)?;
            orphans.found(id, state.replica);
            replay.restore(id, &state)?;

            let segments = match id.is_state() {
                true => None,
                false => Some(restore_segments(&spec, open_files, id, &state, base.log_start)?),
            };

            // Replay may flush. So the references are registered before it starts, or a flush could overwrite
            // blocks that it has yet to read. The checkpoint has ended those up to its index.
            for (index, term, location) in
                base.references.into_iter().filter(|(index, ..)| *index > state.start.index.0)
            {
                segments
                    .iter()
                    .for_each(|segments| segments.bypass().restore_reference(index, term, location));
            }

            let log = Rc::new(RaftGroupLog::new(id, state, segments));
            raft_groups.insert(id, RaftGroupReplay::new(log, base.lsn, base.file_seq));
        }

        let by_file = BTreeMap::new();
        Ok(Replayer {
            backend,
            spec,
            raft_groups,
            resets,
            by_file,
            orphans,
            unflushed: Vec::new(),
            waiting: Vec::new(),
            unread: None,
            cached_bytes: 0,
            file_seq: 0,
            error: None,
            replay,
        })
    }

    pub(super) fn frame(&mut self, lsn: Lsn, frame: &Frame) -> Result<()> {
        let file_seq = self.file_seq;
        if matches!(frame.kind, FrameKind::Directory | FrameKind::Mark) {
            return Ok(());
        }
        if self.resets.get(&frame.raft_group).is_some_and(|reset| reset.voids(lsn, frame)) {
            recovery_paths::record(recovery_paths::VOID);
            return Ok(());
        }
        let Some(raft_group) = self.raft_groups.get_mut(&frame.raft_group) else {
            // The Raft group has no checkpoint, not even its initial one: it was removed long ago, or its
            // state is lost.
            recovery_paths::record(recovery_paths::NO_CHECKPOINT);
            self.orphans.frame(frame);
            return Ok(());
        };

        let is_entry = frame.kind.is_entry();
        if is_entry && was_truncated(raft_group, lsn, frame) {
            return Ok(());
        }

        // With other voters, an entry replaces all from its index on. Those no longer pin a journal file, and
        // an unreadable batch among them is no loss.
        if is_entry && !raft_group.is_sole_voter {
            raft_group.log.replaced_from(frame.index);
            raft_group.unread.take_if(|unread| unread.index >= frame.index);
        }

        if raft_group.log.touched(file_seq, if is_entry { frame.index } else { 0 }) {
            self.by_file.entry(file_seq).or_default().push(frame.raft_group);
        }

        match frame.kind {
            FrameKind::Checkpoint if lsn == raft_group.base => {
                let covered = raft_group.log.state().start.index.0.min(frame.index);
                raft_group.log.checkpointed(raft_group.base_file_seq, covered);
                raft_group.commit = raft_group.commit.max(raft_group.log.state().hard_state.commit.0);
            }
            // The checkpoint has a newer term and vote than any frame before it. A commit index stays true
            // wherever it is.
            FrameKind::HardState => {
                if lsn > raft_group.base {
                    raft_group.log.set_hard_state(frames::to_hard_state(frame));
                    raft_group.hard_state_proven = lsn;
                }
                raft_group.commit = raft_group.commit.max(frame.index);
            }
            FrameKind::Point => raft_group.restart_after(lsn, &frames::to_point(frame)?),
            _ if is_entry => self.entry(lsn, frame)?,
            _ => {}
        }
        self.apply_committed(frame.raft_group)
    }

    fn entry(&mut self, lsn: Lsn, frame: &Frame) -> Result<()> {
        let raft_group = self.raft_groups.get_mut(&frame.raft_group).expect("the caller looked it up");
        if frame.index <= raft_group.log.state().start.index.0 {
            if lsn > raft_group.base {
                raft_group.proven = lsn;
            }
            if !raft_group.is_sole_voter {
                // This entry replaced all later ones, and the checkpoint covers it.
                raft_group.pending.clear();
            }
            return Ok(());
        }
        // A new leader's entry replaces the suffix from its index on.
        while raft_group.pending.back().is_some_and(|last| last.index.0 >= frame.index) {
            recovery_paths::record(recovery_paths::REPLACED_SUFFIX);
            raft_group.pending.pop_back();
        }
        // A disk that silently lost writes can leave two conflicting histories. The earlier one wins.
        let is_conflicting = raft_group.is_sole_voter
            && frame.kind.has_offsets()
            && Offset(frame.base_offset) < raft_group.end_offset();
        if is_conflicting || (raft_group.is_sole_voter && frame.index > raft_group.last_index() + 1) {
            self.skip_gap(frame)?;
        }
        let raft_group = self.raft_groups.get_mut(&frame.raft_group).expect("the caller looked it up");
        if is_conflicting {
            // This entry will never be applied.
            raft_group.log.replaced_from(frame.index);
            return Ok(());
        }
        if frame.kind == FrameKind::Reference {
            return self.skip_unreadable(frame);
        }
        raft_group.proven = raft_group.proven.max(lsn);
        let mut entry = frames::to_entry(frame).expect("the caller checked the kind");
        // Copied, so that a small batch does not pin the scan's large read buffer.
        entry.data = Bytes::copy_from_slice(&entry.data);
        raft_group.is_sole_voter &= entry.kind != EntryKind::Conf;
        raft_group.pending.push_back(entry);
        Ok(())
    }

    /// Handles a sole voter's entry that follows a gap or conflicts with earlier entries. The intact records
    /// before the gap are served. Those after it are kept until an operator accepts the loss.
    pub(super) fn skip_gap(&mut self, frame: &Frame) -> Result<()> {
        recovery_paths::record(recovery_paths::GAP);
        let raft_group = self.raft_groups.get_mut(&frame.raft_group).expect("the caller looked it up");
        raft_group.commit = raft_group.commit.max(raft_group.last_index());
        self.apply_committed(frame.raft_group)?;
        let raft_group = self.raft_groups.get_mut(&frame.raft_group).expect("the caller looked it up");
        let from = raft_group.log.high_watermark();
        let to = if frame.kind.has_offsets() { Offset(frame.base_offset) } else { from };
        raft_group.log.note_gap(CorruptRange { from, to: to.max(from) });
        let mut point = raft_group.log.state().start.clone();
        point.index.0 = frame.index - 1;
        raft_group.log.set_point(&point);
        Ok(())
    }

    fn apply_committed(&mut self, id: RaftGroupId) -> Result<()> {
        let raft_group = self.raft_groups.get_mut(&id).expect("the caller looked it up");
        // A configuration change and all later entries are left to the Raft driver, which alone can apply it.
        let can_apply = |entry: &Entry, commit: u64| entry.index.0 <= commit && entry.kind != EntryKind::Conf;
        while raft_group.pending.front().is_some_and(|entry| can_apply(entry, raft_group.commit)) {
            let entry = raft_group.pending.pop_front().expect("the front was just checked");
            if !raft_group.follows_on(&entry) {
                continue;
            }
            let bytes = raft_group.apply(&entry);
            if let Some(to) = self.replay.apply(id, &entry)? {
                raft_group.log.move_log_start(to);
            }
            self.cached_bytes += bytes;
            if bytes > 0 && !raft_group.log.flush_queued.replace(true) {
                self.unflushed.push(raft_group.log.clone());
            }
        }
        Ok(())
    }

    /// Flushes replayed batches to segments and evicts them once they exceed the cache size, so that recovery
    /// needs no more memory than normal operation.
    async fn flush_if_over_budget(&mut self) -> Result<()> {
        if self.cached_bytes <= self.spec.limits.cache_bytes {
            return Ok(());
        }
        recovery_paths::record(recovery_paths::FLUSHED_DURING_REPLAY);
        let roll = RollLimits { segment_bytes: self.spec.limits.segment_bytes, segment_ms: u64::MAX };
        self.cached_bytes = 0;
        for log in self.unflushed.drain(..) {
            log.flush_queued.set(false);
            let segments = log.segments().expect("only partitions are queued");
            match segments.writer().flush(&self.backend, true, roll).await {
                Ok(_) => {}
                // A full disk must not prevent startup: fetches and deletions still work, and the journal
                // still has the batches.
                Err(error) if error.code == Code::DiskFull => {
                    partition_event!(error, log.label(), %error,
                        "failed to flush a Raft group's recovered records to segments: the disk is full; \
                         they stay in the journal")
                }
                Err(error) => return Err(log.label().annotate(error)),
            }
            segments.evict(usize::MAX);
            self.cached_bytes += segments.cached_bytes();
        }
        Ok(())
    }
}

/// Whether a sole voter's entry was truncated while it still had peers: the entry is from an older term, and
/// precedes a checkpoint that does not cover it.
fn was_truncated<B: IoBackend>(raft_group: &RaftGroupReplay<B>, lsn: Lsn, entry: &Frame) -> bool {
    if !raft_group.is_sole_voter || lsn >= raft_group.base {
        return false;
    }
    let start = &raft_group.log.state().start;
    entry.index > start.index.0 && entry.term < start.term.0
}
