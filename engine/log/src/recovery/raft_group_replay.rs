//! The replay state of one Raft group: its log so far, the entries that are not known to be committed, and
//! the LSN up to which it is proven complete.

use super::references::UnreadableBatch;
use super::replayed_tail::ReplayedTail;
use super::{RecoveredRaftGroup, Replay};
use crate::partition_label::partition_event;
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::{CorruptRange, RaftGroupState};
use crate::recovery_paths;
use flumen_io::IoBackend;
use flumen_model::batch::BatchView;
use flumen_model::{Lsn, Offset, RaftGroupId, Result};
use flumen_replication::{Entry, EntryKind, HardState, Restored, SnapshotPoint};
use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;

/// One Raft group during the second pass.
pub(super) struct RaftGroupReplay<B: IoBackend> {
    pub(super) log: Rc<RaftGroupLog<B>>,
    pub(super) base: Lsn,
    /// The journal file in which its checkpoint starts.
    pub(super) base_file_seq: u64,
    /// The entries after the applied index that are not known to be committed.
    pub(super) pending: VecDeque<Entry>,
    /// The highest commit index seen so far.
    pub(super) commit: u64,
    /// The LSN of the last frame that proves this Raft group's earlier entries complete.
    pub(super) proven: Lsn,
    pub(super) hard_state_proven: Lsn,
    /// This replica is the only voter, so entries are never replaced and every durable entry is committed.
    pub(super) is_sole_voter: bool,
    /// The first unreadable batch whose entry was not replaced.
    pub(super) unread: Option<UnreadableBatch>,
    replayed_tail: ReplayedTail,
}

impl<B: IoBackend> RaftGroupReplay<B> {
    /// Starts from the checkpoint at `base`.
    pub(super) fn new(log: Rc<RaftGroupLog<B>>, base: Lsn, base_file_seq: u64) -> RaftGroupReplay<B> {
        let commit = log.state().start.index.0;
        let is_sole_voter = log.state().start.conf.is_sole_voter(log.state().replica);
        let replayed_tail = ReplayedTail::new(log.state().start.clone());
        RaftGroupReplay {
            replayed_tail,
            log,
            base,
            base_file_seq,
            pending: VecDeque::new(),
            commit,
            proven: base,
            hard_state_proven: base,
            is_sole_voter,
            unread: None,
        }
    }

    /// Restarts the log after a snapshot point, dropping the earlier entries.
    pub(super) fn restart_after(&mut self, lsn: Lsn, point: &SnapshotPoint) {
        self.pending.clear();
        if lsn > self.base {
            self.log.set_point(point);
            self.commit = self.commit.max(point.index.0);
            self.replayed_tail = ReplayedTail::new(point.clone());
        }
    }

    /// Applies a committed entry. Returns the bytes added to the cache.
    pub(super) fn apply(&mut self, entry: &Entry) -> usize {
        self.replayed_tail.add(entry, self.is_sole_voter);
        self.log.apply(entry)
    }

    pub(super) fn last_index(&self) -> u64 {
        self.pending.back().map_or(self.log.state().start.index.0, |entry| entry.index.0)
    }

    /// The offset after the last batch, committed or not.
    pub(super) fn end_offset(&self) -> Offset {
        self.pending.iter().rev().find_map(offsets).map_or(self.log.high_watermark(), |(_, next)| next)
    }

    /// Whether a committed entry can be applied next. If it does not directly follow the applied entries, the
    /// gap is recorded as corruption and the log continues after it.
    ///
    /// Only committed entries are checked. With other voters, a gap before an uncommitted entry is normal:
    /// both entries were replaced, and the older one was freed with its journal file.
    pub(super) fn follows_on(&self, entry: &Entry) -> bool {
        if self.is_sole_voter {
            return true;
        }
        let mut point = self.log.state().start.clone();
        let end = self.log.high_watermark();
        let first = offsets(entry).map_or(end, |(first, _)| first);
        if entry.index == point.index.next() && first >= end {
            return true;
        }
        recovery_paths::record(recovery_paths::GAP);
        self.log.note_gap(CorruptRange { from: end, to: first.max(end) });
        let fits = first >= end;
        point.index.0 = entry.index.0 - u64::from(fits);
        self.log.set_point(&point);
        fits
    }

    /// Applies a sole voter's durable entries, which are committed even if the commit index was not written
    /// yet. A configuration change and all later entries are left to the Raft driver.
    pub(super) fn apply_durable(&mut self, id: RaftGroupId, replay: &mut impl Replay) -> Result<()> {
        let is_sole = self.log.state().start.conf.is_sole_voter(self.log.state().replica);
        while let Some(entry) = self.pending.pop_front_if(|entry| is_sole && entry.kind != EntryKind::Conf) {
            recovery_paths::record(recovery_paths::DURABLE_APPLIED);
            self.apply(&entry);
            if let Some(to) = replay.apply(id, &entry)? {
                self.log.move_log_start(to);
            }
        }
        Ok(())
    }

    /// Discards the uncommitted entries of a corrupt replica that has peers. The replica will be replaced, so
    /// no journal file has to be kept for them.
    pub(super) fn discard_uncommitted(&mut self) {
        let is_left_to_driver = self.pending.iter().any(|entry| entry.kind == EntryKind::Conf);
        if !self.is_sole_voter && !is_left_to_driver {
            self.pending.clear();
            self.log.replaced_from(self.log.state().start.index.0 + 1);
        }
    }

    /// Checks that the uncommitted entries are consecutive and follow the committed ones.
    fn check(&self) -> std::result::Result<(), String> {
        self.restored().check().map_err(|what| what.to_string())?;
        let mut end = self.log.high_watermark();
        for (first, next) in self.pending.iter().filter_map(offsets) {
            if first < end {
                return Err(format!("offset {first} appears twice"));
            }
            end = next;
        }
        Ok(())
    }

    /// Marks the log as corrupt if it is inconsistent, which a disk that silently loses writes can cause.
    /// Recovery never guesses which part is right.
    pub(super) fn check_consistency(&self, journal_dir: &Path) {
        if self.log.corrupt_range().is_none()
            && let Err(what) = self.check()
        {
            let from = self.log.high_watermark();
            self.log.set_corrupt_range(Some(CorruptRange { from, to: from }));
            partition_event!(error, self.log.label(), path = %journal_dir.display(), cause = %what,
                "the log of a Raft group is inconsistent: acknowledged data may be lost, and its partition \
                 is read-only; run `flumen check`");
        }
    }

    /// The Raft driver's initial state, for a log that starts at the applied point.
    pub(super) fn restored(&self) -> Restored {
        let RaftGroupState { hard_state, start: applied, .. } = self.log.state().clone();
        let hard_state = HardState { commit: hard_state.commit.max(applied.index), ..hard_state };
        let mut last = (applied.index, applied.term);
        let applied = applied.index;
        let (start, mut terms) = self.replayed_tail.start();
        for entry in &self.pending {
            if entry.term != last.1 {
                terms.push((entry.index, entry.term));
            }
            last = (entry.index, entry.term);
        }
        let entries = self.pending.iter().cloned().collect();
        Restored { hard_state, applied, start, confs: Vec::new(), entries, terms, last }
    }

    pub(super) fn finish(self) -> RecoveredRaftGroup<B> {
        let restored = self.log.corrupt_range().is_none().then(|| self.restored());
        self.log.set_replayed(self.replayed_tail.into_entries());
        RecoveredRaftGroup { log: self.log, restored }
    }
}

/// The half-open offset range of a batch; `None` for other entries.
fn offsets(entry: &Entry) -> Option<(Offset, Offset)> {
    let batch = (entry.kind == EntryKind::Batch).then(|| BatchView::parse(&entry.data));
    let batch = batch?.expect("a stored batch was validated");
    Some((batch.base_offset(), batch.next_offset()))
}
