//! A page of records, merged from one partition after another so that its memory does not grow with them.

use super::row::Row;
use super::{Cursor, PAGE_RECORDS};
use serde::Serialize;
use std::collections::VecDeque;
use std::ops::Range;

/// It has all matching records between `before` and `cursor`, which lead to the neighbouring pages.
#[derive(Default, Serialize)]
pub(super) struct Page {
    pub(super) records: VecDeque<Row>,
    pub(super) before: Cursor,
    pub(super) cursor: Cursor,
    /// The numbers of offsets before, in and after the page.
    pub(super) older: u64,
    pub(super) covered: u64,
    pub(super) newer: u64,
    pub(super) is_newest_first: bool,
    /// The first partition that is left for another request.
    pub(super) next_partition: Option<u32>,
    pub(super) notes: Vec<String>,
    /// Why the search may have missed records that have a schema.
    pub(super) undecoded: Option<String>,
    pub(super) scanned: u64,
    pub(super) scanned_bytes: usize,
    pub(super) is_limited: bool,
}

impl Page {
    /// Merges the rows of a partition into the page, by timestamp. Each partition keeps its order.
    pub(super) fn add(&mut self, partition: u32, rows: VecDeque<Row>, covered: Range<u64>) {
        self.before.insert(partition, covered.start);
        self.cursor.insert(partition, covered.end);
        let is_newest_first = self.is_newest_first;
        let rank = |row: &Row| if is_newest_first { !row.time_ms } else { row.time_ms };
        let mut sources = [std::mem::take(&mut self.records), rows];
        let mut merged = std::iter::from_fn(|| {
            sources.iter_mut().filter(|rows| !rows.is_empty()).min_by_key(|rows| rank(&rows[0]))?.pop_front()
        });
        self.records.extend(merged.by_ref().take(PAGE_RECORDS));
        for row in merged {
            self.leave_out(&row);
        }
    }

    /// Moves the page's edge, so that the next page has this row.
    fn leave_out(&mut self, row: &Row) {
        if self.is_newest_first {
            self.before.entry(row.partition).and_modify(|edge| *edge = (row.offset + 1).max(*edge));
        } else {
            self.cursor.entry(row.partition).and_modify(|edge| *edge = row.offset.min(*edge));
        }
    }

    /// Counts the offsets of a partition. Call it after the last [`Page::add`], which can move any edge.
    pub(super) fn count_offsets(&mut self, partition: u32, log: Range<u64>) {
        let start = self.before[&partition];
        let end = self.cursor[&partition];
        self.older += start.saturating_sub(log.start);
        self.covered += end - start;
        self.newer += log.end.saturating_sub(end);
    }
}
