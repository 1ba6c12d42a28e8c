//! Disk health, which decides whether a node should lead. A nearly full disk alternates between full and
//! free, and a failing one hangs intermittently, so both states have hysteresis to keep leadership from
//! flapping.

use super::Shard;
use flumen_io::{IoBackend, Mono};
use flumen_model::RaftGroupId;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

/// The disk counts as full after this many consecutive checks.
const FULL_CHECKS: u32 = 3;
/// It counts as free again after this many consecutive checks.
const FREE_CHECKS: u32 = 30;

/// A disk is hung if one write takes longer than this.
const HANGS_AFTER: Duration = Duration::from_secs(2);
/// A disk is slow if writes over `SLOW_WRITE` took this long in total within `SLOW_WITHIN`.
const SLOW_FOR: Duration = Duration::from_secs(2);
const SLOW_WRITE: Duration = Duration::from_millis(250);
const SLOW_WITHIN: Duration = Duration::from_secs(4);
/// A disk stays suspect for this long after it was hung or slow.
const SUSPECT_FOR: Duration = Duration::from_secs(60);

/// The health of a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DiskState {
    #[default]
    Healthy,
    /// It was recently hung or slow.
    Suspect,
    /// A write is not completing.
    Hung,
}

/// The results of the recent disk checks.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    is_full: Cell<bool>,
    /// The number of consecutive checks that contradict `is_full`.
    contrary_checks: Cell<u32>,
    disk: Cell<DiskState>,
    hung_at: Cell<Option<Mono>>,
    /// When each recent slow write began, and when it was last seen in flight.
    slow: RefCell<VecDeque<(Mono, Mono)>>,
    reported: Cell<(DiskState, bool, bool)>,
}

impl DiskHealth {
    /// Whether the disk is slow, given how long the current write has been in flight.
    fn is_slow(&self, now: Mono, writing_for: Duration) -> bool {
        let mut slow = self.slow.borrow_mut();
        slow.retain(|(_, seen)| now.since(*seen) < SLOW_WITHIN);
        if writing_for > SLOW_WRITE {
            let began = Mono(now.0.saturating_sub(writing_for.as_nanos() as u64));
            slow.pop_back_if(|(known, _)| began.since(*known) < SLOW_WRITE);
            slow.push_back((began, now));
        }
        slow.iter().map(|(began, seen)| seen.since(*began)).sum::<Duration>() > SLOW_FOR
    }

    fn record(&self, is_full: bool) {
        let counts_as_full = self.is_full.get();
        let contrary = if is_full == counts_as_full { 0 } else { self.contrary_checks.get() + 1 };
        let is_confirmed = contrary >= if counts_as_full { FREE_CHECKS } else { FULL_CHECKS };
        self.is_full.set(counts_as_full != is_confirmed);
        self.contrary_checks.set(if is_confirmed { 0 } else { contrary });
    }
}

impl<B: IoBackend> Shard<B> {
    /// Whether the disk is too full for a partition's batches. A queue's dead-letter topic may use part of
    /// the remaining space: until a dead letter is written, no segment after its job can be deleted, so the
    /// disk would stay full.
    pub(super) fn is_full_for(&self, raft_group: RaftGroupId) -> bool {
        let is_dead_letter_topic = || {
            let view = self.view.borrow();
            let name = view
                .partition(raft_group)
                .and_then(|(topic, _)| topic.name.as_str().strip_prefix(DEAD_LETTER_PREFIX));
            name.and_then(|name| view.topic(name)).is_some_and(|queue| self.settings_of(queue).is_queue())
        };
        self.log.is_full() && !(self.log.has_margin() && is_dead_letter_topic())
    }

    /// Call this after every free space check.
    pub(super) fn update_free_space(&self) {
        self.disk_health.record(self.log.is_full());
    }

    /// Call this on every tick.
    pub(super) fn check_disk(&self) {
        let now = self.backend.now();
        let hung_at = &self.disk_health.hung_at;
        let writing_for = self.log.writing_for();
        let hangs = writing_for > HANGS_AFTER;
        if self.disk_health.is_slow(now, writing_for) || hangs {
            hung_at.set(Some(now));
        }
        let is_suspect = hung_at.get().is_some_and(|at| now.since(at) < SUSPECT_FOR);
        self.disk_health.disk.set(match (hangs, is_suspect) {
            (true, _) => DiskState::Hung,
            (false, true) => DiskState::Suspect,
            (false, false) => DiskState::Healthy,
        });
    }

    pub(super) fn disk(&self) -> DiskState {
        self.disk_health.disk.get()
    }

    /// Whether the disk's state has changed since the last call.
    pub(super) fn has_disk_changed(&self) -> bool {
        let now = (self.disk(), self.has_free_space(), self.log.is_full());
        self.disk_health.reported.replace(now) != now
    }

    pub(super) fn has_free_space(&self) -> bool {
        !self.disk_health.is_full.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nearly_full_disk_counts_as_full_until_it_has_had_free_space_for_long() {
        let health = DiskHealth::default();
        let counts_as_full = |is_full| {
            health.record(is_full);
            health.is_full.get()
        };
        assert!(
            [true, true, false, true, true].into_iter().all(|full| !counts_as_full(full)),
            "briefly full"
        );
        assert!(counts_as_full(true), "three in a row");
        for check in 0..100 {
            assert!(counts_as_full(check % 20 == 0), "check {check}");
        }
        let more = (0..FREE_CHECKS).take_while(|_| counts_as_full(false)).count();
        assert!((1..FREE_CHECKS as usize).contains(&more), "{more}");
    }
}
