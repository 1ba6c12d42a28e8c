//! Runs one single-node seed, from an empty disk to the final checks. The node's incarnations are separated
//! by kills, power losses, bit rot and restarts, and the clients outlive them. The last incarnation has no
//! faults, and everything must recover in it.

pub mod faults;
mod incarnation;

use crate::oracle::{Invariant, Violation};
use crate::plan::Plan;
use crate::report::{EventLog, Stats, counted};
use crate::rng::{self, Rng};
use crate::scenario::Fault;
use crate::sim::Shared;
use crate::workload::{Clients, Leave};
use flumen_io::mem::{DiskTrigger, MemMachine, MemWorld};
use flumen_model::node::limits::JOURNAL_FILES;
use flumen_simulated_node::check;
use incarnation::{End, Incarnation, Kill};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;

pub use incarnation::quiet_panics;
pub(crate) use incarnation::take_panic;

/// The data directory of the simulated node.
pub const DATA: &str = "/data";
/// Records acked from memory are durable well within this time, unless the disk is slow or timers are late.
const MEMORY_FLUSHED_WITHIN: Duration = Duration::from_secs(2);
/// The maximum number of bytes corrupted between two incarnations.
const CORRUPT_BYTES_MAX: u64 = 4;
/// The maximum number of consecutive recent writes that are corrupted.
const CORRUPT_WRITES_MAX: u64 = 16;

/// The result of a seed.
#[derive(Debug)]
pub struct Verdict {
    /// The plan that was run.
    pub plan: Plan,
    /// The first violation.
    pub violation: Option<Violation>,
    /// Event counts.
    pub stats: Stats,
    /// A hash of all events: the same seed and plan give the same hash.
    pub trace: u64,
    /// The number of simulated events.
    pub events: u64,
    /// The last events, if the event log was enabled.
    pub event_log: Vec<String>,
}

/// The state of a running seed.
struct SeedRun {
    plan: Plan,
    world: MemWorld,
    shared: Shared,
    clients: Clients,
    rng: Rng,
    trace: u64,
    events: u64,
    served: bool,
    /// The node refused to start and reported corruption.
    refused: bool,
}

/// Runs a plan.
pub fn run(plan: &Plan, event_log: EventLog) -> Verdict {
    let shared = Shared::new(plan.clone(), event_log);
    let mut seed_run = SeedRun {
        plan: plan.clone(),
        world: MemWorld::new(),
        clients: Clients::of(plan),
        rng: rng::stream(plan.seed, 0x11fe),
        shared: shared.clone(),
        trace: 0,
        events: 0,
        served: false,
        refused: false,
    };
    let (is_enabled, verbose) = {
        let event_log = &shared.lock().event_log;
        (event_log.is_enabled(), event_log.is_verbose())
    };
    seed_run.world.set_event_log(is_enabled);
    let (result, logged) = counted(verbose, || catch_unwind(AssertUnwindSafe(|| seed_run.live())));
    if result.is_err() {
        shared.report(Invariant::NoPanic, take_panic());
    }
    shared.lock().stats.add(&logged);
    seed_run.verdict()
}

impl SeedRun {
    fn live(&mut self) {
        let mut left = self.plan.steps;
        for number in 0..self.plan.incarnations {
            let last = number + 1 == self.plan.incarnations;
            let steps = if last { left } else { left / (self.plan.incarnations - number) };
            let incarnation = self.draw_incarnation(number, last);
            self.shared.begin_incarnation(steps, incarnation.killed_during_request);
            let end = self.run_incarnation(incarnation);
            left -= steps - self.shared.steps_left();
            if self.is_over() {
                return;
            }
            self.between_incarnations(&end, last);
            if self.is_over() {
                return;
            }
        }
    }

    fn is_over(&self) -> bool {
        self.refused || self.shared.lock().oracle.violation().is_some()
    }

    fn draw_incarnation(&mut self, number: u64, last: bool) -> Incarnation {
        let seed = self.rng.next_u64();
        let dies = self.plan.has(Fault::Kill) || self.plan.has(Fault::PowerLoss);
        let early = self.plan.has(Fault::KillInRecovery) && self.rng.one_in(3);
        let polls_max = if early { 1_000 } else { self.plan.polls_max };
        let polls = self.rng.skewed(10, polls_max);
        let is_killed = !last && dies && self.rng.ratio(7, 10);
        let killed_during_request = is_killed && self.rng.one_in(3);
        let trigger = self.draw_trigger();
        let kill = if self.rng.one_in(2) { Kill::Change(trigger) } else { Kill::Polls(polls) };
        let kill = (is_killed && !killed_during_request).then_some(kill);
        let settled = self.rng.one_in(2);
        let faults_end_midway = self.rng.one_in(2) && !last && !is_killed && self.plan.can_heal();
        let leave = if last || faults_end_midway || settled { Leave::Settled } else { Leave::Abruptly };
        let under_load = leave == Leave::Abruptly && self.rng.ratio(2, 3);
        Incarnation { number, last, seed, kill, leave, faults_end_midway, under_load, killed_during_request }
    }

    /// Draws the disk change after which the process is killed. Where one write must be durable before
    /// another, a kill at a random poll would rarely fall between the two.
    fn draw_trigger(&mut self) -> DiskTrigger {
        let file = self.rng.below(JOURNAL_FILES as u64);
        let (path, changes_max) = match self.rng.below(4) {
            0 => ("/journal/".to_string(), 1_000),
            // The journal has wrapped around to this file: its headers, and the first writes after them.
            1 => (format!("/journal/J{file:04}"), 8),
            // Segments: written, flushed, deleted.
            _ => ("/t/".to_string(), 500),
        };
        DiskTrigger { path, changes: self.rng.skewed(1, changes_max), polls: self.rng.skewed(1, 500) }
    }

    fn run_incarnation(&mut self, incarnation: Incarnation) -> End {
        let faults = if incarnation.last { None } else { Some(faults::of(&self.plan, &mut self.rng)) };
        self.world.set_faults(faults.unwrap_or_default());
        self.shared.log(0, || format!("incarnation {} begins: {incarnation:?}", incarnation.number));
        let mut end =
            incarnation::run_incarnation(&self.plan, &incarnation, &self.world, &self.shared, &self.clients);
        if let Some(report) = self.world.last_run() {
            self.events += report.events;
            self.trace = (self.trace ^ report.trace).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(17);
        }
        self.served |= end.served;
        // The incarnation's clock was last sampled shortly before its end; requests since then are later.
        end.at = end.at.max(self.shared.lock().oracle.latest());
        self.clients.collect_results(&self.shared, end.at);
        end
    }

    /// Applies power loss, checks and bit rot to the data directory while no process runs.
    fn between_incarnations(&mut self, end: &End, last: bool) {
        if last {
            return;
        }
        let mut crashed = end.crashed;
        // The incarnation's fault settings determine the effect of a power loss; they are cleared after it.
        if crashed && self.plan.has(Fault::PowerLoss) && (!self.plan.has(Fault::Kill) || self.rng.ratio(2, 3))
        {
            self.world.crash(self.rng.next_u64());
            self.shared.count("fault: power loss", 1);
        } else if crashed {
            self.shared.count("fault: kill", 1);
        }
        self.world.set_faults(flumen_io::mem::Faults::default());
        crashed |= end.failed;
        let unreliable = [Fault::SlowDisk, Fault::Clock, Fault::DiskErrors, Fault::FullDisk];
        let reliable = !unreliable.iter().any(|fault| self.plan.has(*fault));
        let bound = reliable.then_some(MEMORY_FLUSHED_WITHIN.as_nanos() as u64);
        self.shared.lock().oracle.process_gone(crashed, end.at, bound);
        self.shared.lock().oracle.groups.process_gone(end.at.max(end.gone_at));
        let has_bit_rot = !crashed && self.plan.has(Fault::BitRot);
        // A node that refuses to start because of corruption would refuse again at the next start.
        self.refused = end.failed && !end.served && self.plan.has_corruption();
        self.shared.count("nodes that refused a corrupt directory", u64::from(self.refused));
        if self.rng.one_in(2) {
            self.check();
        }
        if has_bit_rot {
            self.inject_bit_rot();
        }
    }

    /// Runs `flumen check` on the directory. A crash must not look like corruption.
    fn check(&mut self) {
        self.shared.count("checks", 1);
        let seed = self.rng.next_u64();
        match check(MemMachine::new(self.world.clone(), seed), DATA.into(), self.plan.limits()) {
            Ok(report) => {
                let whole = report.corruption.is_empty()
                    && report.partitions.iter().all(|partition| partition.corrupt.is_none());
                self.shared.count("recovery: torn tails found by check", report.torn as u64);
                if !whole && !self.plan.has_corruption() {
                    let what = format!(
                        "check reports corruption without a cause: {:?}; partitions: {:?}",
                        report.corruption, report.partitions
                    );
                    self.shared.report(Invariant::CorruptionReported, what);
                }
            }
            Err(_) if !self.served || self.plan.has_corruption() => {}
            Err(error) => {
                let what = format!("check fails on a directory that served before: {error}");
                self.shared.report(Invariant::NodeServes, what);
            }
        }
    }

    /// Flips single bits on the device.
    fn inject_bit_rot(&mut self) {
        if self.rng.one_in(2) {
            self.corrupt_recent_writes();
        }
        let files: Vec<_> = self.world.files().into_iter().filter(|(_, size)| *size > 0).collect();
        for _ in 0..self.rng.between(1, CORRUPT_BYTES_MAX) {
            let Some((path, size)) = self.rng.pick(&files).cloned() else { return };
            // The beginning of a file is more often in use than its end.
            let position = self.rng.skewed(1, size) - 1;
            self.flip_bit(&path, position);
        }
    }

    /// Corrupts recent data, which only the journal holds: one byte in each of a few consecutive writes to a
    /// file. The newest write stays intact, because otherwise nothing would show that the others existed.
    fn corrupt_recent_writes(&mut self) {
        let written = self.world.written();
        let Some((path, _)) = self.rng.pick(&written) else { return };
        let places: Vec<_> =
            written.iter().filter(|(other, _)| other == path).map(|(_, place)| place).collect();
        let newest = self.rng.between(1, places.len() as u64) as usize;
        let corrupted = self.rng.skewed(1, CORRUPT_WRITES_MAX) as usize;
        for place in places.into_iter().skip(newest).take(corrupted) {
            let position = self.rng.between(place.start, place.end - 1);
            self.flip_bit(path, position);
        }
    }

    fn flip_bit(&mut self, path: &Path, position: u64) {
        let mask = 1 << self.rng.below(8);
        if self.world.corrupt(path, position, mask).is_ok() {
            self.shared.count("fault: bit rot between incarnations", 1);
            self.shared.log(0, || format!("flipped a bit of {} at {position}", path.display()));
            if path.extension().is_some_and(|kind| kind == "log") && self.rng.one_in(2) {
                self.corrupt_index_entry(&path.with_extension("idx"), position);
            }
        }
    }

    /// Corrupts the index entry with the checksum of a corrupt segment chunk (FORMAT-segments.md).
    fn corrupt_index_entry(&mut self, index: &Path, position: u64) {
        let entry = (1 << 12) + (position >> 16) * 64;
        let place = entry + self.rng.below(64);
        if self.world.corrupt(index, place, 1).is_ok() {
            self.shared.count("fault: bit rot in a chunk and its index entry", 1);
            self.shared.log(0, || format!("flipped a bit of {} at {place}", index.display()));
        }
    }

    fn verdict(mut self) -> Verdict {
        let fired = self.world.fault_counts();
        let mut sim = self.shared.lock();
        for (name, times) in faults::counts(&fired) {
            sim.stats.count(&format!("fault: {name}"), times);
        }
        sim.stats.count("seeds", 1);
        sim.stats.count("events", self.events);
        let sent = sim.oracle.ledger.count() as u64;
        self.trace = (self.trace ^ sent).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut event_log = self.world.take_event_log();
        if !event_log.is_empty() {
            let from = event_log.len().saturating_sub(40);
            event_log = event_log.split_off(from);
            event_log.insert(0, "the machine, last events:".to_string());
        }
        event_log.push("the clients, last events:".to_string());
        event_log.extend(sim.event_log.lines());
        let verdict = Verdict {
            plan: self.plan.clone(),
            violation: sim.oracle.violation().cloned(),
            stats: sim.stats.clone(),
            trace: self.trace,
            events: self.events,
            event_log,
        };
        drop(sim);
        self.world.release_memory();
        verdict
    }
}
