//! Journal bypass on the segment side: large batches are written to their final location before they are
//! committed. This needs an active segment with a durable directory entry and allocated space; otherwise
//! batches go through the journal. The segment flusher later places and checksums these batches as usual, and
//! skips the write.

use crate::read_retry;
use crate::reference::{BatchLocation, Reference};
use crate::segment::files::{FileKind, write_failed};
use crate::segment::format::active::ActiveSegment;
use crate::segment::repair::verify::SegmentCorruption;
use crate::segment::segments::{BatchRef, Inner, Segments};
use crate::segment::write::batch_stream::BatchStream;
use crate::segment::write::bypass_state::ReferencedBatch;
use crate::segment::write::sync::sync_failed;
use bytes::Bytes;
use flumen_io::{Access, Buf, Durability, File, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Code, Error, Offset, Result};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::slice::Chunks;
use std::time::Duration;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// Batches that have their locations, to be written with [`BypassWriter::write_bypass`].
pub(crate) struct BypassWrite<B: IoBackend> {
    file: B::File,
    blocks: Range<u64>,
    stream: BatchStream,
    /// The Raft index and location of each batch that a frame will reference.
    pub(crate) locations: Vec<(u64, BatchLocation)>,
    /// The size of its slices, between which other writes reach the device.
    pub(crate) slice_bytes: Option<usize>,
    /// The pause between two slices.
    pub(crate) slice_pause: Duration,
}

impl<B: IoBackend> BypassWrite<B> {
    pub(crate) fn bytes(&self) -> usize {
        (self.blocks.end - self.blocks.start) as usize
    }
}

fn block_of(position: u64) -> u64 {
    position - position % BLOCK
}

/// Writes large batches to the active segment before they are committed, and tracks the references to them.
pub struct BypassWriter<'a, B: IoBackend> {
    segments: &'a Segments<B>,
}

impl<B: IoBackend> Copy for BypassWriter<'_, B> {}

impl<B: IoBackend> Clone for BypassWriter<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B: IoBackend> Segments<B> {
    /// The journal bypass of this partition.
    pub fn bypass(&self) -> BypassWriter<'_, B> {
        BypassWriter { segments: self }
    }
}

impl<B: IoBackend> BypassWriter<'_, B> {
    /// Handles the replacement of the log from `index` on. If that replaces batches in the active segment's
    /// file, the segment is closed.
    pub(crate) fn replace_from(self, index: u64) {
        let inner = &mut *self.segments.inner_mut();
        let active = inner.active.as_ref().map(|active| active.base_offset);
        if inner.bypass.replace_from(index, active) {
            inner.writer.closed = active;
        }
    }

    /// Whether all new batches, including small ones, must be passed to [`BypassWriter::track_uncommitted`].
    pub(crate) fn is_tracking_uncommitted(self) -> bool {
        !self.segments.inner().bypass.uncommitted.is_empty()
    }

    /// Records uncommitted batches, in log order.
    pub(crate) fn track_uncommitted(self, batches: impl Iterator<Item = BatchRef>) {
        let ahead = &mut self.segments.inner_mut().bypass;
        batches.for_each(|batch| ahead.track_uncommitted(batch));
    }

    /// Plans a bypass write for the tracked batches from `from_index` on that have at least `bytes_min`
    /// bytes. `None` if their locations cannot be determined yet.
    pub(crate) fn plan_bypass(self, from_index: u64, bytes_min: usize) -> Option<BypassWrite<B>> {
        let inner = &mut *self.segments.inner_mut();

        // Even if this plan fails, the next flush then allocates space and opens the file for later ones.
        inner.bypass.is_wanted = true;

        let active = inner.active.clone().filter(|active| inner.writer.closed != Some(active.base_offset))?;
        let file = self.segments.spec.open_files.get(
            self.segments.owner,
            self.segments.id(active.base_offset),
            FileKind::Durable,
        )?;

        // A bypass write never extends the file, so it stays within the space that a flush has allocated.
        let referenced = inner.planned_references(&active, from_index, bytes_min)?;
        let blocks = referenced.first()?.written.start..referenced.last()?.written.end;
        if inner.writer.retired || blocks.end > inner.writer.allocated? {
            return None;
        }

        // The first block may begin with earlier batches that are not flushed yet, and must have their bytes.
        debug_assert!(blocks.start >= active.flushed_bytes, "a flushed block is never rewritten");
        let batches = inner.cache.pending().chain(&inner.bypass.uncommitted).map(|batch| batch.bytes.clone());
        let mut stream: BatchStream = std::iter::once(active.tail.clone()).chain(batches).collect();
        stream.consume(blocks.start - active.flushed_bytes, |_| {});

        // The blocks are reserved before the write starts, so that no flush or seal overwrites them
        // meanwhile.
        let locations = referenced.iter().map(|one| (one.index, one.location)).collect();
        referenced.into_iter().for_each(|one| inner.bypass.add_reference(one));
        inner.bypass.writing += 1;
        Some(BypassWrite { file, blocks, stream, locations, slice_bytes: None, slice_pause: Duration::ZERO })
    }

    /// Performs a bypass write durably. Returns its buffer, from the start of the first batch to the end of
    /// the last. `None` if the disk is full or the file is not in place: the batches must then not be
    /// referenced, and the segment flusher will write them later.
    ///
    /// # Errors
    /// A device failure.
    pub(crate) async fn write_bypass(
        self,
        backend: &B,
        mut bypass_write: BypassWrite<B>,
    ) -> Result<Option<Bytes>> {
        // The spare block is for the end of the last batch, which is added after the write.
        let mut buf = backend.buf_unzeroed(bypass_write.bytes() + BLOCK_BYTES);
        buf.truncate(bypass_write.bytes());
        bypass_write.stream.fill(buf.bytes_mut());

        let file = &bypass_write.file;
        let position = bypass_write.blocks.start;
        let segment = bypass_write.locations[0].1.segment;
        let path = self.segments.path(segment, FileKind::Log);
        let (written, buf) = match bypass_write.slice_bytes {
            None => file.write_at(buf, position, Durability::Durable).await,
            Some(bytes) => (
                self.write_slices(
                    backend,
                    file,
                    position,
                    buf.bytes().chunks(bytes),
                    bypass_write.slice_pause,
                )
                .await,
                buf,
            ),
        };

        // Slices are volatile writes, and the blocks must be durable before the journal references them.
        let mut written = written.map_err(|error| write_failed(&path, "write to", &error));
        if written.is_ok() && bypass_write.slice_bytes.is_some() {
            written = file.sync_data().await.map_err(|error| sync_failed(&path, &error));
        }

        // Recovery finds the blocks by path, so a write to a deleted or moved file does not count.
        let is_stored = match written {
            Ok(()) if matches!(file.is_at(&path), Ok(false)) => {
                let files = &self.segments.spec.open_files;
                files.close(self.segments.owner, self.segments.id(segment), FileKind::Durable);
                files.needs_file_check.set(true);
                Ok(false)
            }
            Err(error) if error.code == Code::DiskFull => Ok(false),
            written => written.map(|()| true),
        };

        // No frame will reference a write that was not stored, and the flush must not skip its blocks.
        let inner = &mut *self.segments.inner_mut();
        if !matches!(is_stored, Ok(true)) {
            bypass_write.locations.iter().for_each(|(_, location)| inner.bypass.withdraw(*location));
            inner.writer.failed |= is_stored.is_err();
        }
        // A seal may be waiting for this write, so this precedes every return.
        inner.bypass.writing -= 1;
        self.segments.bypass_done.notify_all();
        if !is_stored? {
            return Ok(None);
        }

        // With the end of the last batch, the buffer has all batches whole, and the cache can share it.
        let BypassWrite { locations, mut stream, .. } = bypass_write;
        let (first, last) = (locations[0].1, locations[locations.len() - 1].1);
        let tail = &mut [0; BLOCK_BYTES][..(last.end() % BLOCK) as usize];
        stream.fill(tail);
        Ok(Some(buf.freeze(tail).slice((first.position % BLOCK) as usize..)))
    }

    async fn write_slices(
        self,
        backend: &B,
        file: &B::File,
        mut position: u64,
        slices: Chunks<'_, u8>,
        pause: Duration,
    ) -> io::Result<()> {
        for (number, slice) in slices.enumerate() {
            if number > 0 && !pause.is_zero() {
                backend.sleep(pause).await;
            }
            let _turn = self.segments.spec.open_files.scheduler.turn_now(slice.len());
            let mut buf = backend.buf_unzeroed(slice.len());
            buf.bytes_mut().copy_from_slice(slice);
            file.write_at(buf, position, Durability::Volatile).await.0?;
            position += slice.len() as u64;
        }
        Ok(())
    }

    /// Waits until no bypass write is in flight. The caller ensures that no new one starts.
    pub(in crate::segment) async fn wait_for_bypass_writes(self) {
        while self.segments.inner().bypass.writing > 0 {
            self.segments.bypass_done.notified().await;
        }
    }

    /// Opens the active segment's existing file for bypass writes. The caller holds the write lock.
    pub(in crate::segment) async fn open_for_bypass(self, backend: &B, base_offset: u64) -> Result<()> {
        let files = &self.segments.spec.open_files;
        if files.get(self.segments.owner, self.segments.id(base_offset), FileKind::Durable).is_some() {
            return Ok(());
        }
        if !self.segments.inner().writer.dirty_dirs.is_empty() {
            self.segments.writer().sync_dirty(backend).await?;
        }
        let path = self.segments.path(base_offset, FileKind::Durable);
        // If this fails, the batches go through the journal.
        if let Ok(file) = backend.open(&path, Access { create: false, ..Access::DURABLE }).await {
            files.put(self.segments.owner, self.segments.id(base_offset), FileKind::Durable, file);
        }
        Ok(())
    }

    /// The total size of the batches that the journal references.
    pub(crate) fn referenced_bytes(self) -> u64 {
        self.segments.inner().bypass.bytes()
    }

    /// The index that a checkpoint must cover to end all current references.
    pub fn last_referenced(self) -> Option<u64> {
        self.segments.inner().bypass.last_into(|_| true)
    }

    /// Drops the references that a durable checkpoint at `index` covers.
    pub(crate) fn checkpointed(self, index: u64) {
        self.segments.inner_mut().bypass.checkpointed(index);
    }

    /// Registers a reference that recovery found. Must be called before any flush.
    pub(crate) fn restore_reference(self, index: u64, term: u32, location: BatchLocation) {
        // The shared blocks at its ends may have been rewritten since, and torn.
        let referenced =
            ReferencedBatch { index, term: Some(term), location, written: location.referenced() };
        self.segments.inner_mut().bypass.add_reference(referenced);
    }

    /// Reads the batch of a reference whose first offset is `from`. The inner error means that it is missing
    /// or corrupt.
    ///
    /// # Errors
    /// The file exists but cannot be opened, and may be intact.
    pub(crate) async fn read_back(
        self,
        backend: &B,
        reference: &Reference,
        from: Offset,
    ) -> Result<std::result::Result<Bytes, SegmentCorruption>> {
        let path = self.segments.path(reference.location.segment, FileKind::Log);
        let blocks = reference.location.referenced();
        let files = &self.segments.spec.open_files;
        let bytes = reference.location.referenced_bytes() as usize;

        // A missing file has lost the batch. Any other failure to open it may be a wrong owner, which must
        // stop the start instead of marking intact records as corrupt.
        let read = match files.with_descriptor(backend, || backend.open(&path, Access::READ)).await {
            Ok(file) => {
                files.with_descriptor(backend, || read_retry::read_at(&file, blocks.start, bytes)).await
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Err(error),
            Err(error) => {
                let message =
                    format!("failed to open {}: {error}; the node's user must own it", path.display());
                return Err(self.segments.label().annotate(Error::new(Code::ReadFailed, message)));
            }
        };

        let what = match read.map(|blocks| reference.batch(&blocks)) {
            Ok(Some(batch)) => return Ok(Ok(batch)),
            Ok(None) => "a batch that bypassed the journal does not match its checksum".to_owned(),
            Err(error) => format!("failed to read a batch that bypassed the journal: {error}"),
        };
        Ok(Err(SegmentCorruption {
            file: path,
            position: reference.location.position,
            from,
            in_index: false,
            what,
        }))
    }
}

impl Inner {
    /// The future locations of the large uncommitted batches from `from_index` on. `None` unless all batches
    /// are certain to go into this segment.
    fn planned_references(
        &self,
        active: &ActiveSegment,
        from_index: u64,
        bytes_min: usize,
    ) -> Option<Vec<ReferencedBatch>> {
        let roll = self.writer.roll?;
        let mut grown = active.clone();
        let mut next_offset = active.end_offset();
        let mut referenced = Vec::new();
        for batch in self.cache.pending().chain(&self.bypass.uncommitted) {
            // An offset gap means that there are uncommitted batches from before tracking started.
            if batch.base_offset != next_offset || !self.takes(&grown, batch, roll) {
                return None;
            }
            let location = grown.next_location(batch);
            if batch.index >= from_index && batch.bytes.len() >= bytes_min && location.referenced_bytes() > 0
            {
                let written = block_of(location.position)..block_of(location.end());
                referenced.push(ReferencedBatch {
                    index: batch.index,
                    term: Some(batch.term),
                    location,
                    written,
                });
            }
            grown.bytes = location.end();
            next_offset = batch.last_offset + 1;
        }
        Some(referenced)
    }
}
