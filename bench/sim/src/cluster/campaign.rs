//! Runs cluster seeds in parallel until one violates an invariant, then shrinks that seed and prints its
//! event log.
#![allow(clippy::print_stdout, clippy::disallowed_methods)]

use super::plan::{ClusterPlan, ClusterScenario, scenarios};
use super::resume_file::ResumeFile;
use super::run::{ClusterVerdict, run};
use super::shrink::shrink;
use crate::oracle::Invariant;
use crate::report::{EventLog, Stats};
use indicatif::ProgressBar;
use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Which seeds to run, and how.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The first and last seed.
    pub seeds: (u64, u64),
    /// Continue past the last seed until this much time has passed.
    pub time: Option<Duration>,
    /// The scenario for all seeds; with `None` each seed draws its own.
    pub scenario: Option<&'static ClusterScenario>,
    /// The maximum duration of one node outage.
    pub outage_max: Duration,
    /// Invariants that are known to be violated, and are ignored.
    pub except: Vec<Invariant>,
    /// Print every event as it happens.
    pub trace: bool,
    /// Continue after a failed seed, without shrinking it.
    pub keep_going: bool,
    /// Print the trace hash of every seed.
    pub hashes: bool,
    /// The number of seeds that run in parallel, one per thread.
    pub jobs: NonZeroUsize,
    /// The file that records finished seeds, so that an interrupted run can resume.
    pub resume: Option<PathBuf>,
}

impl Campaign {
    /// Runs the seeds. Returns false if an invariant was violated.
    ///
    /// # Errors
    /// The resume file belongs to another run, or cannot be read or written.
    pub fn run(&self, bar: &ProgressBar) -> io::Result<bool> {
        let mut resumed = self.resume_file()?;
        let began = Instant::now();
        let before = resumed.spent;
        let mut stats = Stats::default();
        let mut failed = None;
        let clean = resumed.clean.clone();
        let open_to = resumed.broken.last().copied();
        let next = AtomicU64::new(resumed.first);
        let more = self.seeds.1 - self.seeds.0;
        let last = resumed.first.saturating_add(more);
        let is_wanted = |seed: &u64| {
            Some(*seed) <= open_to || self.time.map_or(*seed <= last, |time| before + began.elapsed() < time)
        };
        let seeds = || {
            let all = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            all.take_while(is_wanted).filter(|seed| !clean.contains(seed))
        };
        bar.set_length(self.time.map_or(more.saturating_add(1), |time| time.as_secs()));
        std::thread::scope(|scope| {
            let (sender, verdicts) = mpsc::sync_channel(0);
            for sender in std::iter::repeat_n(sender, self.jobs.get()) {
                scope.spawn(move || seeds().all(|seed| sender.send(self.one(seed)).is_ok()));
            }
            for verdict in verdicts {
                resumed.note(verdict.plan.seed, verdict.violation.is_none(), before + began.elapsed())?;
                stats.add(&verdict.stats);
                bar.set_message(format!("{} seeds, {} failed", resumed.clean.len(), resumed.broken.len()));
                bar.set_position(self.time.map_or(resumed.clean.len() as u64, |_| resumed.spent.as_secs()));
                bar.suspend(|| self.mention(&verdict));
                if verdict.violation.is_some() && !self.keep_going {
                    failed = Some(verdict);
                    break;
                }
            }
            io::Result::Ok(())
        })?;
        bar.finish_and_clear();
        failed.inspect(|verdict| self.report(verdict));
        let seconds = resumed.spent.as_secs_f64();
        let seeds = resumed.clean.len() + resumed.broken.len();
        println!("{stats}");
        println!("{seeds} seeds in {seconds:.1} s: {:.2} seeds/s", seeds as f64 / seconds);
        if !resumed.broken.is_empty() {
            println!("FAILED seeds: {:?}", Vec::from_iter(&resumed.broken));
        }
        Ok(resumed.broken.is_empty())
    }

    fn resume_file(&self) -> io::Result<ResumeFile> {
        let Some(path) = &self.resume else { return Ok(ResumeFile::new(self.seeds.0)) };
        let drawn = format!("drawn of {}", scenarios().count());
        let scenario = self.scenario.map_or(drawn.as_str(), |one| one.name);
        let outage = self.outage_max;
        let about = format!("scenario {scenario}, outages of {outage:?}, except {:?}", self.except);
        let resumed = ResumeFile::open(path, &about, self.seeds.0)
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        if !resumed.spent.is_zero() {
            let first = resumed.first;
            let done = resumed.clean.len();
            let open = resumed.broken.len();
            println!("resuming the run from seed {first}: {done} passed, {open} failed");
        }
        Ok(resumed)
    }

    fn one(&self, seed: u64) -> ClusterVerdict {
        let scenario = self.scenario.unwrap_or_else(|| ClusterScenario::drawn(seed));
        let event_log = if self.trace { EventLog::verbose() } else { EventLog::silent() };
        let plan = ClusterPlan::of(seed, scenario, self.outage_max);
        run(&ClusterPlan { except: self.except.clone(), ..plan }, event_log)
    }

    fn mention(&self, verdict: &ClusterVerdict) {
        let ClusterPlan { seed, scenario, .. } = verdict.plan;
        if self.hashes {
            println!("seed {seed:>6} {scenario:<12} trace {:016x}", verdict.trace);
        }
        if let Some(violation) = &verdict.violation {
            println!("seed {seed} scenario {scenario}: {violation}");
        }
    }

    fn report(&self, verdict: &ClusterVerdict) {
        let violation = verdict.violation.as_ref().expect("only failures are reported");
        println!("\nFAILED  {}\n        {violation}\nshrinking...", verdict.plan);
        let (shrunk, tries) = shrink(&verdict.plan, violation.invariant);
        println!("SHRUNK  {} (in {tries} runs)", shrunk.plan);
        match &shrunk.violation {
            Some(violation) => println!("        {violation}\n"),
            None => {
                println!("        THE SAME PLAN DID NOT FAIL AGAIN: a run depends on more than its seed\n")
            }
        }
        shrunk.event_log.iter().for_each(|line| println!("  {line}"));
        let seed = verdict.plan.seed;
        let name = verdict.plan.scenario;
        let outage = self.outage_max.as_millis();
        println!(
            "\n\
             again: cargo run --profile simulation -p flumen-sim -- --cluster --seed {seed} --scenario \
             {name} --outage-ms {outage} --trace"
        );
    }
}
