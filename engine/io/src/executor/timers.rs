//! The timers of one core, ordered by deadline. Reads no clock; the event loop passes in the time.

use crate::traits::Mono;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::task::Waker;

/// The waits of thousands of clients can expire together. Their tasks become ready a few in each iteration of the
/// loop, so that an ack does not queue behind all of them.
const FIRED_AT_ONCE: usize = 4;

/// A timer's deadline, and a sequence number that breaks ties.
pub(super) type Key = (Mono, u64);

/// The pending timers and their wakers.
#[derive(Default)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    next_sequence: Cell<u64>,
}

impl Timers {
    /// Wakes `waker` at `due`, and no earlier than the next iteration of the loop.
    pub(super) fn add(&self, due: Mono, waker: Waker) -> Key {
        let sequence = self.next_sequence.get();
        self.next_sequence.set(sequence + 1);
        self.waiting.borrow_mut().insert((due, sequence), waker);
        (due, sequence)
    }

    /// Whether the timer is still pending. If so, updates its waker.
    pub(super) fn is_pending(&self, key: Key, waker: &Waker) -> bool {
        match self.waiting.borrow_mut().get_mut(&key) {
            Some(kept) => {
                kept.clone_from(waker);
                true
            }
            None => false,
        }
    }

    pub(super) fn remove(&self, key: Key) {
        let gone = self.waiting.borrow_mut().remove(&key);
        drop(gone);
    }

    /// The earliest deadline.
    pub(super) fn next(&self) -> Option<Mono> {
        self.waiting.borrow().first_key_value().map(|((due, _), _)| *due)
    }

    /// Wakes the earliest expired timers, at most [`FIRED_AT_ONCE`]. Returns whether more have expired.
    pub(super) fn fire(&self, now: Mono) -> bool {
        let mut fired = 0;
        while self.next().is_some_and(|due| due <= now) {
            if fired == FIRED_AT_ONCE {
                return true;
            }
            let first = self.waiting.borrow_mut().pop_first();
            let (_, waker) = first.expect("a timer is due");
            waker.wake();
            fired += 1;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_when_due_unless_removed() {
        let timers = Timers::default();
        let keys = [30, 10, 20].map(|due| timers.add(Mono(due), Waker::noop().clone()));
        assert_eq!(timers.next(), Some(Mono(10)));
        timers.fire(Mono(20));
        assert!(timers.is_pending(keys[0], Waker::noop()) && !timers.is_pending(keys[1], Waker::noop()));
        timers.remove(keys[0]);
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn many_expired_timers_fire_in_steps_and_in_order() {
        let timers = Timers::default();
        (0..6).for_each(|due| _ = timers.add(Mono(due), Waker::noop().clone()));
        assert_eq!((timers.fire(Mono(9)), timers.next()), (true, Some(Mono(4))));
        assert_eq!((timers.fire(Mono(9)), timers.next()), (false, None));
    }
}
