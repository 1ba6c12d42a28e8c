//! The state that all clients of a single-node seed share: the oracle, the counters, the event log and the
//! remaining steps. Everything runs on one thread; the lock only satisfies the machine's `Send` bounds.

use crate::oracle::{Invariant, Oracle};
use crate::plan::Plan;
use crate::report::{EventLog, Stats};
use crate::scenario::Fault;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The state of a seed.
#[derive(Debug)]
pub struct Sim {
    /// The plan.
    pub plan: Plan,
    /// The oracle.
    pub oracle: Oracle,
    /// Event counts.
    pub stats: Stats,
    /// The event log.
    pub event_log: EventLog,
    /// The steps left in this incarnation.
    steps_left: u64,
    /// The incarnation is over, and the clients must stop.
    over: bool,
    /// The node is to be killed shortly after a request of the operator.
    pub killed_during_request: bool,
    /// The kill that follows a request of the operator has been scheduled.
    pub kill_scheduled: bool,
}

/// A shared handle to a seed's state.
#[derive(Clone, Debug)]
pub struct Shared(Arc<Mutex<Sim>>);

impl Shared {
    /// The state of a seed that has not started.
    pub fn new(plan: Plan, event_log: EventLog) -> Shared {
        let oracle = if plan.has(Fault::LyingDisk) { Oracle::for_lying_disk() } else { Oracle::default() };
        let stats = Stats::default();
        Shared(Arc::new(Mutex::new(Sim {
            plan,
            oracle,
            stats,
            event_log,
            steps_left: 0,
            over: false,
            killed_during_request: false,
            kill_scheduled: false,
        })))
    }

    /// Locks the state.
    pub fn lock(&self) -> MutexGuard<'_, Sim> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts an incarnation with a budget of steps.
    pub fn begin_incarnation(&self, steps: u64, killed_during_request: bool) {
        let mut sim = self.lock();
        sim.killed_during_request = killed_during_request;
        sim.kill_scheduled = false;
        sim.steps_left = steps;
        sim.over = false;
    }

    /// Takes one step. Returns false if none is left or an invariant was violated.
    pub fn step(&self) -> bool {
        let mut sim = self.lock();
        if sim.is_over() || sim.steps_left == 0 {
            return false;
        }
        sim.steps_left -= 1;
        sim.stats.count("steps", 1);
        true
    }

    /// The steps left in this incarnation.
    pub fn steps_left(&self) -> u64 {
        self.lock().steps_left
    }

    /// Ends the incarnation, because the node is stopping.
    pub fn end_incarnation(&self) {
        self.lock().over = true;
    }

    /// Whether the clients should stop.
    pub fn is_over(&self) -> bool {
        self.lock().is_over()
    }

    /// Adds to a counter.
    pub fn count(&self, what: &str, times: u64) {
        self.lock().stats.count(what, times);
    }

    /// Logs an event at a time on the clients' clock.
    pub fn log(&self, now: u64, what: impl FnOnce() -> String) {
        self.lock().event_log.log(now, what);
    }

    /// Records a violation that the caller detected.
    pub fn report(&self, invariant: Invariant, what: String) {
        self.lock().oracle.report(invariant, what);
    }
}

impl Sim {
    fn is_over(&self) -> bool {
        self.over || self.oracle.violation().is_some()
    }
}
