//! The ring of one core, and its operations. An operation owns its memory and its descriptor from the moment it is
//! pushed until the kernel has answered, whoever still waits; nothing is freed, reused or closed before.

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

/// Answers to these belong to no operation.
const CANCELLED: u64 = u64::MAX;
/// The answer that another thread woke this core.
const WOKEN: u64 = u64::MAX - 1;

/// The ring of one core.
pub(crate) struct Ring {
    uring: RefCell<IoUring>,
    slots: Slots,
    enters: Cell<u64>,
    /// Ends a sleep when it is counted up.
    event: RawFd,
}

impl Ring {
    /// `event` stays open as long as the ring.
    pub(crate) fn new(uring: IoUring, event: RawFd) -> Ring {
        let ring = Ring { uring: RefCell::new(uring), slots: Slots::default(), enters: Cell::new(0), event };
        ring.watch();
        ring
    }

    /// Nobody reads the event: each count is an answer of its own, until the kernel says it was the last.
    fn watch(&self) {
        let watch = opcode::PollAdd::new(Fd(self.event), libc::POLLIN as u32).multi(true);
        // SAFETY: the entry points to nothing.
        unsafe { self.push(&watch.build().user_data(WOKEN)) };
    }

    /// Begins an operation; it leaves with the next [`Ring::submit`] or [`Ring::wait`].
    ///
    /// # Safety
    ///
    /// `held` owns the descriptor of `entry` and all memory that it points to, at places that do not change when
    /// `held` is moved, and nobody else touches that memory before the operation is done.
    pub(super) unsafe fn begin<T: 'static>(
        self: &Rc<Self>,
        entry: squeue::Entry,
        held: T,
        kind: Kind,
    ) -> Operation<T> {
        let key = self.slots.begin(kind);
        // SAFETY: until the answer, `held` is kept by the operation or, when that is dropped, by its slot.
        unsafe { self.push(&entry.user_data(key as u64)) };
        Operation { ring: Rc::clone(self), key, held: Some(held) }
    }

    /// # Safety
    ///
    /// What the entry points to stays until its answer.
    pub(super) unsafe fn push(&self, entry: &squeue::Entry) {
        loop {
            // SAFETY: the caller's promise.
            if unsafe { self.uring.borrow_mut().submission().push(entry) }.is_ok() {
                return;
            }
            self.submit();
        }
    }

    /// Whether the kernel has something for us, or we for it. Costs no system call.
    pub(crate) fn is_busy(&self) -> bool {
        let mut uring = self.uring.borrow_mut();
        let submission = uring.submission();
        let busy = !submission.is_empty() || submission.taskrun() || submission.cq_overflow();
        drop(submission);
        busy || !uring.completion().is_empty()
    }

    /// Whether somebody waits for a durable write.
    pub(crate) fn has_urgent_write(&self) -> bool {
        self.slots.has_urgent_write()
    }

    /// How often the kernel was entered.
    pub(crate) fn enters(&self) -> u64 {
        self.enters.get()
    }

    /// Hands the kernel what was pushed and takes its answers, without waiting.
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

    /// The same, and sleeps until there is an answer or the time is over.
    pub(crate) fn wait(&self, limit: Option<Duration>) {
        let limit = limit.map(Timespec::from);
        let args = limit.as_ref().map_or(SubmitArgs::new(), |limit| SubmitArgs::new().timespec(limit));
        self.check_enter(self.uring.borrow().submitter().submit_with_args(1, &args));
        self.reap_completions();
    }

    /// The kernel may have been interrupted, run out of time, or want its answers taken first: the loop comes again.
    fn check_enter(&self, entered: io::Result<usize>) {
        self.enters.set(self.enters.get() + 1);
        if let Err(e) = entered {
            let transient = [libc::EINTR, libc::ETIME, libc::EAGAIN, libc::EBUSY];
            assert!(
                e.raw_os_error().is_some_and(|errno| transient.contains(&errno)),
                "the ring is broken: {e}"
            );
        }
    }

    fn reap_completions(&self) {
        loop {
            // One at a time: what is woken or dropped may begin or drop operations.
            let completion = self.uring.borrow_mut().completion().next();
            let Some(completion) = completion else { return };
            match completion.user_data() {
                CANCELLED => {}
                WOKEN if cqueue::more(completion.flags()) => {}
                WOKEN => {
                    assert!(completion.result() >= 0, "an event can always be watched");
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
        // SAFETY: the entry points to nothing.
        unsafe { self.push(&cancel) };
    }

    /// Waits until the kernel has answered everything: what it uses may only then be freed.
    pub(crate) fn drain(&self) {
        // Those of sockets that somebody has leaked.
        self.slots.unbounded().into_iter().for_each(|key| self.cancel(key));
        self.submit();
        while self.slots.has_in_flight() {
            self.wait(None);
        }
    }
}

/// An operation, and the wait for its answer. Gives back what it held.
pub(crate) struct Operation<T: 'static> {
    ring: Rc<Ring>,
    key: usize,
    /// There until the answer was taken.
    held: Option<T>,
}

impl<T> Unpin for Operation<T> {}

impl<T: 'static> Future for Operation<T> {
    type Output = (io::Result<usize>, T);

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(self.ring.slots.poll(self.key, cx));
        let held = self.held.take().expect("an operation is not polled after its end");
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
