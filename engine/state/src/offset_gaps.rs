//! The gaps that a data loss or a forced promotion leaves in a partition's offsets, which are no jobs and no
//! lag.

use flumen_model::Offset;
use std::ops::Range;

/// A log resumes at a multiple of this after a loss. A lost log is assumed to have had fewer records than
/// half of it.
pub const OFFSET_STEP: u64 = 1_000_000_000_000;
/// A segment cannot span this many offsets, so the segments show every such gap.
pub const GAP_OFFSETS_MIN: u64 = 1 << 32;
/// A higher count includes a gap.
const RECORDS_MAX: u64 = OFFSET_STEP / 2 - GAP_OFFSETS_MIN;

/// The known gaps of a partition, each with its first offset and the offset after it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetGaps(pub Vec<(Offset, Offset)>);

impl OffsetGaps {
    /// Whether a range is long enough to have one.
    pub fn may_be_in(range: Range<Offset>) -> bool {
        range.end.0.saturating_sub(range.start.0) >= GAP_OFFSETS_MIN
    }

    /// Adds the gap of a mirror's promotion at `start`, which the metadata knows even without the object
    /// store.
    pub fn with_promotion(mut self, start: Offset, high_watermark: Offset) -> OffsetGaps {
        let is_known = self.0.first().is_some_and(|(first, _)| first.0 < start.0 + GAP_OFFSETS_MIN);
        let end = Offset((start.0 + OFFSET_STEP / 2).next_multiple_of(OFFSET_STEP));
        if !is_known && end <= high_watermark {
            // The local records can start within it.
            let last = self.0.extract_if(.., |(first, _)| *first < end).last();
            self.0.insert(0, (start, last.map_or(end, |(_, known_end)| known_end)));
        }
        self
    }

    /// The offsets in a range that are in no gap. If the start of a gap is unknown, as while the object store
    /// is unreachable, only those after it count.
    pub fn count(&self, range: Range<Offset>) -> u64 {
        let count = self.outside_known_gaps(range.clone());
        if count < RECORDS_MAX { count } else { count.min(range.end.0 % OFFSET_STEP) }
    }

    /// Whether it has all gaps in a range, so that [`OffsetGaps::count`] leaves out no record.
    pub fn is_complete_in(&self, range: Range<Offset>) -> bool {
        self.outside_known_gaps(range) < RECORDS_MAX
    }

    fn outside_known_gaps(&self, Range { start, end }: Range<Offset>) -> u64 {
        let overlap = |(from, to): &(Offset, Offset)| end.min(*to).0.saturating_sub(start.max(*from).0);
        self.0.iter().map(overlap).fold(end.0.saturating_sub(start.0), u64::saturating_sub)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_counts_as_no_records_whether_or_not_its_start_is_known() {
        let count = |gaps: &OffsetGaps, start, end| gaps.count(Offset(start)..Offset(end));
        let known = OffsetGaps(vec![(Offset(10), Offset(OFFSET_STEP))]);
        let unknown = OffsetGaps::default();
        assert_eq!(
            [4, 10, 25, OFFSET_STEP + 1].map(|start| count(&known, start, OFFSET_STEP + 2)),
            [8, 2, 2, 1]
        );
        assert_eq!(
            [count(&known, 4, 9), count(&known, 9, 4), count(&unknown, 4, OFFSET_STEP + 2)],
            [5, 0, 2]
        );
        for local in
            [known.clone(), unknown.clone(), OffsetGaps(vec![(Offset(OFFSET_STEP / 2), Offset(OFFSET_STEP))])]
        {
            assert_eq!(local.with_promotion(Offset(10), Offset(OFFSET_STEP + 2)), known);
        }
        assert_eq!(
            unknown.clone().with_promotion(Offset(10), Offset(99)),
            unknown,
            "a clean promotion leaves none"
        );
        assert_eq!(count(&unknown, OFFSET_STEP - 3, OFFSET_STEP + 2), 5, "a log can grow past the step");
    }
}
