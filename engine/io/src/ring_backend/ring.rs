//! The io_uring of one core, and its operations. An operation owns its memory and descriptor from submission
//! until completion, even if it is cancelled. Nothing is freed, reused or closed earlier.

use super::slots::{Kind, Slots};
use io_uring::types::{Fd, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, opcode, squeue};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// The user data of cancellation requests, whose completions are ignored.
const CANCELLED: u64 = u64::MAX;
/// The user data of the eventfd poll, through which other threads wake this core.
const WOKEN: u64 = u64::MAX - 1;

/// The io_uring of one core.
pub(crate) struct Ring {
    uring: RefCell<IoUring>,
    slots: Slots,
    enters: Cell<u64>,
    /// The eventfd that ends a sleep.
    event: RawFd,
}

impl Ring {
    /// `event` must outlive the ring.
    pub(crate) fn new(uring: IoUring, event: RawFd) -> Ring {
        let ring = Ring { uring: RefCell::new(uring), slots: Slots::default(), enters: Cell::new(0), event };
        ring.watch();
        ring
    }

    /// Arms a multishot poll on the eventfd, which is never read. Each write yields a completion until the
    /// kernel ends the poll.
    fn watch(&self) {
        let watch = opcode::PollAdd::new(Fd(self.event), libc::POLLIN as u32).multi(true);
        // SAFETY: the entry has no pointers.
        unsafe { self.push(&watch.build().user_data(WOKEN)) };
    }

    /// Queues an operation, which the next [`Ring::submit`] or [`Ring::wait`] submits.
    ///
    /// # Safety
    ///
    /// `held` must own the descriptor of `entry` and all memory that it points to. That memory must not move
    /// with `held`, and nothing else may access it until the operation completes.
    pub(super) unsafe fn begin<T: 'static>(
        self: &Rc<Self>,
        entry: squeue::Entry,
        held: T,
        kind: Kind,
    ) -> Operation<T> {
        let key = self.slots.begin(kind);
        // SAFETY: until completion, `held` is kept by the operation or, once that is dropped, by its slot.
        unsafe { self.push(&entry.user_data(key as u64)) };
        Operation { ring: Rc::clone(self), key, held: Some(held) }
    }

    /// # Safety
    ///
    /// Everything that the entry points to must stay valid until its completion.
    pub(super) unsafe fn push(&self, entry: &squeue::Entry) {
        loop {
            // SAFETY: guaranteed by the caller.
            if unsafe { self.uring.borrow_mut().submission().push(entry) }.is_ok() {
                return;
            }
            self.submit();
        }
    }

    /// Whether there are pending submissions or completions. Makes no system call.
    pub(crate) fn is_busy(&self) -> bool {
        let mut uring = self.uring.borrow_mut();
        let submission = uring.submission();
        let busy = !submission.is_empty() || submission.taskrun() || submission.cq_overflow();
        drop(submission);
        busy || !uring.completion().is_empty()
    }

    /// Whether an urgent durable write is in flight.
    pub(crate) fn has_urgent_write(&self) -> bool {
        self.slots.has_urgent_write()
    }

    /// The number of `io_uring_enter` calls.
    pub(crate) fn enters(&self) -> u64 {
        self.enters.get()
    }

    /// Submits queued operations and reaps completions, without blocking.
    pub(crate) fn submit(&self) {
        {
            let mut uring = self.uring.borrow_mut();
            let submission = uring.submission();
            let idle = submission.is_empty() && !submission.taskrun() && !submission.cq_overflow();
            drop(submission);
            if !idle {
                self.check_enter(uring.submit());
            }
        }
        self.reap_completions();
    }

    /// Like `submit`, but sleeps until a completion arrives or `limit` expires.
    pub(crate) fn wait(&self, limit: Option<Duration>) {
        let limit = limit.map(Timespec::from);
        let args = limit.as_ref().map_or(SubmitArgs::new(), |limit| SubmitArgs::new().timespec(limit));
        self.check_enter(self.uring.borrow().submitter().submit_with_args(1, &args));
        self.reap_completions();
    }

    /// Ignores transient errors: an interrupt, a timeout, or a full completion queue. The loop calls again.
    fn check_enter(&self, entered: io::Result<usize>) {
        self.enters.set(self.enters.get() + 1);
        if let Err(e) = entered {
            let transient = [libc::EINTR, libc::ETIME, libc::EAGAIN, libc::EBUSY];
            assert!(
                e.raw_os_error().is_some_and(|errno| transient.contains(&errno)),
                "io_uring_enter failed: {e}"
            );
        }
    }

    fn reap_completions(&self) {
        loop {
            // One at a time, because a wake-up or drop may start or cancel operations.
            let completion = self.uring.borrow_mut().completion().next();
            let Some(completion) = completion else { return };
            match completion.user_data() {
                CANCELLED => {}
                WOKEN if cqueue::more(completion.flags()) => {}
                WOKEN => {
                    assert!(completion.result() >= 0, "polling an eventfd succeeds");
                    self.watch();
                }
                key => self.slots.complete(key as usize, completion.result()),
            }
        }
    }

    fn abandon(&self, key: usize, held: Box<dyn Any>) {
        if self.slots.abandon(key, held) {
            self.cancel(key);
        }
    }

    fn cancel(&self, key: usize) {
        let cancel = opcode::AsyncCancel::new(key as u64).build().user_data(CANCELLED);
        // SAFETY: the entry has no pointers.
        unsafe { self.push(&cancel) };
    }

    /// Waits for all operations in flight. Their memory may be freed only afterwards.
    pub(crate) fn drain(&self) {
        // Cancel the polls of leaked sockets.
        self.slots.unbounded().into_iter().for_each(|key| self.cancel(key));
        self.submit();
        while self.slots.has_in_flight() {
            self.wait(None);
        }
    }
}

/// The future of an operation. It returns the result and the resources that it held.
pub(crate) struct Operation<T: 'static> {
    ring: Rc<Ring>,
    key: usize,
    /// `Some` until the completion is taken.
    held: Option<T>,
}

impl<T> Unpin for Operation<T> {}

impl<T: 'static> Future for Operation<T> {
    type Output = (io::Result<usize>, T);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(self.ring.slots.poll(self.key, cx));
        let held = self.held.take().expect("an operation is not polled after completion");
        Poll::Ready((usize::try_from(result).map_err(|_| io::Error::from_raw_os_error(-result)), held))
    }
}

impl<T: 'static> Drop for Operation<T> {
    fn drop(&mut self) {
        if let Some(held) = self.held.take() {
            self.ring.abandon(self.key, Box::new(held));
        }
    }
}
