//! The simulated machine: several cores on one thread, scheduled by a seed, over a [`MemWorld`].

use super::backend::MemBackend;
use super::channel::{MemRxHalf, MemTxHalf, channel};
use super::exec::{Bounds, Exec, Outcome};
use super::process::Process;
use super::trace::Trace;
use super::trigger::DiskTrigger;
use super::world::{MemWorld, RunReport, SCHEDULER_SALT};
use crate::rng::Rng;
use crate::traits::{Core, Machine};
use std::cell::Cell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// The simulated time between two runs, so that wall and monotonic clocks advance.
pub(super) const REBOOT_NANOS: u64 = 1_000_000_000;

/// One run of the simulated machine.
pub struct MemMachine {
    world: MemWorld,
    seed: u64,
    stop_after: Option<Duration>,
    bounds: Bounds,
    trigger: Option<DiskTrigger>,
}

impl MemMachine {
    /// A machine over `world` whose random choices all come from `seed`.
    pub fn new(world: MemWorld, seed: u64) -> MemMachine {
        MemMachine { world, seed, stop_after: None, bounds: Bounds::default(), trigger: None }
    }

    /// Kills the process after this much simulated time. All tasks are dropped; the world persists.
    pub fn stop_after(mut self, time: Duration) -> MemMachine {
        self.stop_after = Some(time);
        self
    }

    /// Kills the process after this many polls.
    pub fn stop_after_polls(mut self, polls: u64) -> MemMachine {
        self.bounds.stop_after_polls = Some(polls);
        self
    }

    /// Kills the process shortly after a matching disk change, if it makes one.
    pub fn stop_at_change(mut self, trigger: DiskTrigger) -> MemMachine {
        self.trigger = Some(trigger);
        self
    }

    /// Fails the run after this many polls, to detect livelocks.
    pub fn poll_budget(mut self, polls: u64) -> MemMachine {
        self.bounds.poll_budget = Some(polls);
        self
    }

    /// Runs `main` on one core. Returns its result, or `None` if the process was killed first.
    pub fn block_on<T: 'static, F: Future<Output = T> + 'static>(
        self,
        main: impl FnOnce(MemBackend) -> F + 'static,
    ) -> io::Result<Option<T>> {
        self.block_on_boxed(boxed(main))
    }

    fn block_on_boxed<T: 'static>(self, main: BoxedMain<T>) -> io::Result<Option<T>> {
        let result = Rc::new(Cell::new(None));
        let slot = result.clone();
        self.run_boxed(vec![boxed(async move |backend| slot.set(Some(main(backend).await)))])?;
        Ok(result.take())
    }

    fn run_boxed(self, mains: Vec<BoxedMain<()>>) -> io::Result<()> {
        let start = self.world.0.clock.get();
        let trace = Rc::new(Trace::default());
        self.world.begin_run(self.seed, start, trace.clone());
        let injector = &self.world.0.injector;
        let exec = Exec::new(Rng::with_salt(self.seed, SCHEDULER_SALT), trace, injector.time());
        let process = Process::new(&exec, injector, "");
        if let Some(trigger) = self.trigger {
            process.add_trigger(trigger, None);
        }
        add_mains(&process, &self.world, mains);
        let stop_at = self.stop_after.map(|time| start.saturating_add(time.as_nanos() as u64));
        let outcome = exec.run(&process, Bounds { stop_at, ..self.bounds });
        let end = exec.now().0;
        self.world.0.clock.set(end + REBOOT_NANOS);
        self.world.end_run(RunReport {
            outcome: outcome.clone(),
            polls: exec.polls(),
            events: exec.events(),
            elapsed: Duration::from_nanos(end - start),
            trace: exec.trace.value(),
        });
        verdict(outcome, exec.polls())
    }
}

impl Machine for MemMachine {
    type Backend = MemBackend;

    fn channel<T: Send + 'static>(&mut self, capacity: usize) -> (MemTxHalf<T>, MemRxHalf<T>) {
        channel(capacity)
    }

    /// Succeeds when the mains return or the test's stop condition is reached (see [`MemWorld::last_run`]).
    /// Fails on a deadlock, naming the waiting tasks, and when the poll budget is used up.
    fn run<M, F>(self, mains: Vec<M>) -> io::Result<()>
    where
        M: FnOnce(MemBackend) -> F + Send + 'static,
        F: Future<Output = ()> + 'static,
    {
        self.run_boxed(mains.into_iter().map(boxed).collect())
    }
}

/// A core's main function. It is boxed so that the machine is not compiled again for every test.
pub(super) type BoxedMain<T> = Box<dyn FnOnce(MemBackend) -> Pin<Box<dyn Future<Output = T>>>>;

pub(super) fn boxed<F: Future + 'static>(
    main: impl FnOnce(MemBackend) -> F + 'static,
) -> BoxedMain<F::Output> {
    Box::new(move |backend| Box::pin(main(backend)))
}

/// Spawns one main per core of a process.
pub(super) fn add_mains(process: &Rc<Process>, world: &MemWorld, mains: Vec<BoxedMain<()>>) {
    for (core, main) in mains.into_iter().enumerate() {
        let backend = MemBackend::new(Rc::clone(process), world.clone(), Core(core));
        // A main is called on its own core, as on a real machine.
        process.add_main(core, async move { main(backend).await });
    }
}

/// Converts a run's outcome to a result for the test.
pub(super) fn verdict(outcome: Outcome, polls: u64) -> io::Result<()> {
    match outcome {
        Outcome::Finished | Outcome::Stopped => Ok(()),
        Outcome::Deadlock(tasks) => Err(io::Error::other(format!(
            "deadlock: nothing is ready and nothing is due; these tasks wait: {}",
            tasks.join("; ")
        ))),
        Outcome::OutOfBudget(tasks) => Err(io::Error::other(format!(
            "the budget of {polls} polls is used up; these tasks are ready: {}",
            tasks.join("; ")
        ))),
    }
}
