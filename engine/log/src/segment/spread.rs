//! Spreading: what is pending in memory becomes whole blocks of the active segment's file, in steps of whole
//! batches; full segments are sealed. After each step the state is whole again. A written block is never written
//! again, and nothing is durable before [`Segments::sync`].

use super::active::{ActiveSegment, IndexWrite};
use super::files::{FileKind, write_failed};
use super::segments::{BatchRef, Inner, Segments};
use super::stream::BatchStream;
use crate::RollLimits;
use flumen_io::local::join2;
use flumen_io::{Access, Buf, Durability, File, IoBackend};
use flumen_model::node::limits::{CHUNK_BYTES, WRITE_GROUP_BYTES_MAX};
use flumen_model::{Code, Result};
use std::io;
use std::path::Path;
use std::rc::Rc;

/// A step takes about this much: large enough for the device, small enough that copying and checksumming it is no
/// long slice.
const STEP_BYTES: usize = WRITE_GROUP_BYTES_MAX / 2;
/// Space is reserved this much ahead, doubling with the file up to the larger number: few extents in a large
/// file, little waste in a small one.
const ALLOCATE_BYTES_MIN: u64 = 1 << 20;
const ALLOCATE_BYTES_MAX: u64 = 32 << 20;

/// What a spread did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushStats {
    /// Bytes written, of batches and index.
    pub bytes: u64,
    /// Segments sealed.
    pub sealed: u64,
}

/// Batches that have got their places in a segment.
struct Step<B> {
    next: ActiveSegment,
    batches: usize,
    /// Bytes of the batches.
    bytes: u64,
    /// Where the whole blocks begin that they fill.
    position: u64,
    /// Those of them that no run has written, and where these go.
    blocks: Vec<(u64, B)>,
}

enum Plan<B> {
    Append(Box<Step<B>>),
    Seal(Rc<ActiveSegment>),
}

/// A file to go on with, or one that is missing or short although a checkpoint says otherwise.
enum OpenOutcome<F> {
    Open(F),
    Broken(String),
}

impl<H: IoBackend> Segments<H> {
    /// Writes what is pending, in whole blocks: all of it with `force`, else only from a chunk on. Waits for its
    /// turn, and until the machine has files for it. What was pushed meanwhile is spread too, unless it never ends. After
    /// an error nothing is lost; a full disk (`DiskFull`) may be tried again, anything else is a failed device.
    pub async fn flush(&self, backend: &H, force: bool, roll: RollLimits) -> Result<FlushStats> {
        if !force && self.unflushed_bytes() < CHUNK_BYTES as u64 {
            return Ok(FlushStats::default());
        }
        let _write_lock = self.write_lock.acquire(1).await;
        self.check_failed()?;
        let mut done = FlushStats::default();
        if self.inner().retired {
            return Ok(done);
        }
        self.inner_mut().roll = Some(roll);
        let mut left = self.inner().cache.pending_bytes() + WRITE_GROUP_BYTES_MAX as u64;
        let mut ahead = None;
        while left > 0 {
            match ahead.take().or_else(|| self.plan(backend, roll)) {
                None => break,
                Some(Plan::Seal(active)) => self.seal(backend, active, &mut done).await?,
                Some(Plan::Append(step)) => {
                    left = left.saturating_sub(step.bytes);
                    ahead = self.append(backend, *step, roll, &mut done).await?;
                }
            }
        }
        Ok(done)
    }

    /// The next step: a run of pending batches into the active segment, or its end.
    fn plan(&self, backend: &H, roll: RollLimits) -> Option<Plan<H::Buf>> {
        let inner = self.inner();
        let first = inner.cache.pending().next()?;
        let next = match &inner.active {
            Some(active) if !inner.takes(active, first, roll) || inner.closed == Some(active.base_offset) => {
                return Some(Plan::Seal(active.clone()));
            }
            Some(active) => ActiveSegment::clone(active),
            None => ActiveSegment::begin(self.spec.seed, first),
        };
        drop(inner);
        self.step(backend, next, 0, roll).map(Plan::Append)
    }

    /// Places the pending batches behind the first `skip` in a segment, as many as make a step, and puts their
    /// blocks together. None when there are none, or the segment takes no more.
    fn step(
        &self,
        backend: &H,
        mut next: ActiveSegment,
        skip: usize,
        roll: RollLimits,
    ) -> Option<Box<Step<H::Buf>>> {
        let inner = self.inner();
        let mut stream: BatchStream = [next.tail.clone()].into_iter().collect();
        let (mut batches, mut bytes, mut written) = (0, 0, Vec::new());
        for batch in inner.cache.pending().skip(skip) {
            let fits = bytes == 0 || bytes + batch.bytes.len() <= STEP_BYTES;
            if !fits || !inner.takes(&next, batch, roll) {
                break;
            }
            written.extend(inner.bypass.written(batch, next.next_location(batch)));
            next.place(batch);
            (batches, bytes) = (batches + 1, bytes + batch.bytes.len());
            stream.push(batch.bytes.clone());
        }
        if bytes == 0 {
            return None;
        }
        let (position, end) = (next.flushed_bytes, next.flushed_bytes + next.whole_blocks() as u64);
        let mut blocks = Vec::new();
        for there in written.into_iter().chain(std::iter::once(end..end)) {
            if next.flushed_bytes < there.start {
                let (at, buf) = (next.flushed_bytes, stream.fill(backend, there.start - next.flushed_bytes));
                next.take(self.spec.seed, buf.bytes());
                blocks.push((at, buf));
            }
            stream.consume(there.end - there.start, |part| next.take(self.spec.seed, part));
        }
        next.take_tail(stream.rest());
        Some(Box::new(Step { next, batches, bytes: bytes as u64, position, blocks }))
    }

    /// Writes a step. Returns the one behind it, put together meanwhile, when there is enough for a full one.
    async fn append(
        &self,
        backend: &H,
        step: Step<H::Buf>,
        roll: RollLimits,
        done: &mut FlushStats,
    ) -> Result<Option<Plan<H::Buf>>> {
        let Step { mut next, batches, bytes, position, blocks } = step;
        if next.flushed_bytes == position {
            self.publish(next, batches);
            return Ok(None);
        }
        let base_offset = next.base_offset;
        let file = match self.writer(backend, base_offset, position).await? {
            OpenOutcome::Open(file) => file,
            OpenOutcome::Broken(what) => {
                return self.seal_corrupt_active(backend, &what, done).await.map(|()| None);
            }
        };
        self.allocate(backend, &file, base_offset, next.flushed_bytes, roll.segment_bytes).await?;
        if std::mem::take(&mut self.inner_mut().bypass.is_wanted) {
            self.prepare_for_bypass(backend, &file, &next, roll).await?;
        }
        // The index goes first: when it does not fit on the disk, no block of data was written in vain.
        if let Some(write) = next.take_index_blocks(self.spec.seed) {
            done.bytes += write.blocks.len() as u64;
            if let OpenOutcome::Broken(what) = self.write_index(backend, base_offset, write).await? {
                return self.seal_corrupt_active(backend, &what, done).await.map(|()| None);
            }
        }
        done.bytes += blocks.iter().map(|(_, buf)| buf.bytes().len() as u64).sum::<u64>();
        let write = async {
            for (at, buf) in blocks {
                self.write(&file, buf, at, base_offset, FileKind::Log).await?;
            }
            Ok(())
        };
        let ahead = async {
            // First the write must be on its way to the device.
            backend.yield_now().await;
            let is_enough = self.inner().cache.pending_bytes() >= bytes + STEP_BYTES as u64;
            if is_enough { self.step(backend, next.clone(), batches, roll) } else { None }
        };
        let (written, ahead): (Result<()>, _) = join2(write, ahead).await;
        written?;
        self.publish(next, batches);
        Ok(ahead.map(Plan::Append))
    }

    /// Reserves room in front of the active segment's end, about as much as the partition has and is about to get, and lets runs in.
    async fn prepare_for_bypass(
        &self,
        backend: &H,
        file: &H::File,
        active: &ActiveSegment,
        roll: RollLimits,
    ) -> Result<()> {
        let open: u64 = self.inner().bypass.uncommitted.iter().map(|batch| batch.bytes.len() as u64).sum();
        let lead = (self.stored_bytes() + 2 * open).min(ALLOCATE_BYTES_MAX);
        let end = (active.flushed_bytes + lead).min(roll.segment_bytes).next_multiple_of(CHUNK_BYTES as u64);
        match self.allocate(backend, file, active.base_offset, end, roll.segment_bytes).await {
            Err(error) if error.code != Code::DiskFull => Err(error),
            _ => self.open_for_bypass(backend, active.base_offset).await,
        }
    }

    fn publish(&self, next: ActiveSegment, batches: usize) {
        let inner = &mut *self.inner_mut();
        inner.active = Some(Rc::new(next));
        inner.cache.placed(batches);
    }

    /// The active segment's file is not what the checkpoint says: it is sealed as it is, so that what comes next
    /// is not harmed. Reading its damaged part fails, and `check` reports it.
    async fn seal_corrupt_active(&self, backend: &H, what: &str, done: &mut FlushStats) -> Result<()> {
        let active = self.inner().active.clone().expect("a segment without blocks on disk is never broken");
        tracing::error!(what, "stored records are damaged; new ones go to a new segment");
        self.seal(backend, active, done).await
    }

    /// Ends the active segment before it is full. The caller has the turn.
    pub(super) async fn seal_active(&self, backend: &H) -> Result<()> {
        let active = self.inner().active.clone();
        match active {
            Some(active) => self.seal(backend, active, &mut FlushStats::default()).await,
            None => Ok(()),
        }
    }

    /// Ends the active segment.
    async fn seal(&self, backend: &H, active: Rc<ActiveSegment>, done: &mut FlushStats) -> Result<()> {
        let base_offset = active.base_offset;
        // A run may share its first block with the segment's end.
        self.inner_mut().closed = Some(base_offset);
        self.wait_for_bypass_writes().await;
        self.spec.open_files.close(self.owner, base_offset, FileKind::Durable);
        let seal = ActiveSegment::clone(&active).seal(self.spec.seed);
        let file = match self.writer(backend, base_offset, active.flushed_bytes).await? {
            OpenOutcome::Open(file) => file,
            OpenOutcome::Broken(_) => {
                self.inner_mut().allocated = Some(active.flushed_bytes);
                self.create(backend, base_offset, FileKind::Log).await?
            }
        };
        if seal.block.is_some() {
            self.allocate(backend, &file, base_offset, seal.segment.file_bytes(), 0).await?;
        }
        done.bytes += seal.index.blocks.len() as u64;
        let index_end = seal.index.position + seal.index.blocks.len() as u64;
        match self.write_index(backend, base_offset, seal.index).await? {
            OpenOutcome::Open(index) => {
                self.cut(backend, &index, base_offset, FileKind::Index, index_end).await?
            }
            // Without an index file a reader makes it anew from the batches.
            OpenOutcome::Broken(what) => tracing::error!(what, "the index of a segment is gone"),
        }
        if let Some(block) = seal.block {
            let mut buf = backend.buf_unzeroed(block.len());
            buf.bytes_mut().copy_from_slice(&block);
            self.write(&file, buf, seal.position, base_offset, FileKind::Log).await?;
            done.bytes += block.len() as u64;
        }
        let kept = self.inner().bypass.kept_bytes(base_offset).unwrap_or(0);
        self.cut(backend, &file, base_offset, FileKind::Log, seal.segment.file_bytes().max(kept)).await?;
        done.sealed += 1;
        let inner = &mut *self.inner_mut();
        inner.sealed.push(seal.segment);
        inner.active = None;
        inner.allocated = None;
        Ok(())
    }

    /// The active segment's file, of which `spread` bytes are written.
    async fn writer(
        &self,
        backend: &H,
        base_offset: u64,
        flushed_bytes: u64,
    ) -> Result<OpenOutcome<H::File>> {
        let file = match self.spec.open_files.get(self.owner, base_offset, FileKind::Log) {
            Some(file) => file,
            None if flushed_bytes == 0 => self.create(backend, base_offset, FileKind::Log).await?,
            None => match self.open_existing(backend, base_offset, FileKind::Log).await? {
                OpenOutcome::Open(file) => file,
                broken => return Ok(broken),
            },
        };
        if self.inner().allocated.is_none() {
            let path = self.path(base_offset, FileKind::Log);
            let size = file.size().map_err(|error| write_failed(&path, "read the size of", &error))?;
            if size < flushed_bytes {
                return Ok(OpenOutcome::Broken(format!(
                    "{} ends at byte {size}, not {flushed_bytes}",
                    path.display()
                )));
            }
            self.inner_mut().allocated = Some(size);
        }
        Ok(OpenOutcome::Open(file))
    }

    async fn open_existing(
        &self,
        backend: &H,
        base_offset: u64,
        kind: FileKind,
    ) -> Result<OpenOutcome<H::File>> {
        let path = self.path(base_offset, kind);
        match self.open(backend, &path, FileKind::WRITE_EXISTING).await {
            Ok(file) => {
                self.spec.open_files.put(self.owner, base_offset, kind, file.clone());
                Ok(OpenOutcome::Open(file))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok(OpenOutcome::Broken(format!("{} is missing", path.display())))
            }
            Err(error) => Err(write_failed(&path, "open", &error)),
        }
    }

    async fn open(&self, backend: &H, path: &Path, access: Access) -> io::Result<H::File> {
        self.spec.open_files.with_descriptor(backend, || backend.open(path, access)).await
    }

    /// Opens a file that need not be there. A leftover of a crash is written over: nothing of it was
    /// checkpointed.
    async fn create(&self, backend: &H, base_offset: u64, kind: FileKind) -> Result<H::File> {
        self.make_dir(backend).await?;
        // Not in the place of a file that was begun: it may be open for runs.
        if kind == FileKind::Log && self.inner().allocated.is_none() {
            self.reuse_recycled_file(backend, base_offset).await;
        }
        let path = self.path(base_offset, kind);
        let opened = match self.open(backend, &path, Access::WRITE).await {
            // The topic was deleted, and a crash came before this group was told: its directory is in the trash.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.inner_mut().dir_made = false;
                self.make_dir(backend).await?;
                self.open(backend, &path, Access::WRITE).await
            }
            opened => opened,
        };
        let file = opened.map_err(|error| write_failed(&path, "create", &error))?;
        self.spec.open_files.put(self.owner, base_offset, kind, file.clone());
        self.note_dirty_dir(&self.spec.dir);
        Ok(file)
    }

    /// Makes the partition's directory. It and those above it may be there and not durable: made before a crash that
    /// came before their sync, or by another partition that has yet to sync them. So all names from the shard's
    /// directory down (`t/<topic>/<partition>`) are synced once in any case.
    async fn make_dir(&self, backend: &H) -> Result<()> {
        if self.inner().dir_made {
            return Ok(());
        }
        let (dir, files) = (&self.spec.dir, &self.spec.open_files);
        let mut to_sync: Vec<&Path> = dir.ancestors().skip(1).take(3).collect();
        for missing in dir.ancestors().take_while(|ancestor| !ancestor.as_os_str().is_empty()) {
            match files.with_descriptor(backend, || backend.path_kind(missing)).await {
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::NotFound => to_sync.extend(missing.parent()),
                Err(error) => return Err(write_failed(missing, "look at", &error)),
            }
        }
        let made = files.with_descriptor(backend, || backend.create_dir_all(dir)).await;
        made.map_err(|error| write_failed(dir, "create", &error))?;
        to_sync.iter().for_each(|dir| self.note_dirty_dir(dir));
        self.inner_mut().dir_made = true;
        Ok(())
    }

    async fn allocate(
        &self,
        backend: &H,
        file: &H::File,
        base_offset: u64,
        end: u64,
        segment_bytes: u64,
    ) -> Result<()> {
        let allocated = self.inner().allocated.expect("known since the file was opened");
        if end <= allocated {
            return Ok(());
        }
        let ahead = allocated.clamp(ALLOCATE_BYTES_MIN, ALLOCATE_BYTES_MAX);
        // Where a segment has no bound, records are fetched for it, and nothing else will follow.
        let bound = segment_bytes.checked_next_multiple_of(CHUNK_BYTES as u64).unwrap_or(end);
        let wanted = (allocated + ahead).min(bound).max(end);
        let path = || self.path(base_offset, FileKind::Log);
        let reserve = || file.allocate(allocated, wanted - allocated);
        let result = self.spec.open_files.with_descriptor(backend, reserve).await;
        result.map_err(|error| write_failed(&path(), "reserve space in", &error))?;
        self.inner_mut().allocated = Some(wanted);
        Ok(())
    }

    async fn write_index(
        &self,
        backend: &H,
        base_offset: u64,
        write: IndexWrite,
    ) -> Result<OpenOutcome<H::File>> {
        let file = match self.spec.open_files.get(self.owner, base_offset, FileKind::Index) {
            Some(file) => file,
            None if write.position == 0 => self.create(backend, base_offset, FileKind::Index).await?,
            None => match self.open_existing(backend, base_offset, FileKind::Index).await? {
                OpenOutcome::Open(file) => file,
                broken => return Ok(broken),
            },
        };
        let mut buf = backend.buf_unzeroed(write.blocks.len());
        buf.bytes_mut().copy_from_slice(&write.blocks);
        self.write(&file, buf, write.position, base_offset, FileKind::Index).await?;
        Ok(OpenOutcome::Open(file))
    }

    pub(super) async fn write(
        &self,
        file: &H::File,
        buf: H::Buf,
        at: u64,
        base_offset: u64,
        kind: FileKind,
    ) -> Result<()> {
        let (result, _) = file.write_at(buf, at, Durability::Volatile).await;
        let dirty = &mut self.inner_mut().dirty;
        if !dirty.contains(&(base_offset, kind)) {
            dirty.push((base_offset, kind));
        }
        result.map_err(|error| write_failed(&self.path(base_offset, kind), "write to", &error))
    }

    /// Gives back what was reserved beyond the end, and what a crash left there.
    async fn cut(
        &self,
        backend: &H,
        file: &H::File,
        base_offset: u64,
        kind: FileKind,
        len: u64,
    ) -> Result<()> {
        // A host may take a descriptor for it.
        let result = self.spec.open_files.with_descriptor(backend, || file.truncate(len)).await;
        result.map_err(|error| write_failed(&self.path(base_offset, kind), "cut", &error))
    }
}

impl Inner {
    pub(super) fn takes(&self, active: &ActiveSegment, batch: &BatchRef, roll: RollLimits) -> bool {
        let is_between = |cut: &u64| active.base_offset < *cut && *cut <= batch.base_offset;
        let is_barred =
            || self.cuts.iter().any(is_between) || self.bypass.is_taken(batch, active.next_location(batch));
        active.takes(batch, roll.segment_bytes, roll.segment_ms) && (active.batches == 0 || !is_barred())
    }
}
