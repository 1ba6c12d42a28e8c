//! `flumen-sim`: seeds by the thousand, one after the other, until one breaks a promise; then its smallest case and
//! its story. Exit code 1 says that something was found, or with `--strict` that a fault never happened.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::disallowed_methods)]

use clap::Parser;
use flumen_log::recovery_paths::ALL as WAYS;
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

/// Runs whole nodes under seeds that break everything.
#[derive(Debug, Parser)]
#[command(name = "flumen-sim")]
struct Args {
    /// The seeds, first and last.
    #[arg(long, default_value = "1..100", value_parser = seeds)]
    seeds: (u64, u64),
    /// One seed alone.
    #[arg(long)]
    seed: Option<u64>,
    /// Steps of all clients together in a seed.
    #[arg(long, default_value_t = STEPS)]
    steps: u64,
    /// One scenario for all seeds; else each seed draws its own. `list` shows them.
    #[arg(long)]
    scenario: Option<String>,
    /// Prints everything that happens, as it happens.
    #[arg(long)]
    trace: bool,
    /// Goes on with the seeds that follow until so many minutes are over.
    #[arg(long)]
    minutes: Option<f64>,
    /// Goes on after a seed that failed, without shrinking it.
    #[arg(long)]
    keep_going: bool,
    /// Prints the trace of every seed.
    #[arg(long)]
    hashes: bool,
    /// Fails when a fault of the scenarios that ran never happened. So does every call of many seeds.
    #[arg(long)]
    strict: bool,
    /// Draws the first seed from the clock, and goes on from there; says which.
    #[arg(long)]
    fresh: bool,
    /// Three machines with a node on each.
    #[arg(long)]
    cluster: bool,
    /// With `--cluster`: no node is gone for longer at once.
    #[arg(long, default_value_t = OUTAGE_MAX.as_millis() as u64, requires = "cluster")]
    outage_ms: u64,
    /// With `--cluster`: promises that are known to be broken, and not looked at.
    #[arg(long, value_delimiter = ',', value_parser = invariant, requires = "cluster")]
    except: Vec<Invariant>,
    /// With `--cluster`: seeds that run at once; without it, one for each CPU.
    #[arg(long, requires = "cluster", conflicts_with = "trace")]
    jobs: Option<NonZeroUsize>,
    /// With `--cluster`: notes each seed in this file. The same command goes on where it ended, failed seeds first.
    #[arg(long, value_name = "FILE", requires = "cluster")]
    resume: Option<PathBuf>,
    /// In the place of seeds: what a cluster of so many nodes, from 4 to 128, and partitions costs.
    #[arg(long, num_args = 2, value_names = ["NODES", "PARTITIONS"], exclusive = true)]
    scale: Vec<usize>,
}

/// Those that may be left out.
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
    known.ok_or_else(|| format!("only these can be left out: {MAY_BE_EXCLUDED:?}"))
}

/// From so many seeds on a fault that never happened is a mistake of the simulator's, not chance.
const SEEDS_STRICT: u64 = 600;

/// What this process has had of a core so far; none where the machine does not tell.
fn core_time() -> Option<Duration> {
    let schedstat = std::fs::read_to_string("/proc/self/schedstat").ok()?;
    Some(Duration::from_nanos(schedstat.split_whitespace().next()?.parse().ok()?))
}

/// A first seed that nobody has run, nor runs beside us: thousandths of seconds take fewer than 41 bits until 2039.
fn fresh_seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(1, |now| (u64::from(std::process::id()) << 41) + now.as_secs() * 1_000)
}

fn seeds(text: &str) -> Result<(u64, u64), String> {
    let wrong = |_| format!("{text:?} is no range of seeds; write 1..1000");
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let (first, last) = (first.parse().map_err(wrong)?, last.trim_start_matches('=').parse().map_err(wrong)?);
    if first > last {
        Err(format!("{text:?} has no seed: the first is behind the last"))
    } else {
        Ok((first, last))
    }
}

fn bar(seeds: u64) -> ProgressBar {
    // indicatif hides the bar itself where standard error is no terminal.
    let style = ProgressStyle::with_template("{msg:24} {wide_bar:.blue} {pos}/{len}  {eta:>4} left");
    ProgressBar::new(seeds).with_style(style.expect("a constant template").progress_chars("━━─"))
}

impl Args {
    /// The first seed and the last.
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

    /// The seeds of a cluster.
    fn cluster(&self) -> Result<ClusterCampaign, String> {
        // What is printed for each seed is read, or compared, in their order.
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

/// All seeds of a call.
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
        let violation = verdict.violation.as_ref().expect("only failures are told");
        println!("\nFAILED  {}\n        {violation}\nshrinking...", verdict.plan);
        let shrunk = shrink(&verdict.plan, violation.invariant);
        println!("SHRUNK  {} (in {} runs)", shrunk.verdict.plan, shrunk.tries);
        println!("        clients: {:?}", shrunk.verdict.plan.clients);
        match &shrunk.verdict.violation {
            Some(violation) => println!("        {violation}\n"),
            None => {
                println!("        THE SAME PLAN DID NOT FAIL AGAIN: a run depends on more than its seed\n")
            }
        }
        shrunk.verdict.event_log.iter().for_each(|line| println!("  {line}"));
        let (seed, name, steps) = (verdict.plan.seed, verdict.plan.scenario, verdict.plan.steps);
        println!(
            "\nagain: cargo run --release -p flumen-sim -- --seed {seed} --scenario {name} --steps {steps} --trace"
        );
    }

    fn summary(&self) -> bool {
        let seconds = self.began.elapsed().as_secs_f64();
        let (seeds, events) = (self.stats.of("seeds"), self.stats.of("events"));
        println!("{}", self.stats);
        println!(
            "{seeds} seeds, {events} events in {seconds:.1} s: {:.0} events/s, {:.2} seeds/s",
            events as f64 / seconds,
            seeds as f64 / seconds
        );
        if let Some(had) = core_time() {
            let had = had.as_secs_f64();
            println!("of one core: {had:.1} s, {:.0} events/s", events as f64 / had);
        }
        let never: Vec<_> =
            WAYS.iter().filter(|way| self.stats.of(&format!("way: {way}")) == 0).copied().collect();
        println!("ways of recovery: {} of {} taken; never: {never:?}", WAYS.len() - never.len(), WAYS.len());
        let idle = self.idle_faults();
        idle.iter().for_each(|line| println!("{line}"));
        if !self.failed.is_empty() {
            println!("FAILED seeds: {:?}", self.failed);
        }
        let is_strict = self.args.strict || seeds >= SEEDS_STRICT;
        self.failed.is_empty() && (idle.is_empty() || !is_strict)
    }

    /// Faults of the scenarios that were run and that never happened.
    fn idle_faults(&self) -> Vec<String> {
        let mut idle = Vec::new();
        let ran = SCENARIOS.iter().filter(|scenario| self.scenarios.contains(&scenario.name));
        let faults: std::collections::BTreeSet<_> = ran.flat_map(|scenario| scenario.faults).collect();
        for (fault, names) in faults::FIRES.iter().filter(|(fault, _)| faults.contains(fault)) {
            for name in names.iter().filter(|name| self.stats.of(&format!("fault: {name}")) == 0) {
                idle.push(format!("fault {fault}: {name} never happened"));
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
    if let [nodes, partitions] = args.scale[..] {
        let began = Instant::now();
        let report = move |line| {
            println!("[after {:6.1} s of work] {line}", core_time().unwrap_or(began.elapsed()).as_secs_f64())
        };
        let ran = flumen_sim::cluster::scale::run(
            nodes.clamp(4, flumen_model::node::limits::NODES_MAX),
            partitions,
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
    let (stats, scenarios, failed) = (Stats::default(), Vec::new(), Vec::new());
    let mut campaign = Campaign { args, scenario, stats, scenarios, failed, began: Instant::now() };
    if campaign.run() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
