//! Timers of one core, by due time. Knows no clock: the loop says what time it is.

use crate::traits::Mono;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::task::Waker;

/// A timer: its due time, and a number that tells those of one moment apart.
pub(super) type Key = (Mono, u64);

/// Who waits for which moment.
#[derive(Default)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    next_sequence: Cell<u64>,
}

impl Timers {
    /// Wakes `waker` at `due`, at the loop's next turn at the earliest.
    pub(super) fn add(&self, due: Mono, waker: Waker) -> Key {
        let sequence = self.next_sequence.get();
        self.next_sequence.set(sequence + 1);
        self.waiting.borrow_mut().insert((due, sequence), waker);
        (due, sequence)
    }

    /// Whether the timer still runs; it then wakes this waker.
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

    /// When the next one is due.
    pub(super) fn next(&self) -> Option<Mono> {
        self.waiting.borrow().first_key_value().map(|((due, _), _)| *due)
    }

    /// Wakes all that are due.
    pub(super) fn fire(&self, now: Mono) {
        while self.next().is_some_and(|due| due <= now) {
            let first = self.waiting.borrow_mut().pop_first();
            let (_, waker) = first.expect("there is a next one");
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_fire_when_due_and_not_once_removed() {
        let timers = Timers::default();
        let keys = [30, 10, 20].map(|due| timers.add(Mono(due), Waker::noop().clone()));
        assert_eq!(timers.next(), Some(Mono(10)));
        timers.fire(Mono(20));
        assert!(timers.is_pending(keys[0], Waker::noop()) && !timers.is_pending(keys[1], Waker::noop()));
        timers.remove(keys[0]);
        assert_eq!(timers.next(), None);
    }
}
