//! Cross-thread wake-ups: a queue of tasks that other threads have woken, and an eventfd that ends the core's
//! sleep. Many wake-ups of a sleeping core cost one eventfd write, and those of a running core cost none.

use async_task::Runnable;
use crossbeam_queue::SegQueue;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};

thread_local! {
    /// The wake queue of this thread's core. Only compared, never dereferenced.
    static CURRENT: Cell<*const WakeQueue> = const { Cell::new(std::ptr::null()) };
    /// The ready tasks of this core.
    static READY: RefCell<VecDeque<Runnable>> = const { RefCell::new(VecDeque::new()) };
}

/// Takes the next ready task.
pub(super) fn pop_ready() -> Option<Runnable> {
    READY.with_borrow_mut(VecDeque::pop_front)
}

/// The number of ready tasks.
pub(super) fn ready_len() -> usize {
    READY.with_borrow(VecDeque::len)
}

/// The queue through which other threads wake a core's tasks.
pub(super) struct WakeQueue {
    woken: SegQueue<Runnable>,
    asleep: AtomicBool,
    event: OwnedFd,
}

impl WakeQueue {
    /// Creates the wake queue of this thread's core. It stays current until [`WakeQueue::clear_current`].
    pub(super) fn for_current_thread() -> io::Result<Arc<WakeQueue>> {
        // SAFETY: takes no pointers.
        let event = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
        if event < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is new and has no other owner.
        let event = unsafe { OwnedFd::from_raw_fd(event) };
        let wake_queue =
            Arc::new(WakeQueue { woken: SegQueue::new(), asleep: AtomicBool::new(false), event });
        CURRENT.set(Arc::as_ptr(&wake_queue));
        Ok(wake_queue)
    }

    /// Called when this thread's core has stopped.
    pub(super) fn clear_current() {
        CURRENT.set(std::ptr::null());
    }

    /// The eventfd that the reactor watches while the core sleeps. It is never read; each write is a separate
    /// edge.
    pub(super) fn event(&self) -> RawFd {
        self.event.as_raw_fd()
    }

    /// Schedules a task of this core, from any thread.
    pub(super) fn schedule(self: &Arc<Self>, task: Runnable) {
        if CURRENT.get() == Arc::as_ptr(self) {
            return READY.with_borrow_mut(|ready| ready.push_back(task));
        }
        self.woken.push(task);
        // Either the core sees the task before it sleeps, or this thread sees that it is asleep.
        fence(Ordering::SeqCst);
        if self.asleep.load(Ordering::Relaxed) && self.asleep.swap(false, Ordering::SeqCst) {
            let one = 1_u64;
            // SAFETY: reads the eight bytes of `one`, which outlives the call.
            let written = unsafe { libc::write(self.event(), (&raw const one).cast(), 8) };
            assert_eq!(written, 8, "writing to an eventfd succeeds");
        }
    }

    /// Whether other threads have woken tasks.
    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Moves the tasks that other threads have woken to the ready queue.
    pub(super) fn drain_woken(&self) {
        // The check takes a fraction of the instructions of a pop that finds nothing.
        while self.has_woken()
            && let Some(task) = self.woken.pop()
        {
            READY.with_borrow_mut(|ready| ready.push_back(task));
        }
    }

    /// Marks the core as asleep and runs `sleep`, unless tasks have been woken.
    pub(super) fn park(&self, sleep: impl FnOnce()) {
        self.asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if !self.has_woken() {
            sleep();
        }
        self.asleep.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::sync::mpsc;
    use std::task::{Poll, Waker};

    /// Spawns a task that returns `Pending` `times` times and sends its waker each time.
    fn spawned(
        wake_queue: &Arc<WakeQueue>,
        times: usize,
        sender: mpsc::Sender<Waker>,
    ) -> async_task::Task<usize> {
        let schedule = Arc::clone(wake_queue);
        let mut done = 0;
        let waits = poll_fn(move |cx| {
            if done == times {
                return Poll::Ready(done);
            }
            done += 1;
            sender.send(cx.waker().clone()).expect("the test listens");
            Poll::Pending
        });
        let (task, wait) = async_task::spawn_local(waits, move |task| schedule.schedule(task));
        task.schedule();
        wait
    }

    fn run_all() {
        while let Some(task) = pop_ready() {
            task.run();
        }
    }

    #[test]
    fn a_task_woken_by_another_thread_runs_on_its_own_thread() {
        let wake_queue = WakeQueue::for_current_thread().expect("there are descriptors");
        let (sender, wakers) = mpsc::channel();
        let wait = spawned(&wake_queue, 3, sender);
        run_all();
        let waker = std::thread::spawn(move || wakers.into_iter().for_each(Waker::wake));
        while !wait.is_finished() {
            // Yielding stands in for waiting on the eventfd.
            wake_queue.park(std::thread::yield_now);
            wake_queue.drain_woken();
            run_all();
        }
        drop(wait);
        waker.join().expect("it only wakes");
        WakeQueue::clear_current();
    }

    #[test]
    fn a_waker_may_outlive_its_task_and_its_core() {
        let wake_queue = WakeQueue::for_current_thread().expect("there are descriptors");
        let (sender, wakers) = mpsc::channel();
        let wait = spawned(&wake_queue, 1, sender);
        run_all();
        let waker = wakers.recv().expect("it was polled");
        drop(wait);
        run_all();
        WakeQueue::clear_current();
        drop(wake_queue);
        std::thread::spawn(move || waker.wake()).join().expect("it only wakes");
    }
}
