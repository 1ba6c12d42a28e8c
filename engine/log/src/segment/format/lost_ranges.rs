//! The offset ranges whose loss was accepted in a repair, because their stored bytes are corrupt. Ranges are
//! added only by a repair.

use crate::ranges::without;

/// Half-open offset ranges that are sorted, non-empty and not adjacent.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct LostRanges {
    ranges: Vec<(u64, u64)>,
}

impl LostRanges {
    /// Validates the ranges from a checkpoint; `None` if any is empty, or if they are adjacent or unsorted.
    pub(crate) fn from_ranges(ranges: Vec<(u64, u64)>) -> Option<LostRanges> {
        let apart = ranges.array_windows().all(|[(_, end), (start, _)]| end < start);
        let is_valid = apart && ranges.iter().all(|&(from, to)| from < to && to <= i64::MAX as u64);
        is_valid.then_some(LostRanges { ranges })
    }

    /// All ranges, ascending.
    pub(crate) fn ranges(&self) -> &[(u64, u64)] {
        &self.ranges
    }

    /// Adds a range, merging it with those that it overlaps or touches.
    pub(crate) fn add(&mut self, mut from: u64, mut to: u64) {
        assert!(from < to, "a lost range is not empty");
        let first = self.ranges.partition_point(|range| range.1 < from);
        let end = self.ranges.partition_point(|range| range.0 <= to);
        if let Some(touched) = self.ranges.get(first..end).filter(|touched| !touched.is_empty()) {
            from = from.min(touched[0].0);
            to = to.max(touched[touched.len() - 1].1);
        }
        self.ranges.splice(first..end, [(from, to)]);
    }

    /// Removes the offsets of a range whose segments were replaced.
    pub(crate) fn remove(&mut self, from: u64, to: u64) {
        self.ranges = without(&self.ranges, (from, to));
    }

    /// Drops the ranges that are entirely below an offset.
    pub(crate) fn forget_below(&mut self, offset: u64) {
        let gone = self.ranges.partition_point(|range| range.1 <= offset);
        self.ranges.drain(..gone);
    }

    /// The first offset at or after this one that is not lost.
    pub(crate) fn skip(&self, offset: u64) -> u64 {
        self.at_or_behind(offset).filter(|range| range.0 <= offset).map_or(offset, |range| range.1)
    }

    /// The start of the first lost range that ends after an offset.
    pub(crate) fn next_from(&self, offset: u64) -> Option<u64> {
        self.at_or_behind(offset).map(|range| range.0)
    }

    /// Trims the already lost offsets from both ends of a range; `None` if all of it is already lost.
    pub(crate) fn newly_lost(&self, from: u64, to: u64) -> Option<(u64, u64)> {
        let from = self.skip(from);
        let last = to.checked_sub(1).and_then(|last| self.at_or_behind(last).filter(|range| range.0 <= last));
        let to = last.map_or(to, |range| range.0);
        (from < to).then_some((from, to))
    }

    fn at_or_behind(&self, offset: u64) -> Option<(u64, u64)> {
        self.ranges.get(self.ranges.partition_point(|range| range.1 <= offset)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_sorted_non_empty_non_adjacent_ranges_are_accepted() {
        let is_accepted = |ranges: &[(u64, u64)]| LostRanges::from_ranges(ranges.to_vec()).is_some();
        assert!(is_accepted(&[]) && is_accepted(&[(0, 1)]) && is_accepted(&[(3, 5), (6, 9)]));
        for wrong in [&[(3, 3)][..], &[(5, 3)], &[(3, 5), (5, 9)], &[(6, 9), (3, 5)], &[(1, u64::MAX)]] {
            assert!(!is_accepted(wrong), "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn ranges_agree_with_a_set_of_offsets(
            added in prop::collection::vec((0u64..60, 1u64..12), 0..12),
            trimmed_below in 0u64..70,
            from in 0u64..70,
            len in 1u64..20,
        ) {
            let mut lost = LostRanges::default();
            let mut set = BTreeSet::new();
            for (from, len) in added {
                lost.add(from, from + len);
                set.extend(from..from + len);
                prop_assert!(LostRanges::from_ranges(lost.ranges.clone()).is_some());
            }
            let all: BTreeSet<u64> = lost.ranges().iter().flat_map(|&(from, to)| from..to).collect();
            prop_assert_eq!(&all, &set);
            prop_assert_eq!(lost.skip(from), (from..).find(|offset| !set.contains(offset)).expect("endless"));
            let next = lost.next_from(lost.skip(from));
            prop_assert_eq!(next, set.range(lost.skip(from)..).next().copied());
            let mut newly_lost = (from..from + len).filter(|offset| !set.contains(offset));
            let first = newly_lost.next();
            let expected = first.map(|first| (first, newly_lost.next_back().unwrap_or(first) + 1));
            prop_assert_eq!(lost.newly_lost(from, from + len), expected);
            lost.forget_below(trimmed_below);
            prop_assert!(lost.ranges().iter().all(|range| range.1 > trimmed_below));
            prop_assert!(set.range(trimmed_below..).all(|&offset| lost.skip(offset) > offset));
        }
    }
}
