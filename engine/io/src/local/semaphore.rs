//! A semaphore for the tasks of one core.

use super::Notify;
use crate::check::OnDrop;
use std::cell::Cell;
use std::rc::Rc;

#[derive(Debug)]
struct State {
    available: Cell<usize>,
    waiters: Cell<usize>,
    /// A waiter has been woken and has not run yet. Waking a second one could let it overtake the first.
    is_waking: Cell<bool>,
    released: Notify,
}

impl State {
    fn wake_next(&self) {
        if self.available.get() > 0 && self.waiters.get() > 0 && !self.is_waking.replace(true) {
            self.released.notify_one();
        }
    }
}

/// A limit on concurrent operations, which admits waiting tasks in arrival order. Clones share the limit.
#[derive(Clone, Debug)]
pub struct Semaphore(Rc<State>);

/// One operation's share of a [`Semaphore`], released on drop.
#[derive(Debug)]
pub struct SemaphorePermit(Rc<State>);

impl Semaphore {
    /// Admits `permits` operations at a time.
    pub fn new(permits: usize) -> Semaphore {
        Semaphore(Rc::new(State {
            available: Cell::new(permits),
            waiters: Cell::new(0),
            is_waking: Cell::new(false),
            released: Notify::new(),
        }))
    }

    /// Waits for a permit. Cancel-safe.
    pub async fn acquire(&self) -> SemaphorePermit {
        let state = &self.0;
        if state.is_waking.get() || self.has_waiters() || state.available.get() == 0 {
            state.waiters.set(state.waiters.get() + 1);
            let _waiting = OnDrop::new(|| state.waiters.set(state.waiters.get() - 1));
            // If a woken waiter is cancelled, `Notify` passes the wake-up on, or stores it for the next
            // waiter.
            loop {
                state.released.notified().await;
                state.is_waking.set(false);
                if state.available.get() > 0 {
                    break;
                }
            }
        }
        state.available.set(state.available.get() - 1);
        state.wake_next();
        SemaphorePermit(Rc::clone(state))
    }

    /// Whether a task is waiting for a permit.
    pub fn has_waiters(&self) -> bool {
        self.0.waiters.get() > 0
    }

    /// Whether a clone or a permit of this semaphore exists.
    pub fn is_shared(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }
}

impl Drop for SemaphorePermit {
    fn drop(&mut self) {
        self.0.available.set(self.0.available.get() + 1);
        self.0.wake_next();
    }
}
