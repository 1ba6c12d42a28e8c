//! A reader's snapshot of one sealed or active segment. Later flushes are not visible in it, and do not
//! change the bytes that it covers on disk. It does no I/O.

use crate::segment::files::SegmentId;
use crate::segment::format::abort_span::AbortSpan;
use crate::segment::format::active::ActiveSegment;
use crate::segment::format::index_entry::IndexEntry;
use crate::segment::format::index_file::INDEX_BLOCK_ENTRIES;
use crate::segment::format::sealed::SealedSegment;
use bytes::Bytes;
use flumen_model::node::limits::CHUNK_BYTES;
use std::rc::Rc;

/// A snapshot of one segment.
#[derive(Clone, Debug)]
pub(crate) enum SegmentView {
    Sealed(SealedSegment),
    Active(Rc<ActiveSegment>),
}

/// The location of an index entry.
pub(crate) enum EntryAt {
    Memory(IndexEntry),
    /// In this block of the index file.
    Block(u32),
}

impl SegmentView {
    pub(crate) fn base_offset(&self) -> u64 {
        match self {
            SegmentView::Sealed(sealed) => sealed.base_offset,
            SegmentView::Active(active) => active.base_offset,
        }
    }

    pub(crate) fn id(&self) -> SegmentId {
        match self {
            SegmentView::Sealed(sealed) => sealed.id(),
            SegmentView::Active(active) => SegmentId { base_offset: active.base_offset, generation: 0 },
        }
    }

    pub(crate) fn end_offset(&self) -> u64 {
        match self {
            SegmentView::Sealed(sealed) => sealed.end_offset,
            SegmentView::Active(active) => active.end_offset(),
        }
    }

    /// The total size of the batches, including the tail.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            SegmentView::Sealed(sealed) => sealed.bytes,
            SegmentView::Active(active) => active.bytes,
        }
    }

    /// The bytes of batches on disk.
    pub(crate) fn disk_bytes(&self) -> u64 {
        match self {
            SegmentView::Sealed(sealed) => sealed.bytes,
            SegmentView::Active(active) => active.flushed_bytes,
        }
    }

    /// The bytes on disk that checksums cover, in whole blocks.
    pub(crate) fn disk_blocks(&self) -> u64 {
        match self {
            SegmentView::Sealed(sealed) => sealed.file_bytes(),
            SegmentView::Active(active) => active.flushed_bytes,
        }
    }

    /// The number of chunks that are at least partly on disk.
    pub(crate) fn disk_chunks(&self) -> u32 {
        self.disk_blocks().div_ceil(CHUNK_BYTES as u64) as u32
    }

    /// The bytes that are only in memory.
    pub(crate) fn tail(&self) -> Bytes {
        match self {
            SegmentView::Sealed(_) => Bytes::new(),
            SegmentView::Active(active) => active.tail.clone(),
        }
    }

    /// The largest timestamp of its batches.
    pub(crate) fn max_timestamp(&self) -> i64 {
        match self {
            SegmentView::Sealed(sealed) => sealed.max_timestamp,
            SegmentView::Active(active) => active.max_timestamp,
        }
    }

    pub(crate) fn abort_span(&self) -> AbortSpan {
        match self {
            SegmentView::Sealed(sealed) => sealed.abort_span,
            SegmentView::Active(active) => active.abort_span,
        }
    }

    pub(crate) fn is_sealed(&self) -> bool {
        matches!(self, SegmentView::Sealed(_))
    }

    /// The number of index entries.
    pub(crate) fn entry_count(&self) -> u32 {
        match self {
            SegmentView::Sealed(sealed) => sealed.chunks(),
            SegmentView::Active(active) => active.entry_count(),
        }
    }

    /// The number of complete entry blocks in the index file.
    pub(crate) fn index_blocks(&self) -> u32 {
        match self {
            SegmentView::Sealed(sealed) => sealed.index_blocks(),
            SegmentView::Active(active) => active.index_blocks,
        }
    }

    /// The number of entries in one block of the index file.
    pub(crate) fn entries_in_block(&self, block: u32) -> usize {
        let first = block as usize * INDEX_BLOCK_ENTRIES;
        match self {
            SegmentView::Sealed(sealed) => {
                (sealed.chunks() as usize).saturating_sub(first).min(INDEX_BLOCK_ENTRIES)
            }
            SegmentView::Active(_) => INDEX_BLOCK_ENTRIES,
        }
    }

    /// Locates the index entry of a chunk.
    pub(crate) fn entry_at(&self, partition_seed: u32, chunk: u32) -> EntryAt {
        let block = chunk / INDEX_BLOCK_ENTRIES as u32;
        match self {
            SegmentView::Active(active) if block >= active.index_blocks => {
                let first = active.index_blocks as usize * INDEX_BLOCK_ENTRIES;
                let kept = active.entries.get(chunk as usize - first).copied();
                EntryAt::Memory(kept.unwrap_or_else(|| active.open_entry(partition_seed)))
            }
            _ => EntryAt::Block(block),
        }
    }
}
