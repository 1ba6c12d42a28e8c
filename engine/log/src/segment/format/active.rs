//! The in-memory state of the active segment: batch positions, the blocks on disk, and chunk metadata.
//! Batches are first placed, and then their whole blocks are taken for writing; the remaining bytes are the
//! tail. It does no I/O, and never yields a block twice.

use crate::reference::BatchLocation;
use crate::segment::BatchRef;
use crate::segment::format::abort_span::AbortSpan;
use crate::segment::format::index_entry::{BatchPosition, ChunkMeta, ENTRY_BYTES, IndexEntry};
use crate::segment::format::index_file::{self, Footer, INDEX_BLOCK_ENTRIES};
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::seed::SegmentSeed;
use bytes::Bytes;
use crc32c::crc32c_append;
use flumen_model::node::checksum::BatchPieces;
use flumen_model::node::limits::{BLOCK_BYTES, CHUNK_BYTES};
use std::ops::Range;
use zerocopy::IntoBytes;

const BLOCK: u64 = BLOCK_BYTES as u64;
const CHUNK: u64 = CHUNK_BYTES as u64;

/// The hard limit on a segment's size. Index positions are 32 bits wide, and Kafka's `segment.bytes` has the
/// same limit.
pub(crate) const SEGMENT_BYTES_FORMAT_MAX: u64 = i32::MAX as u64;

/// A segment that still accepts batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActiveSegment {
    /// The first offset of the first batch, which is also the file name.
    pub(crate) base_offset: u64,
    /// The total size of the placed batches.
    pub(crate) bytes: u64,
    /// The bytes on disk, always whole blocks.
    pub(crate) flushed_bytes: u64,
    /// The bytes after `flushed_bytes`. Between flushes this is less than a block.
    pub(crate) tail: Bytes,
    /// The first batch's max timestamp, from which the segment's age is measured.
    pub(crate) first_timestamp: i64,
    /// The largest timestamp of the placed batches.
    pub(crate) max_timestamp: i64,
    /// The span of the placed abort markers.
    pub(crate) abort_span: AbortSpan,
    /// The first batch's Raft index.
    pub(crate) first_index: u64,
    /// The number of placed batches.
    pub(crate) batches: u64,
    /// The number of complete entry blocks in the index file.
    pub(crate) index_blocks: u32,
    /// The running checksum of all entries so far, for the footer.
    pub(crate) entries_crc: u32,
    /// The entries of complete chunks that are not in the index file yet, because they do not fill a block.
    pub(crate) entries: Vec<IndexEntry>,
    /// The metadata of the chunk that contains `flushed_bytes`, then of the later chunks that placed batches
    /// reach. Between flushes there is exactly one.
    pub(crate) metas: Vec<ChunkMeta>,
    /// The running checksum of the flushed blocks in the current chunk.
    pub(crate) chunk_crc: u32,
    /// The position of the newest batch.
    pub(crate) last: BatchPosition,
}

/// Blocks to write to the index file.
pub(crate) struct IndexWrite {
    pub(crate) position: u64,
    pub(crate) blocks: Vec<u8>,
}

/// The writes that seal a segment: the padded last block, and the rest of the index.
pub(crate) struct Seal {
    pub(crate) segment: SealedSegment,
    /// The position of `block`, which is `None` if the data ends on a block boundary.
    pub(crate) position: u64,
    pub(crate) block: Option<Vec<u8>>,
    pub(crate) index: IndexWrite,
}

impl ActiveSegment {
    /// Starts a segment whose first batch will be `first`.
    pub(crate) fn begin(partition_seed: u32, first: &BatchRef) -> ActiveSegment {
        let seed = SegmentSeed::new(partition_seed, first.base_offset);
        ActiveSegment {
            base_offset: first.base_offset,
            bytes: 0,
            flushed_bytes: 0,
            tail: Bytes::new(),
            first_timestamp: first.max_timestamp,
            max_timestamp: i64::MIN,
            abort_span: AbortSpan::NONE,
            first_index: first.index,
            batches: 0,
            index_blocks: 0,
            entries_crc: 0,
            entries: Vec::new(),
            metas: vec![ChunkMeta::covered_by(BatchPosition::default())],
            chunk_crc: seed.chunk(0),
            last: BatchPosition::default(),
        }
    }

    /// The offset after the last batch.
    pub(crate) fn end_offset(&self) -> u64 {
        self.base_offset + u64::from(self.last.last_offset) + 1
    }

    /// Whether a batch goes into this segment, or starts the next one. This depends only on the batches and
    /// the limits, so that flushing again after a crash rolls at the same points.
    pub(crate) fn takes(&self, batch: &BatchRef, segment_bytes: u64, segment_ms: u64) -> bool {
        let bytes_max = segment_bytes.min(SEGMENT_BYTES_FORMAT_MAX);
        let age_ms = u64::try_from(batch.max_timestamp.saturating_sub(self.first_timestamp)).unwrap_or(0);
        self.batches == 0
            || (self.bytes + batch.bytes.len() as u64 <= bytes_max
                && batch.last_offset - self.base_offset < u64::from(u32::MAX)
                && (self.first_timestamp < 0 || age_ms <= segment_ms))
    }

    /// The location that a batch would get if it were placed now.
    pub(crate) fn next_location(&self, batch: &BatchRef) -> BatchLocation {
        BatchLocation { segment: self.base_offset, position: self.bytes, bytes: batch.bytes.len() as u64 }
    }

    /// Places a batch after the last one. Its bytes are consumed later by [`ActiveSegment::take`].
    pub(crate) fn place(&mut self, batch: &BatchRef) {
        let relative = |offset: u64| {
            u32::try_from(offset - self.base_offset)
                .expect("a segment rolls before its relative offsets exceed 32 bits")
        };
        let place = BatchPosition {
            first_offset: relative(batch.base_offset),
            last_offset: relative(batch.last_offset),
            position: u32::try_from(self.bytes).expect("a segment rolls before its positions exceed 32 bits"),
            index: batch.index,
            term: batch.term,
        };

        // A large batch spans chunks in which none starts. Their entries describe it, so that a lookup finds
        // its start.
        let ahead = (self.bytes / CHUNK - self.flushed_bytes / CHUNK) as usize;
        while self.metas.len() <= ahead {
            self.metas.push(ChunkMeta::covered_by(self.last));
        }

        let abort_span = AbortSpan::of(&batch.bytes);
        self.metas[ahead].add(place, batch.max_timestamp, abort_span);
        self.abort_span = self.abort_span.max(abort_span);

        self.last = place;
        self.batches += 1;
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
        self.bytes += batch.bytes.len() as u64;
    }

    /// The bytes that are placed but not flushed, rounded down to whole blocks.
    pub(crate) fn whole_blocks(&self) -> usize {
        let pending = self.bytes - self.flushed_bytes;
        (pending - pending % BLOCK) as usize
    }

    /// Consumes and checksums the whole blocks, which are on disk or being written. They consist of the tail
    /// and of the batches that were placed after it.
    pub(crate) fn take<'a>(&mut self, partition_seed: u32, batches: impl Iterator<Item = &'a BatchRef>) {
        let seed = SegmentSeed::new(partition_seed, self.base_offset);
        let end = self.bytes - self.bytes % BLOCK;
        if self.flushed_bytes == end {
            return;
        }
        let tail = std::mem::take(&mut self.tail);
        self.advance(seed, &tail);
        for BatchRef { bytes, .. } in batches {
            let mut pieces = BatchPieces::new(bytes);
            let len = bytes.len().min((end - self.flushed_bytes) as usize);
            self.advance_by(seed, len, |crc, piece| pieces.append(crc, piece.len()));
        }
    }

    /// Stores the bytes after the last whole block.
    pub(crate) fn take_tail(&mut self, tail: Bytes) {
        assert!(
            self.flushed_bytes.is_multiple_of(BLOCK) && tail.len() < BLOCK_BYTES,
            "all whole blocks were taken"
        );
        assert_eq!(
            self.flushed_bytes + tail.len() as u64,
            self.bytes,
            "the tail holds all bytes after the whole blocks"
        );
        assert_eq!(self.metas.len(), 1, "the tail does not reach into another chunk");
        self.tail = tail;
    }

    fn advance(&mut self, seed: SegmentSeed, bytes: &[u8]) {
        self.advance_by(seed, bytes.len(), |crc, piece| crc32c_append(crc, &bytes[piece]));
    }

    /// `append` adds the part of the `len` bytes that is in one chunk to that chunk's checksum.
    fn advance_by(
        &mut self,
        seed: SegmentSeed,
        len: usize,
        mut append: impl FnMut(u32, Range<usize>) -> u32,
    ) {
        let mut at = 0;
        while at < len {
            let end = len.min(at + (CHUNK - self.flushed_bytes % CHUNK) as usize);
            self.chunk_crc = append(self.chunk_crc, at..end);
            self.flushed_bytes += (end - at) as u64;
            if self.flushed_bytes.is_multiple_of(CHUNK) {
                self.close_chunk(seed, self.flushed_bytes - CHUNK);
            }
            at = end;
        }
    }

    /// Completes the chunk at `start`.
    fn close_chunk(&mut self, seed: SegmentSeed, start: u64) {
        let chunk = (start / CHUNK) as u32;
        let bytes = (self.bytes - start).min(CHUNK) as u32;
        let meta = self.metas.remove(0);
        let entry = IndexEntry::new(seed, chunk, &meta, bytes, self.chunk_crc);
        self.entries_crc = crc32c_append(self.entries_crc, entry.as_bytes());
        self.entries.push(entry);
        self.chunk_crc = seed.chunk(chunk + 1);
        if self.metas.is_empty() {
            self.metas.push(ChunkMeta::covered_by(self.last));
        }
    }

    /// The index entry of the incomplete chunk. It has the checksum of the flushed part, and counts the
    /// batches that start in the chunk, on disk or in the tail.
    pub(crate) fn open_entry(&self, partition_seed: u32) -> IndexEntry {
        let start = self.flushed_bytes - self.flushed_bytes % CHUNK;
        let seed = SegmentSeed::new(partition_seed, self.base_offset);
        IndexEntry::new(
            seed,
            (start / CHUNK) as u32,
            &self.metas[0],
            (self.flushed_bytes - start) as u32,
            self.chunk_crc,
        )
    }

    /// The number of index entries. The incomplete chunk counts if a batch starts in it or part of it is on
    /// disk.
    pub(crate) fn entry_count(&self) -> u32 {
        let is_open = !self.flushed_bytes.is_multiple_of(CHUNK) || self.metas[0].batches > 0;
        (self.flushed_bytes / CHUNK) as u32 + u32::from(is_open)
    }

    /// Takes the entries that fill whole blocks of the index file. The first write also includes the header.
    pub(crate) fn take_index_blocks(&mut self, partition_seed: u32) -> Option<IndexWrite> {
        let whole = self.entries.len() / INDEX_BLOCK_ENTRIES;
        if whole == 0 {
            return None;
        }
        let mut write = self.index_write(partition_seed);
        for entry in self.entries.drain(..whole * INDEX_BLOCK_ENTRIES) {
            write.blocks.extend_from_slice(entry.as_bytes());
        }
        self.index_blocks += whole as u32;
        Some(write)
    }

    /// Starts the next index write: after the blocks already written, or at position 0 with the header.
    fn index_write(&self, partition_seed: u32) -> IndexWrite {
        if self.index_blocks > 0 {
            return IndexWrite {
                position: index_file::block_position(self.index_blocks),
                blocks: Vec::new(),
            };
        }
        let seed = SegmentSeed::new(partition_seed, self.base_offset);
        IndexWrite { position: 0, blocks: index_file::header(seed, self.base_offset) }
    }

    /// Seals the segment: pads its last block with zeros, and completes its index with the remaining entries
    /// and the footer.
    pub(crate) fn seal(mut self, partition_seed: u32) -> Seal {
        let seed = SegmentSeed::new(partition_seed, self.base_offset);
        let position = self.flushed_bytes;
        let block = (!self.tail.is_empty()).then(|| padded(&self.tail));
        if let Some(block) = &block {
            self.advance(seed, block);
        }
        if !self.flushed_bytes.is_multiple_of(CHUNK) {
            self.close_chunk(seed, self.flushed_bytes - self.flushed_bytes % CHUNK);
        }
        let chunks = self.index_blocks * INDEX_BLOCK_ENTRIES as u32 + self.entries.len() as u32;
        let mut index = self.index_write(partition_seed);
        for entry in &self.entries {
            index.blocks.extend_from_slice(entry.as_bytes());
        }
        index.blocks.resize(index.blocks.len().next_multiple_of(BLOCK_BYTES), 0);
        index.blocks.extend_from_slice(&Footer::of(&self, chunks).encode(seed));
        Seal { segment: SealedSegment::of(&self), position, block, index }
    }

    /// Whether the fields are consistent. A segment that is decoded from a checkpoint is accepted only if
    /// they are.
    pub(crate) fn is_valid(&self) -> bool {
        let indexed = u64::from(self.index_blocks) * INDEX_BLOCK_ENTRIES as u64;
        self.batches > 0
            && self.flushed_bytes.is_multiple_of(BLOCK)
            && self.tail.len() < BLOCK_BYTES
            && self.flushed_bytes.checked_add(self.tail.len() as u64) == Some(self.bytes)
            && self.bytes <= u64::from(u32::MAX)
            && self.base_offset <= i64::MAX as u64
            && self.last.first_offset <= self.last.last_offset
            && u64::from(self.last.position) < self.bytes
            && self.metas.len() == 1
            && u64::from(self.metas[0].first.position) < self.bytes
            && self.entries.len() < INDEX_BLOCK_ENTRIES
            && indexed + self.entries.len() as u64 == self.flushed_bytes / CHUNK
    }
}

fn padded(tail: &[u8]) -> Vec<u8> {
    let mut block = tail.to_vec();
    block.resize(BLOCK_BYTES, 0);
    block
}

const _: () = assert!(INDEX_BLOCK_ENTRIES * ENTRY_BYTES == BLOCK_BYTES, "entries fill blocks");
