//! The metadata of a sealed, immutable segment. The list of these in the partition's checkpoint is the
//! manifest: a file that is not listed is an orphan. It holds no file descriptor and no index.

use crate::segment::files::SegmentId;
use crate::segment::format::abort_span::AbortSpan;
use crate::segment::format::active::ActiveSegment;
use crate::segment::format::index_file::INDEX_BLOCK_ENTRIES;
use flumen_model::node::limits::{BLOCK_BYTES, CHUNK_BYTES};

/// The metadata of a sealed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedSegment {
    /// The first offset of the first batch, which is also the name of the files.
    pub(crate) base_offset: u64,
    /// The offset after the last batch.
    pub(crate) end_offset: u64,
    /// The total size of the batches, excluding the padding of the last block.
    pub(crate) bytes: u64,
    /// The largest timestamp of its batches; negative when none has one.
    pub(crate) max_timestamp: i64,
    /// The first batch's Raft index.
    pub(crate) first_index: u64,
    /// 0, or the number of the replacement that wrote it.
    pub(crate) generation: u64,
    /// It has no record that a record below this offset supersedes. At least the base offset.
    pub(crate) cleaned: u64,
    /// It has no tombstone and no record without a key below this offset. At least the base offset.
    pub(crate) purged: u64,
    /// The span of its abort markers.
    pub(crate) abort_span: AbortSpan,
}

impl SealedSegment {
    /// The metadata of a segment that is being sealed.
    pub(crate) fn of(active: &ActiveSegment) -> SealedSegment {
        SealedSegment {
            base_offset: active.base_offset,
            end_offset: active.end_offset(),
            bytes: active.bytes,
            max_timestamp: active.max_timestamp,
            first_index: active.first_index,
            generation: 0,
            cleaned: active.base_offset,
            purged: active.base_offset,
            abort_span: active.abort_span,
        }
    }

    /// The identity of its files.
    pub(crate) fn id(&self) -> SegmentId {
        SegmentId { base_offset: self.base_offset, generation: self.generation }
    }

    /// The size of the data file, in whole blocks.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.bytes.next_multiple_of(BLOCK_BYTES as u64)
    }

    /// The number of chunks, and so of index entries.
    pub(crate) fn chunks(&self) -> u32 {
        self.bytes.div_ceil(CHUNK_BYTES as u64) as u32
    }

    /// The number of entry blocks in the index file.
    pub(crate) fn index_blocks(&self) -> u32 {
        self.chunks().div_ceil(INDEX_BLOCK_ENTRIES as u32)
    }

    /// Whether the fields are consistent.
    pub(crate) fn is_valid(&self) -> bool {
        self.base_offset < self.end_offset
            && self.end_offset <= i64::MAX as u64
            && self.base_offset <= self.cleaned.min(self.purged)
            && (1..=u64::from(u32::MAX)).contains(&self.bytes)
    }
}
