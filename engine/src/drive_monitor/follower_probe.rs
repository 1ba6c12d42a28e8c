//! The timing of one entry on a follower: until its own write is durable, and until the others have committed
//! the entry.

use super::PROBE_TIMEOUT;
use super::detector::Sample;
use flumen_io::Mono;
use flumen_model::RaftGroupId;
use flumen_replication::{Driver, Index};
use std::cell::Cell;
use std::time::Duration;

/// The others' writes begin before the entry arrives here, so they count as at least this long.
const PEERS_MIN: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
struct TimedEntry {
    raft_group: RaftGroupId,
    index: Index,
    began: Mono,
    committed: Option<Duration>,
}

impl TimedEntry {
    fn sample(self, now: Mono) -> Sample {
        let own = now.since(self.began);
        Sample { own, peers: self.committed.unwrap_or(own).max(PEERS_MIN) }
    }
}

#[derive(Default)]
pub(super) struct FollowerProbe {
    is_armed: Cell<bool>,
    entry: Cell<Option<TimedEntry>>,
}

impl FollowerProbe {
    /// Returns a sample when the timed entry has become durable.
    #[inline]
    pub(super) fn observe(
        &self,
        raft_group: RaftGroupId,
        driver: &Driver,
        now: impl Fn() -> Mono,
    ) -> Option<Sample> {
        match self.entry.get() {
            Some(entry) if entry.raft_group != raft_group => {}
            Some(entry) if driver.persisted_index() >= entry.index => {
                return Some(self.entry.take()?.sample(now()));
            }
            Some(entry) if entry.committed.is_none() && driver.commit() >= entry.index => {
                self.entry.set(Some(TimedEntry { committed: Some(now().since(entry.began)), ..entry }));
            }
            None if self.is_armed.get()
                && driver.last_index() > driver.commit().max(driver.persisted_index()) =>
            {
                self.entry.set(Some(TimedEntry {
                    raft_group,
                    index: driver.last_index(),
                    began: now(),
                    committed: None,
                }));
                self.is_armed.set(false);
            }
            _ => {}
        }
        None
    }

    pub(super) fn cancel(&self, raft_group: RaftGroupId) {
        self.entry.set(self.entry.get().filter(|entry| entry.raft_group != raft_group));
    }

    /// Allows the next probe, and ends one that takes too long.
    pub(super) fn tick(&self, now: Mono) -> Option<Sample> {
        self.is_armed.set(true);
        self.entry.get().filter(|entry| now.since(entry.began) > PROBE_TIMEOUT)?;
        Some(self.entry.take()?.sample(now))
    }
}
