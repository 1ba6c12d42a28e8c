//! The `flumen-sim` binary: runs seeds until one violates an invariant, then shrinks it and prints its event
//! log. Exit code 1 means a violation or, with `--strict`, that a fault never occurred.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::disallowed_methods)]

use clap::Parser;
use flumen_log::recovery_paths::ALL as RECOVERY_PATHS;
use flumen_sim::cluster::campaign::Campaign as ClusterCampaign;
use flumen_sim::cluster::plan::{OUTAGE_MAX, scenarios as cluster_scenarios};
use flumen_sim::oracle::Invariant;
use flumen_sim::plan::{Plan, STEPS};
use flumen_sim::report::{EventLog, Stats, shrink};
use flumen_sim::run::{Verdict, faults, quiet_panics, run};
use flumen_sim::scenario::{SCENARIOS, Scenario};
use indicatif::{ProgressBar, ProgressStyle};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Runs whole nodes in a deterministic simulation with injected faults.
#[derive(Debug, Parser)]
#[command(name = "flumen-sim")]
struct Args {
    /// The range of seeds, inclusive.
    #[arg(long, default_value = "1..100", value_parser = seeds)]
    seeds: (u64, u64),
    /// Run a single seed.
    #[arg(long)]
    seed: Option<u64>,
    /// The number of client steps per seed, over all clients.
    #[arg(long, default_value_t = STEPS)]
    steps: u64,
    /// Use one scenario for all seeds, instead of a random one per seed. `list` prints the scenarios.
    #[arg(long)]
    scenario: Option<String>,
    /// Print every event as it happens.
    #[arg(long)]
    trace: bool,
    /// Keep running further seeds for this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// Continue after a failed seed, without shrinking it.
    #[arg(long)]
    keep_going: bool,
    /// Print the trace hash of every seed.
    #[arg(long)]
    hashes: bool,
    /// Fail if a fault of the scenarios that ran never occurred. Implied by 600 seeds or more.
    #[arg(long)]
    strict: bool,
    /// Derive the first seed from the clock, and print it.
    #[arg(long)]
    fresh: bool,
    /// Simulate a cluster of three or more nodes.
    #[arg(long)]
    cluster: bool,
    /// With `--cluster`: the maximum duration of one node outage.
    #[arg(long, default_value_t = OUTAGE_MAX.as_millis() as u64, requires = "cluster")]
    outage_ms: u64,
    /// With `--cluster`: invariants that are known to be violated, and are ignored.
    #[arg(long, value_delimiter = ',', value_parser = invariant, requires = "cluster")]
    except: Vec<Invariant>,
    /// With `--cluster`: the number of seeds that run in parallel; one per CPU by default.
    #[arg(long, requires = "cluster", conflicts_with = "trace")]
    jobs: Option<NonZeroUsize>,
    /// With `--cluster`: record finished seeds in this file. The same command then resumes the run, failed
    /// seeds first.
    #[arg(long, value_name = "FILE", requires = "cluster")]
    resume: Option<PathBuf>,
    /// Instead of running seeds, measure the cost of a cluster with this many nodes (4 to 128) and
    /// partitions, and optionally shards per node (1 to 64).
    #[arg(long, num_args = 2..=3, value_names = ["NODES", "PARTITIONS", "SHARDS"], exclusive = true)]
    scale: Vec<usize>,
}

/// The invariants that `--except` accepts.
const MAY_BE_EXCLUDED: [Invariant; 8] = [
    Invariant::CatchesUp,
    Invariant::EndOffsetMonotonic,
    Invariant::NoSpuriousRebalance,
    Invariant::RecoversAfterFaults,
    Invariant::JournalsReclaimed,
    Invariant::NoOffsetReset,
    Invariant::NodeServes,
    Invariant::AvailableDuringFault,
];

fn invariant(name: &str) -> Result<Invariant, String> {
    let known = MAY_BE_EXCLUDED.into_iter().find(|invariant| invariant.to_string() == name);
    known.ok_or_else(|| format!("only these invariants can be ignored: {MAY_BE_EXCLUDED:?}"))
}

/// With this many seeds, a fault that never occurred indicates a bug in the simulator.
const SEEDS_STRICT: u64 = 600;

/// The CPU time of this process, if the system reports it.
fn core_time() -> Option<Duration> {
    let schedstat = std::fs::read_to_string("/proc/self/schedstat").ok()?;
    Some(Duration::from_nanos(schedstat.split_whitespace().next()?.parse().ok()?))
}

/// A first seed that differs from earlier and concurrent runs: the process id above the time in milliseconds,
/// which fits into 41 bits until 2039.
fn fresh_seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(1, |now| (u64::from(std::process::id()) << 41) + now.as_secs() * 1_000)
}

fn seeds(text: &str) -> Result<(u64, u64), String> {
    let wrong = |_| format!("{text:?} is not a range of seeds, such as 1..1000");
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let (first, last) = (first.parse().map_err(wrong)?, last.trim_start_matches('=').parse().map_err(wrong)?);
    if first > last {
        Err(format!("{text:?} is empty: the first seed is greater than the last"))
    } else {
        Ok((first, last))
    }
}

fn bar(seeds: u64) -> ProgressBar {
    // indicatif hides the bar when stderr is not a terminal.
    let style = ProgressStyle::with_template("{msg:24} {wide_bar:.blue} {pos}/{len}  {eta:>4} left");
    ProgressBar::new(seeds).with_style(style.expect("a constant template").progress_chars("━━─"))
}

impl Args {
    /// The first and last seed.
    fn seeds(&self) -> (u64, u64) {
        let (first, last) = self.seed.map_or(self.seeds, |seed| (seed, seed));
        if !self.fresh {
            return (first, last);
        }
        let fresh = fresh_seed();
        if !self.resume.as_deref().is_some_and(Path::exists) {
            println!("the first seed is {fresh}");
        }
        (fresh, fresh + last - first)
    }

    /// The campaign for `--cluster`.
    fn cluster(&self) -> Result<ClusterCampaign, String> {
        // Per-seed output is read or compared in seed order, so it needs a single job.
        let cpus = std::thread::available_parallelism().ok().filter(|_| !self.trace && !self.hashes);
        Ok(ClusterCampaign {
            seeds: self.seeds(),
            time: self.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0)),
            scenario: self.scenario.as_deref().map(str::parse).transpose()?,
            outage_max: Duration::from_millis(self.outage_ms),
            except: self.except.clone(),
            trace: self.trace,
            keep_going: self.keep_going,
            hashes: self.hashes,
            jobs: self.jobs.or(cpus).unwrap_or(NonZeroUsize::MIN),
            resume: self.resume.clone(),
        })
    }
}

/// A run of single-node seeds.
struct Campaign {
    args: Args,
    scenario: Option<&'static Scenario>,
    stats: Stats,
    scenarios: Vec<&'static str>,
    failed: Vec<u64>,
    began: Instant,
}

impl Campaign {
    fn run(&mut self) -> bool {
        let (first, last) = self.args.seeds();
        let bar = bar(last - first + 1);
        let mut seed = first;
        while self.goes_on(seed, last) {
            let scenario = self.scenario.unwrap_or_else(|| Scenario::drawn(seed));
            bar.set_message(format!("seed {seed} {}", scenario.name));
            let verdict = run(&Plan::of(seed, scenario, self.args.steps), self.event_log());
            self.take(&verdict, scenario);
            bar.inc(1);
            if let Some(violation) = &verdict.violation {
                bar.suspend(|| println!("seed {seed} scenario {}: {violation}", scenario.name));
                if !self.args.keep_going {
                    bar.finish_and_clear();
                    self.report(&verdict);
                    break;
                }
            }
            seed += 1;
        }
        bar.finish_and_clear();
        self.summary()
    }

    fn goes_on(&self, seed: u64, last: u64) -> bool {
        match self.args.minutes {
            Some(minutes) => self.began.elapsed() < Duration::from_secs_f64(minutes * 60.0),
            None => seed <= last,
        }
    }

    fn event_log(&self) -> EventLog {
        if self.args.trace { EventLog::verbose() } else { EventLog::silent() }
    }

    fn take(&mut self, verdict: &Verdict, scenario: &'static Scenario) {
        self.stats.add(&verdict.stats);
        if !self.scenarios.contains(&scenario.name) {
            self.scenarios.push(scenario.name);
        }
        if verdict.violation.is_some() {
            self.failed.push(verdict.plan.seed);
        }
        if self.args.hashes {
            println!("seed {:>6} {:<12} trace {:016x}", verdict.plan.seed, scenario.name, verdict.trace);
        }
    }

    fn report(&self, verdict: &Verdict) {
        let violation = verdict.violation.as_ref().expect("only failures are reported");
        println!("\nFAILED  {}\n        {violation}\nshrinking...", verdict.plan);
        let (shrunk, tries) = shrink(&verdict.plan, violation.invariant);
        println!("SHRUNK  {} (in {} runs)", shrunk.plan, tries);
        println!("        clients: {:?}", shrunk.plan.clients);
        match &shrunk.violation {
            Some(violation) => println!("        {violation}\n"),
            None => {
                println!("        THE SAME PLAN DID NOT FAIL AGAIN: a run depends on more than its seed\n")
            }
        }
        shrunk.event_log.iter().for_each(|line| println!("  {line}"));
        let seed = verdict.plan.seed;
        let name = verdict.plan.scenario;
        let steps = verdict.plan.steps;
        println!(
            "\n\
             again: cargo run --profile simulation -p flumen-sim -- --seed {seed} --scenario {name} --steps \
             {steps} --trace"
        );
    }

    fn summary(&self) -> bool {
        let seconds = self.began.elapsed().as_secs_f64();
        let seeds = self.stats.of("seeds");
        let events = self.stats.of("events");
        println!("{}", self.stats);
        println!(
            "{seeds} seeds, {events} events in {seconds:.1} s: {:.0} events/s, {:.2} seeds/s",
            events as f64 / seconds,
            seeds as f64 / seconds
        );
        if let Some(had) = core_time() {
            let had = had.as_secs_f64();
            println!("CPU time: {had:.1} s, {:.0} events/s", events as f64 / had);
        }
        let never: Vec<_> = RECOVERY_PATHS
            .iter()
            .filter(|path| self.stats.of(&format!("recovery path: {path}")) == 0)
            .copied()
            .collect();
        println!(
            "recovery paths: {} of {} taken; never: {never:?}",
            RECOVERY_PATHS.len() - never.len(),
            RECOVERY_PATHS.len()
        );
        let idle = self.idle_faults();
        idle.iter().for_each(|line| println!("{line}"));
        if !self.failed.is_empty() {
            println!("FAILED seeds: {:?}", self.failed);
        }
        let is_strict = self.args.strict || seeds >= SEEDS_STRICT;
        self.failed.is_empty() && (idle.is_empty() || !is_strict)
    }

    /// The faults that never occurred, although a scenario that ran includes them.
    fn idle_faults(&self) -> Vec<String> {
        let mut idle = Vec::new();
        let ran = SCENARIOS.iter().filter(|scenario| self.scenarios.contains(&scenario.name));
        let faults: std::collections::BTreeSet<_> = ran.flat_map(|scenario| scenario.faults).collect();
        for (fault, names) in faults::FIRES.iter().filter(|(fault, _)| faults.contains(fault)) {
            for name in names.iter().filter(|name| self.stats.of(&format!("fault: {name}")) == 0) {
                idle.push(format!("fault {fault}: {name} never occurred"));
            }
        }
        idle
    }
}

fn cluster(args: &Args) -> ExitCode {
    if args.scenario.as_deref() == Some("list") {
        cluster_scenarios().for_each(|scenario| println!("{:<22} {}", scenario.name, scenario.about));
        return ExitCode::SUCCESS;
    }
    quiet_panics();
    let bar = if args.trace { ProgressBar::hidden() } else { bar(0) };
    match args.cluster().and_then(|campaign| campaign.run(&bar).map_err(|error| error.to_string())) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("{error}");
            ExitCode::from(2)
        }
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let [nodes, partitions, ..] = args.scale[..] {
        let began = Instant::now();
        let report = move |line| {
            println!(
                "[after {:6.1} s of CPU time] {line}",
                core_time().unwrap_or(began.elapsed()).as_secs_f64()
            )
        };
        let ran = flumen_sim::cluster::scale::run(
            nodes.clamp(4, flumen_model::node::limits::NODES_MAX),
            partitions,
            args.scale.get(2).map_or(1, |shards| (*shards).clamp(1, 64)),
            report,
        );
        return ran
            .inspect_err(|error| println!("{error}"))
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if args.cluster {
        return cluster(&args);
    }
    if args.scenario.as_deref() == Some("list") {
        SCENARIOS.iter().for_each(|scenario| println!("{:<12} {}", scenario.name, scenario.about));
        return ExitCode::SUCCESS;
    }
    let scenario = match args.scenario.as_deref().map(str::parse).transpose() {
        Ok(scenario) => scenario,
        Err(error) => {
            println!("{error}");
            return ExitCode::from(2);
        }
    };
    quiet_panics();
    let stats = Stats::default();
    let scenarios = Vec::new();
    let failed = Vec::new();
    let mut campaign = Campaign { args, scenario, stats, scenarios, failed, began: Instant::now() };
    if campaign.run() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
