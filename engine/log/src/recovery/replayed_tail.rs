//! The piece of a Raft log that a start has applied again. Its batches are in the segments' memory, and the rest is here: so a
//! follower that is a little behind gets entries, and no snapshot.

use flumen_replication::{Entry, EntryKind, Index, SnapshotPoint, Term};
use std::collections::VecDeque;

/// What is kept of entries without records, at most.
const BYTES_MAX: usize = 1 << 20;

/// Applied entries behind a checkpoint.
pub(super) struct ReplayedTail {
    /// Where they begin.
    start: SnapshotPoint,
    /// The first index of each term behind it.
    terms: Vec<(Index, Term)>,
    /// Those without records, without a gap up to the last.
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl ReplayedTail {
    pub(super) fn new(start: SnapshotPoint) -> ReplayedTail {
        ReplayedTail { start, terms: Vec::new(), entries: VecDeque::new(), bytes: 0 }
    }

    /// An entry is applied. None of them changes the configuration. Where nobody follows nothing is kept.
    pub(super) fn add(&mut self, entry: &Entry, is_sole_voter: bool) {
        if is_sole_voter {
            (self.start.index, self.start.term) = (entry.index, entry.term);
            return;
        }
        let newest = self.terms.last().map_or(self.start.term, |newest| newest.1);
        if entry.term != newest {
            self.terms.push((entry.index, entry.term));
        }
        if entry.kind == EntryKind::Batch {
            return;
        }
        self.bytes += entry.data.len();
        self.entries.push_back(entry.clone());
        while self.bytes > BYTES_MAX {
            let gone = self.entries.pop_front().expect("what has bytes has entries");
            self.bytes -= gone.data.len();
            self.restart_after(&gone);
        }
    }

    fn restart_after(&mut self, gone: &Entry) {
        self.start.index = gone.index;
        self.start.term = gone.term;
        self.terms.retain(|(first, _)| *first > gone.index);
    }

    /// Where the log begins, and its terms from there on.
    pub(super) fn start(&self) -> (SnapshotPoint, Vec<(Index, Term)>) {
        let first = (self.start.index, self.start.term);
        (self.start.clone(), std::iter::once(first).chain(self.terms.iter().copied()).collect())
    }

    pub(super) fn into_entries(self) -> Vec<Entry> {
        self.entries.into()
    }
}
