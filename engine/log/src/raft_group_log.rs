//! One group on its shard: its live state, its segments and which journal files still hold what only the journal
//! has. Lives on one core; a borrow never crosses a wait. It writes nothing by itself.

use crate::raft_group_state::{CorruptRange, RaftGroupState};
use crate::segment::{BatchRef, Segments};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Offset, RaftGroupId};
use flumen_replication::{Conf, Entry, EntryKind, HardState, SnapshotPoint, Term};
use std::cell::{Cell, Ref, RefCell};

/// The largest Raft index that a group has in one journal file.
#[derive(Clone, Copy, Debug)]
struct Span {
    file_seq: u64,
    index_max: u64,
}

/// One group's log.
pub struct RaftGroupLog<B: IoBackend> {
    raft_group: RaftGroupId,
    state: RefCell<RaftGroupState>,
    segments: Option<Segments<B>>,
    /// Journal files with frames of this group that no checkpoint covers yet, oldest first.
    spans: RefCell<Vec<Span>>,
    /// The file where the newest durable checkpoint begins, and the index it covers.
    checkpoint: Cell<Option<(u64, u64)>>,
    /// The file of the first part of a checkpoint whose last is not durable yet.
    parts_from: Cell<Option<u64>>,
    pub(crate) flush_queued: Cell<bool>,
    /// About what its last checkpoint since the start took of the journal.
    pub(crate) checkpoint_bytes: Cell<usize>,
    removed: Cell<bool>,
    incarnation: Cell<u32>,
    /// Entries without records that recovery has applied.
    replayed: RefCell<Vec<Entry>>,
}

impl<B: IoBackend> RaftGroupLog<B> {
    pub(crate) fn new(
        raft_group: RaftGroupId,
        state: RaftGroupState,
        segments: Option<Segments<B>>,
    ) -> RaftGroupLog<B> {
        if let Some(segments) = &segments {
            segments.set_missing(&state.holes);
        }
        RaftGroupLog {
            raft_group,
            state: RefCell::new(state),
            segments,
            spans: RefCell::new(Vec::new()),
            checkpoint: Cell::new(None),
            parts_from: Cell::new(None),
            flush_queued: Cell::new(false),
            checkpoint_bytes: Cell::new(0),
            removed: Cell::new(false),
            incarnation: Cell::new(0),
            replayed: RefCell::default(),
        }
    }

    /// The group's id.
    pub fn raft_group(&self) -> RaftGroupId {
        self.raft_group
    }

    /// The live state; its `start` is the applied point, and `segments` and `machine` are as of the last restart.
    pub fn state(&self) -> Ref<'_, RaftGroupState> {
        self.state.borrow()
    }

    /// The stored batches; `None` for state groups.
    pub fn segments(&self) -> Option<&Segments<B>> {
        self.segments.as_ref()
    }

    /// Records from here on are not committed yet.
    pub fn high_watermark(&self) -> Offset {
        self.state.borrow().next_offset
    }

    /// Records below are deleted.
    pub fn log_start(&self) -> Offset {
        self.state.borrow().log_start
    }

    /// The damage that keeps this group read-only.
    pub fn corrupt_range(&self) -> Option<CorruptRange> {
        self.state.borrow().corrupt_range
    }

    /// Notes damage, or that its loss was accepted. Durable with the next checkpoint.
    pub fn set_corrupt_range(&self, corrupt: Option<CorruptRange>) {
        self.state.borrow_mut().corrupt_range = corrupt;
    }

    /// Notes that stored records from an offset on cannot be served; true when that is news. Durable with the next
    /// checkpoint.
    pub fn note_corruption(&self, from: Offset) -> bool {
        let mut state = self.state.borrow_mut();
        let corrupt = match state.corrupt_range {
            Some(known) if known.from <= from => return false,
            // Where nothing is known behind the damage, that stays so.
            Some(known) if known.to > known.from => CorruptRange { from, to: known.to },
            _ => CorruptRange { from, to: from },
        };
        state.corrupt_range = Some(corrupt);
        true
    }

    /// Notes that the log of a sole replica may have been longer. The term step keeps its lost offsets from being assigned again.
    pub(crate) fn note_lost_tail(&self) {
        let mut state = self.state.borrow_mut();
        state.hard_state.term =
            Term(state.hard_state.term.max(state.start.term).0.saturating_add(Term::LOSS_STEP));
    }

    /// Accepts that damaged records are lost: the log goes on behind them. Durable with the next checkpoint.
    pub fn accept_loss(&self) {
        let mut state = self.state.borrow_mut();
        if let Some(corrupt) = state.corrupt_range.take() {
            state.next_offset = state.next_offset.max(corrupt.to);
            state.hard_state.commit = state.start.index;
            state.hard_state.term = state.hard_state.term.max(state.start.term);
        }
    }

    /// Moves the log start, as a committed entry said: in order with [`GroupLog::apply`].
    pub fn move_log_start(&self, to: Offset) {
        let mut state = self.state.borrow_mut();
        let holes = state.holes.len();
        state.move_log_start(to);
        if let Some(segments) = self.segments.as_ref().filter(|_| state.holes.len() < holes) {
            segments.set_missing(&state.holes);
        }
    }

    /// What is missing of its records, in order: committed ones that others have.
    pub fn missing(&self) -> Vec<(Offset, Offset)> {
        self.state.borrow().holes.clone()
    }

    /// Whether it has all records that it would have to serve, and none of them is damaged where others have it.
    pub fn is_complete(&self) -> bool {
        !self.has_holes() && !self.segments.as_ref().is_some_and(Segments::needs_rewrite)
    }

    /// Whether some of its records were never here.
    pub fn has_holes(&self) -> bool {
        !self.state.borrow().holes.is_empty()
    }

    /// Notes that the first missing records have come to the segments, up to an offset.
    pub(crate) fn note_backfilled(&self, to: Offset) {
        let mut state = self.state.borrow_mut();
        state.note_backfilled(to);
        self.segments.iter().for_each(|segments| segments.set_missing(&state.holes));
    }

    /// The entries without records that a start has applied again, once: for replicas that lag.
    pub fn take_replayed(&self) -> Vec<Entry> {
        self.replayed.take()
    }

    pub(crate) fn set_replayed(&self, entries: Vec<Entry>) {
        *self.replayed.borrow_mut() = entries;
    }

    /// Takes a committed entry, in order: a batch goes to the segments' memory, every entry moves the applied
    /// point. Returns the bytes that the cache gained.
    pub fn apply(&self, entry: &Entry) -> usize {
        let mut state = self.state.borrow_mut();
        assert!(entry.index > state.start.index, "entries are applied once and in order");
        state.start.index = entry.index;
        state.start.term = entry.term;
        if entry.kind != EntryKind::Batch {
            return 0;
        }
        let segments = self.segments.as_ref().expect("only data groups take batches");
        let batch = BatchRef::of(entry);
        let first = Offset(batch.base_offset);
        debug_assert!(first >= state.next_offset, "offsets never run back");
        state.note_epoch(entry.term, first);
        state.next_offset = Offset(batch.last_offset + 1);
        segments.push(batch);
        entry.data.len()
    }

    /// Notes the configuration that the last applied entry put in force.
    pub fn set_conf(&self, conf: Conf) {
        self.state.borrow_mut().start.conf = conf;
    }

    /// Restarts from a snapshot point.
    pub(crate) fn set_point(&self, point: &SnapshotPoint) {
        self.state.borrow_mut().start = point.clone();
    }

    /// The log begins anew with this state. Stored records stay as they are.
    pub(crate) fn reset_to(&self, state: RaftGroupState) {
        if let Some(segments) = &self.segments {
            segments.set_missing(&state.holes);
            segments.replace_from(self.state().start.index.0 + 1);
        }
        *self.state.borrow_mut() = state;
        self.forget_machine();
        self.next_incarnation();
    }

    /// What the journal has of the group is void: a checkpoint that was begun before must not be ended.
    pub(crate) fn next_incarnation(&self) {
        self.incarnation.set(self.incarnation.get() + 1);
    }

    /// How often the log began anew: a checkpoint of an earlier life must not be written any more.
    pub(crate) fn incarnation(&self) -> u32 {
        self.incarnation.get()
    }

    pub(crate) fn set_state(&self, state: RaftGroupState) {
        *self.state.borrow_mut() = state;
    }

    pub(crate) fn set_hard_state(&self, hard_state: HardState) {
        self.state.borrow_mut().hard_state = hard_state;
    }

    pub(crate) fn note_gap(&self, corrupt: CorruptRange) {
        let mut state = self.state.borrow_mut();
        let from = state.corrupt_range.map_or(corrupt.from, |old| old.from.min(corrupt.from));
        state.corrupt_range = Some(CorruptRange { from, to: corrupt.to });
    }

    /// Lets go of the state machine's bytes as of the last restart.
    pub(crate) fn forget_machine(&self) {
        self.state.borrow_mut().machine = Bytes::new();
    }

    /// Notes that a journal file took frames of this group; true when it is the first time for that file.
    pub(crate) fn touched(&self, file_seq: u64, index_max: u64) -> bool {
        let mut spans = self.spans.borrow_mut();
        match spans.last_mut() {
            Some(last) if last.file_seq == file_seq => {
                last.index_max = last.index_max.max(index_max);
                false
            }
            _ => {
                spans.push(Span { file_seq, index_max });
                true
            }
        }
    }

    /// Entries from this index on are replaced: no journal file is needed for them any more.
    pub(crate) fn replaced_from(&self, index: u64) {
        let below = index.saturating_sub(1);
        self.spans.borrow_mut().iter_mut().for_each(|span| span.index_max = span.index_max.min(below));
    }

    /// Notes that a part of a checkpoint, not its last, is durable in a journal file.
    pub(crate) fn part_durable(&self, file_seq: u64) {
        self.parts_from.set(self.parts_from.get().or(Some(file_seq)));
    }

    /// Notes that a checkpoint covering `index` is durable: its last part, in a journal file. It lives as long as the
    /// file of its first part.
    pub(crate) fn checkpointed(&self, file_seq: u64, index: u64) {
        let file_seq = self.parts_from.take().unwrap_or(file_seq);
        self.checkpoint.set(Some((file_seq, index)));
        self.spans.borrow_mut().retain(|span| span.file_seq >= file_seq || span.index_max > index);
        self.segments.iter().for_each(|segments| segments.checkpointed(index));
    }

    /// The index that the newest durable checkpoint covers.
    pub(crate) fn checkpoint_index(&self) -> u64 {
        self.checkpoint.get().map_or(0, |(_, index)| index)
    }

    /// Whether a journal file, the oldest, still holds what only the journal has.
    pub(crate) fn needs(&self, file_seq: u64) -> bool {
        if self.removed.get() {
            return false;
        }
        let Some((checkpoint_file, index)) = self.checkpoint.get() else { return true };
        checkpoint_file <= file_seq
            || self.spans.borrow().iter().any(|span| span.file_seq <= file_seq && span.index_max > index)
    }

    /// Whether all that the journal has of this group, up to and including a file, is applied: a checkpoint of now then
    /// frees the file.
    pub(crate) fn has_applied(&self, file_seq: u64) -> bool {
        let applied = self.state.borrow().start.index.0;
        self.spans.borrow().iter().all(|span| span.file_seq > file_seq || span.index_max <= applied)
    }

    pub(crate) fn remove(&self) {
        self.removed.set(true);
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed.get()
    }
}

#[cfg(test)]
#[path = "raft_group_log_tests.rs"]
mod tests;
