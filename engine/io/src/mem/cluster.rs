//! A cluster of simulated machines that share one simulated time. Each has its own disk, network, clocks and
//! faults, and processes start and end on it while the others run. A script on a separate machine runs the
//! clients, injects faults and checks the results. One seed determines everything.

mod connection;
mod machine;
#[cfg(test)]
mod tests;
mod wire;

pub use connection::{Direction, MemConnection};
pub use machine::{ClusterMachine, MemProcess};
pub(super) use wire::Attachment;
pub use wire::Link;

use super::backend::MemBackend;
use super::event_log::EventLog;
use super::exec::{Bounds, Exec};
use super::injector::{FaultCounts, FaultInjector};
use super::machine::{REBOOT_NANOS, add_mains, boxed, verdict};
use super::process::{Exit, Process};
use super::trace::{EventKind, Trace};
use super::wait::Sleep;
use super::world::{MemWorld, RunReport, SCHEDULER_SALT};
use crate::rng::Rng;
use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;
use wire::Wire;

/// Each machine draws from its own RNG stream.
const MACHINE_SALT: u64 = 1000;
/// The address of the script's machine, from the range reserved for documentation.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
/// Event log lines per machine.
const EVENT_LOG_LINES: usize = 400;
/// The interval at which a condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The state of the current run.
struct Run {
    exec: Rc<Exec>,
    seed: u64,
    script: Rc<Process>,
    /// Each process with its machine's index.
    processes: Vec<(usize, Rc<Process>)>,
}

struct Inner {
    time: Rc<Cell<u64>>,
    event_log: Rc<EventLog>,
    wire: Rc<Wire>,
    machines: RefCell<Vec<MemWorld>>,
    run: RefCell<Option<Run>>,
    poll_budget: Cell<Option<u64>>,
    last_run: RefCell<Option<RunReport>>,
}

/// The default poll budget, after which a run counts as endless. Nodes send heartbeats forever, so a test
/// that waits for an event that never comes would not deadlock.
const POLLS_MAX: u64 = 1_000_000_000;

/// Machines on one network. Clones share them.
#[derive(Clone)]
pub struct MemCluster(Rc<Inner>);

impl Default for MemCluster {
    fn default() -> Self {
        MemCluster::new()
    }
}

impl MemCluster {
    /// A cluster with only the script's machine.
    pub fn new() -> MemCluster {
        let cluster = MemCluster(Rc::new(Inner {
            time: Rc::default(),
            event_log: Rc::default(),
            wire: Rc::default(),
            machines: RefCell::default(),
            run: RefCell::new(None),
            poll_budget: Cell::new(Some(POLLS_MAX)),
            last_run: RefCell::new(None),
        }));
        cluster.machine("outside", OUTSIDE.into());
        cluster
    }

    /// The machine of the script and its clients, for setting links and faults.
    pub fn outside(&self) -> ClusterMachine {
        ClusterMachine::new(self, 0, "outside", self.world(0))
    }

    /// Adds a machine with an empty disk. It is powered on and has no process.
    pub fn machine(&self, name: &str, ip: IpAddr) -> ClusterMachine {
        let number = self.0.machines.borrow().len();
        let is_taken = (0..number).any(|other| self.0.wire.ip(other) == ip);
        assert!(!is_taken, "{name}: another machine has the address {ip}");
        let known = (number as u64, name.to_owned());
        let injector =
            FaultInjector::of_machine(known, Rc::clone(&self.0.time), Rc::clone(&self.0.event_log));
        let place = Attachment { wire: Rc::clone(&self.0.wire), machine: number };
        let world = MemWorld::of(Rc::new(injector), Some(place));
        self.0.wire.join(ip, Rc::downgrade(&world.0));
        self.0.machines.borrow_mut().push(world.clone());
        self.0.event_log.set_lines_max(EVENT_LOG_LINES * (number + 1));
        if let Some(run) = &*self.0.run.borrow() {
            begin(&world, number, run.seed, &run.exec.trace);
        }
        ClusterMachine::new(self, number, name, world)
    }

    fn world(&self, machine: usize) -> MemWorld {
        self.0.machines.borrow()[machine].clone()
    }

    /// Runs `script` on its own machine until it returns, then kills all remaining processes. A run starts
    /// without processes: the script starts those that it needs. Disks and time carry over to the next run.
    ///
    /// # Errors
    /// On a deadlock, or when the poll budget is used up. The error names the tasks.
    ///
    /// # Panics
    /// With the first panic of any task.
    pub fn run<F>(&self, seed: u64, script: impl FnOnce(MemBackend) -> F + 'static) -> io::Result<()>
    where
        F: Future<Output = ()> + 'static,
    {
        let start = self.0.time.get();
        let trace = Rc::new(Trace::default());
        for (number, world) in self.0.machines.borrow().iter().enumerate() {
            begin(world, number, seed, &trace);
        }
        let exec = Exec::new(Rng::with_salt(seed, SCHEDULER_SALT), trace, Rc::clone(&self.0.time));
        let outside = self.world(0);
        let process = Process::new(&exec, &outside.0.injector, "script");
        add_mains(&process, &outside, vec![boxed(script)]);
        let run = Run { exec: Rc::clone(&exec), seed, script: Rc::clone(&process), processes: Vec::new() };
        *self.0.run.borrow_mut() = Some(run);
        let outcome =
            exec.run(&process, Bounds { poll_budget: self.0.poll_budget.get(), ..Bounds::default() });
        let run = self.0.run.take().expect("set above");
        run.processes.iter().for_each(|(_, process)| process.end(Exit::Killed));
        outside.process_gone(process.id);
        let report = RunReport {
            outcome: outcome.clone(),
            polls: exec.polls(),
            events: exec.events(),
            elapsed: Duration::from_nanos(self.0.time.get() - start),
            trace: exec.trace.value(),
        };
        *self.0.last_run.borrow_mut() = Some(report);
        self.0.time.set(self.0.time.get() + REBOOT_NANOS);
        verdict(outcome, exec.polls())
    }

    /// How the last run ended, with its trace.
    pub fn last_run(&self) -> Option<RunReport> {
        self.0.last_run.borrow().clone()
    }

    /// Makes later runs fail after this many polls, to detect livelocks.
    pub fn set_poll_budget(&self, polls: Option<u64>) {
        self.0.poll_budget.set(polls);
    }

    /// Sets the link from one machine to another, for open connections too. A machine always reaches itself.
    pub fn set_link(&self, from: &ClusterMachine, to: &ClusterMachine, link: Link) {
        assert!(from.number != to.number, "{} reaches itself without a link", from.name());
        if let Some(run) = &*self.0.run.borrow() {
            run.exec.trace.event(EventKind::Wire, from.number as u64, to.number as u64);
        }
        self.0
            .event_log
            .log_event(self.0.time.get(), "wire", || format!("{} to {}: {link:?}", from.name(), to.name()));
        self.0.wire.set_link(from.number, to.number, link);
    }

    /// [`MemCluster::set_link`] in both directions.
    pub fn set_links(&self, a: &ClusterMachine, b: &ClusterMachine, link: Link) {
        self.set_link(a, b, link);
        self.set_link(b, a, link);
    }

    /// Cuts a machine off from all others, the clients included.
    pub fn isolate(&self, machine: &ClusterMachine) {
        let others = (0..self.0.machines.borrow().len()).filter(|other| *other != machine.number);
        others.map(|other| self.known(other)).for_each(|other| self.set_links(machine, &other, Link::CUT));
    }

    /// Restores every link to the default.
    pub fn heal_links(&self) {
        let count = self.0.machines.borrow().len();
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if from != to && self.0.wire.link(from, to) != Link::default() {
                self.set_link(&self.known(from), &self.known(to), Link::default());
            }
        }
    }

    fn known(&self, machine: usize) -> ClusterMachine {
        let world = self.world(machine);
        ClusterMachine::new(self, machine, world.0.injector.machine_name(), world.clone())
    }

    /// Resets every open connection between two machines, even in the middle of a message.
    pub fn reset_connections(&self, a: &ClusterMachine, b: &ClusterMachine) {
        self.0
            .event_log
            .log_event(self.0.time.get(), "wire", || format!("{} and {} are reset", a.name(), b.name()));
        self.0.wire.reset(a.number, b.number);
    }

    /// The open connections that `client` has made to `server`, oldest first.
    pub fn connections(&self, client: &ClusterMachine, server: &ClusterMachine) -> Vec<MemConnection> {
        self.0.wire.connections(client.number, server.number)
    }

    /// Waits until a condition holds; returns false after `limit`. The condition is polled every simulated
    /// millisecond. To act at an exact moment, use [`MemProcess::at_change`].
    pub async fn until(&self, limit: Duration, mut is_so: impl FnMut() -> bool) -> bool {
        let script = Rc::clone(&self.0.run.borrow().as_ref().expect("called from a script").script);
        let end = script.now().0.saturating_add(limit.as_nanos() as u64);
        while !is_so() {
            if script.now().0 >= end {
                return false;
            }
            Sleep::new(Rc::clone(&script), POLL_INTERVAL.as_nanos() as u64).await;
        }
        true
    }

    /// How often each fault has occurred, summed over all machines.
    pub fn fault_counts(&self) -> FaultCounts {
        let mut all = FaultCounts::new();
        for world in &*self.0.machines.borrow() {
            world
                .fault_counts()
                .into_iter()
                .for_each(|(fault, times)| *all.entry(fault).or_default() += times);
        }
        all
    }

    /// Enables or disables the event log of all machines: the last events as readable lines that name
    /// machine, process and core.
    pub fn set_event_log(&self, on: bool) {
        self.0.event_log.set(on);
    }

    /// Takes the lines of the event log.
    pub fn take_event_log(&self) -> Vec<String> {
        self.0.event_log.take()
    }

    /// Permanently frees the disks' contents: see [`MemWorld::release_memory`].
    pub fn release_memory(self) {
        self.0.machines.take().into_iter().for_each(MemWorld::release_memory);
    }
}

/// Prepares a machine for a run.
fn begin(world: &MemWorld, number: usize, seed: u64, trace: &Rc<Trace>) {
    let own_seed = Rng::with_salt(seed, MACHINE_SALT + number as u64).next_u64();
    world.begin_run(own_seed, world.0.injector.now(), Rc::clone(trace));
    world.boot();
}
