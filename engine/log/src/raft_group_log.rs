//! The log of one Raft group on its shard: its live state, its segments, and the journal files that it still
//! needs. It is confined to one core, and no `RefCell` borrow is held across an await. It does no I/O itself.

use crate::PartitionLabel;
use crate::raft_group_state::{CorruptRange, RaftGroupState};
use crate::ranges::without;
use crate::segment::{BatchRef, Segments};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Offset, RaftGroupId};
use flumen_replication::{Conf, Entry, EntryKind, HardState, SnapshotPoint, Term, TermIds};
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;

/// The highest Raft index that a Raft group has in one journal file.
#[derive(Clone, Copy, Debug)]
struct Span {
    file_seq: u64,
    index_max: u64,
}

/// The log of one Raft group.
pub struct RaftGroupLog<B: IoBackend> {
    raft_group: RaftGroupId,
    /// Shared with the segments.
    label: Rc<PartitionLabel>,
    state: RefCell<RaftGroupState>,
    segments: Option<Segments<B>>,
    /// The journal files with frames of this Raft group that no checkpoint covers yet, oldest first.
    spans: RefCell<Vec<Span>>,
    /// The journal file in which the newest durable checkpoint starts, and the index that it covers.
    checkpoint: Cell<Option<(u64, u64)>>,
    /// The journal file with the first part of a checkpoint whose last part is not durable yet.
    parts_from: Cell<Option<u64>>,
    pub(crate) flush_queued: Cell<bool>,
    /// False for a follower without consumers, which gets less of the cache.
    pub is_read: Cell<bool>,
    /// It has committed entries that a later leader lacks.
    pub has_diverged: Cell<bool>,
    /// The approximate journal bytes of the last checkpoint written since startup.
    pub(crate) checkpoint_bytes: Cell<usize>,
    /// The number of checkpoints queued since startup. It wraps around.
    pub(crate) checkpoints_queued: Cell<u32>,
    removed: Cell<bool>,
    incarnation: Cell<u32>,
    /// The entries other than batches that recovery has applied.
    replayed: RefCell<Vec<Entry>>,
}

impl<B: IoBackend> RaftGroupLog<B> {
    pub(crate) fn new(
        raft_group: RaftGroupId,
        state: RaftGroupState,
        segments: Option<Segments<B>>,
    ) -> RaftGroupLog<B> {
        // The next flush must already end its segment before a hole, or the backfill would not fit in.
        if let Some(segments) = &segments {
            segments.writer().set_missing(&state.holes);
        }

        let label = match &segments {
            Some(segments) => segments.label().clone(),
            None => Rc::new(PartitionLabel::new(raft_group, state.topic, state.partition)),
        };

        RaftGroupLog {
            raft_group,
            label,
            state: RefCell::new(state),
            segments,
            spans: RefCell::new(Vec::new()),
            checkpoint: Cell::new(None),
            parts_from: Cell::new(None),
            flush_queued: Cell::new(false),
            is_read: Cell::new(true),
            has_diverged: Cell::new(false),
            checkpoint_bytes: Cell::new(0),
            checkpoints_queued: Cell::new(0),
            removed: Cell::new(false),
            incarnation: Cell::new(0),
            replayed: RefCell::default(),
        }
    }

    /// The id of the Raft group.
    pub fn raft_group(&self) -> RaftGroupId {
        self.raft_group
    }

    /// Sets the topic name that this partition's logs and errors use instead of the topic id. Later calls do
    /// nothing.
    pub fn set_topic_name(&self, name: &str) {
        self.label.set_topic_name(name);
    }

    /// The name of the partition in logs and errors.
    pub fn label(&self) -> &PartitionLabel {
        &self.label
    }

    /// The live state. Its `start` is the last applied entry; `segments` and `machine` are as of the last
    /// restart.
    pub fn state(&self) -> Ref<'_, RaftGroupState> {
        self.state.borrow()
    }

    /// The stored batches; `None` for an internal Raft group.
    pub fn segments(&self) -> Option<&Segments<B>> {
        self.segments.as_ref()
    }

    /// The high watermark: the offset after the last committed record.
    pub fn high_watermark(&self) -> Offset {
        self.state.borrow().next_offset
    }

    /// The log start offset.
    pub fn log_start(&self) -> Offset {
        self.state.borrow().log_start
    }

    /// The corruption that makes this replica read-only, if any.
    pub fn corrupt_range(&self) -> Option<CorruptRange> {
        self.state.borrow().corrupt_range
    }

    /// Records corruption, or clears it after the loss was accepted. Durable with the next checkpoint.
    pub fn set_corrupt_range(&self, corrupt: Option<CorruptRange>) {
        self.state.borrow_mut().corrupt_range = corrupt;
    }

    /// Records that stored records from `from` on cannot be served. Returns false if that was already known.
    /// Durable with the next checkpoint.
    pub fn note_corruption(&self, from: Offset) -> bool {
        let mut state = self.state.borrow_mut();
        let corrupt = match state.corrupt_range {
            Some(known) if known.from <= from => return false,
            // If no intact records were known after the corruption, the range stays empty.
            Some(known) if known.to > known.from => CorruptRange { from, to: known.to },
            _ => CorruptRange { from, to: from },
        };
        state.corrupt_range = Some(corrupt);
        true
    }

    /// Records that a sole replica may have lost the tail of its log. The term step keeps the lost offsets
    /// from being assigned again.
    pub(crate) fn note_lost_tail(&self) {
        let mut state = self.state.borrow_mut();
        state.hard_state.term =
            Term(state.hard_state.term.max(state.start.term).0.saturating_add(Term::LOSS_STEP));
    }

    /// Accepts the loss of the corrupt records, so that the log continues after them. Durable with the next
    /// checkpoint.
    pub fn accept_loss(&self) {
        let mut state = self.state.borrow_mut();
        if let Some(corrupt) = state.corrupt_range.take() {
            state.next_offset = state.next_offset.max(corrupt.to);
            state.hard_state.commit = state.start.index;
            state.hard_state.term = state.hard_state.term.max(state.start.term);
        }
    }

    /// Advances the log start offset for a committed entry. Must be called in log order with
    /// [`RaftGroupLog::apply`].
    pub fn move_log_start(&self, to: Offset) {
        let mut state = self.state.borrow_mut();
        let holes = state.holes.len();
        state.move_log_start(to);
        if let Some(segments) = self.segments.as_ref().filter(|_| state.holes.len() < holes) {
            segments.writer().set_missing(&state.holes);
        }
    }

    /// The ranges of committed records that this replica still has to backfill, in order.
    pub fn missing(&self) -> Vec<(Offset, Offset)> {
        self.state.borrow().holes.clone()
    }

    /// Whether this replica has all records that a leader must serve: none is waiting for a backfill or a
    /// rewrite.
    pub fn is_complete(&self) -> bool {
        !self.has_holes()
            && !self.segments.as_ref().is_some_and(|segments| segments.repairer().needs_rewrite())
    }

    /// Whether some records still have to be backfilled.
    pub fn has_holes(&self) -> bool {
        !self.state.borrow().holes.is_empty()
    }

    /// Records that the first missing range was backfilled into the segments up to `to`.
    pub(crate) fn note_backfilled(&self, to: Offset) {
        let mut state = self.state.borrow_mut();
        state.note_backfilled(to);
        self.segments.iter().for_each(|segments| segments.writer().set_missing(&state.holes));
    }

    /// Records that the segments now have all records of a range, which may extend the log of a backup.
    pub(crate) fn note_replaced(&self, from: Offset, to: Offset) {
        let mut state = self.state.borrow_mut();
        state.holes = without(&state.holes, (from, to));
        state.next_offset = state.next_offset.max(to);
        self.segments.iter().for_each(|segments| segments.writer().set_missing(&state.holes));
    }

    /// Takes the entries other than batches that recovery replayed, so that they can be sent to lagging
    /// followers.
    pub fn take_replayed(&self) -> Vec<Entry> {
        self.replayed.take()
    }

    pub(crate) fn set_replayed(&self, entries: Vec<Entry>) {
        *self.replayed.borrow_mut() = entries;
    }

    /// Applies the next committed entry: advances the applied index, and pushes a batch into the segments'
    /// cache. Returns the bytes added to the cache.
    pub fn apply(&self, entry: &Entry) -> usize {
        self.apply_relocated(entry, |_| {})
    }

    /// Like [`RaftGroupLog::apply`]. `relocate` chooses the memory in which a batch is cached.
    pub(crate) fn apply_relocated(&self, entry: &Entry, relocate: impl FnOnce(&mut BatchRef)) -> usize {
        let mut state = self.state.borrow_mut();
        assert!(entry.index > state.start.index, "entries are applied once and in order");

        // A checkpoint stores this state, and its commit index must not be below its applied index.
        state.start.index = entry.index;
        state.start.term = entry.term;
        state.hard_state.commit = state.hard_state.commit.max(entry.index);

        if entry.kind != EntryKind::Batch {
            entry.term_id().inspect(|id| state.term_ids.push(entry.index, *id));
            return 0;
        }

        let segments = self.segments.as_ref().expect("only partitions have batches");
        let mut batch = BatchRef::of(entry);
        relocate(&mut batch);

        // Offsets may have gaps, so the next one follows from the batch and not from a count.
        let first = Offset(batch.base_offset);
        debug_assert!(first >= state.next_offset, "offsets never decrease");
        state.note_epoch(entry.term, first);
        state.next_offset = Offset(batch.last_offset + 1);

        let cost = batch.cache_cost();
        segments.push(batch);
        cost
    }

    /// Sets the Raft configuration that the last applied entry established.
    pub fn set_conf(&self, conf: Conf) {
        self.state.borrow_mut().start.conf = conf;
    }

    /// Sets the applied point.
    pub(crate) fn set_point(&self, point: &SnapshotPoint) {
        let mut state = self.state.borrow_mut();
        if point.index != state.start.index {
            // The skipped entries may have had a newer id.
            state.term_ids = TermIds::default();
        }
        state.start = point.clone();
    }

    /// Replaces the state with that of an installed snapshot. Stored records are kept.
    pub(crate) fn reset_to(&self, state: RaftGroupState) {
        if let Some(segments) = &self.segments {
            segments.writer().set_missing(&state.holes);
            segments.bypass().replace_from(self.state().start.index.0 + 1);
        }
        *self.state.borrow_mut() = state;
        self.forget_machine();
        self.next_incarnation();
    }

    /// Starts a new incarnation after the Raft group's earlier frames were invalidated. A checkpoint that
    /// started before this must not be completed.
    pub(crate) fn next_incarnation(&self) {
        self.incarnation.set(self.incarnation.get() + 1);
    }

    /// The number of times that the log was reset. A checkpoint from an earlier incarnation must not be
    /// written.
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

    /// Frees the state machine snapshot that was loaded at the last restart.
    pub(crate) fn forget_machine(&self) {
        self.state.borrow_mut().machine = Bytes::new();
    }

    /// Forgets which journal files it needs, because it continues in an empty journal.
    pub(crate) fn forget_journal(&self) {
        self.spans.take();
        self.checkpoint.take();
        self.parts_from.take();
    }

    /// Records that a journal file holds frames of this Raft group. Returns true the first time for each
    /// file.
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

    /// Records that the entries from `index` on were replaced, so that no journal file is kept for them.
    pub(crate) fn replaced_from(&self, index: u64) {
        let below = index.saturating_sub(1);
        self.spans.borrow_mut().iter_mut().for_each(|span| span.index_max = span.index_max.min(below));
    }

    /// Records that a checkpoint part other than the last is durable in a journal file.
    pub(crate) fn part_durable(&self, file_seq: u64) {
        self.parts_from.set(self.parts_from.get().or(Some(file_seq)));
    }

    /// Records that the last part of a checkpoint covering `index` is durable in a journal file. The
    /// checkpoint depends on the file of its first part.
    pub(crate) fn checkpointed(&self, file_seq: u64, index: u64) {
        let file_seq = self.parts_from.take().unwrap_or(file_seq);
        self.checkpoint.set(Some((file_seq, index)));
        self.spans.borrow_mut().retain(|span| span.file_seq >= file_seq || span.index_max > index);
        self.segments.iter().for_each(|segments| segments.bypass().checkpointed(index));
    }

    /// The index that the newest durable checkpoint covers.
    pub(crate) fn checkpoint_index(&self) -> u64 {
        self.checkpoint.get().map_or(0, |(_, index)| index)
    }

    /// Whether the oldest journal file still holds data of this Raft group that no later checkpoint covers.
    pub(crate) fn needs(&self, file_seq: u64) -> bool {
        if self.removed.get() {
            return false;
        }
        let Some((checkpoint_file, index)) = self.checkpoint.get() else { return true };
        checkpoint_file <= file_seq
            || self.spans.borrow().iter().any(|span| span.file_seq <= file_seq && span.index_max > index)
    }

    /// Whether all entries of this Raft group in journal files up to `file_seq` are applied, so that a
    /// checkpoint taken now would free that file.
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
mod tests;
