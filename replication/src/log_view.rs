//! The log as the `raft` crate sees it: the start point, runs of terms, the configurations, and the few
//! entries that are still in memory. It responds from memory or reports that entries are unavailable, and
//! never blocks.

use crate::conf::Conf;
use crate::entry::Entry;
use crate::ids::{Index, Term};
use crate::state::{HardState, Restored, SnapshotPoint};
use bytes::Bytes;
use raft::eraftpb::{self, Snapshot};
use raft::util::limit_size;
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};
use std::cell::RefCell;
use std::collections::VecDeque;

/// The maximum number of outstanding fetches: one per slow follower.
const FETCHES_MAX: usize = 8;
/// The accounted size of an entry without payload.
const ENTRY_BYTES: usize = 64;
/// An empty queue with a larger capacity is freed.
const IDLE_CAPACITY: usize = 16;

/// A request for entries that a slow follower needs and that have left memory. The caller reads them and
/// passes them to [`crate::Driver::fetched`].
#[derive(Debug)]
pub struct Fetch {
    /// The first entry wanted.
    pub first: Index,
    /// The last useful entry; fewer are allowed.
    pub last: Index,
    /// The approximate payload limit; at least one entry is always wanted.
    pub bytes_max: usize,
    pub(crate) context: GetEntriesContext,
}

/// The `Storage` implementation of one replica.
#[derive(Debug)]
pub(crate) struct LogView {
    hard_state: HardState,
    start: SnapshotPoint,
    /// Configurations after the start, oldest first.
    confs: Vec<(Index, Conf)>,
    /// First index of each term, from the start on. Never empty.
    terms: Vec<(Index, Term)>,
    /// The newest entries without a gap up to `last`.
    entries: VecDeque<Entry>,
    bytes: usize,
    last: Index,
    /// The last index at each of the last two calls of [`LogView::detach_old`].
    detach_marks: (Index, Index),
    /// The result of a fetch, until Raft has sent it.
    fetched: Vec<Entry>,
    /// Fetches that the caller has not taken yet, and the first indexes of all outstanding ones.
    wanted: RefCell<Vec<Fetch>>,
    requested: RefCell<Vec<Index>>,
}

impl LogView {
    /// Creates the view from a checked [`Restored`].
    pub(crate) fn new(restored: Restored) -> LogView {
        let Restored { hard_state, start, mut confs, entries, applied, terms, last } = restored;

        // Raft applies the later configuration changes again, and they must be noted in order.
        confs.retain(|(at, _)| *at <= applied);
        let mut view = LogView {
            hard_state,
            confs,
            terms: vec![(start.index, start.term)],
            start,
            entries: VecDeque::new(),
            bytes: 0,
            last: last.0,
            detach_marks: (last.0, last.0),
            fetched: Vec::new(),
            wanted: RefCell::default(),
            requested: RefCell::default(),
        };

        // Applied entries keep only their terms here. A lagging follower gets them through a fetch.
        terms.into_iter().for_each(|(at, term)| view.note_term(at, term));
        view.entries = entries.into_iter().filter(|entry| entry.index > applied).collect();
        view.bytes = view.entries.iter().map(cost).sum();
        view
    }

    /// The start of the log.
    pub(crate) fn start(&self) -> &SnapshotPoint {
        &self.start
    }

    /// The current configuration, and the index at which it took effect.
    pub(crate) fn conf(&self) -> (Index, &Conf) {
        self.confs.last().map_or((self.start.index, &self.start.conf), |(at, conf)| (*at, conf))
    }

    /// The configurations after the start, oldest first.
    pub(crate) fn confs(&self) -> &[(Index, Conf)] {
        &self.confs
    }

    /// The term of an entry from the start on.
    pub(crate) fn term_of(&self, index: Index) -> Option<Term> {
        if index < self.start.index || index > self.last {
            return None;
        }
        let run = self.terms.partition_point(|run| run.0 <= index);
        Some(self.terms[run - 1].1)
    }

    /// The start of a log that is compacted at `index`.
    pub(crate) fn point_at(&self, index: Index) -> Option<SnapshotPoint> {
        let term = self.term_of(index)?;
        let known = self.confs.partition_point(|(at, _)| *at <= index);
        let conf = known.checked_sub(1).map_or(&self.start.conf, |newest| &self.confs[newest].1);
        Some(SnapshotPoint { index, term, conf: conf.clone() })
    }

    /// Records a configuration change that was applied at `index`.
    pub(crate) fn note_conf(&mut self, index: Index, conf: Conf) {
        assert!(index > self.conf().0, "configurations are applied in order");
        self.confs.push((index, conf));
    }

    /// Appends entries, and replaces the tail from the first one's index on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.start.index && first.index <= self.last.next(), "appends leave no gap");
        self.truncate(first.index);
        for entry in entries {
            self.note_term(entry.index, entry.term);
            self.bytes += cost(entry);
            self.entries.push_back(entry.clone());
        }
        self.last = entries.last().expect("not empty").index;
    }

    fn truncate(&mut self, from: Index) {
        while self.entries.back().is_some_and(|entry| entry.index >= from) {
            let gone = self.entries.pop_back().expect("just seen");
            self.bytes -= cost(&gone);
        }
        self.fetched.clear();
        let runs = self.terms.partition_point(|run| run.0 < from);
        self.terms.truncate(runs);
        self.last = self.last.min(Index(from.0 - 1));
        self.detach_marks.0 = self.detach_marks.0.min(self.last);
    }

    fn note_term(&mut self, index: Index, term: Term) {
        let newest = self.terms.last().expect("the start has a term").1;
        if newest != term && index > self.start.index {
            self.terms.push((index, term));
        }
    }

    /// Discards the log and restarts it after `point`.
    pub(crate) fn install(&mut self, point: SnapshotPoint) {
        self.confs.clear();
        self.terms = vec![(point.index, point.term)];
        self.entries = VecDeque::new();
        self.bytes = 0;
        self.last = point.index;
        self.fetched = Vec::new();
        self.start = point;
    }

    /// Moves the start to `index`, which is applied.
    pub(crate) fn compact(&mut self, index: Index) -> SnapshotPoint {
        let point = self.point_at(index).expect("the cut lies within the log");
        self.confs.retain(|(at, _)| *at > index);
        let runs = self.terms.partition_point(|run| run.0 <= index);
        self.terms.drain(..runs - 1);
        self.terms[0].0 = index;
        self.evict(index, 0);
        self.start = point.clone();
        point
    }

    /// Evicts entries up to `index` from memory, while more than `bytes_kept` are held.
    pub(crate) fn evict(&mut self, index: Index, bytes_kept: usize) {
        while self.bytes > bytes_kept && self.entries.front().is_some_and(|entry| entry.index <= index) {
            let gone = self.entries.pop_front().expect("just seen");
            self.bytes -= cost(&gone);
        }
        if self.entries.is_empty() && self.entries.capacity() > IDLE_CAPACITY {
            self.entries = VecDeque::new();
        }
    }

    /// Copies the payloads that have stayed in memory since the last call. A payload may be a small part of a
    /// receive buffer, which it must not pin while a replica is offline.
    pub(crate) fn detach_old(&mut self) {
        let (detached, old) = self.detach_marks;
        let first = self.entries.partition_point(|entry| entry.index <= detached);
        for entry in self.entries.range_mut(first..).take_while(|entry| entry.index <= old) {
            entry.data = Bytes::copy_from_slice(&entry.data);
        }
        self.detach_marks = (old.min(self.last), self.last);
    }

    /// Copies all payloads in memory before the ticks stop, so that none pins a receive buffer.
    pub(crate) fn detach_all(&mut self) {
        self.detach_marks.1 = self.last;
        self.detach_old();
    }

    /// An entry that Raft has not applied yet.
    pub(crate) fn unapplied(&self, index: Index) -> &Entry {
        let place = self.entries.front().and_then(|first| index.0.checked_sub(first.index.0));
        let entry = place.and_then(|place| self.entries.get(place as usize));
        entry.expect("everything that is not applied is in memory")
    }

    /// The entries in memory after an index.
    pub(crate) fn entries_after(&self, index: Index) -> impl Iterator<Item = &Entry> {
        let first = self.entries.partition_point(|entry| entry.index <= index);
        self.entries.range(first..)
    }

    /// Takes the fetches that Raft requested since the last call.
    pub(crate) fn take_wanted(&mut self) -> Vec<Fetch> {
        std::mem::take(self.wanted.get_mut())
    }

    /// Stores the result of the fetch that started at `first`, which may be empty. Returns false if it no
    /// longer matches the log.
    pub(crate) fn set_fetched(&mut self, first: Index, entries: Vec<Entry>) -> bool {
        self.requested.get_mut().retain(|requested| *requested != first);
        let dense = entries.iter().zip(first.0..).all(|(entry, index)| {
            entry.index == Index(index) && self.term_of(entry.index) == Some(entry.term)
        });
        self.fetched = if dense { entries } else { Vec::new() };
        dense
    }

    /// Drops the fetch result after Raft has sent what it could.
    pub(crate) fn clear_fetched(&mut self) {
        self.fetched = Vec::new();
    }

    /// Entries `low..high` from the fetch result, if it contains `low`.
    fn fetched_range(&self, low: u64, high: u64) -> Option<Vec<eraftpb::Entry>> {
        let skip = low.checked_sub(self.fetched.first()?.index.0)? as usize;
        let found = self.fetched.get(skip..).filter(|found| !found.is_empty())?;
        Some(found.iter().take((high - low) as usize).map(Entry::to_raft).collect())
    }

    fn request_fetch(&self, low: u64, high: u64, max: Option<u64>, context: GetEntriesContext) {
        let mut requested = self.requested.borrow_mut();
        if requested.len() >= FETCHES_MAX || requested.contains(&Index(low)) {
            return; // The next heartbeat response retries.
        }
        requested.push(Index(low));
        let bytes_max = max.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX));
        let fetch = Fetch { first: Index(low), last: Index(high - 1), bytes_max, context };
        self.wanted.borrow_mut().push(fetch);
    }
}

fn cost(entry: &Entry) -> usize {
    ENTRY_BYTES + entry.data.len()
}

impl Storage for LogView {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState { hard_state: self.hard_state.to_raft(), conf_state: self.conf().1.to_raft() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        let max = max_size.into();
        if Index(low) <= self.start.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last.0 + 1, "Raft requests only entries that the log has");

        // Reading a disk would block. So Raft is told to retry, and the caller fetches the entries meanwhile.
        let first = self.entries.front().map_or(self.last.0 + 1, |entry| entry.index.0);
        let mut found = if low >= first {
            let range = (low - first) as usize..(high - first) as usize;
            self.entries.range(range).map(Entry::to_raft).collect()
        } else if let Some(found) = self.fetched_range(low, high) {
            found
        } else {
            assert!(context.can_async(), "everything that is not applied is in memory");
            self.request_fetch(low, high, max, context);
            return Err(Error::Store(StorageError::LogTemporarilyUnavailable));
        };

        limit_size(&mut found, max);
        Ok(found)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.term_of(Index(index)) {
            Some(term) => Ok(term.raft()),
            None if Index(index) < self.start.index => Err(Error::Store(StorageError::Compacted)),
            None => Err(Error::Store(StorageError::Unavailable)),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.start.index.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last.0)
    }

    /// The log start with the configuration in effect **at that index**, plus the receiver as a learner if it
    /// is not a member. Raft rejects a snapshot that does not list its receiver, and using the newest
    /// configuration instead would make replicas diverge.
    fn snapshot(&self, _request_index: u64, to: u64) -> raft::Result<Snapshot> {
        match self.start.index {
            Index(0) => Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable)),
            _ => Ok(snapshot_of(&self.start, to)),
        }
    }
}

/// The snapshot that a receiver gets for a point.
pub(crate) fn snapshot_of(point: &SnapshotPoint, to: u64) -> Snapshot {
    let mut conf = point.conf.to_raft();
    if !point.conf.is_member(crate::ids::ReplicaId(to)) {
        conf.learners.push(to);
    }
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = point.index.0;
    metadata.term = point.term.raft();
    // Sort it like every configuration, so that its wire form is canonical.
    metadata.set_conf_state(Conf::from_raft(&conf).to_raft());
    snapshot
}

#[cfg(test)]
mod tests;
