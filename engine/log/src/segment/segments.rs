//! The handle of one partition's segments: what is in memory of them and what the engine asks without waiting.
//! An empty one costs a few hundred bytes and has no file. Used on one core behind an `Rc`; no borrow of its inside
//! lives across a wait.

use super::active::ActiveSegment;
use super::ahead::BypassState;
use super::cache::Cache;
use super::files::{FileKind, OpenFiles, path};
use super::gate::Semaphore;
use super::lost::LostRanges;
use super::names::SyncEpoch;
use super::rewrite::RewriteRange;
use super::sealed::SealedSegment;
use super::state::SegmentsState;
use super::terms::Terms;
use crate::RollLimits;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::batch::BatchView;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use flumen_replication::Entry;
use std::cell::{Ref, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;

/// Where a partition's segments lie.
pub struct SegmentsSpec<B: IoBackend> {
    /// The partition's directory; made with the first block that is written.
    pub dir: PathBuf,
    /// The seed of all its checksums, of the directory's id and the group.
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
    /// The largest timestamp of its records; negative without one.
    pub max_timestamp: i64,
    /// The batch, format v2, as it is stored and served.
    pub bytes: Bytes,
}

impl BatchRef {
    /// An entry that is a batch.
    pub(crate) fn of(entry: &Entry) -> BatchRef {
        let (index, term, bytes) = (entry.index.0, entry.term.0, entry.data.clone());
        let batch = BatchView::parse(&bytes).expect("a batch was validated when it was proposed");
        let (base_offset, last_offset) = (batch.base_offset().0, batch.last_offset().0);
        BatchRef { index, term, base_offset, last_offset, max_timestamp: batch.max_timestamp().0, bytes }
    }
}

/// The stored data of one partition.
pub struct Segments<B: IoBackend> {
    pub(super) spec: SegmentsSpec<B>,
    pub(super) owner: u64,
    inner: RefCell<Inner>,
    /// One at a time spreads, syncs, trims or rebuilds.
    pub(super) write_lock: Semaphore,
    /// A run is on its way no more.
    pub(super) bypass_done: Notify,
    /// Records that were missing, on their way into this directory.
    pub(super) staged: RefCell<Option<Rc<Segments<B>>>>,
}

pub(super) struct Inner {
    /// Offsets below are gone.
    pub(super) trimmed_below: u64,
    /// The offset behind the last batch pushed.
    pub(super) end_offset: u64,
    /// The base offset of an active segment that takes no more batches: its file may be gone, or has what was replaced.
    pub(super) closed: Option<u64>,
    /// Records right below these offsets are missing and may still come: a segment begins there.
    pub(super) cuts: Vec<u64>,
    /// Raft index and term of the last batch pushed.
    pub(super) covered: (u64, u32),
    pub(super) terms: Terms,
    pub(super) sealed: Vec<SealedSegment>,
    /// Damaged and given up: reads go on behind it.
    pub(super) lost: LostRanges,
    /// Base offsets of segments that a read found damaged and nobody has looked at since.
    pub(super) suspects: BTreeSet<u64>,
    /// Those whose damaged records are to come from another replica, and where these lie once that is known.
    pub(super) rewrites: BTreeMap<u64, Option<RewriteRange>>,
    /// Shared with readers, who keep what they saw while spreading goes on.
    pub(super) active: Option<Rc<ActiveSegment>>,
    pub(super) cache: Cache,
    pub(super) bypass: BypassState,
    /// What the spreader went by the last time.
    pub(super) roll: Option<RollLimits>,
    /// Bytes that the active segment's file has reserved; none while nobody looked.
    pub(super) allocated: Option<u64>,
    /// Files written since the last sync.
    pub(super) dirty: Vec<(u64, FileKind)>,
    /// Directories with new names since the last sync.
    pub(super) dirty_dirs: Vec<(PathBuf, SyncEpoch)>,
    /// The partition's directory is there and will be there after a crash, or is in `dirty_dirs`.
    pub(super) dir_made: bool,
    /// A flush failed: nobody knows what is on disk.
    pub(super) failed: bool,
    /// The partition is being deleted: nothing is written any more.
    pub(super) retired: bool,
}

impl<B: IoBackend> Segments<B> {
    /// A partition without data.
    pub fn empty(spec: SegmentsSpec<B>) -> Segments<B> {
        Segments::empty_at(spec, Offset(0))
    }

    /// A partition without data whose first batch will not lie below `start`: a replica that begins with a
    /// snapshot. Reads below it are out of range.
    pub fn empty_at(spec: SegmentsSpec<B>, start: Offset) -> Segments<B> {
        let state = SegmentsState {
            trimmed_below: start.0,
            end_offset: start.0,
            covered: (0, 0),
            terms: Terms::default(),
            sealed: Vec::new(),
            lost: LostRanges::default(),
            active: None,
            pending: Vec::new(),
        };
        Segments::restore(spec, &state)
    }

    /// The partition as of a checkpoint. No I/O: what is missing on disk shows when it is read. The state may list files
    /// that are gone: so first comes [`Segments::log_start_moved`], then the batches behind the state's covered index, in
    /// order, through [`Segments::push`], and then [`Segments::trim`].
    pub fn restore(spec: SegmentsSpec<B>, state: &SegmentsState) -> Segments<B> {
        let owner = spec.open_files.new_owner();
        let placed_end = state.active.as_ref().map(|active| active.end_offset());
        let placed_end =
            placed_end.or(state.sealed.last().map(|last| last.end_offset)).unwrap_or(state.trimmed_below);
        let last_evicted =
            state.pending.first().map_or(state.covered.0, |first| first.index.saturating_sub(1));
        let mut cache = Cache::new(placed_end, last_evicted);
        state.pending.iter().for_each(|batch| cache.push(batch.clone()));
        let on_disk =
            !state.sealed.is_empty() || state.active.as_ref().is_some_and(|active| active.flushed_bytes > 0);
        let inner = Inner {
            trimmed_below: state.trimmed_below,
            end_offset: state.end_offset,
            closed: None,
            cuts: Vec::new(),
            covered: state.covered,
            terms: state.terms.clone(),
            sealed: state.sealed.clone(),
            lost: state.lost.clone(),
            suspects: BTreeSet::new(),
            rewrites: BTreeMap::new(),
            active: state.active.clone(),
            cache,
            bypass: BypassState::default(),
            roll: None,
            allocated: None,
            dirty: Vec::new(),
            dirty_dirs: Vec::new(),
            dir_made: on_disk,
            failed: false,
            retired: false,
        };
        let part = RefCell::new(None);
        Segments {
            spec,
            owner,
            inner: RefCell::new(inner),
            write_lock: Semaphore::new(1),
            bypass_done: Notify::new(),
            staged: part,
        }
    }

    pub(super) fn inner(&self) -> Ref<'_, Inner> {
        self.inner.borrow()
    }

    pub(super) fn inner_mut(&self) -> RefMut<'_, Inner> {
        self.inner.borrow_mut()
    }

    pub(super) fn path(&self, base_offset: u64, kind: FileKind) -> PathBuf {
        path(&self.spec.dir, base_offset, kind)
    }

    /// Takes the next committed batch, into memory.
    ///
    /// # Panics
    /// When it lies below the end of what was pushed before: a bug of the caller, who applies in order.
    pub fn push(&self, batch: BatchRef) {
        let inner = &mut *self.inner_mut();
        assert!(batch.base_offset >= inner.end_offset, "batches come in order");
        assert!(batch.last_offset >= batch.base_offset && !batch.bytes.is_empty(), "a batch is not empty");
        inner.end_offset = batch.last_offset + 1;
        inner.covered = (batch.index, batch.term);
        inner.terms.note(batch.index, batch.term);
        inner.bypass.committed(batch.index);
        inner.cache.push(batch);
    }

    /// The log start had come as far as this when the process ended. Where the active segment ends below it,
    /// [`Segments::trim`] may have deleted it since the checkpoint: it was cut somewhere then, and would be cut elsewhere
    /// now, by other limits. Batches that come again must not count on it. Writes and deletes nothing.
    pub fn log_start_moved(&self, to: Offset) {
        let inner = &mut *self.inner_mut();
        let closed =
            inner.active.as_ref().filter(|active| active.flushed_bytes > 0 && active.end_offset() <= to.0);
        inner.closed = closed.map(|active| active.base_offset);
    }

    /// Everything pushed so far, for a checkpoint: what is on disk by its place, the rest inline. Right after a
    /// forced [`Segments::spread`] the rest is less than a block. May be logged once a [`Segments::sync`] that was
    /// called after it has returned.
    pub fn state(&self) -> SegmentsState {
        let inner = self.inner();
        SegmentsState {
            trimmed_below: inner.trimmed_below,
            end_offset: inner.end_offset,
            covered: inner.covered,
            terms: inner.terms.clone(),
            sealed: inner.sealed.clone(),
            lost: inner.lost.clone(),
            active: inner.active.clone(),
            pending: inner.cache.pending().cloned().collect(),
        }
    }

    /// Bytes pushed that are not on disk.
    pub fn unflushed_bytes(&self) -> u64 {
        let inner = self.inner();
        let tail = inner.active.as_ref().map_or(0, |active| active.tail.len() as u64);
        tail + inner.cache.pending_bytes()
    }

    /// Bytes of batches in memory.
    pub fn cached_bytes(&self) -> usize {
        self.inner().cache.bytes()
    }

    /// Drops the oldest batches that are spread from memory until `bytes` are freed; returns the bytes freed.
    pub fn evict(&self, bytes: usize) -> usize {
        self.inner_mut().cache.evict(bytes)
    }

    /// The offset behind the last batch.
    pub fn end_offset(&self) -> Offset {
        let inner = self.inner();
        Offset(inner.end_offset.max(inner.trimmed_below))
    }

    /// The first offset stored; the end offset when nothing is.
    pub fn start_offset(&self) -> Offset {
        let inner = self.inner();
        let sealed = inner.sealed.first().map(|segment| segment.base_offset);
        let active = || inner.active.as_ref().map(|active| active.base_offset);
        let pending = || inner.cache.pending().next().map(|batch| batch.base_offset);
        Offset(sealed.or_else(active).or_else(pending).unwrap_or(inner.end_offset.max(inner.trimmed_below)))
    }

    /// Raft index and term of the last batch pushed; 0 without one.
    pub fn covered(&self) -> (u64, u32) {
        self.inner().covered
    }

    /// The Raft term at an index, where the stored batches tell: at a batch, or between two of one term.
    pub fn term(&self, index: u64) -> Option<u32> {
        self.inner().terms.of(index)
    }

    /// Segments, the active one included.
    pub fn segments(&self) -> usize {
        let inner = self.inner();
        inner.sealed.len() + usize::from(inner.active.is_some())
    }

    /// Bytes of all batches, in memory and on disk.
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

    /// Whole batches from memory, from the one that contains `from` (or the first behind it) up to the exclusive
    /// `end`: at least one when there is one, then as many as stay within `bytes_max`. False, with nothing added,
    /// when they are not all in memory: then [`Segments::read`] has them.
    pub fn cached(&self, from: Offset, end: Offset, bytes_max: usize, out: &mut Vec<Bytes>) -> bool {
        let inner = self.inner();
        let (from, end) = inner.around_lost(from, end);
        if from.0 < inner.trimmed_below || !inner.cache.reaches(from.0) {
            return false;
        }
        inner.cache.read(from, end, bytes_max, out);
        true
    }

    /// Batches in memory from a Raft index on, at most `bytes_max` but at least one. Those before the first of them may be on
    /// disk.
    pub fn cached_from(&self, index: u64, bytes_max: usize) -> Vec<BatchRef> {
        self.inner().cache.since_index(index, bytes_max)
    }

    /// Every batch behind this Raft index is in memory.
    pub fn cached_after(&self) -> u64 {
        self.inner().cache.last_evicted()
    }

    /// The first offset at or behind this one that was not given up.
    #[cfg(test)]
    pub(super) fn skip_lost(&self, offset: Offset) -> Offset {
        Offset(self.inner().lost.skip(offset.0))
    }

    /// Ends all writing, for a partition that is about to be deleted: waits for what is under way; from then on
    /// spreads, syncs and trims do nothing. Then its directory may go.
    pub async fn retire(&self) {
        let part = self.staged.borrow().clone();
        if let Some(part) = part {
            Box::pin(part.retire()).await;
        }
        let _write_lock = self.write_lock.acquire(1).await;
        self.inner_mut().retired = true;
        self.wait_for_bypass_writes().await;
        self.spec.open_files.forget_owner(self.owner);
    }

    pub(super) fn check_failed(&self) -> Result<()> {
        match self.inner().failed || self.spec.open_files.dir_sync_failed.get() {
            false => Ok(()),
            true => Err(Error::new(
                Code::LogFailed,
                format!("a flush in {} failed before; restart the node to recover", self.spec.dir.display()),
            )),
        }
    }
}

impl Inner {
    /// Where a read begins and ends when it leaves out what was given up.
    pub(super) fn around_lost(&self, from: Offset, end: Offset) -> (Offset, Offset) {
        let from = self.lost.skip(from.0);
        (Offset(from), Offset(self.lost.next_from(from).map_or(end.0, |lost| lost.min(end.0))))
    }

    /// Gives a range up. From a segment's start it reaches back to the end of the one before: no batch is between.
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
