//! The part of a Raft log that recovery replayed. Its batches are in the segment cache, and its other entries
//! are kept here. So a follower that is slightly behind gets entries instead of a snapshot.

use flumen_replication::{Entry, EntryKind, Index, SnapshotPoint, Term};
use std::collections::VecDeque;

/// The most bytes that are kept of entries other than batches.
const BYTES_MAX: usize = 1 << 20;

/// The applied entries after a checkpoint.
pub(super) struct ReplayedTail {
    /// The point after which the entries start.
    start: SnapshotPoint,
    /// The first index of each later term.
    terms: Vec<(Index, Term)>,
    /// All entries other than batches after `start`.
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl ReplayedTail {
    pub(super) fn new(start: SnapshotPoint) -> ReplayedTail {
        ReplayedTail { start, terms: Vec::new(), entries: VecDeque::new(), bytes: 0 }
    }

    /// Adds an applied entry, which is never a configuration change. A sole voter has no followers and keeps
    /// nothing.
    pub(super) fn add(&mut self, entry: &Entry, is_sole_voter: bool) {
        debug_assert_ne!(entry.kind, EntryKind::Conf, "the configuration of `start` holds for all entries");
        if is_sole_voter {
            self.start.index = entry.index;
            self.start.term = entry.term;
            return;
        }

        // Raft needs the term of every index, including those of the batches, which are not kept here.
        let newest = self.terms.last().map_or(self.start.term, |newest| newest.1);
        if entry.term != newest {
            self.terms.push((entry.index, entry.term));
        }
        if entry.kind == EntryKind::Batch {
            return;
        }

        // A log has no gaps, so dropping an entry moves its start past the earlier batches too.
        self.bytes += entry.data.len();
        self.entries.push_back(entry.clone());
        while self.bytes > BYTES_MAX {
            let gone = self.entries.pop_front().expect("a positive byte count implies an entry");
            self.bytes -= gone.data.len();
            self.restart_after(&gone);
        }
    }

    fn restart_after(&mut self, gone: &Entry) {
        self.start.index = gone.index;
        self.start.term = gone.term;
        self.terms.retain(|(first, _)| *first > gone.index);
    }

    /// The start of the log, and the first index of each term from there on.
    pub(super) fn start(&self) -> (SnapshotPoint, Vec<(Index, Term)>) {
        let first = (self.start.index, self.start.term);
        (self.start.clone(), std::iter::once(first).chain(self.terms.iter().copied()).collect())
    }

    pub(super) fn into_entries(self) -> Vec<Entry> {
        self.entries.into()
    }
}
