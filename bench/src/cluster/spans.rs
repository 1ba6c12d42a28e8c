//! A set of numbers stored as ranges, of which there are usually few.

use std::ops::Range;

/// Ranges in order that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans(Vec<Range<u32>>);

impl Spans {
    pub(super) fn add(&mut self, new: Range<u32>) {
        if new.is_empty() {
            return;
        }
        let from = self.0.partition_point(|one| one.end < new.start);
        let to = self.0.partition_point(|one| one.start <= new.end);
        match &mut self.0[from..to] {
            [] => self.0.insert(from, new),
            [one] => *one = one.start.min(new.start)..one.end.max(new.end),
            [first, .., last] => {
                *first = first.start.min(new.start)..last.end.max(new.end);
                self.0.drain(from + 1..to);
            }
        }
    }

    pub(super) fn has(&self, number: u32) -> bool {
        let at = self.0.partition_point(|one| one.end <= number);
        self.0.get(at).is_some_and(|one| one.start <= number)
    }

    /// One past the highest number.
    pub(super) fn end(&self) -> u32 {
        self.0.last().map_or(0, |last| last.end)
    }

    /// The ranges of the set that intersect `all`, clipped to it.
    pub(super) fn within(&self, all: Range<u32>) -> impl Iterator<Item = Range<u32>> {
        let cut = move |one: &Range<u32>| one.start.max(all.start)..one.end.min(all.end);
        self.0.iter().map(cut).filter(|one| !one.is_empty())
    }

    /// The ranges of `0..end` that are not in the set.
    pub(super) fn gaps(&self, end: u32) -> Vec<Range<u32>> {
        let starts = std::iter::once(0).chain(self.0.iter().map(|one| one.end));
        let ends = self.0.iter().map(|one| one.start).chain([end]);
        starts.zip(ends).map(|(from, to)| from..to.min(end)).filter(|gap| gap.start < gap.end).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_become_one_and_the_rest_is_a_gap() {
        let mut spans = Spans::default();
        for new in [5..7, 0..2, 10..12, 7..8, 3..3] {
            spans.add(new);
        }
        assert_eq!(spans, Spans(vec![0..2, 5..8, 10..12]));
        assert_eq!(spans.gaps(15), [2..5, 8..10, 12..15]);
        assert_eq!(spans.gaps(9), [2..5, 8..9]);
        assert_eq!(spans.within(1..11).collect::<Vec<_>>(), [1..2, 5..8, 10..11]);
        assert_eq!((0..13).filter(|number| spans.has(*number)).collect::<Vec<_>>(), [0, 1, 5, 6, 7, 10, 11]);
        spans.add(1..11);
        assert_eq!((spans.end(), spans.gaps(12), spans.has(3)), (12, Vec::new(), true));
    }
}
