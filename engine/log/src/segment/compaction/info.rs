//! Queries about the segments and their cleaned offsets. None does I/O.

use crate::segment::compaction::Compaction;
use crate::segment::format::sealed::SealedSegment;
use crate::segment::segments::Segments;
use flumen_io::IoBackend;
use flumen_model::{Offset, UnixMillis};

/// A sealed segment. It begins with its first batch and ends with its last, so there may be a gap before the
/// next segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The first offset of its first batch.
    pub base_offset: Offset,
    /// The offset after its last batch.
    pub end_offset: Offset,
    /// The total size of its batches.
    pub bytes: u64,
    /// The largest timestamp of its batches; negative if none has one.
    pub max_timestamp: UnixMillis,
    /// 0, or the number of the replacement that wrote it.
    pub generation: u64,
    /// It has no record that a record below this offset supersedes. At least the base offset.
    pub cleaned: Offset,
    /// It has no tombstone and no record without a key below this offset. At least the base offset.
    pub purged: Offset,
}

impl SegmentInfo {
    fn of(segment: &SealedSegment) -> SegmentInfo {
        SegmentInfo {
            base_offset: Offset(segment.base_offset),
            end_offset: Offset(segment.end_offset),
            bytes: segment.bytes,
            max_timestamp: UnixMillis(segment.max_timestamp),
            generation: segment.generation,
            cleaned: Offset(segment.cleaned),
            purged: Offset(segment.purged),
        }
    }
}

/// The active segment together with the unflushed batches. Their cleaned offset is their base offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsealedInfo {
    /// The first offset of the first batch.
    pub base_offset: Offset,
    /// The total size of the batches.
    pub bytes: u64,
    /// The first batch's largest timestamp.
    pub first_timestamp: UnixMillis,
    /// The largest timestamp of the batches; negative if none has one.
    pub max_timestamp: UnixMillis,
}

impl<B: IoBackend> Segments<B> {
    /// The sealed segments, oldest first.
    pub fn sealed_segments(&self) -> Vec<SegmentInfo> {
        self.inner().sealed.iter().map(SegmentInfo::of).collect()
    }

    /// The first sealed segment that ends after an offset.
    pub fn sealed_at(&self, offset: Offset) -> Option<SegmentInfo> {
        let sealed = &self.inner().sealed;
        sealed.get(sealed.partition_point(|segment| segment.end_offset <= offset.0)).map(SegmentInfo::of)
    }

    /// The batches that are in no sealed segment, if there are any.
    pub fn unsealed(&self) -> Option<UnsealedInfo> {
        let inner = self.inner();
        let active = inner.active.as_deref();
        let pending_times = || inner.cache.pending().map(|batch| batch.max_timestamp);
        let first_timestamp = active.map(|active| active.first_timestamp).or_else(|| pending_times().next());
        Some(UnsealedInfo {
            base_offset: Offset(inner.unsealed_from()?),
            bytes: active.map_or(0, |active| active.bytes) + inner.cache.pending_bytes(),
            first_timestamp: UnixMillis(first_timestamp?),
            max_timestamp: UnixMillis(
                pending_times().chain(active.map(|active| active.max_timestamp)).max()?,
            ),
        })
    }
}

impl<B: IoBackend> Compaction<'_, B> {
    /// The offset below which this replica may lack tombstones.
    pub fn tombstone_horizon(self) -> Offset {
        Offset(self.segments.inner().horizon().unwrap_or(0))
    }

    /// The lowest cleaned offset of all stored batches, and at most the end offset.
    pub fn lowest_cleaned(self) -> Offset {
        let inner = self.segments.inner();
        let unsealed = inner.unsealed_from().unwrap_or(inner.end_offset);
        Offset(inner.sealed.iter().map(|segment| segment.cleaned).fold(unsealed, u64::min))
    }

    /// The lowest cleaned offset of the segments that overlap a half-open range; `None` if none does.
    pub fn cleaned_within(self, from: Offset, to: Offset) -> Option<Offset> {
        let inner = self.segments.inner();
        let sealed = inner.sealed[inner.overlapping(from.0, to.0)].iter().map(|segment| segment.cleaned);
        let unsealed = inner.unsealed_from().filter(|base| *base < to.0 && from.0 < inner.end_offset);
        sealed.chain(unsealed).min().map(Offset)
    }

    /// The number of swaps since startup. Batches that were read before it changed may no longer be stored.
    pub fn replacements(self) -> u64 {
        self.segments.inner().compaction.as_ref().map_or(0, |state| state.replacements)
    }

    /// Whether [`ShardLog::delete_replaced`](crate::ShardLog::delete_replaced) has files to delete.
    pub fn has_files_to_delete(self) -> bool {
        let inner = self.segments.inner();
        inner
            .compaction
            .as_ref()
            .is_some_and(|state| self.has_orphans_to_delete() || state.to_delete().next().is_some())
    }
}
