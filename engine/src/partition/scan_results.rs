//! The results of a leader's searches for committed records, kept so that a quiet partition is not read
//! again. They are only in memory, and no deletion relies on them.

use flumen_model::{Offset, UnixMillis};
use std::cell::Cell;
use std::ops::Range;

#[derive(Default)]
pub(crate) struct ScanResults {
    /// The record that the last forward search found, with its batch's timestamp.
    pub(crate) first_record: Cell<Option<(Offset, UnixMillis)>>,
    /// The end of the last committed record, and the offset up to which no other follows it.
    pub(crate) records_end: Cell<(Offset, Offset)>,
    pub(crate) is_searching_end: Cell<bool>,
    /// The bounds of the last offsets that a queue deleted because they had no job.
    skipped: Cell<(Offset, Offset)>,
}

impl ScanResults {
    pub(crate) fn add_skipped(&self, offsets: Range<Offset>) {
        let (start, end) = self.skipped.get();
        let start = if (start..=end).contains(&offsets.start) { start } else { offsets.start };
        self.skipped.set((start, offsets.end));
    }

    /// Whether these deleted offsets are known to have had no job.
    pub(crate) fn was_skipped(&self, offsets: &Range<Offset>) -> bool {
        let (start, end) = self.skipped.get();
        start <= offsets.start && offsets.end <= end
    }
}
