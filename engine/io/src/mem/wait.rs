//! Futures that wait in simulated time: for an operation, for a task, or for a deadline.

use super::exec::EventKey;
use super::process::Process;
use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The slot in which an operation stores its result.
pub(super) struct Op<T> {
    result: RefCell<Option<T>>,
    waiter: RefCell<Option<Waker>>,
}

impl<T> Default for Op<T> {
    fn default() -> Self {
        Op { result: RefCell::new(None), waiter: RefCell::new(None) }
    }
}

impl<T> Op<T> {
    pub(super) fn finish(&self, value: T) {
        *self.result.borrow_mut() = Some(value);
        let waiter = self.waiter.borrow_mut().take();
        if let Some(waker) = waiter {
            waker.wake();
        }
    }
}

/// Waits for an operation or a task. Dropping it does not cancel the operation.
pub(super) struct OpWait<T>(pub(super) Rc<Op<T>>);

impl<T> Future for OpWait<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        if let Some(value) = self.0.result.borrow_mut().take() {
            return Poll::Ready(value);
        }
        *self.0.waiter.borrow_mut() = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Waits until a deadline.
pub(super) struct Sleep {
    process: Rc<Process>,
    until: u64,
    event: Option<EventKey>,
}

impl Sleep {
    /// Waits for this many nanoseconds of simulated time.
    pub(super) fn new(process: Rc<Process>, nanos: u64) -> Sleep {
        let until = process.now().0.saturating_add(nanos);
        Sleep { process, until, event: None }
    }

    fn forget(&mut self) {
        if let Some(key) = self.event.take() {
            self.process.cancel(key);
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.forget();
        let now = self.process.now().0;
        if now >= self.until {
            return Poll::Ready(());
        }
        let key = self.process.wake_after(self.until - now, cx.waker().clone());
        self.event = Some(key);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.forget();
    }
}
