//! Whether a node had better lead, as far as its disk goes. One near its limit is full and has room again within moments, and one
//! that dies hangs now and then: leaderships must not go to and fro with it.

use super::Shard;
use flumen_io::{IoBackend, Mono};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

/// So many looks in a row must find a full disk.
const FULL_CHECKS: u32 = 3;
/// So many must find room again.
const FREE_CHECKS: u32 = 30;

/// A disk that is busy with one write for longer hangs.
const HANGS_AFTER: Duration = Duration::from_secs(2);
/// One is slow that has spent so long within a short time on writes of which each took long.
const SLOW_FOR: Duration = Duration::from_secs(2);
const SLOW_WRITE: Duration = Duration::from_millis(250);
const SLOW_WITHIN: Duration = Duration::from_secs(4);
/// One that has hung or was slow is not trusted for so long.
const SUSPECT_FOR: Duration = Duration::from_secs(60);

/// How a node's disk does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum DiskState {
    #[default]
    Healthy,
    /// It has hung lately, or was slow.
    Suspect,
    /// It does nothing.
    Hung,
}

/// What the last looks at the disk have found.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    is_full: Cell<bool>,
    /// How many in a row say otherwise.
    contrary_checks: Cell<u32>,
    disk: Cell<DiskState>,
    hung_at: Cell<Option<Mono>>,
    /// When the slow writes of late began, and when each was last seen.
    slow: RefCell<VecDeque<(Mono, Mono)>>,
    reported: Cell<(DiskState, bool)>,
}

impl DiskHealth {
    /// Whether the disk is slow, which is busy with a write for so long now.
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
        let lacks = self.is_full.get();
        let contrary = if is_full == lacks { 0 } else { self.contrary_checks.get() + 1 };
        let is_sure = contrary >= if lacks { FREE_CHECKS } else { FULL_CHECKS };
        self.is_full.set(lacks != is_sure);
        self.contrary_checks.set(if is_sure { 0 } else { contrary });
    }
}

impl<B: IoBackend> Shard<B> {
    /// To be called with every look at the free space.
    pub(super) fn update_free_space(&self) {
        self.disk_health.record(self.log.is_full());
    }

    /// To be called with every tick.
    pub(super) fn check_disk(&self) {
        let (now, hung_at) = (self.backend.now(), &self.disk_health.hung_at);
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

    /// Whether the disk does otherwise than at the last call.
    pub(super) fn has_disk_changed(&self) -> bool {
        let now = (self.disk(), self.has_free_space());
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
    fn a_disk_at_its_limit_is_full_until_it_has_had_room_for_long() {
        let health = DiskHealth::default();
        let lacks = |is_full| {
            health.record(is_full);
            health.is_full.get()
        };
        assert!([true, true, false, true, true].into_iter().all(|full| !lacks(full)), "a moment");
        assert!(lacks(true), "three in a row");
        for look in 0..100 {
            assert!(lacks(look % 20 == 0), "look {look}");
        }
        let more = (0..FREE_CHECKS).take_while(|_| lacks(false)).count();
        assert!((1..FREE_CHECKS as usize).contains(&more), "{more}");
    }
}
