//! The event loop of one core, with its tasks, timers and reactor. The loop alone decides which task runs,
//! when the kernel is polled and when the core sleeps.
//!
//! **Iterations.** Each iteration runs the ready tasks and then polls the reactor. With io_uring, one system
//! call submits several operations. Background work yields between slices. Each iteration resumes one yielded
//! task, after all tasks that the kernel or another core has woken, so an ack is delayed by at most one
//! slice.
//!
//! **Idling.** An idle core spins for a while if it has a dedicated CPU and spinning has recently paid off.
//! It never spins while an urgent durable write is in flight, because the kernel worker or helper thread that
//! completes the write needs this CPU. A core that spins without a limit yields the CPU between polls, and a
//! busy core yields it between iterations during such a write.

use super::arena;
use super::buf::CoreBuf;
use super::helper::Helper;
use super::reactor::Reactor;
use super::spin::Spin;
use super::timers::{self, Timers};
use super::wake::{self, WakeQueue};
use super::worker_turns::WorkerTurns;
use crate::check::OnDrop;
use crate::real::clock::{mono, recent};
use crate::real::cores::SPIN_ALWAYS;
use crate::real::pool::Pool;
use crate::traits::Mono;
use async_task::Task;
use bytes::BytesMut;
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

/// The limits on tasks and time per iteration. A durable write that one of the tasks started is submitted
/// only after the iteration.
const TASKS_PER_ITERATION: usize = 64;
const ITERATION_BUDGET: Duration = Duration::from_micros(50);

/// The executor of one core.
pub(crate) struct Core {
    pub(super) reactor: Reactor,
    pub(super) timers: Timers,
    pub(super) helper: Helper,
    /// The empty buffers of the streams that began to wait last.
    pub(super) receive_buffers: Pool<BytesMut, { 1 << 20 }>,
    wake_queue: Arc<WakeQueue>,
    spin: Spin,
    worker_turns: WorkerTurns,
    /// All live tasks, so that they can be dropped when the core stops.
    tasks: RefCell<Slab<Waker>>,
    yielded: RefCell<VecDeque<Waker>>,
    /// The last iteration has left expired timers to the next.
    has_expired_timers: Cell<bool>,
}

impl Core {
    /// Creates the core for this thread. `reactor` receives an eventfd, and must wake up whenever that is
    /// signalled. The eventfd is never read, and stays open as long as the core.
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
            receive_buffers: Pool::new(),
            wake_queue,
            spin: Spin::new(spin),
            worker_turns: WorkerTurns::default(),
            tasks: RefCell::default(),
            yielded: RefCell::default(),
            has_expired_timers: Cell::new(false),
        }))
    }

    /// Whether this core has a dedicated CPU.
    pub(super) fn is_dedicated(&self) -> bool {
        !self.spin.limit().is_zero()
    }

    /// An unzeroed buffer. A helper faults in the arena's next pages, since zeroing a huge page would delay
    /// acks.
    pub(super) fn buf(&self, len: usize) -> CoreBuf {
        let buf = CoreBuf::unzeroed(len);
        if let Some(prefault) = arena::take_prefault() {
            drop(self.helper.call(prefault));
        }
        buf
    }

    /// Spawns a task. It runs to completion even if its handle is dropped.
    pub(crate) fn spawn<T: 'static, F: Future<Output = T> + 'static>(
        self: &Rc<Self>,
        future: F,
    ) -> TaskHandle<T> {
        // async-task boxes a future of this size anyway. As trait objects, they all share one copy of its
        // code.
        if const { size_of::<F>() >= 2048 } {
            let boxed: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
            self.add_task(boxed)
        } else {
            self.add_task(future)
        }
    }

    fn add_task<T: 'static>(self: &Rc<Self>, future: impl Future<Output = T> + 'static) -> TaskHandle<T> {
        let mut tasks = self.tasks.borrow_mut();
        let entry = tasks.vacant_entry();
        let core = Rc::clone(self);
        let key = entry.key();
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
        TaskHandle(Some(wait))
    }

    /// Yields to all other ready tasks, for at least one iteration of the loop.
    pub(crate) fn yield_now(self: &Rc<Self>) -> impl Future<Output = ()> + 'static {
        let core = Rc::clone(self);
        let mut yielded = false;
        poll_fn(move |cx| {
            if yielded {
                return Poll::Ready(());
            }
            yielded = true;
            core.yielded.borrow_mut().push_back(cx.waker().clone());
            Poll::Pending
        })
    }

    /// Sleeps until `due`, and for at least one iteration of the loop.
    pub(super) fn sleep_until(self: &Rc<Self>, due: Mono) -> Sleep {
        Sleep { core: Rc::clone(self), due, timer: None }
    }

    /// Runs until `main` completes. Then drops all tasks, and waits until the kernel and the helper threads
    /// no longer use their memory.
    pub(crate) fn run(self: &Rc<Self>, main: impl Future<Output = ()> + 'static) {
        let ended = Rc::new(Cell::new(false));
        let flag = Rc::clone(&ended);
        drop(self.spawn(async move {
            main.await;
            flag.set(true);
        }));
        while !ended.get() {
            self.poll_events();
            self.run_ready();
        }
        self.drop_tasks();
        self.reactor.drain();
        self.helper.end();
        WakeQueue::clear_current();
    }

    fn run_ready(&self) {
        let deadline = recent().plus(ITERATION_BUDGET);
        for _ in 0..TASKS_PER_ITERATION {
            let Some(task) = wake::pop_ready() else { break };
            task.run();
            if mono() > deadline {
                break;
            }
        }
    }

    /// Wakes the tasks that I/O, timers or other cores have made ready. Blocks if there is nothing to run.
    fn poll_events(&self) {
        if wake::ready_len() == 0 && self.yielded.borrow().is_empty() && !self.has_expired_timers.get() {
            self.idle();
        } else {
            self.reactor.submit();
            self.give_worker_a_turn();
        }
        self.has_expired_timers.set(self.timers.fire(mono()));
        self.wake_queue.drain_woken();
        let yielded = self.yielded.borrow_mut().pop_front();
        if let Some(waker) = yielded {
            waker.wake();
        }
    }

    fn give_worker_a_turn(&self) {
        if self.reactor.has_urgent_write() && self.worker_turns.is_worthwhile(recent()) {
            let began = mono();
            std::thread::yield_now();
            self.worker_turns.record(began, mono());
        }
    }

    /// Spins or sleeps until there may be work.
    fn idle(&self) {
        let may_spin = !self.reactor.has_urgent_write();
        if may_spin && self.spin.limit() == SPIN_ALWAYS {
            self.spin(std::thread::yield_now);
            return;
        }
        let spins = may_spin && self.spin.is_worthwhile();
        if spins {
            self.reactor.submit();
            let found = self.spin(spin_loop);
            self.spin.record_spin(found);
            if found {
                return;
            }
        }
        let since = recent();
        self.wake_queue.park(|| {
            let limit = self.timers.next().map(|due| due.since(since));
            self.reactor.wait(limit);
        });
        if may_spin && !spins && self.is_dedicated() {
            self.spin.record_sleep(mono().since(since));
        }
    }

    /// Spins until there is work. Returns false on timeout.
    fn spin(&self, pause: fn()) -> bool {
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
            pause();
        }
    }

    /// Drops every task, on the thread that owns it.
    fn drop_tasks(&self) {
        while !self.tasks.borrow().is_empty() {
            let wakers: Vec<Waker> = self.tasks.borrow().iter().map(|(_, waker)| waker.clone()).collect();
            wakers.into_iter().for_each(Waker::wake);
            // A task that another thread is waking right now arrives in a later pass.
            self.wake_queue.drain_woken();
            while let Some(task) = wake::pop_ready() {
                drop(task);
            }
        }
    }
}

pin_project! {
    /// A task's future with a guard that unregisters it on drop. An `async` block around the future would
    /// store it twice, and there are thousands of tasks.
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

/// A timer future.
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

/// A handle to a task's result. Dropping it detaches the task.
pub(crate) struct TaskHandle<T>(pub(super) Option<Task<T>>);

impl<T> Future for TaskHandle<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        Pin::new(self.0.as_mut().expect("taken only on drop")).poll(cx)
    }
}

impl<T> Drop for TaskHandle<T> {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            task.detach();
        }
    }
}
