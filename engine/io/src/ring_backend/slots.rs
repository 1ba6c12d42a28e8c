//! The state of operations in flight. It keeps a cancelled operation's resources until completion, so that
//! nothing is freed or reused early. It is independent of io_uring, so that Miri can test every order of
//! completion, poll and drop.

use slab::Slab;
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::mem;
use std::task::{Context, Poll, Waker};

/// How the event loop and cancellation treat an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Always completes; cancelling its future has no effect.
    Plain,
    /// Like `Plain`, for an urgent durable write. The core must not spin meanwhile, because a kernel worker
    /// on this CPU completes it.
    Urgent,
    /// May never complete; dropping its future cancels it.
    Unbounded,
}

enum State {
    Waiting(Option<Waker>),
    /// The result, not yet taken.
    Completed(i32),
    /// The future was dropped. Holds the resources that the kernel still uses.
    Abandoned(#[allow(dead_code, reason = "kept for its drop")] Box<dyn Any>),
}

struct Slot {
    state: State,
    kind: Kind,
}

/// The operations that are in flight or whose result has not been taken.
#[derive(Default)]
pub(super) struct Slots {
    slots: RefCell<Slab<Slot>>,
    urgent: Cell<usize>,
}

impl Slots {
    /// Allocates a slot. Its key is the operation's user data.
    pub(super) fn begin(&self, kind: Kind) -> usize {
        if kind == Kind::Urgent {
            self.urgent.set(self.urgent.get() + 1);
        }
        self.slots.borrow_mut().insert(Slot { state: State::Waiting(None), kind })
    }

    /// Whether an urgent durable write is in flight.
    pub(super) fn has_urgent_write(&self) -> bool {
        self.urgent.get() > 0
    }

    /// Whether any operation has not completed.
    pub(super) fn has_in_flight(&self) -> bool {
        self.slots.borrow().iter().any(|(_, slot)| !matches!(slot.state, State::Completed(_)))
    }

    /// The operations that may never complete.
    pub(super) fn unbounded(&self) -> Vec<usize> {
        let endless = |(key, slot): (usize, &Slot)| (slot.kind == Kind::Unbounded).then_some(key);
        self.slots.borrow().iter().filter_map(endless).collect()
    }

    /// Records a completion. The kernel no longer uses the operation's resources.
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
            State::Completed(_) => unreachable!("an operation completes once"),
        }
    }

    /// Takes the result, or registers the waker.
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
            State::Abandoned(_) => unreachable!("an abandoned operation is not polled"),
        }
    }

    /// Keeps `held` until completion, after the future was dropped. Returns whether the operation must be
    /// cancelled.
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

    /// Simulates the kernel's access to an operation's memory.
    fn kernel_writes(at: *mut u8) {
        // SAFETY: the test checks that this memory is still allocated.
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
    fn memory_lives_until_completion_in_every_order() {
        let slots = Slots::default();
        // The future is polled to completion.
        let (key, buffer, at) = begun(&slots, Kind::Plain);
        assert_eq!(poll(&slots, key), Poll::Pending);
        kernel_writes(at);
        slots.complete(key, 1);
        assert_eq!(poll(&slots, key), Poll::Ready(1));
        assert!(buffer.as_ref().iter().all(|byte| *byte == 7));
        // The future is dropped first, polled or not, and another operation starts in the meantime.
        for is_polled in [false, true] {
            let (key, buffer, at) = begun(&slots, Kind::Unbounded);
            if is_polled {
                assert_eq!(poll(&slots, key), Poll::Pending);
            }
            assert!(slots.abandon(key, Box::new(buffer)), "it must be cancelled");
            let (other, others, elsewhere) = begun(&slots, Kind::Plain);
            assert!(other != key && elsewhere != at, "neither the slot nor the memory is reused");
            kernel_writes(at);
            slots.complete(key, -libc::ECANCELED);
            kernel_writes(elsewhere);
            slots.complete(other, 2);
            // The future is dropped after completion.
            assert!(!slots.abandon(other, Box::new(others)));
        }
        assert!(!slots.has_in_flight() && slots.unbounded().is_empty());
    }

    #[test]
    fn dropping_an_operations_resources_may_abandon_other_operations() {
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
