//! A process of the simulated executor. It owns the tasks, timers and operations of its cores, and tracks
//! when it is paused and when it ends. Its machine does the cleanup.

use super::exec::{Effect, EventKey, Exec, TaskId};
use super::injector::{Fault, FaultInjector, core_name};
use super::trace::{EventKind, Trace};
use super::trigger::DiskTrigger;
use super::wait::{Op, OpWait};
use crate::Mono;
use crate::outlined::Outlined;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::path::PathBuf;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A process's number within a run.
pub(super) type ProcessId = u64;

/// Trace codes, distinct from the values of [`Exit`].
const PAUSED: u64 = 10;
const RESUMED: u64 = 11;

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Every main returned.
    Done,
    /// It was killed, or its machine lost power.
    Killed,
}

/// The action of a [`DiskTrigger`].
type Act = Box<dyn FnOnce()>;

pub(super) struct Process {
    pub(super) exec: Rc<Exec>,
    pub(super) injector: Rc<FaultInjector>,
    pub(super) trace: Rc<Trace>,
    pub(super) id: ProcessId,
    /// The name in the event log; empty for the only process of a single machine.
    name: Rc<str>,
    pub(super) polls: Cell<u64>,
    /// The number of messages between its cores.
    pub(super) messages: Cell<u64>,
    /// The number of writes to sockets.
    pub(super) socket_writes: Cell<u64>,
    /// Each open stream holds a clone.
    pub(super) streams: Rc<()>,
    mains_left: Cell<usize>,
    /// The process is killed when its poll count reaches this.
    killed_at: Cell<Option<u64>>,
    /// Pending disk triggers. One without an action kills the process.
    triggers: RefCell<Vec<(DiskTrigger, Option<Act>)>>,
    /// Scheduled actions, each with the poll count at which it runs.
    acts: RefCell<Vec<(u64, Act)>>,
    /// The stalled cores, each with its deferred ready tasks.
    stalled: RefCell<BTreeMap<usize, Vec<TaskId>>>,
    /// While the process is paused, its deferred ready tasks.
    paused: RefCell<Option<Vec<TaskId>>>,
    exit: Cell<Option<Exit>>,
    clean_up: Cell<Option<Box<dyn FnOnce()>>>,
    waiters: RefCell<Vec<Waker>>,
}

impl Process {
    /// A process on the machine with this fault injector.
    pub(super) fn new(exec: &Rc<Exec>, injector: &Rc<FaultInjector>, name: &str) -> Rc<Process> {
        Rc::new(Process {
            exec: Rc::clone(exec),
            injector: Rc::clone(injector),
            trace: Rc::clone(&exec.trace),
            id: exec.next_process(),
            name: Rc::from(name),
            polls: Cell::new(0),
            messages: Cell::new(0),
            socket_writes: Cell::new(0),
            streams: Rc::new(()),
            mains_left: Cell::new(0),
            killed_at: Cell::new(None),
            triggers: RefCell::default(),
            acts: RefCell::default(),
            stalled: RefCell::default(),
            paused: RefCell::new(None),
            exit: Cell::new(None),
            clean_up: Cell::new(None),
            waiters: RefCell::default(),
        })
    }

    /// Sets the machine's cleanup for when the process ends.
    pub(super) fn set_clean_up(&self, clean_up: impl FnOnce() + 'static) {
        self.clean_up.set(Some(Box::new(clean_up)));
    }

    pub(super) fn now(&self) -> Mono {
        self.exec.now()
    }

    pub(super) fn entropy(&self) -> u64 {
        self.exec.entropy()
    }

    /// Kills the process after this many more of its own polls.
    pub(super) fn kill_after(&self, polls: u64) {
        self.killed_at.set(Some(self.polls.get() + polls));
    }

    /// Adds a disk trigger. Without an action, it kills the process.
    pub(super) fn add_trigger(&self, trigger: DiskTrigger, act: Option<Act>) {
        self.triggers.borrow_mut().push((trigger, act));
    }

    /// Reports a change of this file or directory entry to the triggers.
    pub(super) fn changes(&self, path: impl FnOnce() -> Option<PathBuf>) {
        let mut triggers = self.triggers.borrow_mut();
        if triggers.is_empty() {
            return;
        }
        let Some(path) = path() else { return };
        for (trigger, act) in triggers.extract_if(.., |(trigger, _)| trigger.fires_on(&path)) {
            match act {
                Some(act) => self.acts.borrow_mut().push((self.polls.get() + trigger.polls, act)),
                None => self.kill_after(trigger.polls),
            }
        }
    }

    pub(super) fn add_main(self: &Rc<Process>, core: usize, future: impl Future<Output = ()> + 'static) {
        self.mains_left.set(self.mains_left.get() + 1);
        let process = Rc::downgrade(self);
        let counted = async move {
            future.await;
            if let Some(process) = process.upgrade() {
                process.mains_left.set(process.mains_left.get() - 1);
            }
        };
        self.exec.add_task(Rc::clone(self), core, "main", Box::pin(counted));
    }

    pub(super) fn spawn<F>(self: &Rc<Process>, core: usize, future: F) -> OpWait<F::Output>
    where
        F: Future + 'static,
        F::Output: 'static,
    {
        let op = Rc::new(Op::default());
        let done = Rc::clone(&op);
        if self.exit.get().is_none() {
            let future = Outlined { future };
            let task = Box::pin(async move { done.finish(future.await) });
            self.exec.add_task(Rc::clone(self), core, std::any::type_name::<F>(), task);
        }
        OpWait(op)
    }

    /// Runs `act` after `delay_nanos` of simulated time, unless the process has died.
    pub(super) fn act_after(&self, delay_nanos: u64, act: impl FnOnce() + 'static) {
        if self.exit.get().is_none() {
            self.exec.add_event(Some(self.id), delay_nanos, Effect::Act(Box::new(act)));
        }
    }

    /// Runs `act` after `delay_nanos`, even if the process has died.
    pub(super) fn act_even_if_dead(&self, delay_nanos: u64, act: impl FnOnce() + 'static) {
        self.exec.add_event(None, delay_nanos, Effect::Act(Box::new(act)));
    }

    /// Wakes after `delay_nanos`.
    pub(super) fn wake_after(&self, delay_nanos: u64, waker: Waker) -> EventKey {
        self.exec.add_event(Some(self.id), delay_nanos, Effect::Wake(waker))
    }

    pub(super) fn cancel(&self, key: EventKey) {
        self.exec.cancel(key);
    }

    /// An operation that takes effect and completes after `delay_nanos`, even if its future is dropped.
    pub(super) fn complete_after<T: 'static>(
        &self,
        delay_nanos: u64,
        effect: impl FnOnce() -> T + 'static,
    ) -> OpWait<T> {
        let op = Rc::new(Op::default());
        let done = Rc::clone(&op);
        self.act_after(delay_nanos, move || done.finish(effect()));
        OpWait(op)
    }

    pub(super) fn begin_poll(&self, core: usize) {
        self.polls.set(self.polls.get() + 1);
        self.injector.set_acting(Some((&self.name, core)));
    }

    pub(super) fn end_poll(&self) {
        self.injector.set_acting(None);
    }

    /// A readable name for a core.
    pub(super) fn core_name(&self, core: usize) -> String {
        core_name(&self.name, core)
    }

    /// Defers a ready task if the process is paused, or if its core is stalled or stalls now.
    pub(super) fn defers(self: &Rc<Process>, core: usize, task: TaskId) -> bool {
        if let Some(deferred) = &mut *self.paused.borrow_mut() {
            deferred.push(task);
            return true;
        }
        let rate = self.injector.faults().cores.stall;
        if rate.per_million == 0 && self.stalled.borrow().is_empty() {
            return false;
        }
        if let Some(deferred) = self.stalled.borrow_mut().get_mut(&core) {
            deferred.push(task);
            return true;
        }
        if !self.injector.draws(Fault::CoreStall, rate) {
            return false;
        }
        let nanos = self.injector.tail_nanos(Fault::CoreStall, self.injector.faults().cores.stall_max);
        self.injector.record(Fault::CoreStall, nanos, || format!("core {core} for {} ms", nanos / 1_000_000));
        self.stalled.borrow_mut().insert(core, vec![task]);
        let process = Rc::clone(self);
        self.act_after(nanos, move || {
            let deferred = process.stalled.borrow_mut().remove(&core).unwrap_or_default();
            process.exec.make_ready(deferred);
        });
        true
    }

    /// Pauses the tasks. Their I/O continues, and so does time.
    pub(super) fn pause(&self) {
        self.log_event("is paused");
        self.trace.event(EventKind::Process, self.id, PAUSED);
        self.paused.borrow_mut().get_or_insert_default();
    }

    pub(super) fn resume(&self) {
        self.log_event("resumes");
        self.trace.event(EventKind::Process, self.id, RESUMED);
        let deferred = self.paused.borrow_mut().take();
        self.exec.make_ready(deferred.unwrap_or_default());
    }

    pub(super) fn is_done(&self) -> bool {
        self.mains_left.get() == 0
    }

    pub(super) fn is_killed(&self) -> bool {
        self.killed_at.get().is_some_and(|polls| self.polls.get() >= polls)
    }

    /// Called after each poll of the process: runs the actions that are due, and ends the process if it is
    /// done or due to be killed.
    pub(super) fn end_if_over(&self) {
        if !self.acts.borrow().is_empty() {
            let polls = self.polls.get();
            let due: Vec<_> = self.acts.borrow_mut().extract_if(.., |(at, _)| *at <= polls).collect();
            due.into_iter().for_each(|(_, act)| act());
        }
        if self.is_done() {
            self.end(Exit::Done);
        } else if self.is_killed() {
            self.end(Exit::Killed);
        }
    }

    /// Adds a line about the process to the event log, if that is enabled.
    pub(super) fn log_event(&self, what: &str) {
        self.injector.log_event(|| format!("process {} {what}", self.name));
    }

    /// Ends the process and drops all its memory state at once.
    pub(super) fn end(&self, exit: Exit) {
        if self.exit.get().is_some() {
            return;
        }
        self.exit.set(Some(exit));
        self.trace.event(EventKind::Process, self.id, exit as u64);
        self.log_event(if exit == Exit::Done { "is done" } else { "is killed" });
        self.exec.forget(self.id);
        if let Some(clean_up) = self.clean_up.take() {
            clean_up();
        }
        let triggers = self.triggers.take();
        let acts = self.acts.take();
        drop((triggers, acts));
        self.waiters.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn exit(&self) -> Option<Exit> {
        self.exit.get()
    }

    /// Waits for the process to end.
    pub(super) async fn ended(&self) -> Exit {
        poll_fn(|cx| match self.exit.get() {
            Some(exit) => Poll::Ready(exit),
            None => {
                self.waiters.borrow_mut().push(cx.waker().clone());
                Poll::Pending
            }
        })
        .await
    }
}
