//! A FIFO semaphore for tasks on one core. Small requests never starve a large one, and dropping a waiter or
//! a holder never leaks permits.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// A semaphore. Clones share its permits.
#[derive(Clone)]
pub(crate) struct Semaphore {
    state: Rc<RefCell<State>>,
}

struct State {
    total: usize,
    free: usize,
    next_ticket: u64,
    waiting: VecDeque<Waiter>,
}

struct Waiter {
    ticket: u64,
    waker: Waker,
}

impl Semaphore {
    /// Creates a semaphore with `total` permits, at least one.
    pub(crate) fn new(total: usize) -> Semaphore {
        let total = total.max(1);
        Semaphore {
            state: Rc::new(RefCell::new(State {
                total,
                free: total,
                next_ticket: 0,
                waiting: VecDeque::new(),
            })),
        }
    }

    /// Acquires `permits`, capped at the total.
    pub(crate) fn acquire(&self, permits: usize) -> Acquire {
        let permits = permits.min(self.state.borrow().total);
        Acquire { semaphore: self.clone(), permits, ticket: None, done: false }
    }
}

/// The future of [`Semaphore::acquire`].
pub(crate) struct Acquire {
    semaphore: Semaphore,
    permits: usize,
    ticket: Option<u64>,
    done: bool,
}

impl Future for Acquire {
    type Output = Permit;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Permit> {
        assert!(!self.done, "a completed future is not polled again");
        let semaphore = self.semaphore.clone();
        let mut state = semaphore.state.borrow_mut();

        // A new request never overtakes a queued one, even if the free permits would suffice for it.
        let first = match self.ticket {
            Some(ticket) => state.waiting.front().is_some_and(|front| front.ticket == ticket),
            None => state.waiting.is_empty(),
        };
        if first && state.free >= self.permits {
            state.free -= self.permits;
            if self.ticket.take().is_some() {
                state.waiting.pop_front();
                // A release wakes only the first waiter, and the permits may suffice for the next one too.
                state.wake_first();
            }
            self.done = true;
            drop(state);
            return Poll::Ready(Permit { semaphore, permits: self.permits });
        }

        let waker = cx.waker().clone();
        match self.ticket {
            Some(ticket) => {
                let waiter = state.waiting.iter_mut().find(|waiter| waiter.ticket == ticket);
                waiter.expect("a waiter stays queued until it acquires its permits or is dropped").waker =
                    waker;
            }
            None => {
                let ticket = state.next_ticket;
                state.next_ticket += 1;
                state.waiting.push_back(Waiter { ticket, waker });
                self.ticket = Some(ticket);
            }
        }
        Poll::Pending
    }
}

impl Drop for Acquire {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = self.semaphore.state.borrow_mut();
        state.waiting.retain(|waiter| waiter.ticket != ticket);
        // There may be enough permits for the waiter that is now first.
        state.wake_first();
    }
}

impl State {
    fn wake_first(&self) {
        if let Some(first) = self.waiting.front() {
            first.waker.wake_by_ref();
        }
    }
}

/// Acquired permits, which are released on drop.
pub(crate) struct Permit {
    semaphore: Semaphore,
    permits: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.semaphore.state.borrow_mut();
        state.free += self.permits;
        state.wake_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(acquire: &mut Acquire) -> Option<Permit> {
        match Pin::new(acquire).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Some(permit),
            Poll::Pending => None,
        }
    }

    #[test]
    fn permits_are_granted_in_fifo_order() {
        let semaphore = Semaphore::new(4);
        let held = poll(&mut semaphore.acquire(3)).expect("permits are free");
        let mut large = semaphore.acquire(4);
        let mut small = semaphore.acquire(1);
        assert!(poll(&mut large).is_none());
        assert!(poll(&mut small).is_none(), "one permit is free, but the large request came first");
        drop(held);
        let large = poll(&mut large).expect("everything is free");
        assert!(poll(&mut small).is_none());
        drop(large);
        assert!(poll(&mut small).is_some());
    }

    #[test]
    fn dropping_a_waiter_unblocks_the_next() {
        let semaphore = Semaphore::new(2);
        let held = poll(&mut semaphore.acquire(1)).expect("permits are free");
        let mut large = semaphore.acquire(2);
        let mut small = semaphore.acquire(1);
        assert!(poll(&mut large).is_none());
        assert!(poll(&mut small).is_none());
        drop(large);
        assert!(poll(&mut small).is_some());
        drop(held);
    }

    #[test]
    fn a_request_above_the_total_acquires_all_permits() {
        let semaphore = Semaphore::new(2);
        let all = poll(&mut semaphore.acquire(100)).expect("all are free");
        assert!(poll(&mut semaphore.acquire(1)).is_none());
        drop(all);
        assert!(poll(&mut semaphore.acquire(1)).is_some());
    }
}
