//! A cache of committed entries for lagging followers. Raft itself drops entries once they are applied.

use flumen_replication::{Entry, Index};
use std::collections::VecDeque;

/// The cache size per Raft group.
const BYTES_MAX: usize = 1 << 20;
/// The accounted size of an entry without payload.
const ENTRY_BYTES: usize = 64;

/// The newest entries of a Raft group that are not cached elsewhere, oldest first. A partition's batches are
/// not included: they are in the segment cache.
#[derive(Default)]
pub(crate) struct RecentEntries {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// All such entries after this index are cached.
    after: Index,
}

impl RecentEntries {
    /// Creates a cache of the entries after an index.
    pub(crate) fn new(after: Index, entries: Vec<Entry>) -> RecentEntries {
        let mut recent = RecentEntries { after, ..RecentEntries::default() };
        entries.iter().for_each(|entry| recent.push(entry));
        recent
    }

    /// All such entries after this index are cached.
    pub(crate) fn after(&self) -> Index {
        self.after
    }

    /// Drops the cache up to a committed entry, because there are no followers.
    pub(crate) fn skip(&mut self, entry: &Entry) {
        *self = RecentEntries { after: entry.index, ..RecentEntries::default() };
    }

    /// Adds a committed entry.
    pub(crate) fn push(&mut self, entry: &Entry) {
        self.bytes += cost(entry);
        self.entries.push_back(entry.clone());
        while self.bytes > BYTES_MAX {
            self.evict_to(self.entries[0].index);
        }
    }

    /// Evicts the entries up to and including an index.
    pub(crate) fn evict_to(&mut self, index: Index) {
        while let Some(gone) = self.entries.pop_front_if(|entry| entry.index <= index) {
            self.bytes -= cost(&gone);
            self.after = gone.index;
        }
        if self.entries.capacity() > 4 * self.entries.len().max(4) {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    /// Consecutive entries from `first` to `last`, merged with those from `elsewhere`: at least one if
    /// available, then as many as fit in `bytes_max`.
    pub(crate) fn range(
        &self,
        (first, last): (Index, Index),
        bytes_max: usize,
        elsewhere: impl IntoIterator<Item = Entry>,
    ) -> Vec<Entry> {
        let from = self.entries.partition_point(|entry| entry.index < first);
        let mut here = self.entries.range(from..).peekable();
        let mut there = elsewhere.into_iter().peekable();

        // Raft accepts no gap, so the run ends at the first index that neither source has.
        let mut run = Vec::new();
        let mut bytes = 0;
        let mut next = first;
        while next <= last {
            let entry = here.next_if(|entry| entry.index == next).cloned();
            let Some(entry) = entry.or_else(|| there.next_if(|entry| entry.index == next)) else { break };
            bytes += entry.data.len();
            if bytes > bytes_max && !run.is_empty() {
                break;
            }
            run.push(entry);
            next = next.next();
        }
        run
    }
}

fn cost(entry: &Entry) -> usize {
    ENTRY_BYTES + entry.data.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use flumen_replication::{EntryKind, Term};

    fn entry(index: u64, bytes: usize) -> Entry {
        let data = Bytes::from(vec![0; bytes]);
        Entry { index: Index(index), term: Term(1), kind: EntryKind::Command, data }
    }

    fn run(recent: &RecentEntries, first: u64, last: u64, bytes_max: usize, elsewhere: &[u64]) -> Vec<u64> {
        let elsewhere = elsewhere.iter().map(|index| entry(*index, 10));
        let found = recent.range((Index(first), Index(last)), bytes_max, elsewhere);
        found.iter().map(|entry| entry.index.0).collect()
    }

    #[test]
    fn entries_from_both_caches_merge_up_to_the_first_gap() {
        let mut recent = RecentEntries::default();
        [3, 6, 9].iter().for_each(|index| recent.push(&entry(*index, 10)));
        assert_eq!(run(&recent, 4, 20, 1000, &[4, 5, 7, 10]), [4, 5, 6, 7]);
        assert_eq!(run(&recent, 6, 7, 1000, &[7, 8]), [6, 7]);
        assert_eq!(run(&recent, 2, 9, 1000, &[4]), [0; 0]);
    }

    #[test]
    fn a_range_has_at_least_one_entry_and_then_respects_its_byte_limit() {
        let mut recent = RecentEntries::default();
        (1..9).for_each(|index| recent.push(&entry(index, 10)));
        assert_eq!(run(&recent, 2, 8, 25, &[]), [2, 3]);
        assert_eq!(run(&recent, 2, 8, 1, &[]), [2]);
    }

    #[test]
    fn the_cache_is_bounded() {
        let mut recent = RecentEntries::default();
        (0..100).for_each(|index| recent.push(&entry(index, 100_000)));
        assert_eq!(recent.entries.len(), BYTES_MAX / (100_000 + ENTRY_BYTES));
        assert_eq!(recent.bytes, recent.entries.iter().map(cost).sum());
        assert_eq!(recent.entries[0].index, recent.after().next());
    }
}
