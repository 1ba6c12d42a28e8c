//! `Segments`: the handle of one partition's segments, with their in-memory state and the queries that need
//! no I/O. An empty one takes a few hundred bytes and has no file. It is shared on one core through an `Rc`,
//! and no borrow of its state is held across an await.

use crate::PartitionLabel;
use crate::segment::cache::Cache;
use crate::segment::compaction::CompactionState;
use crate::segment::files::{FileKind, OpenFiles, SegmentId, path};
use crate::segment::format::active::ActiveSegment;
use crate::segment::format::lost_ranges::LostRanges;
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::state::SegmentsState;
use crate::segment::format::terms::Terms;
use crate::segment::read::view::SegmentView;
use crate::segment::repair::RepairState;
use crate::segment::retention::RetentionState;
use crate::segment::write::WriterState;
use crate::segment::write::bypass_state::BypassState;
use crate::segment::write::staging::Staging;
use crate::semaphore::Semaphore;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::batch::BatchView;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use flumen_replication::Entry;
use std::cell::{OnceCell, Ref, RefCell, RefMut};
use std::path::PathBuf;
use std::rc::Rc;

/// The location and checksum seed of a partition's segments.
pub struct SegmentsSpec<B: IoBackend> {
    /// The partition's directory, which is created when the first block is written.
    pub dir: PathBuf,
    /// The name of the partition in logs and errors.
    pub label: Rc<PartitionLabel>,
    /// The seed of all checksums, derived from the data directory's id and the Raft group id.
    pub seed: u32,
    /// The shard's open files.
    pub open_files: Rc<OpenFiles<B>>,
}

/// A committed record batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchRef {
    /// Its entry's index in the Raft log.
    pub index: u64,
    /// Its entry's term.
    pub term: u32,
    /// The first record's offset.
    pub base_offset: u64,
    /// The last record's offset.
    pub last_offset: u64,
    /// The largest timestamp of its records; negative if they have none.
    pub max_timestamp: i64,
    /// Its share of the other bytes in the buffer that it keeps in memory.
    pub padding: u32,
    /// The batch, format v2, as it is stored and served.
    pub bytes: Bytes,
}

impl BatchRef {
    /// Creates it from a Raft entry that holds a batch.
    pub(crate) fn of(entry: &Entry) -> BatchRef {
        let index = entry.index.0;
        let term = entry.term.0;
        let bytes = entry.data.clone();
        let batch = BatchView::parse(&bytes).expect("a batch was validated when it was proposed");
        let base_offset = batch.base_offset().0;
        let last_offset = batch.last_offset().0;
        BatchRef {
            index,
            term,
            base_offset,
            last_offset,
            max_timestamp: batch.max_timestamp().0,
            padding: 0,
            bytes,
        }
    }
}

/// The stored data of one partition.
pub struct Segments<B: IoBackend> {
    pub(super) spec: SegmentsSpec<B>,
    pub(super) owner: u64,
    inner: RefCell<Inner>,
    /// Serializes flushes, fsyncs, trims and index rebuilds.
    pub(super) write_lock: Semaphore,
    /// Notified when a bypass write completes.
    pub(super) bypass_done: Notify,
    /// Allocated on first use.
    pub(super) staging: OnceCell<Box<Staging<B>>>,
}

/// The segment list, which all jobs share, and the state of each job. They are in one cell, because a trim or
/// a swap changes several of them at once.
pub(super) struct Inner {
    /// Offsets below this are deleted.
    pub(super) trimmed_below: u64,
    /// The offset after the last pushed batch.
    pub(super) end_offset: u64,
    /// The Raft index and term of the last pushed batch.
    pub(super) covered: (u64, u32),
    pub(super) terms: Terms,
    pub(super) sealed: Vec<SealedSegment>,
    /// The corrupt ranges whose loss was accepted. Reads skip them.
    pub(super) lost: LostRanges,
    /// Shared with readers, which keep their snapshot of it while flushes continue.
    pub(super) active: Option<Rc<ActiveSegment>>,
    pub(super) cache: Cache,
    pub(super) writer: WriterState,
    pub(super) repair: RepairState,
    pub(super) retention: RetentionState,
    pub(super) bypass: BypassState,
    /// Allocated on first use.
    pub(super) compaction: Option<Box<CompactionState>>,
}

impl<B: IoBackend> Segments<B> {
    /// Creates an empty partition.
    pub fn empty(spec: SegmentsSpec<B>) -> Segments<B> {
        Segments::empty_at(spec, Offset(0))
    }

    /// Creates an empty partition that starts at `start`, for a replica that begins with a snapshot. Reads
    /// below `start` are out of range.
    pub fn empty_at(spec: SegmentsSpec<B>, start: Offset) -> Segments<B> {
        let state = SegmentsState {
            trimmed_below: start.0,
            end_offset: start.0,
            covered: (0, 0),
            terms: Terms::default(),
            sealed: Vec::new(),
            horizon: None,
            lost: LostRanges::default(),
            active: None,
            pending: Vec::new(),
        };
        Segments::restore(spec, &state)
    }

    /// Restores a partition from a checkpoint. It does no I/O, so missing files are detected only when they
    /// are read.
    ///
    /// The checkpoint may list files that were deleted since. So the caller must then call
    /// [`Segments::log_start_moved`], [`Segments::push`] for each batch after the covered index, and
    /// [`Retention::trim`](crate::segment::Retention::trim), in that order.
    pub fn restore(spec: SegmentsSpec<B>, state: &SegmentsState) -> Segments<B> {
        let owner = spec.open_files.new_owner();

        // The cache starts with the batches that the checkpoint stored inline. They are in no segment file
        // yet.
        let placed_end = state.active.as_ref().map(|active| active.end_offset());
        let placed_end =
            placed_end.or(state.sealed.last().map(|last| last.end_offset)).unwrap_or(state.trimmed_below);
        let last_evicted =
            state.pending.first().map_or(state.covered.0, |first| first.index.saturating_sub(1));
        let mut cache = Cache::new(placed_end, last_evicted);
        state.pending.iter().for_each(|batch| cache.push(batch.clone()));

        // A segment of less than a block exists only in the checkpoint, so the directory may not exist
        // either.
        let on_disk =
            !state.sealed.is_empty() || state.active.as_ref().is_some_and(|active| active.flushed_bytes > 0);
        let inner = Inner {
            trimmed_below: state.trimmed_below,
            end_offset: state.end_offset,
            covered: state.covered,
            terms: state.terms.clone(),
            sealed: state.sealed.clone(),
            lost: state.lost.clone(),
            active: state.active.clone(),
            cache,
            writer: WriterState::new(on_disk),
            repair: RepairState::default(),
            retention: RetentionState::default(),
            bypass: BypassState::default(),
            compaction: state.horizon.map(|horizon| Box::new(CompactionState::restored(horizon))),
        };

        Segments {
            spec,
            owner,
            inner: RefCell::new(inner),
            write_lock: Semaphore::new(1),
            bypass_done: Notify::new(),
            staging: OnceCell::new(),
        }
    }

    /// The name of the partition in logs and errors.
    pub(crate) fn label(&self) -> &Rc<PartitionLabel> {
        &self.spec.label
    }

    pub(super) fn inner(&self) -> Ref<'_, Inner> {
        self.inner.borrow()
    }

    pub(super) fn inner_mut(&self) -> RefMut<'_, Inner> {
        self.inner.borrow_mut()
    }

    /// The identity of a segment that this handle writes.
    pub(super) fn id(&self, base_offset: u64) -> SegmentId {
        SegmentId { base_offset, generation: self.generation() }
    }

    /// The path of a file that this handle writes.
    pub(super) fn path(&self, base_offset: u64, kind: FileKind) -> PathBuf {
        self.path_of(self.id(base_offset), kind)
    }

    /// The path of a file of any generation.
    pub(super) fn path_of(&self, segment: SegmentId, kind: FileKind) -> PathBuf {
        path(&self.spec.dir, segment, kind)
    }

    /// Whether a segment is still part of the partition, and was neither trimmed nor replaced.
    pub(super) fn is_listed(&self, segment: SegmentId) -> bool {
        let inner = self.inner();
        match inner.sealed.binary_search_by_key(&segment.base_offset, |sealed| sealed.base_offset) {
            Ok(at) => inner.sealed[at].id() == segment,
            Err(_) => inner.active.as_ref().is_some_and(|active| self.id(active.base_offset) == segment),
        }
    }

    /// Appends the next committed batch to the cache.
    ///
    /// # Panics
    /// If it starts below the end of the previous batch. The caller must apply entries in order.
    pub fn push(&self, batch: BatchRef) {
        let inner = &mut *self.inner_mut();
        assert!(batch.base_offset >= inner.end_offset, "batches are pushed in order");
        assert!(batch.last_offset >= batch.base_offset && !batch.bytes.is_empty(), "a batch is not empty");
        inner.end_offset = batch.last_offset + 1;
        inner.covered = (batch.index, batch.term);
        inner.terms.note(batch.index, batch.term);
        inner.bypass.committed(batch.index);
        inner.cache.push(batch);
    }

    /// Tells a restored partition how far the log start offset had advanced before the restart. It does no
    /// I/O.
    ///
    /// If the checkpoint's active segment ends below that offset,
    /// [`Retention::trim`](crate::segment::Retention::trim) may have deleted it since. The roll limits may
    /// have changed too, so it could roll at a different point now. The segment is therefore closed, and
    /// replayed batches go to a new one.
    pub fn log_start_moved(&self, to: Offset) {
        let inner = &mut *self.inner_mut();
        let closed =
            inner.active.as_ref().filter(|active| active.flushed_bytes > 0 && active.end_offset() <= to.0);
        inner.writer.set_closed(closed.map(|active| active.base_offset));
    }

    /// The state for a checkpoint: the metadata of the flushed data, and the unflushed data inline. Right
    /// after a forced [`Writer::flush`](crate::segment::Writer::flush), the inline data is less than a block.
    /// The state may be written to the journal only after a later call of
    /// [`Writer::sync`](crate::segment::Writer::sync) has returned.
    pub fn state(&self) -> SegmentsState {
        let inner = self.inner();
        SegmentsState {
            trimmed_below: inner.trimmed_below,
            end_offset: inner.end_offset,
            covered: inner.covered,
            terms: inner.terms.clone(),
            sealed: inner.sealed.clone(),
            horizon: inner.horizon(),
            lost: inner.lost.clone(),
            active: inner.active.clone(),
            pending: inner.cache.pending().cloned().collect(),
        }
    }

    /// The bytes that were pushed but are not on disk.
    pub fn unflushed_bytes(&self) -> u64 {
        let inner = self.inner();
        let tail = inner.active.as_ref().map_or(0, |active| active.tail.len() as u64);
        tail + inner.cache.pending_bytes()
    }

    /// The bytes that its batches count towards the cache size.
    pub fn cached_bytes(&self) -> usize {
        self.inner().cache.bytes()
    }

    /// Evicts the oldest flushed batches from the cache until `bytes` are freed. Returns the bytes freed.
    pub fn evict(&self, bytes: usize) -> usize {
        self.inner_mut().cache.evict(bytes)
    }

    /// The offset after the last batch.
    pub fn end_offset(&self) -> Offset {
        let inner = self.inner();
        Offset(inner.end_offset.max(inner.trimmed_below))
    }

    /// The first stored offset, or the end offset if nothing is stored.
    pub fn start_offset(&self) -> Offset {
        let inner = self.inner();
        let sealed = inner.sealed.first().map(|segment| segment.base_offset);
        let active = || inner.active.as_ref().map(|active| active.base_offset);
        let pending = || inner.cache.pending().next().map(|batch| batch.base_offset);
        Offset(sealed.or_else(active).or_else(pending).unwrap_or(inner.end_offset.max(inner.trimmed_below)))
    }

    /// The ranges of at least `offsets_min` offsets after `start` that lie between segments or unflushed
    /// batches.
    pub fn gaps(&self, start: Offset, offsets_min: u64) -> Vec<(Offset, Offset)> {
        let inner = self.inner();
        let sealed = inner.sealed.iter().map(|segment| (segment.base_offset, segment.end_offset));
        let active = inner.active.iter().map(|active| (active.base_offset, active.end_offset()));
        let pending = inner.cache.pending().map(|batch| (batch.base_offset, batch.last_offset + 1));
        let mut gaps = Vec::new();
        let mut next = start.0;
        for (base, end) in sealed.chain(active).chain(pending) {
            gaps.extend((base.saturating_sub(next) >= offsets_min).then_some((Offset(next), Offset(base))));
            next = next.max(end);
        }
        gaps
    }

    /// The Raft index and term of the last pushed batch; 0 if there is none.
    pub fn covered(&self) -> (u64, u32) {
        self.inner().covered
    }

    /// The Raft term at an index, if the stored batches determine it: the index is a batch's, or is between
    /// two batches of one term.
    pub fn term(&self, index: u64) -> Option<u32> {
        self.inner().terms.of(index)
    }

    /// The number of segments, including the active one.
    pub fn segments(&self) -> usize {
        let inner = self.inner();
        inner.sealed.len() + usize::from(inner.active.is_some())
    }

    /// The total size of all batches, in memory and on disk.
    pub fn stored_bytes(&self) -> u64 {
        let inner = self.inner();
        let sealed: u64 = inner.sealed.iter().map(|segment| segment.bytes).sum();
        sealed + inner.active.as_ref().map_or(0, |active| active.bytes) + inner.cache.pending_bytes()
    }

    /// The largest timestamp of all batches; `None` when no batch has one.
    pub fn max_timestamp(&self) -> Option<UnixMillis> {
        let inner = self.inner();
        let sealed = inner.sealed.iter().map(|segment| segment.max_timestamp);
        let active = inner.active.iter().map(|active| active.max_timestamp);
        let pending = inner.cache.pending().map(|batch| batch.max_timestamp);
        sealed.chain(active).chain(pending).max().filter(|&max| max >= 0).map(UnixMillis)
    }

    /// Reads complete batches from the cache, from the one that contains `from` (or the next one) up to the
    /// exclusive `end`. It stays within `bytes_max`, but includes the first batch even if it is larger.
    /// Returns false, and adds nothing, on a cache miss: use [`Reader::read`](crate::segment::Reader::read)
    /// then.
    pub fn cached(&self, from: Offset, end: Offset, bytes_max: usize, out: &mut Vec<Bytes>) -> bool {
        let inner = self.inner();
        let (from, end) = inner.around_lost(from, end);
        if from.0 < inner.trimmed_below || !inner.cache.reaches(from.0) {
            return false;
        }
        inner.cache.read(from, end, bytes_max, out);
        true
    }

    /// The cached batches from a Raft index on, within `bytes_max` but at least one. Batches before the first
    /// one returned may be on disk.
    pub fn cached_from(&self, index: u64, bytes_max: usize) -> Vec<BatchRef> {
        self.inner().cache.since_index(index, bytes_max)
    }

    /// Every batch after this Raft index is cached.
    pub fn cached_after(&self) -> u64 {
        self.inner().cache.last_evicted()
    }

    /// The segment that contains the first batch with records at or after an offset.
    pub(super) fn view_at(&self, offset: u64) -> Option<SegmentView> {
        let inner = self.inner();
        let at = inner.sealed.partition_point(|segment| segment.end_offset <= offset);
        let sealed = inner.sealed.get(at).copied().map(SegmentView::Sealed);
        sealed.or_else(|| inner.active.clone().map(SegmentView::Active))
    }

    /// Snapshots of all segments, oldest first.
    pub(super) fn views(&self) -> Vec<SegmentView> {
        let inner = self.inner();
        let sealed = inner.sealed.iter().copied().map(SegmentView::Sealed);
        sealed.chain(inner.active.iter().cloned().map(SegmentView::Active)).collect()
    }

    /// A snapshot of the segment with this base offset.
    pub(super) fn view_of(&self, base_offset: u64) -> Option<SegmentView> {
        self.views().into_iter().find(|view| view.base_offset() == base_offset)
    }

    /// The first offset at or after `offset` whose loss was not accepted in a repair.
    pub fn after_loss(&self, offset: Offset) -> Offset {
        Offset(self.inner().lost.skip(offset.0))
    }

    /// Whether a repair has accepted the loss of a record in a range.
    pub fn has_loss_in(&self, from: Offset, to: Offset) -> bool {
        from < to && self.inner().lost.next_from(from.0).is_some_and(|lost| lost < to.0)
    }

    /// The first offset at or after this one that is not lost.
    #[cfg(test)]
    pub(super) fn skip_lost(&self, offset: Offset) -> Offset {
        Offset(self.inner().lost.skip(offset.0))
    }

    /// Stops all writing before a partition is deleted. It waits for running operations, and turns later
    /// flushes, fsyncs and trims into no-ops. The directory can then be deleted.
    pub async fn retire(&self) {
        if let Some(part) = self.backfill_output() {
            Box::pin(part.retire()).await;
        }
        let _write_lock = self.write_lock.acquire(1).await;
        self.inner_mut().writer.retire();
        if let Some(output) = self.replacement_output() {
            Box::pin(output.retire()).await;
        }
        self.bypass().wait_for_bypass_writes().await;
        self.spec.open_files.forget_owner(self.owner);
    }

    pub(super) fn may_write(&self) -> bool {
        let inner = self.inner();
        !inner.writer.is_retired() && self.check_failed().is_ok()
    }

    pub(super) fn check_failed(&self) -> Result<()> {
        match self.inner().writer.has_failed() || self.spec.open_files.dir_sync_failed.get() {
            false => Ok(()),
            true => Err(Error::new(
                Code::LogFailed,
                format!(
                    "an earlier write or fsync in {} failed; restart the node to recover",
                    self.spec.dir.display()
                ),
            )),
        }
    }
}

impl Inner {
    /// The base offset of the active segment, or of the one that the next flush starts.
    pub(super) fn unsealed_from(&self) -> Option<u64> {
        let pending = || self.cache.pending().next().map(|batch| batch.base_offset);
        self.active.as_ref().map(|active| active.base_offset).or_else(pending)
    }

    /// Narrows the range of a read so that it excludes lost ranges.
    pub(super) fn around_lost(&self, from: Offset, end: Offset) -> (Offset, Offset) {
        let from = self.lost.skip(from.0);
        (Offset(from), Offset(self.lost.next_from(from).map_or(end.0, |lost| lost.min(end.0))))
    }

    /// Adds a lost range. If it starts at a segment's base offset, it is extended back to the end of the
    /// previous segment, since there are no batches in between.
    pub(super) fn accept_loss(&mut self, from: u64, to: u64) {
        let before = self.sealed.iter().take_while(|segment| segment.base_offset < from).last();
        let starts = self.sealed.iter().any(|segment| segment.base_offset == from);
        let gap = if starts { before.map_or(self.trimmed_below, |before| before.end_offset) } else { from };
        self.lost.add(from.min(gap), to);
    }
}

impl<B: IoBackend> Drop for Segments<B> {
    fn drop(&mut self) {
        self.spec.open_files.forget_owner(self.owner);
    }
}
