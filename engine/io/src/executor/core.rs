//! One core: its tasks, its timers, its reactor, and the loop around them. The loop decides what runs, when the kernel
//! is asked and when the core sleeps; nothing else in the host does.
//!
//! **Turns.** Each turn runs what is ready, then looks at the reactor; on a ring several operations leave with one
//! system call.
//! Background work yields between slices, and of those who yielded one goes on a turn, behind everything that the
//! kernel or another core made ready meanwhile: so an ack waits for one slice at most.
//!
//! **Waiting.** An idle core spins for a while where it has its CPU for itself and that pays, but never while
//! somebody waits for a durable write: the kernel's worker or the helper that finishes it needs this CPU.

use super::helper::Helper;
use super::reactor::Reactor;
use super::spin::Spin;
use super::timers::{self, Timers};
use super::wake::{self, WakeQueue};
use crate::check::OnDrop;
use crate::real::clock::mono;
use crate::traits::Mono;
use async_task::Task;
use pin_project_lite::pin_project;
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::hint::spin_loop;
use std::io;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Tasks that run before the reactor is looked at again, and the time after which no other one begins: a durable write that
/// one of them asked for leaves only then.
const TASKS_PER_ITERATION: usize = 64;
const ITERATION_BUDGET: Duration = Duration::from_micros(50);

/// One core.
pub(crate) struct Core {
    pub(super) reactor: Reactor,
    pub(super) timers: Timers,
    pub(super) helper: Helper,
    wake_queue: Arc<WakeQueue>,
    spin: Spin,
    /// Every task that has not ended, to end them with the core.
    tasks: RefCell<Slab<Waker>>,
    yielded: RefCell<VecDeque<Waker>>,
}

impl Core {
    /// The core of this thread. `reactor` gets the event that must end its sleep whenever it is counted up; nobody
    /// reads it, and it stays open as long as the core.
    pub(crate) fn new(
        reactor: impl FnOnce(RawFd) -> io::Result<Reactor>,
        helper: Helper,
        spin: Duration,
    ) -> io::Result<Rc<Core>> {
        let wake_queue = WakeQueue::for_current_thread()?;
        Ok(Rc::new(Core {
            reactor: reactor(wake_queue.event())?,
            timers: Timers::default(),
            helper,
            wake_queue,
            spin: Spin::new(spin),
            tasks: RefCell::default(),
            yielded: RefCell::default(),
        }))
    }

    /// Whether this core has its CPU for itself.
    pub(super) fn is_dedicated(&self) -> bool {
        !self.spin.limit().is_zero()
    }

    /// Starts a task. It runs to its end, whoever waits.
    pub(crate) fn spawn<T: 'static>(self: &Rc<Self>, future: impl Future<Output = T> + 'static) -> Wait<T> {
        let mut tasks = self.tasks.borrow_mut();
        let entry = tasks.vacant_entry();
        let (core, key) = (Rc::clone(self), entry.key());
        let ended = OnDrop::new(move || {
            let waker = core.tasks.borrow_mut().try_remove(key);
            drop(waker);
        });
        let future = TrackedTask { future, ended };
        let wake_queue = Arc::clone(&self.wake_queue);
        let (task, wait) = async_task::spawn_local(future, move |task| wake_queue.schedule(task));
        entry.insert(task.waker());
        drop(tasks);
        task.schedule();
        Wait(Some(wait))
    }

    /// Lets everything else that is ready go first, and one turn of the loop pass.
    pub(crate) fn yield_now(self: &Rc<Self>) -> impl Future<Output = ()> + 'static {
        let (core, mut yielded) = (Rc::clone(self), false);
        poll_fn(move |cx| {
            if yielded {
                return Poll::Ready(());
            }
            yielded = true;
            core.yielded.borrow_mut().push_back(cx.waker().clone());
            Poll::Pending
        })
    }

    /// Waits until that moment, and for one turn of the loop at least.
    pub(super) fn sleep_until(self: &Rc<Self>, due: Mono) -> Sleep {
        Sleep { core: Rc::clone(self), due, timer: None }
    }

    /// Runs until `main` has ended; then ends all tasks, and waits for kernel and helpers to be done with their memory.
    pub(crate) fn run(self: &Rc<Self>, main: impl Future<Output = ()> + 'static) {
        let ended = Rc::new(Cell::new(false));
        let flag = Rc::clone(&ended);
        drop(self.spawn(async move {
            main.await;
            flag.set(true);
        }));
        loop {
            self.run_ready();
            if ended.get() {
                break;
            }
            self.poll_events();
        }
        self.drop_tasks();
        self.reactor.drain();
        self.helper.end();
        WakeQueue::clear_current();
    }

    fn run_ready(&self) {
        let began = mono();
        for _ in 0..TASKS_PER_ITERATION {
            let Some(task) = wake::pop_ready() else { break };
            task.run();
            if mono().since(began) > ITERATION_BUDGET {
                break;
            }
        }
    }

    /// Makes ready whom the kernel, the time or another core has something for; waits for that when idle.
    fn poll_events(&self) {
        if wake::ready_len() == 0 && self.yielded.borrow().is_empty() {
            self.idle();
        } else {
            self.reactor.submit();
        }
        if self.timers.next().is_some() {
            self.timers.fire(mono());
        }
        self.wake_queue.drain_woken();
        let yielded = self.yielded.borrow_mut().pop_front();
        if let Some(waker) = yielded {
            waker.wake();
        }
    }

    /// Returns when there may be something to do.
    fn idle(&self) {
        let may_spin = !self.reactor.has_urgent_write();
        let spins = may_spin && self.spin.is_worthwhile();
        if spins {
            self.reactor.submit();
            let found = self.spin();
            self.spin.record_spin(found);
            if found {
                return;
            }
        }
        let since = mono();
        self.wake_queue.park(|| {
            let limit = self.timers.next().map(|due| due.since(since));
            self.reactor.wait(limit);
        });
        if may_spin && !spins {
            self.spin.record_sleep(mono().since(since));
        }
    }

    /// Waits awake for something to do. False when nothing came.
    fn spin(&self) -> bool {
        let start = mono();
        loop {
            if wake::ready_len() > 0 || self.wake_queue.has_woken() {
                return true;
            }
            if self.reactor.try_complete() {
                return true;
            }
            let now = mono();
            if self.timers.next().is_some_and(|due| due <= now) {
                return true;
            }
            if now.since(start) >= self.spin.limit() {
                return false;
            }
            spin_loop();
        }
    }

    /// Drops every task, on the thread where it lived.
    fn drop_tasks(&self) {
        while !self.tasks.borrow().is_empty() {
            let wakers: Vec<Waker> = self.tasks.borrow().iter().map(|(_, waker)| waker.clone()).collect();
            wakers.into_iter().for_each(Waker::wake);
            // A task that another thread wakes right now arrives a moment later.
            self.wake_queue.drain_woken();
            while let Some(task) = wake::pop_ready() {
                drop(task);
            }
        }
    }
}

pin_project! {
    /// A task's future, and what happens when it is over. An `async` block around the future would hold it twice, and
    /// there are thousands of tasks.
    struct TrackedTask<F, E> {
        #[pin]
        future: F,
        ended: E,
    }
}

impl<F: Future, E> Future for TrackedTask<F, E> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.project().future.poll(cx)
    }
}

/// The wait for a moment.
pub(super) struct Sleep {
    core: Rc<Core>,
    due: Mono,
    timer: Option<timers::Key>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match self.timer {
            None => self.timer = Some(self.core.timers.add(self.due, cx.waker().clone())),
            Some(timer) if self.core.timers.is_pending(timer, cx.waker()) => {}
            Some(_) => return Poll::Ready(()),
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            self.core.timers.remove(timer);
        }
    }
}

/// The wait for a task. Dropping it only drops the wait.
pub(crate) struct Wait<T>(pub(super) Option<Task<T>>);

impl<T> Future for Wait<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(self.0.as_mut().expect("it goes with the drop only")).poll(cx)
    }
}

impl<T> Drop for Wait<T> {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            task.detach();
        }
    }
}
