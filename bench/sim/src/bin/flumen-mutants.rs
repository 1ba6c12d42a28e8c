//! `flumen-mutants`: puts every small mistake that grammar allows into journal, recovery and Raft driver, one at a time, and
//! names those that no test finds. Exit code 1 says that some are left that `bench/sim/mutants.txt` does not know.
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

/// Shows which small mistakes no test would find.
#[derive(Debug, Parser)]
#[command(name = "flumen-mutants")]
struct Args {
    /// These alone, by the beginnings of their names as they are printed: a folder, a file, a function.
    only: Vec<String>,
    /// Tests that take longer than so many seconds without a mutant are left out.
    #[arg(long, default_value_t = 20)]
    longest: u64,
    /// The tests of one mutant take no more than so many seconds together.
    #[arg(long, default_value_t = 60)]
    together: u64,
    /// Mutants judged at once.
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// The simulators are asked about what no test finds: so many seeds of whole nodes, and more of the Raft driver's ring.
    #[arg(long, default_value_t = 0)]
    seeds: u64,
    /// What became of every mutant, not only of those that are left.
    #[arg(long)]
    all: bool,
    /// Where the copy of the sources and its builds go.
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

/// How many are left.
fn run(args: &Args) -> Result<usize, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let known = std::fs::read_to_string(root.join("bench/sim/mutants.txt"));
    let known = KnownSurvivors::parse(&known.map_err(|error| format!("bench/sim/mutants.txt: {error}"))?)?;
    let folder = args.scratch.clone().map_or_else(Scratch::beside_builds, Ok)?;
    let scratch = Scratch::new(&root, &folder)?;
    let mut sites = build::sites(&scratch, &args.only)?;
    let bar = bar(sites.len() as u64);
    bar.set_message("the tests are built");
    let programs = build::build(&scratch, &mut sites)?;
    let simulators = (args.seeds > 0).then(|| Simulators::build(&scratch, args.seeds, STEPS)).transpose()?;
    let longest = Duration::from_secs(args.longest);
    let tests = evaluate::measure_coverage(&programs, scratch.folder(), longest, &|test, stays| {
        bar.set_message(test.to_string());
        if !stays {
            bar.suspend(|| println!("left out, since it is slow or fails while it is watched: {test}"));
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

/// Judges the next mutant that nobody has begun, until none is left.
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

/// It lives, and nobody has called it harmless.
fn is_left(site: &Site, verdict: &Verdict, known: &KnownSurvivors) -> bool {
    matches!(verdict, Verdict::NotReached | Verdict::Survived(_)) && !known.has(site)
}

fn bar(mutants: u64) -> ProgressBar {
    // indicatif hides the bar itself where standard error is no terminal.
    let template = "{msg:40!} {wide_bar:.blue} {pos}/{len} mutants {elapsed:>5}";
    let style = ProgressStyle::with_template(template).expect("a constant template").progress_chars("━━─");
    ProgressBar::new(mutants).with_style(style)
}
