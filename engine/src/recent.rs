//! Committed entries that are still in memory, for replicas that lag: Raft itself forgets what is applied.

use flumen_replication::{Entry, Index};
use std::collections::VecDeque;

/// What a group keeps of them, at most.
const BYTES_MAX: usize = 1 << 20;
/// What an entry without payload counts for.
const ENTRY_BYTES: usize = 64;

/// The newest entries of a group that are kept nowhere else in memory, oldest first. A partition's batches are not among
/// them: those are in its segments' cache.
#[derive(Default)]
pub(crate) struct RecentEntries {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// All of them behind this index are here.
    after: Index,
}

impl RecentEntries {
    /// Those behind an index.
    pub(crate) fn new(after: Index, entries: Vec<Entry>) -> RecentEntries {
        let mut recent = RecentEntries { after, ..RecentEntries::default() };
        entries.iter().for_each(|entry| recent.push(entry));
        recent
    }

    /// All of them behind this index are here.
    pub(crate) fn after(&self) -> Index {
        self.after
    }

    /// A committed entry is not kept, nor are those before it: nobody follows.
    pub(crate) fn skip(&mut self, entry: &Entry) {
        *self = RecentEntries { after: entry.index, ..RecentEntries::default() };
    }

    /// Takes a committed entry.
    pub(crate) fn push(&mut self, entry: &Entry) {
        self.bytes += cost(entry);
        self.entries.push_back(entry.clone());
        while self.bytes > BYTES_MAX {
            let gone = self.entries.pop_front().expect("what has bytes has entries");
            self.bytes -= cost(&gone);
            self.after = gone.index;
        }
    }

    /// Entries from `first` to `last` without a gap, some of them from elsewhere; one at least if there is one, then as many as
    /// stay within `bytes_max`.
    pub(crate) fn range(
        &self,
        (first, last): (Index, Index),
        bytes_max: usize,
        elsewhere: impl IntoIterator<Item = Entry>,
    ) -> Vec<Entry> {
        let from = self.entries.partition_point(|entry| entry.index < first);
        let (mut here, mut there) = (self.entries.range(from..).peekable(), elsewhere.into_iter().peekable());
        let (mut run, mut bytes, mut next) = (Vec::new(), 0, first);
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
    fn entries_from_both_places_make_one_run_that_ends_at_the_first_gap() {
        let mut recent = RecentEntries::default();
        [3, 6, 9].iter().for_each(|index| recent.push(&entry(*index, 10)));
        assert_eq!(run(&recent, 4, 20, 1000, &[4, 5, 7, 10]), [4, 5, 6, 7]);
        assert_eq!(run(&recent, 6, 7, 1000, &[7, 8]), [6, 7]);
        assert_eq!(run(&recent, 2, 9, 1000, &[4]), [0; 0]);
    }

    #[test]
    fn a_run_has_one_entry_at_least_and_then_stays_within_its_bytes() {
        let mut recent = RecentEntries::default();
        (1..9).for_each(|index| recent.push(&entry(index, 10)));
        assert_eq!(run(&recent, 2, 8, 25, &[]), [2, 3]);
        assert_eq!(run(&recent, 2, 8, 1, &[]), [2]);
    }

    #[test]
    fn what_is_kept_is_bounded() {
        let mut recent = RecentEntries::default();
        (0..100).for_each(|index| recent.push(&entry(index, 100_000)));
        assert_eq!(recent.entries.len(), BYTES_MAX / (100_000 + ENTRY_BYTES));
        assert_eq!(recent.bytes, recent.entries.iter().map(cost).sum());
        assert_eq!(recent.entries[0].index, recent.after().next());
    }
}
