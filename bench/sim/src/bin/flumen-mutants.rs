//! The `flumen-mutants` binary: mutation testing of the journal, recovery and the Raft driver. It enables one
//! mutant at a time and lists those that no test kills. Exit code 1 means that a survivor is not listed in
//! `bench/sim/mutants.txt`.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::disallowed_methods)]

use clap::Parser;
use flumen_sim::injected_bugs::scratch::Scratch;
use flumen_sim::mutants::evaluate::{self, Verdict};
use flumen_sim::mutants::simulators::Simulators;
use flumen_sim::mutants::table::{self, KnownSurvivors};
use flumen_sim::mutants::{build, build::Site};
use flumen_sim::plan::STEPS;
use indicatif::{ProgressBar, ProgressStyle};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

/// Lists the mutants that no test kills.
#[derive(Debug, Parser)]
#[command(name = "flumen-mutants")]
struct Args {
    /// Only mutants whose printed name starts with one of these: a folder, a file or a function.
    only: Vec<String>,
    /// Skip tests that take longer than this many seconds without a mutant.
    #[arg(long, default_value_t = 20)]
    longest: u64,
    /// The time budget for all tests of one mutant, in seconds.
    #[arg(long, default_value_t = 60)]
    together: u64,
    /// The number of mutants evaluated in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Run the simulators on surviving mutants: this many single-node seeds, and more seeds of the Raft
    /// simulator.
    #[arg(long, default_value_t = 0)]
    seeds: u64,
    /// Print the result of every mutant, not only the survivors.
    #[arg(long)]
    all: bool,
    /// The folder for the source copy and its builds.
    #[arg(long)]
    scratch: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            println!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns the number of unexplained survivors.
fn run(args: &Args) -> Result<usize, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let known = std::fs::read_to_string(root.join("bench/sim/mutants.txt"));
    let known = KnownSurvivors::parse(&known.map_err(|error| format!("bench/sim/mutants.txt: {error}"))?)?;
    let folder = args.scratch.clone().map_or_else(Scratch::beside_builds, Ok)?;
    let scratch = Scratch::new(&root, &folder)?;
    let mut sites = build::sites(&scratch, &args.only)?;
    let bar = bar(sites.len() as u64);
    bar.set_message("building the tests");
    let programs = build::build(&scratch, &mut sites)?;
    let simulators = (args.seeds > 0).then(|| Simulators::build(&scratch, args.seeds, STEPS)).transpose()?;
    let longest = Duration::from_secs(args.longest);
    let tests = evaluate::measure_coverage(&programs, scratch.folder(), longest, &|test, stays| {
        bar.set_message(test.to_string());
        if !stays {
            bar.suspend(|| {
                println!("skipped because it is slow or fails under coverage measurement: {test}")
            });
        }
    })?;
    let mut done: BTreeMap<usize, Verdict> = BTreeMap::new();
    let (next, (sender, verdicts)) = (AtomicUsize::new(0), channel());
    std::thread::scope(|scope| {
        for sender in vec![sender; args.jobs] {
            let evaluate = |at: usize| {
                let (site, number) = (&sites[at], at as u32 + 1);
                let verdict = evaluate::evaluate(site, number, &tests, Duration::from_secs(args.together));
                match &simulators {
                    Some(simulators) => {
                        simulators.evaluate(site, number, verdict).expect("they were just built")
                    }
                    None => verdict,
                }
            };
            let (next, count) = (&next, sites.len());
            scope.spawn(move || evaluate_all(next, count, evaluate, sender));
        }
        for (at, verdict) in verdicts {
            let site = &sites[at];
            if args.all || is_left(site, &verdict, &known) {
                bar.suspend(|| println!("{}\n    line {}: {verdict:?}", site.name(), site.mutant.line));
            }
            done.insert(at, verdict);
            bar.inc(1);
        }
    });
    bar.finish_and_clear();
    let done: Vec<(&Site, Verdict)> = sites.iter().zip(done.into_values()).collect();
    println!("\n{}", table::markdown(&done, &known));
    scratch.inject(&[])?;
    Ok(done.iter().filter(|(site, verdict)| is_left(site, verdict, &known)).count())
}

/// Evaluates unclaimed mutants until none is left.
fn evaluate_all(
    next: &AtomicUsize,
    count: usize,
    evaluate: impl Fn(usize) -> Verdict,
    sender: Sender<(usize, Verdict)>,
) {
    loop {
        let at = next.fetch_add(1, Relaxed);
        if at >= count || sender.send((at, evaluate(at))).is_err() {
            return;
        }
    }
}

/// Whether the mutant survived and is not listed as equivalent.
fn is_left(site: &Site, verdict: &Verdict, known: &KnownSurvivors) -> bool {
    matches!(verdict, Verdict::NotReached | Verdict::Survived(_)) && !known.has(site)
}

fn bar(mutants: u64) -> ProgressBar {
    // indicatif hides the bar when stderr is not a terminal.
    let template = "{msg:40!} {wide_bar:.blue} {pos}/{len} mutants {elapsed:>5}";
    let style = ProgressStyle::with_template(template).expect("a constant template").progress_chars("━━─");
    ProgressBar::new(mutants).with_style(style)
}
