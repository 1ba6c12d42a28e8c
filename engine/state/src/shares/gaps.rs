//! The offsets without records that a share group meets: compaction leaves them between and inside batches,
//! and a repair between batches. No worker acquires them; the leader acknowledges them itself.

use flumen_model::Offset;
use std::collections::VecDeque;
use std::ops::Range;

/// A range of offsets, and which of them have a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredOffsets {
    range: Range<Offset>,
    /// The runs of consecutive records, in order.
    runs: Vec<Range<Offset>>,
}

impl StoredOffsets {
    /// An empty range at `start`.
    pub fn new(start: Offset) -> StoredOffsets {
        StoredOffsets { range: start..start, runs: Vec::new() }
    }

    /// Extends the range to the end of these records. The offsets between its old end and them have none.
    pub fn add_records(&mut self, records: Range<Offset>) {
        let records = records.start.max(self.range.end)..records.end;
        if records.is_empty() {
            return;
        }
        self.range.end = records.end;
        match self.runs.last_mut() {
            Some(last) if last.end == records.start => last.end = records.end,
            _ => self.runs.push(records),
        }
    }

    /// Extends the range with offsets that have no record.
    pub fn add_gap_to(&mut self, end: Offset) {
        self.range.end = self.range.end.max(end);
    }

    /// Whether the range has no offsets.
    pub fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// Whether any offset has no record.
    pub fn has_gaps(&self) -> bool {
        self.gaps_and_runs().any(|(gap, _)| !gap.is_empty())
    }

    /// The number of runs of consecutive records.
    pub fn runs(&self) -> usize {
        self.runs.len()
    }

    /// The number of records in a range.
    pub fn count(&self, within: Range<Offset>) -> u64 {
        let count =
            |run: &Range<Offset>| run.end.min(within.end).0.saturating_sub(run.start.max(within.start).0);
        self.runs.iter().map(count).sum()
    }

    /// The offset after the first `count` records from `from` on; `None` if there are fewer.
    pub fn end_of(&self, from: Offset, mut count: u64) -> Option<Offset> {
        self.runs.iter().filter(|run| run.end > from).find_map(|run| {
            let end = run.start.max(from).plus(count);
            count = end.0.saturating_sub(run.end.0);
            (count == 0).then_some(end)
        })
    }

    /// Each run with the gap before it, which may be empty. A gap at the end has an empty run.
    pub(super) fn gaps_and_runs(&self) -> impl Iterator<Item = (Range<Offset>, Range<Offset>)> {
        let runs = self.runs.iter().cloned().chain(Some(self.range.end..self.range.end));
        runs.scan(self.range.start, |from, run| Some((std::mem::replace(from, run.end)..run.start, run)))
    }
}

impl From<Range<Offset>> for StoredOffsets {
    /// A range without gaps.
    fn from(records: Range<Offset>) -> StoredOffsets {
        let mut stored = StoredOffsets::new(records.start);
        stored.add_records(records);
        stored
    }
}

/// The gaps in a share group's window. Each counts as one record, whatever its length: otherwise a sparse log
/// would allow only one record in flight. Counting it at all keeps the ledger's runs within the window's
/// size.
#[derive(Clone, Debug, Default)]
pub(super) struct WindowGaps {
    /// The start of each gap, and `total` before it.
    gaps: VecDeque<(Offset, u64)>,
    /// The offsets of all gaps so far that do not count.
    total: u64,
}

impl WindowGaps {
    /// Adds a gap after all earlier ones, and drops those that the window has left.
    pub(super) fn add(&mut self, gap: &Range<Offset>, window_start: Offset, window: u64) {
        while self.gaps.pop_front_if(|(start, _)| *start < window_start).is_some() {}
        // A queue's workers pass any number of gaps while one record is unfinished.
        if self.gaps.len() as u64 > window {
            self.gaps.pop_front();
        }
        self.gaps.push_back((gap.start, self.total));
        self.total += gap.end.0 - gap.start.0 - 1;
    }

    /// The number of offsets by which the gaps extend a window.
    pub(super) fn extension(&self, window_start: Offset) -> u64 {
        let first = self.gaps.partition_point(|(start, _)| *start < window_start);
        self.gaps.get(first).map_or(0, |(_, before)| self.total - before)
    }
}
