//! A replica's segments as compaction sees them: their sizes by offset, and which of them a round joins.

use flumen_log::{SegmentInfo, UnsealedInfo};
use flumen_model::{Offset, UnixMillis};
use std::ops::Range;

/// A group of segments below this size is joined with any next one that fits.
const SMALL_BYTES: u64 = 1 << 20;

/// A copy of a replica's segment list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub(crate) sealed: Vec<SegmentInfo>,
    pub(crate) unsealed: Option<UnsealedInfo>,
    /// The log start offset.
    pub(crate) start: Offset,
    /// The offset after the last batch.
    pub(crate) end: Offset,
    /// The lowest cleaned offset.
    pub(crate) cleaned: Offset,
    /// The replica's tombstone horizon.
    pub(crate) horizon: Offset,
}

impl Layout {
    /// The first offset of the log whose key may still have older records.
    pub(crate) fn first_dirty(&self) -> Offset {
        self.cleaned.max(self.start)
    }

    /// The offsets, bytes and max timestamp of each segment, including the unsealed one.
    fn extents(&self) -> impl Iterator<Item = (Range<Offset>, u64, UnixMillis)> {
        let sealed =
            self.sealed.iter().map(|one| (one.base_offset..one.end_offset, one.bytes, one.max_timestamp));
        sealed.chain(self.unsealed.map(|one| (one.base_offset..self.end, one.bytes, one.max_timestamp)))
    }

    /// The bytes in a range. A segment that it cuts counts in proportion to its offsets.
    pub(crate) fn bytes_in(&self, range: Range<Offset>) -> u64 {
        let share = |(offsets, bytes, _): (Range<Offset>, u64, _)| {
            let inside = offsets.end.min(range.end).0.saturating_sub(offsets.start.max(range.start).0);
            let all = offsets.end.0.saturating_sub(offsets.start.0).max(1);
            (u128::from(bytes) * u128::from(inside)).div_ceil(u128::from(all)) as u64
        };
        self.extents().map(share).sum()
    }

    /// The end of the consecutive segments from `from` on that have only timestamps up to `cutoff`.
    pub(crate) fn stamped_by(&self, from: Offset, cutoff: UnixMillis) -> Offset {
        let later = self.extents().filter(|(offsets, ..)| offsets.end > from);
        let old = later.take_while(|(.., newest)| (0..=cutoff.0).contains(&newest.0));
        old.last().map_or(from, |(offsets, ..)| offsets.end)
    }
}

/// Whether a segment may have tombstones below `horizon`.
pub(crate) fn needs_purge(segment: &SegmentInfo, horizon: Offset) -> bool {
    segment.purged < horizon.min(segment.end_offset)
}

/// The limits for joining neighbouring segments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JoinLimits {
    pub(crate) segment_bytes: u64,
    /// With retention by time: the length of the fixed periods within which segments are joined. A limit on
    /// the distance between neighbours would let each pass make the oldest segment younger, without end.
    pub(crate) period_ms: Option<u64>,
}

impl JoinLimits {
    /// Whether `next` joins the `bytes` of segments that begin with `first`. A large segment does not take a
    /// much smaller one, or each pass would rewrite it for a few records.
    pub(crate) fn joins(&self, first: &SegmentInfo, bytes: u64, next: &SegmentInfo) -> bool {
        let period =
            |one: &SegmentInfo| self.period_ms.map(|ms| one.max_timestamp.0.max(0) as u64 / ms.max(1));
        bytes + next.bytes <= self.segment_bytes
            && bytes <= (2 * next.bytes).max(SMALL_BYTES.min(self.segment_bytes / 4))
            && period(first) == period(next)
            // A segment's index has 32 bits for an offset.
            && next.end_offset.0 - first.base_offset.0 < u64::from(u32::MAX)
    }
}
