//! The output of one driver step: one journal group to write, and the messages that may be sent now. No
//! message in it depends on a pending write.

use crate::entry::Entry;
use crate::message::Message;
use crate::state::{HardState, SnapshotPoint};

/// Work for the caller. Never empty: there is something to write or something to send.
#[derive(Clone, Debug)]
pub struct Ready {
    /// Increasing. Pass it to [`crate::Driver::persisted`] once `write` and all earlier writes are durable.
    pub number: u64,
    /// One atomic journal group.
    pub write: Write,
    /// Messages that may be sent at once, in any order, and may be lost.
    pub send: Vec<Message>,
}

/// **One atomic journal group: recovered whole or not at all**, and never without the groups before it.
/// Recovering only a part of it would make replicas diverge.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Write {
    /// A snapshot: the log is discarded and restarts after this point. The state machine is replaced too, and
    /// no earlier entry is handed out any more.
    pub point: Option<SnapshotPoint>,
    /// The newest term, vote and commit.
    pub hard_state: Option<HardState>,
    /// Entries to append in order. They replace the log's tail from the first one's index on.
    pub entries: Vec<Entry>,
    /// False if only the commit index changed. The journal group is then queued in order like any other, but
    /// needs no fsync of its own. It must not be skipped: a log that holds a second configuration change must
    /// durably know that the first is committed.
    pub must_sync: bool,
}

impl Write {
    /// Whether there is nothing to write. There is then no journal group, and no call to
    /// [`crate::Driver::persisted`] is needed.
    pub fn is_empty(&self) -> bool {
        self.point.is_none() && self.hard_state.is_none() && self.entries.is_empty()
    }

    /// Merges a `later` write into this journal group.
    pub(crate) fn merge(&mut self, mut later: Write) {
        if later.point.is_some() {
            self.entries.clear();
            self.point = later.point;
        }
        if let Some(first) = later.entries.first() {
            let kept = self.entries.partition_point(|entry| entry.index < first.index);
            self.entries.truncate(kept);
        }
        if self.entries.is_empty() {
            self.entries = later.entries;
        } else {
            self.entries.append(&mut later.entries);
        }
        self.hard_state = later.hard_state.or(self.hard_state);
        self.must_sync |= later.must_sync;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conf::Conf;
    use crate::entry::EntryKind;
    use crate::ids::{Index, ReplicaId, Term};
    use bytes::Bytes;

    fn entries(term: u32, range: std::ops::Range<u64>) -> Write {
        let entry = |index| Entry {
            index: Index(index),
            term: Term(term),
            kind: EntryKind::Noop,
            data: Bytes::new(),
        };
        Write { entries: range.map(entry).collect(), must_sync: true, ..Write::default() }
    }

    fn log(write: &Write) -> Vec<(u64, u32)> {
        write.entries.iter().map(|entry| (entry.index.0, entry.term.0)).collect()
    }

    #[test]
    fn a_later_write_extends_or_replaces_the_tail() {
        let mut write = entries(1, 5..8);
        write.merge(entries(1, 8..9));
        write.merge(entries(2, 6..8));
        assert_eq!(log(&write), [(5, 1), (6, 2), (7, 2)]);
    }

    #[test]
    fn a_later_snapshot_discards_earlier_entries() {
        let mut write = entries(1, 5..8);
        let point = SnapshotPoint { index: Index(20), term: Term(3), conf: Conf::of_voters([ReplicaId(1)]) };
        write.merge(Write { point: Some(point.clone()), must_sync: true, ..Write::default() });
        write.merge(entries(3, 21..22));
        assert_eq!((log(&write), write.point), (vec![(21, 3)], Some(point)));
    }

    #[test]
    fn the_newest_hard_state_counts_and_one_flush_is_enough() {
        let state = |commit| Some(HardState { commit: Index(commit), ..HardState::default() });
        let mut write = Write { hard_state: state(4), ..Write::default() };
        write.merge(Write::default());
        assert!(write.hard_state == state(4) && !write.must_sync);
        write.merge(Write { hard_state: state(5), ..Write::default() });
        write.merge(entries(1, 6..7));
        assert!(write.hard_state == state(5) && write.must_sync);
    }
}
