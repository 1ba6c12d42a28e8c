//! A sequential reader of one segment. It reads whole chunks into one buffer, so that no batch spans two, and
//! then returns the tail from memory. It never returns bytes of a chunk that fails its checksum.

use crate::segment::files::{Checked, FileKind, ReadFault};
use crate::segment::format::seed::SegmentSeed;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::splitter::declared_bytes;
use crate::segment::read::view::SegmentView;
use crate::segment::segments::Segments;
use bytes::Bytes;
use crc32c::crc32c_append;
use flumen_io::{Buf, File, IoBackend};
use flumen_model::node::limits::{BLOCK_BYTES, CHUNK_BYTES, READ_BUFFER_BYTES};
use std::io;
use std::ops::Range;
use std::path::PathBuf;

const CHUNK: u64 = CHUNK_BYTES as u64;
/// After a failed read, the reader tries requests of this size, to return the records before a bad sector.
const RETRY_BYTES: usize = 2 * CHUNK_BYTES;

/// Verified bytes of a segment.
#[derive(Clone, Default)]
pub(crate) struct ReadBuffer {
    pub(super) position: u64,
    bytes: Bytes,
}

impl ReadBuffer {
    fn end(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }

    fn from(&self, position: u64) -> &[u8] {
        position.checked_sub(self.position).and_then(|at| self.bytes.get(at as usize..)).unwrap_or_default()
    }
}

/// A sequential reader of one segment.
pub(crate) struct SegmentReader<'a, B: IoBackend> {
    segments: &'a Segments<B>,
    backend: &'a B,
    budget: &'a ReadBudget,
    view: &'a SegmentView,
    /// The position of the next byte to return.
    position: u64,
    /// The position up to which the caller expects to read.
    expected_end: u64,
    buffer: ReadBuffer,
    /// The fault at the end of the buffer.
    failed: Option<ReadFault>,
}

impl<'a, B: IoBackend> SegmentReader<'a, B> {
    /// Creates a reader at the batch at `position` that expects to read about `bytes`. A long read gets one
    /// more chunk, for the bytes that precede the first requested batch.
    pub(crate) fn new(
        segments: &'a Segments<B>,
        backend: &'a B,
        budget: &'a ReadBudget,
        view: &'a SegmentView,
        position: u64,
        bytes: usize,
    ) -> SegmentReader<'a, B> {
        let skipped = if bytes as u64 > CHUNK { CHUNK } else { 0 };
        let expected_end = (position + skipped).saturating_add(bytes as u64);
        let buffer = ReadBuffer { position: position - position % CHUNK, bytes: Bytes::new() };
        SegmentReader { segments, backend, budget, view, position, expected_end, buffer, failed: None }
    }

    /// Starts with the [`SegmentReader::remainder`] of an earlier reader at this position.
    pub(super) fn resume(&mut self, remainder: ReadBuffer, bytes: usize) {
        self.expected_end = self.position.saturating_add(bytes as u64);
        self.buffer = remainder;
    }

    /// A copy of what was read from a position on, if that saves the next reader a chunk.
    pub(super) fn remainder(&self, position: u64) -> Option<ReadBuffer> {
        let rest = self.buffer.from(position);
        let is_useful =
            (1..=2 * CHUNK_BYTES).contains(&rest.len()) && self.buffer.end().is_multiple_of(CHUNK);
        is_useful.then(|| ReadBuffer { position, bytes: Bytes::copy_from_slice(rest) })
    }

    /// A lower bound on the size of the next batch.
    pub(super) fn next_batch_bytes(&self) -> usize {
        declared_bytes(self.buffer.from(self.position)).unwrap_or(1)
    }

    /// Returns the next bytes, or `None` at the end. They are whole batches, unless one is malformed or
    /// continues in the tail. The reader must not be used after an error.
    pub(crate) async fn next(&mut self) -> Checked<Option<Bytes>> {
        let disk_bytes = self.view.disk_bytes();
        while self.position < disk_bytes {
            let rest = self.buffer.from(self.position);
            let len = if self.buffer.end() >= disk_bytes { rest.len() } else { whole_batches(rest) };
            if len > 0 {
                self.position += len as u64;
                return Ok(Some(self.buffer.bytes.slice_ref(&rest[..len])));
            }
            match self.failed.take() {
                Some(fault) => return Err(fault),
                None => self.refill().await?,
            }
        }
        let skip = (self.position - disk_bytes).min(self.view.bytes() - disk_bytes) as usize;
        let tail = self.view.tail().split_off(skip);
        self.position += tail.len() as u64;
        Ok((!tail.is_empty()).then_some(tail))
    }

    /// The end of the next buffer. It completes the next batch, and leaves out a large one that it would only
    /// start.
    async fn plan_end(&self) -> Checked<u64> {
        let mut end = self.expected_end.min(self.position + READ_BUFFER_BYTES as u64 + CHUNK);
        if (self.buffer.end() + CHUNK..self.view.disk_bytes()).contains(&end) {
            let entry = self.segments.reader().entry(self.backend, self.view, (end / CHUNK) as u32).await?;
            if entry.batches() == 0 {
                end = end.min(entry.position());
            }
        }
        let needed = (self.position + self.next_batch_bytes() as u64).max(self.buffer.end() + 1);
        Ok(end.max(needed).next_multiple_of(CHUNK).min(self.view.disk_blocks()))
    }

    /// Replaces the buffer with its incomplete batch and the chunks that follow, up to the first fault.
    async fn refill(&mut self) -> Checked<()> {
        let (start, end) = (self.buffer.end(), self.plan_end().await?);
        let file = self.segments.reader().log_file(self.backend, self.view).await?;

        // Direct I/O needs an aligned destination. So the kept bytes end at a block boundary, where the new
        // chunks continue them.
        let kept = self.buffer.from(self.position).len();
        let first = kept.next_multiple_of(BLOCK_BYTES);
        let len = first + (end - start) as usize;
        let mut buf = self.backend.buf_unzeroed(len);
        buf.bytes_mut()[first - kept..first].copy_from_slice(self.buffer.from(self.position));

        // The old buffer is released before the wait for the disk.
        self.buffer = ReadBuffer::default();

        // Requests are whole chunks, because only a whole chunk can be verified.
        let mut at = first;
        let mut request_bytes = (self.budget.request_bytes / CHUNK_BYTES).max(1) * CHUNK_BYTES;
        while at < len && self.failed.is_none() {
            let position = start + (at - first) as u64;
            let mut blocks = at..len.min(at + request_bytes);
            let read;
            (read, buf) = self.read(&file, buf, &mut blocks, position).await;
            match read {
                Ok(read) => at += self.verify(&buf.bytes()[blocks], read, position).await,
                // Smaller requests may still get the chunks before a bad sector.
                Err(_) if blocks.len() > RETRY_BYTES => request_bytes = RETRY_BYTES,
                Err(error) => self.failed = Some(ReadFault::read(&self.path(), position, &error)),
            }
        }

        // A fault is kept until the intact batches before it are returned. The padding of a sealed segment's
        // last block is cut off, since it is no batch.
        let intact = first - kept..at.min(first + (self.view.disk_bytes() - start) as usize);
        self.buffer = ReadBuffer { position: start - kept as u64, bytes: buf.freeze(&[]).slice(intact) };
        Ok(())
    }

    /// Shortens `blocks` to what the device's scheduler allows, and reads them.
    async fn read(
        &self,
        file: &B::File,
        mut buf: B::Buf,
        blocks: &mut Range<usize>,
        position: u64,
    ) -> (io::Result<usize>, B::Buf) {
        let _permit = self.budget.take(blocks.len()).await;

        // The kernel's I/O priority takes the place of the shard's scheduler for these reads.
        if self.budget.is_idle {
            let read = file.read_at_idle_priority(position, blocks.len()).await;
            let read =
                read.inspect(|bytes| buf.bytes_mut()[blocks.start..][..bytes.len()].copy_from_slice(bytes));
            return (read.map(|bytes| bytes.len()), buf);
        }

        let scheduler = &self.segments.spec.open_files.scheduler;
        if self.budget.backs_off {
            scheduler.back_off(self.backend, blocks.len()).await;
        }
        let turn = scheduler.turn(self.backend, blocks.len()).await;
        blocks.end = blocks.start + turn.bytes;
        file.read_into(buf, blocks.clone(), position).await
    }

    /// Returns the size of the intact chunks at the start of `chunks`, of which `read` bytes came from the
    /// file.
    async fn verify(&mut self, chunks: &[u8], read: usize, position: u64) -> usize {
        // Let the reads that have waited for this one reach the device first.
        self.backend.yield_now().await;
        let seed = SegmentSeed::of(self.segments.spec.seed, self.view.id());
        let mut intact = 0;
        for (number, chunk) in ((position / CHUNK) as u32..).zip(chunks.chunks(CHUNK_BYTES)) {
            let fault = |at: usize, what| Some(ReadFault::new(&self.path(), position + at as u64, what));
            self.failed = match self.segments.reader().entry(self.backend, self.view, number).await {
                Ok(_) if read < intact + chunk.len() => fault(read, "the file is truncated"),
                Ok(entry) if crc32c_append(seed.chunk(number), chunk) != entry.chunk_crc() => {
                    fault(intact, "the chunk does not match its checksum")
                }
                entry => entry.err(),
            };
            if self.failed.is_some() {
                break;
            }
            intact += chunk.len();
        }
        intact
    }

    fn path(&self) -> PathBuf {
        self.segments.path_of(self.view.id(), FileKind::Log)
    }
}

/// The size of the complete batches at the start of `bytes`.
fn whole_batches(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while let Some(later) = declared_bytes(rest).and_then(|len| rest.get(len..)) {
        rest = later;
    }
    bytes.len() - rest.len()
}
