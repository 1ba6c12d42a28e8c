//! The partitions of ordered queues whose locks keep expiring, so that a job may run again after its successor, or
//! would keep expiring without their extension. No I/O.

use flumen_io::Mono;
use flumen_model::RaftGroupId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Locks keep expiring if they have at this many times within the window. A crashed worker causes one.
const TIMES: usize = 5;
const WINDOW: Duration = Duration::from_secs(300);

/// The last times at which locks have expired, for each partition.
#[derive(Default)]
pub(super) struct LockExpiries(BTreeMap<RaftGroupId, VecDeque<Mono>>);

impl LockExpiries {
    pub(super) fn record(&mut self, raft_group: RaftGroupId, now: Mono) {
        if !self.0.contains_key(&raft_group) {
            self.0.retain(|_, times| times.front().is_some_and(|last| now.since(*last) <= WINDOW));
        }
        let times = self.0.entry(raft_group).or_default();
        times.truncate(TIMES - 1);
        times.push_front(now);
    }

    /// Notes an expiry in the buffer of a Java client. Two are enough for a warning, because each takes up to two lock
    /// times, and a stuck client never recovers.
    pub(super) fn record_buffered(&mut self, raft_group: RaftGroupId, now: Mono) {
        (0..TIMES.div_ceil(2)).for_each(|_| self.record(raft_group, now));
    }

    /// Notes that a lock is extended beyond its time. That counts as one expiry per `lock`.
    pub(super) fn record_exceeded(&mut self, raft_group: RaftGroupId, lock: Duration, now: Mono) {
        let last = self.0.get(&raft_group).and_then(VecDeque::front);
        if last.is_none_or(|last| now.since(*last) >= lock) {
            self.record(raft_group, now);
        }
    }

    pub(super) fn are_frequent(&self, raft_group: RaftGroupId, now: Mono) -> bool {
        let oldest = self.0.get(&raft_group).and_then(|times| times.get(TIMES - 1));
        oldest.is_some_and(|oldest| now.since(*oldest) <= WINDOW)
    }
}
