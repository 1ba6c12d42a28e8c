//! The format of an index file: a header block, blocks of entries, and a footer block once the segment is
//! sealed. Blocks are appended as they fill and are never rewritten. Parsing never panics, and verifies
//! checksums.

use crate::segment::format::active::ActiveSegment;
use crate::segment::format::index_entry::{ENTRY_BYTES, IndexEntry};
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::seed::SegmentSeed;
use flumen_model::node::limits::{BLOCK_BYTES, CHUNK_BYTES};
use zerocopy::little_endian::{I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The number of entries in one block.
pub(crate) const INDEX_BLOCK_ENTRIES: usize = BLOCK_BYTES / ENTRY_BYTES;

const HEADER_MAGIC: [u8; 8] = *b"FLUMENIX";
const FOOTER_MAGIC: [u8; 8] = *b"FLUMENEX";
/// The version this code writes.
const VERSION: u16 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    magic: [u8; 8],
    version: U16,
    entry_bytes: U16,
    chunk_bytes: U32,
    base_offset: U64,
    fingerprint: U32,
    crc: U32,
}

/// The footer of an index, with the totals of its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Footer {
    magic: [u8; 8],
    version: U16,
    reserved: U16,
    chunks: U32,
    base_offset: U64,
    end_offset: U64,
    bytes: U64,
    batches: U64,
    max_timestamp: I64,
    first_index: U64,
    last_index: U64,
    last_term: U32,
    entries_crc: U32,
    reserved_too: U32,
    crc: U32,
}

const _: () = assert!(size_of::<Header>() == 32 && size_of::<Footer>() == 88, "FORMAT-segments.md");

/// The file position of a block of entries.
pub(crate) fn block_position(block: u32) -> u64 {
    (u64::from(block) + 1) * BLOCK_BYTES as u64
}

/// Encodes the header block.
pub(crate) fn header(seed: SegmentSeed, base_offset: u64) -> Vec<u8> {
    let mut header = Header {
        magic: HEADER_MAGIC,
        version: VERSION.into(),
        entry_bytes: (ENTRY_BYTES as u16).into(),
        chunk_bytes: (CHUNK_BYTES as u32).into(),
        base_offset: base_offset.into(),
        fingerprint: seed.fingerprint().into(),
        crc: U32::ZERO,
    };
    header.crc = meta_crc(seed, header.as_bytes()).into();
    padded(header.as_bytes())
}

/// Validates a header block. The error describes the problem.
pub(crate) fn check_header(block: &[u8], seed: SegmentSeed, base_offset: u64) -> Result<(), String> {
    let (header, rest) =
        Header::ref_from_prefix(block).map_err(|_| "the index header is truncated".to_string())?;
    if header.magic != HEADER_MAGIC {
        return Err("the file is not an index".into());
    }

    // These two precede the checksum. A newer or a foreign index fails that too, and would be reported as
    // corrupt.
    if header.version.get() > VERSION {
        return Err(format!(
            "the index has version {}, but this build reads {VERSION}; run a newer version of Flumen",
            header.version
        ));
    }
    if header.fingerprint.get() != seed.fingerprint() {
        return Err("the index belongs to another directory, partition or segment".into());
    }

    let layout = (usize::from(header.entry_bytes.get()), header.chunk_bytes.get() as usize);
    let is_valid = layout == (ENTRY_BYTES, CHUNK_BYTES) && header.base_offset.get() == base_offset;
    if !is_valid || header.crc.get() != meta_crc(seed, header.as_bytes()) || !is_zero(rest) {
        return Err("the index header does not match its checksum".into());
    }
    Ok(())
}

/// The entries of one block.
#[derive(Debug)]
pub(crate) struct IndexBlock {
    entries: Vec<IndexEntry>,
}

impl IndexBlock {
    /// Parses block number `block`, which has `count` entries. The error is the position of the first invalid
    /// entry in the block.
    pub(crate) fn parse(
        bytes: &[u8],
        seed: SegmentSeed,
        block: u32,
        count: usize,
    ) -> Result<IndexBlock, usize> {
        let first = block.wrapping_mul(INDEX_BLOCK_ENTRIES as u32);
        let mut entries = Vec::with_capacity(count.min(INDEX_BLOCK_ENTRIES));
        for i in 0..count.min(INDEX_BLOCK_ENTRIES) {
            let at = i * ENTRY_BYTES;
            let entry = bytes.get(at..at + ENTRY_BYTES);
            let entry = entry.and_then(|bytes| IndexEntry::parse(bytes, seed, first.wrapping_add(i as u32)));
            entries.push(entry.ok_or(at)?);
        }

        // No checksum covers the unused bytes, so they must be zero.
        let end = entries.len() * ENTRY_BYTES;
        match is_zero(bytes.get(end..).ok_or(end)?) {
            true => Ok(IndexBlock { entries }),
            false => Err(end),
        }
    }

    /// The entry of a chunk in this block.
    pub(crate) fn entry(&self, chunk: u32) -> IndexEntry {
        self.entries[chunk as usize % INDEX_BLOCK_ENTRIES]
    }
}

impl Footer {
    /// The footer of a segment that is being sealed, after all its entries are complete.
    pub(crate) fn of(active: &ActiveSegment, chunks: u32) -> Footer {
        Footer {
            magic: FOOTER_MAGIC,
            version: VERSION.into(),
            reserved: U16::ZERO,
            chunks: chunks.into(),
            base_offset: active.base_offset.into(),
            end_offset: active.end_offset().into(),
            bytes: active.bytes.into(),
            batches: active.batches.into(),
            max_timestamp: active.max_timestamp.into(),
            first_index: active.first_index.into(),
            last_index: active.last.index.into(),
            last_term: active.last.term.into(),
            entries_crc: active.entries_crc.into(),
            reserved_too: U32::ZERO,
            crc: U32::ZERO,
        }
    }

    /// The footer of a rebuilt index. The last Raft index and term are unknown, and are 0.
    pub(crate) fn of_segment(segment: &SealedSegment, batches: u64, entries_crc: u32) -> Footer {
        Footer {
            magic: FOOTER_MAGIC,
            version: VERSION.into(),
            reserved: U16::ZERO,
            chunks: segment.chunks().into(),
            base_offset: segment.base_offset.into(),
            end_offset: segment.end_offset.into(),
            bytes: segment.bytes.into(),
            batches: batches.into(),
            max_timestamp: segment.max_timestamp.into(),
            first_index: segment.first_index.into(),
            last_index: U64::ZERO,
            last_term: U32::ZERO,
            entries_crc: entries_crc.into(),
            reserved_too: U32::ZERO,
            crc: U32::ZERO,
        }
    }

    /// Encodes the footer block.
    pub(crate) fn encode(mut self, seed: SegmentSeed) -> Vec<u8> {
        self.crc = meta_crc(seed, self.as_bytes()).into();
        padded(self.as_bytes())
    }

    /// Parses a footer block; `None` if it is corrupt.
    pub(crate) fn parse(block: &[u8], seed: SegmentSeed) -> Option<Footer> {
        let (footer, rest) = Footer::ref_from_prefix(block).ok()?;
        let intact = footer.magic == FOOTER_MAGIC && footer.crc.get() == meta_crc(seed, footer.as_bytes());
        (intact && is_zero(rest)).then_some(*footer)
    }

    /// Whether this footer matches the segment, the checksum of its entries, and its batch count if known.
    /// The timestamp is not compared if the segment has none, since a timestamp rebuild updates the index
    /// before the checkpoint.
    pub(crate) fn matches(&self, segment: &SealedSegment, entries_crc: u32, batches: Option<u64>) -> bool {
        self.base_offset.get() == segment.base_offset
            && self.end_offset.get() == segment.end_offset
            && self.bytes.get() == segment.bytes
            && (self.max_timestamp.get() == segment.max_timestamp || segment.max_timestamp < 0)
            && self.chunks.get() == segment.chunks()
            && self.entries_crc.get() == entries_crc
            && batches.is_none_or(|batches| self.batches.get() == batches)
    }
}

/// The checksum of all but the last four bytes, which store it.
fn meta_crc(seed: SegmentSeed, bytes: &[u8]) -> u32 {
    seed.of_meta(&bytes[..bytes.len() - 4])
}

fn padded(bytes: &[u8]) -> Vec<u8> {
    let mut block = bytes.to_vec();
    block.resize(BLOCK_BYTES, 0);
    block
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|&byte| byte == 0)
}

/// Parses arbitrary bytes as every part of an index file; for fuzzing.
#[doc(hidden)]
pub fn fuzz_index(bytes: &[u8]) {
    let seed = SegmentSeed::new(7, 0);
    let _ = check_header(bytes, seed, 0);
    let _ = Footer::parse(bytes, seed);
    for count in [0, 1, INDEX_BLOCK_ENTRIES, usize::MAX] {
        let _ = IndexBlock::parse(bytes, seed, u32::MAX, count);
    }
}
