//! Whether a node had better lead, as far as its disk goes. One near its limit is full and has room again within moments, and one
//! that dies hangs now and then: leaderships must not go to and fro with it.

use super::Shard;
use flumen_io::{IoBackend, Mono};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

/// So many looks in a row must find a full disk.
const FULL_LOOKS: u32 = 3;
/// So many must find room again.
const ROOM_LOOKS: u32 = 30;

/// A disk that is busy with one write for longer hangs.
const HANGS_AFTER: Duration = Duration::from_secs(2);
/// One is slow that has spent so long within a short time on writes of which each took long.
const SLOW_FOR: Duration = Duration::from_secs(2);
const SLOW_WRITE: Duration = Duration::from_millis(250);
const SLOW_WITHIN: Duration = Duration::from_secs(4);
/// One that has hung or was slow is not trusted for so long.
const DOUBTFUL_FOR: Duration = Duration::from_secs(60);

/// How a node's disk does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Disk {
    #[default]
    Works,
    /// It has hung lately, or was slow.
    Doubtful,
    /// It does nothing.
    Hangs,
}

/// What the last looks at the disk have found.
#[derive(Debug, Default)]
pub(super) struct Room {
    lacks: Cell<bool>,
    /// How many in a row say otherwise.
    doubts: Cell<u32>,
    disk: Cell<Disk>,
    hung_at: Cell<Option<Mono>>,
    /// When the slow writes of late began, and when each was last seen.
    slow: RefCell<VecDeque<(Mono, Mono)>>,
    told: Cell<(Disk, bool)>,
}

impl Room {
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

    fn note(&self, is_full: bool) {
        let lacks = self.lacks.get();
        let doubts = if is_full == lacks { 0 } else { self.doubts.get() + 1 };
        let is_sure = doubts >= if lacks { ROOM_LOOKS } else { FULL_LOOKS };
        self.lacks.set(lacks != is_sure);
        self.doubts.set(if is_sure { 0 } else { doubts });
    }
}

impl<B: IoBackend> Shard<B> {
    /// To be called with every look at the free space.
    pub(super) fn note_room(&self) {
        self.room.note(self.log.is_full());
    }

    /// To be called with every tick.
    pub(super) fn look_at_disk(&self) {
        let (now, hung_at) = (self.backend.now(), &self.room.hung_at);
        let writing_for = self.log.writing_for();
        let hangs = writing_for > HANGS_AFTER;
        if self.room.is_slow(now, writing_for) || hangs {
            hung_at.set(Some(now));
        }
        let is_doubtful = hung_at.get().is_some_and(|at| now.since(at) < DOUBTFUL_FOR);
        self.room.disk.set(match (hangs, is_doubtful) {
            (true, _) => Disk::Hangs,
            (false, true) => Disk::Doubtful,
            (false, false) => Disk::Works,
        });
    }

    pub(super) fn disk(&self) -> Disk {
        self.room.disk.get()
    }

    /// Whether the disk does otherwise than at the last call.
    pub(super) fn is_disk_another(&self) -> bool {
        let now = (self.disk(), self.has_room());
        self.room.told.replace(now) != now
    }

    pub(super) fn has_room(&self) -> bool {
        !self.room.lacks.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_at_its_limit_is_full_until_it_has_had_room_for_long() {
        let room = Room::default();
        let lacks = |is_full| {
            room.note(is_full);
            room.lacks.get()
        };
        assert!([true, true, false, true, true].into_iter().all(|full| !lacks(full)), "a moment");
        assert!(lacks(true), "three in a row");
        for look in 0..100 {
            assert!(lacks(look % 20 == 0), "look {look}");
        }
        let more = (0..ROOM_LOOKS).take_while(|_| lacks(false)).count();
        assert!((1..ROOM_LOOKS as usize).contains(&more), "{more}");
    }
}
