//! The simulated executor: it runs all tasks of all cores and processes on one thread. The seed chooses which
//! ready task runs next. While tasks are ready, time advances only by a few hundred nanoseconds per poll;
//! then it jumps to the next event. It knows nothing of disks or networks and reads no real clock.

use super::process::{Process, ProcessId};
use super::trace::{EventKind, Trace};
use crate::Mono;
use crate::rng::Rng;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

/// The simulated cost of a poll in nanoseconds, so that time passes even in a loop that only yields.
const POLL_NANOS: (u64, u64) = (100, 900);

pub(super) type TaskId = u64;
pub(super) type TaskFuture = Pin<Box<dyn Future<Output = ()>>>;

/// The tasks that were woken. Wakers must be `Send`, hence the lock, which is never contended.
type ReadyList = Arc<Mutex<Vec<TaskId>>>;

struct TaskWaker {
    id: TaskId,
    queued: AtomicBool,
    ready: ReadyList,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            self.ready.lock().expect("the lock is not poisoned").push(self.id);
        }
    }
}

struct Task {
    process: Rc<Process>,
    core: usize,
    name: &'static str,
    future: Option<TaskFuture>,
    waker: Arc<TaskWaker>,
}

/// What an event does.
pub(super) enum Effect {
    Wake(Waker),
    Act(Box<dyn FnOnce()>),
}

struct Event {
    /// The event is cancelled when this process dies. Without an owner it always fires.
    owner: Option<ProcessId>,
    effect: Effect,
}

/// An event's key: its time, and its order among events at that time.
pub(super) type EventKey = (u64, u64);

/// The limits that end a run before its mains return.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bounds {
    pub(super) stop_at: Option<u64>,
    pub(super) stop_after_polls: Option<u64>,
    pub(super) poll_budget: Option<u64>,
}

/// How a run of the simulated machine ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Every main returned.
    Finished,
    /// The test's stop condition was reached; all memory state is lost.
    Stopped,
    /// No task was ready and no event pending, but the mains had not returned. Lists the waiting tasks.
    Deadlock(Vec<String>),
    /// The poll budget was used up. Lists the ready tasks.
    OutOfBudget(Vec<String>),
}

pub(super) struct Exec {
    polls: Cell<u64>,
    rng: RefCell<Rng>,
    tasks: RefCell<BTreeMap<TaskId, Task>>,
    events: RefCell<BTreeMap<EventKey, Event>>,
    next_task: Cell<TaskId>,
    next_event: Cell<u64>,
    next_process: Cell<ProcessId>,
    ready: ReadyList,
    over: Cell<bool>,
    events_fired: Cell<u64>,
    time: Rc<Cell<u64>>,
    pub(super) trace: Rc<Trace>,
}

impl Exec {
    pub(super) fn new(rng: Rng, trace: Rc<Trace>, time: Rc<Cell<u64>>) -> Rc<Exec> {
        Rc::new(Exec {
            polls: Cell::new(0),
            rng: RefCell::new(rng),
            tasks: RefCell::default(),
            events: RefCell::default(),
            next_task: Cell::new(0),
            next_event: Cell::new(0),
            next_process: Cell::new(0),
            ready: ReadyList::default(),
            over: Cell::new(false),
            events_fired: Cell::new(0),
            time,
            trace,
        })
    }

    pub(super) fn now(&self) -> Mono {
        Mono(self.time.get())
    }

    pub(super) fn polls(&self) -> u64 {
        self.polls.get()
    }

    /// The number of polls plus fired events (disk completions, arriving bytes, timers).
    pub(super) fn events(&self) -> u64 {
        self.polls.get() + self.events_fired.get()
    }

    pub(super) fn entropy(&self) -> u64 {
        self.rng.borrow_mut().next_u64()
    }

    /// A process id that is unique within this run.
    pub(super) fn next_process(&self) -> ProcessId {
        self.next_process.replace(self.next_process.get() + 1)
    }

    /// Adds a task of a live process.
    pub(super) fn add_task(&self, process: Rc<Process>, core: usize, name: &'static str, future: TaskFuture) {
        if self.over.get() {
            return;
        }
        let id = self.next_task.get();
        self.next_task.set(id + 1);
        let waker =
            Arc::new(TaskWaker { id, queued: AtomicBool::new(false), ready: Arc::clone(&self.ready) });
        waker.wake_by_ref();
        self.tasks.borrow_mut().insert(id, Task { process, core, name, future: Some(future), waker });
    }

    /// Schedules an event after `delay_nanos` of simulated time. It is cancelled if its owner dies first.
    pub(super) fn add_event(&self, owner: Option<ProcessId>, delay_nanos: u64, effect: Effect) -> EventKey {
        let key = (self.time.get().saturating_add(delay_nanos), self.next_event.get());
        self.next_event.set(key.1 + 1);
        self.events.borrow_mut().insert(key, Event { owner, effect });
        key
    }

    pub(super) fn cancel(&self, key: EventKey) {
        let event = self.events.borrow_mut().remove(&key);
        drop(event);
    }

    /// Makes deferred tasks ready again.
    pub(super) fn make_ready(&self, tasks: Vec<TaskId>) {
        self.ready.lock().expect("the lock is not poisoned").extend(tasks);
    }

    /// Runs until the first process's mains return or a limit is reached, then drops all tasks in spawn
    /// order.
    pub(super) fn run(&self, first: &Process, bounds: Bounds) -> Outcome {
        let guard = ClearOnDrop(self);
        let outcome = self.run_loop(first, bounds);
        drop(guard);
        outcome
    }

    fn run_loop(&self, first: &Process, bounds: Bounds) -> Outcome {
        loop {
            if first.is_done() {
                return Outcome::Finished;
            }
            if bounds.stop_at.is_some_and(|at| self.time.get() >= at)
                || bounds.stop_after_polls.is_some_and(|polls| self.polls.get() >= polls)
                || first.is_killed()
            {
                return Outcome::Stopped;
            }
            if bounds.poll_budget.is_some_and(|polls| self.polls.get() >= polls) {
                return Outcome::OutOfBudget(self.ready_names());
            }
            if self.fire_due() {
                continue;
            }
            match self.pick_ready() {
                Some(id) => {
                    if let Some(process) = self.poll(id)
                        && process.id != first.id
                    {
                        process.end_if_over();
                    }
                }
                None if self.jump(bounds.stop_at) => {}
                None => return Outcome::Deadlock(self.names(|_| true)),
            }
        }
    }

    /// Runs the first event that is due.
    fn fire_due(&self) -> bool {
        let event = {
            let mut events = self.events.borrow_mut();
            match events.first_entry() {
                Some(entry) if entry.key().0 <= self.time.get() => entry.remove(),
                _ => return false,
            }
        };
        self.events_fired.set(self.events_fired.get() + 1);
        match event.effect {
            Effect::Wake(waker) => waker.wake(),
            Effect::Act(act) => act(),
        }
        true
    }

    /// Advances time to the next event, but not past the stop time.
    fn jump(&self, stop_at: Option<u64>) -> bool {
        let Some(next) = self.events.borrow().keys().next().map(|key| key.0) else { return false };
        self.time.set(next.min(stop_at.unwrap_or(u64::MAX)).max(self.time.get()));
        true
    }

    fn pick_ready(&self) -> Option<TaskId> {
        let mut ready = self.ready.lock().expect("the lock is not poisoned");
        if ready.is_empty() {
            return None;
        }
        let place = self.rng.borrow_mut().below(ready.len() as u64) as usize;
        Some(ready.swap_remove(place))
    }

    /// Polls a task, unless it has finished or is deferred. Returns its process.
    fn poll(&self, id: TaskId) -> Option<Rc<Process>> {
        // A task may be woken after it has finished.
        let (process, core) =
            self.tasks.borrow().get(&id).map(|task| (Rc::clone(&task.process), task.core))?;
        if process.defers(core, id) {
            return None;
        }
        let (mut future, waker) = {
            let mut tasks = self.tasks.borrow_mut();
            let task = tasks.get_mut(&id).expect("just seen");
            task.waker.queued.store(false, Ordering::Relaxed);
            let future = task.future.take().expect("only this loop takes futures, and it puts them back");
            (future, Arc::clone(&task.waker))
        };
        self.trace.event(EventKind::Poll, id, core as u64);
        let cost = self.rng.borrow_mut().between(POLL_NANOS.0, POLL_NANOS.1);
        self.time.set(self.time.get() + cost);
        self.polls.set(self.polls.get() + 1);
        let waker = Waker::from(waker);
        process.begin_poll(core);
        let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
        process.end_poll();
        match polled {
            Poll::Ready(()) => {
                let task = self.tasks.borrow_mut().remove(&id);
                drop((future, task));
            }
            Poll::Pending => {
                if let Some(task) = self.tasks.borrow_mut().get_mut(&id) {
                    task.future = Some(future);
                }
            }
        }
        Some(process)
    }

    fn ready_names(&self) -> Vec<String> {
        self.names(|task| task.waker.queued.load(Ordering::Relaxed))
    }

    fn names(&self, which: impl Fn(&Task) -> bool) -> Vec<String> {
        let tasks = self.tasks.borrow();
        let chosen = tasks.iter().filter(|(_, task)| which(task));
        chosen
            .map(|(id, task)| format!("{} task {id} {}", task.process.core_name(task.core), task.name))
            .collect()
    }

    /// Drops a dead process's events, and its tasks in spawn order.
    pub(super) fn forget(&self, process: ProcessId) {
        let events: Vec<_> =
            self.events.borrow_mut().extract_if(.., |_, event| event.owner == Some(process)).collect();
        drop(events);
        let tasks: Vec<_> =
            self.tasks.borrow_mut().extract_if(.., |_, task| task.process.id == process).collect();
        drop(tasks);
    }

    /// Drops all events and tasks. Anything that their destructors spawn or schedule never runs.
    fn clear(&self) {
        self.over.set(true);
        let events = std::mem::take(&mut *self.events.borrow_mut());
        drop(events);
        while let Some((_, task)) = { self.tasks.borrow_mut().pop_first() } {
            drop(task);
        }
        let late = std::mem::take(&mut *self.events.borrow_mut());
        drop(late);
    }
}

/// Clears the executor on every exit path, including a task's panic: tasks hold the executor and would leak
/// it.
struct ClearOnDrop<'a>(&'a Exec);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}
