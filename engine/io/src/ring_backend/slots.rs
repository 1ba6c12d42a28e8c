//! What operations own until the kernel has answered, whoever still waits: nothing is freed or used again before. Knows
//! no ring, so that Miri can try every order of answer, wait and drop.

use slab::Slab;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::mem;
use std::task::{Context, Poll, Waker};

/// What an operation is to the loop and to whoever drops its wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Ends by itself; a dropped wait changes nothing.
    Plain,
    /// The same, and somebody waits for it to be durable: the core must not spin meanwhile, for a worker on this CPU
    /// finishes it.
    Urgent,
    /// May never end by itself: a dropped wait cancels it.
    Unbounded,
}

enum State {
    Waiting(Option<Waker>),
    /// The kernel's answer, which nobody has taken yet.
    Completed(i32),
    /// Nobody waits; this is what the kernel still uses.
    Abandoned(#[allow(dead_code, reason = "kept for its drop")] Box<dyn Any>),
}

struct Slot {
    state: State,
    kind: Kind,
}

/// The operations that the kernel has not answered, or whose answer nobody has taken.
#[derive(Default)]
pub(super) struct Slots {
    slots: RefCell<Slab<Slot>>,
    urgent: Cell<usize>,
}

impl Slots {
    /// A place for an operation: the kernel's answer will name it.
    pub(super) fn begin(&self, kind: Kind) -> usize {
        if kind == Kind::Urgent {
            self.urgent.set(self.urgent.get() + 1);
        }
        self.slots.borrow_mut().insert(Slot { state: State::Waiting(None), kind })
    }

    /// Whether somebody waits for a durable write.
    pub(super) fn has_urgent_write(&self) -> bool {
        self.urgent.get() > 0
    }

    /// Whether the kernel still has something to answer.
    pub(super) fn has_in_flight(&self) -> bool {
        self.slots.borrow().iter().any(|(_, slot)| !matches!(slot.state, State::Completed(_)))
    }

    /// What never ends by itself.
    pub(super) fn unbounded(&self) -> Vec<usize> {
        let endless = |(key, slot): (usize, &Slot)| (slot.kind == Kind::Unbounded).then_some(key);
        self.slots.borrow().iter().filter_map(endless).collect()
    }

    /// The kernel has answered: it uses nothing of this operation any more.
    pub(super) fn complete(&self, key: usize, result: i32) {
        let mut slots = self.slots.borrow_mut();
        let slot = &mut slots[key];
        if slot.kind == Kind::Urgent {
            self.urgent.set(self.urgent.get() - 1);
        }
        match mem::replace(&mut slot.state, State::Completed(result)) {
            State::Waiting(waker) => {
                drop(slots);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            State::Abandoned(held) => {
                slots.remove(key);
                drop(slots);
                drop(held);
            }
            State::Completed(_) => unreachable!("the kernel answers once"),
        }
    }

    /// Takes the answer, or waits for it.
    pub(super) fn poll(&self, key: usize, cx: &mut Context<'_>) -> Poll<i32> {
        let mut slots = self.slots.borrow_mut();
        match &mut slots[key].state {
            State::Completed(result) => {
                let result = *result;
                slots.remove(key);
                Poll::Ready(result)
            }
            State::Waiting(Some(waker)) => {
                waker.clone_from(cx.waker());
                Poll::Pending
            }
            State::Waiting(none) => {
                *none = Some(cx.waker().clone());
                Poll::Pending
            }
            State::Abandoned(_) => unreachable!("nobody waits for it any more"),
        }
    }

    /// Nobody waits any more: `held` stays until the answer. Returns whether the kernel must be asked to end it.
    pub(super) fn abandon(&self, key: usize, held: Box<dyn Any>) -> bool {
        let mut slots = self.slots.borrow_mut();
        if matches!(slots[key].state, State::Completed(_)) {
            slots.remove(key);
            return false;
        }
        let kind = slots[key].kind;
        let before = mem::replace(&mut slots[key].state, State::Abandoned(held));
        drop(slots);
        drop(before);
        kind == Kind::Unbounded
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::CoreBuf;
    use crate::traits::Buf;
    use flumen_model::node::limits::BLOCK_BYTES;
    use std::rc::Rc;

    /// What the kernel does with an operation's memory until it answers.
    fn kernel_writes(at: *mut u8) {
        // SAFETY: what is tried is that the memory is there.
        unsafe { at.write_bytes(7, BLOCK_BYTES) };
    }

    fn begun(slots: &Slots, kind: Kind) -> (usize, CoreBuf, *mut u8) {
        let mut buffer = CoreBuf::unzeroed(BLOCK_BYTES);
        let at = buffer.bytes_mut().as_mut_ptr();
        (slots.begin(kind), buffer, at)
    }

    fn poll(slots: &Slots, key: usize) -> Poll<i32> {
        slots.poll(key, &mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn memory_lives_until_the_answer_in_every_order() {
        let slots = Slots::default();
        // Somebody waits to the end.
        let (key, buffer, at) = begun(&slots, Kind::Plain);
        assert_eq!(poll(&slots, key), Poll::Pending);
        kernel_writes(at);
        slots.complete(key, 1);
        assert_eq!(poll(&slots, key), Poll::Ready(1));
        assert!(buffer.as_ref().iter().all(|byte| *byte == 7));
        // The wait is dropped first, polled before or not; the same place is used again meanwhile.
        for is_polled in [false, true] {
            let (key, buffer, at) = begun(&slots, Kind::Unbounded);
            if is_polled {
                assert_eq!(poll(&slots, key), Poll::Pending);
            }
            assert!(slots.abandon(key, Box::new(buffer)), "it must be cancelled");
            let (other, others, elsewhere) = begun(&slots, Kind::Plain);
            assert!(other != key && elsewhere != at, "neither place nor memory is free");
            kernel_writes(at);
            slots.complete(key, -libc::ECANCELED);
            kernel_writes(elsewhere);
            slots.complete(other, 2);
            // The answer was there, and nobody took it.
            assert!(!slots.abandon(other, Box::new(others)));
        }
        assert!(!slots.has_in_flight() && slots.unbounded().is_empty());
    }

    #[test]
    fn whoever_is_dropped_with_an_operation_may_drop_others() {
        struct Holder(Rc<Slots>, Option<(usize, CoreBuf)>);
        impl Drop for Holder {
            fn drop(&mut self) {
                let (key, buffer) = self.1.take().expect("dropped once");
                self.0.abandon(key, Box::new(buffer));
            }
        }
        let slots = Rc::new(Slots::default());
        let (inner, buffer, at) = begun(&slots, Kind::Urgent);
        let outer = slots.begin(Kind::Plain);
        slots.abandon(outer, Box::new(Holder(Rc::clone(&slots), Some((inner, buffer)))));
        slots.complete(outer, 0);
        assert!(slots.has_urgent_write() && slots.has_in_flight());
        kernel_writes(at);
        slots.complete(inner, 0);
        assert!(!slots.has_urgent_write() && !slots.has_in_flight());
    }
}
