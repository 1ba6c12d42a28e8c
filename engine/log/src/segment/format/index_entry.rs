//! The index entry, which describes one chunk of a segment and holds its checksum. An entry is 64 bytes,
//! little-endian, and has its own checksum. It proves only that data is intact, never that it is committed.

use crate::segment::format::abort_span::AbortSpan;
use crate::segment::format::seed::SegmentSeed;
use flumen_model::node::limits::CHUNK_BYTES;
use zerocopy::little_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The size of an entry.
pub(crate) const ENTRY_BYTES: usize = size_of::<IndexEntry>();
const CRC_AT: usize = ENTRY_BYTES - 4;
const _: () = assert!(ENTRY_BYTES == 64, "FORMAT-segments.md");

/// The index entry of one chunk. Offsets are relative to the segment's base offset. If no batch starts in the
/// chunk, the entry describes the batch that spans it, with `batches` 0 and no timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct IndexEntry {
    first_offset: U32,
    last_offset: U32,
    position: U32,
    batches: U32,
    max_timestamp: I64,
    first_index: U64,
    last_index: U64,
    term: U32,
    chunk: U32,
    bytes: U32,
    chunk_crc: U32,
    abort_span: U32,
    crc: U32,
}

/// A batch's offsets relative to the segment's base offset, its byte position, and its Raft index and term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct BatchPosition {
    pub(crate) first_offset: u32,
    pub(crate) last_offset: u32,
    pub(crate) position: u32,
    pub(crate) index: u64,
    pub(crate) term: u32,
}

/// The metadata of a chunk that is not complete yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkMeta {
    /// The first batch that starts in the chunk, or the one that spans it.
    pub(crate) first: BatchPosition,
    pub(crate) last_offset: u32,
    pub(crate) last_index: u64,
    /// The number of batches that start in the chunk.
    pub(crate) batches: u32,
    /// The largest timestamp of the batches that start in the chunk; `i64::MIN` if there are none.
    pub(crate) max_timestamp: i64,
    pub(crate) abort_span: AbortSpan,
}

impl ChunkMeta {
    /// The metadata of a chunk in which no batch has started yet. `covering` is the last batch that started
    /// before it.
    pub(crate) fn covered_by(covering: BatchPosition) -> ChunkMeta {
        ChunkMeta {
            first: covering,
            last_offset: covering.last_offset,
            last_index: covering.index,
            batches: 0,
            max_timestamp: i64::MIN,
            abort_span: AbortSpan::NONE,
        }
    }

    /// Adds a batch that starts in this chunk.
    pub(crate) fn add(&mut self, batch: BatchPosition, max_timestamp: i64, abort_span: AbortSpan) {
        if self.batches == 0 {
            self.first = batch;
        }
        self.last_offset = batch.last_offset;
        self.last_index = batch.index;
        self.batches += 1;
        self.abort_span = self.abort_span.max(abort_span);
        self.max_timestamp = self.max_timestamp.max(max_timestamp);
    }
}

impl IndexEntry {
    /// Creates the entry of chunk number `chunk`, which holds `bytes` of batches followed by padding.
    /// `chunk_crc` is the checksum of its whole blocks.
    pub(crate) fn new(
        seed: SegmentSeed,
        chunk: u32,
        meta: &ChunkMeta,
        bytes: u32,
        chunk_crc: u32,
    ) -> IndexEntry {
        let mut entry = IndexEntry {
            first_offset: meta.first.first_offset.into(),
            last_offset: meta.last_offset.into(),
            position: meta.first.position.into(),
            batches: meta.batches.into(),
            max_timestamp: meta.max_timestamp.into(),
            first_index: meta.first.index.into(),
            last_index: meta.last_index.into(),
            term: meta.first.term.into(),
            chunk: chunk.into(),
            bytes: bytes.into(),
            chunk_crc: chunk_crc.into(),
            abort_span: meta.abort_span.0.into(),
            crc: U32::ZERO,
        };
        entry.crc = seed.of_meta(&entry.as_bytes()[..CRC_AT]).into();
        entry
    }

    /// A copy of this entry with a different max timestamp.
    pub(crate) fn with_max_timestamp(mut self, seed: SegmentSeed, max_timestamp: i64) -> IndexEntry {
        self.max_timestamp = max_timestamp.into();
        self.crc = seed.of_meta(&self.as_bytes()[..CRC_AT]).into();
        self
    }

    /// Parses the entry of chunk number `chunk`; `None` if its checksum, chunk number or size is wrong.
    pub(crate) fn parse(bytes: &[u8], seed: SegmentSeed, chunk: u32) -> Option<IndexEntry> {
        let entry = *IndexEntry::ref_from_bytes(bytes).ok()?;
        let intact = entry.crc.get() == seed.of_meta(&bytes[..CRC_AT]);
        let is_valid = entry.chunk.get() == chunk && (1..=CHUNK_BYTES as u32).contains(&entry.bytes.get());
        (intact && is_valid).then_some(entry)
    }

    /// The first offset of the first batch that starts in the chunk, or of the one that spans it.
    pub(crate) fn first_offset(&self) -> u32 {
        self.first_offset.get()
    }

    /// The last offset of the last batch that starts in the chunk, or of the one that spans it.
    pub(crate) fn last_offset(&self) -> u32 {
        self.last_offset.get()
    }

    /// The file position of the batch with `first_offset`.
    pub(crate) fn position(&self) -> u64 {
        u64::from(self.position.get())
    }

    /// The number of batches that start in the chunk.
    pub(crate) fn batches(&self) -> u32 {
        self.batches.get()
    }

    /// The largest timestamp of the batches that start in the chunk; `i64::MIN` if there are none.
    pub(crate) fn max_timestamp(&self) -> i64 {
        self.max_timestamp.get()
    }

    /// The span of the abort markers that start in the chunk.
    pub(crate) fn abort_span(&self) -> AbortSpan {
        AbortSpan(self.abort_span.get())
    }

    /// The checksum of the chunk's whole blocks, padding included.
    pub(crate) fn chunk_crc(&self) -> u32 {
        self.chunk_crc.get()
    }
}
