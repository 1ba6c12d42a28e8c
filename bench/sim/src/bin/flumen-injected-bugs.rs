//! The `flumen-injected-bugs` binary: applies one injected bug at a time to a copy of the sources and runs
//! seeds until the simulator detects it. Exit code 1 means that a bug was missed, or that its patch no longer
//! applies or compiles.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::disallowed_methods)]

use clap::Parser;
use flumen_sim::injected_bugs::detector::{Detector, Outcome, line_of};
use flumen_sim::injected_bugs::patch::{self, InjectedBug};
use flumen_sim::injected_bugs::scratch::Scratch;
use flumen_sim::injected_bugs::search::Search;
use flumen_sim::injected_bugs::table;
use flumen_sim::plan::STEPS;
use flumen_sim::run::quiet_panics;
use indicatif::{ProgressBar, ProgressStyle};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Checks that the simulator detects the bugs that it is meant to detect.
#[derive(Debug, Parser)]
#[command(name = "flumen-injected-bugs")]
struct Args {
    /// Only bugs whose name starts with one of these.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// The maximum number of seeds per bug.
    #[arg(long, default_value_t = 1000)]
    seeds_max: u64,
    /// Steps per seed.
    #[arg(long, default_value_t = STEPS)]
    steps: u64,
    /// Only check that all patches apply and compile.
    #[arg(long)]
    check: bool,
    /// Print a Markdown table at the end.
    #[arg(long)]
    markdown: bool,
    /// The folder for the source copy and its builds.
    #[arg(long)]
    scratch: Option<PathBuf>,
    /// Run seeds in this build, on behalf of the parent process that injected a bug into it.
    #[arg(long, hide = true)]
    search: bool,
    #[arg(long, hide = true, requires = "search")]
    seeds: Option<String>,
    #[arg(long, hide = true, requires = "search")]
    scenario: Vec<String>,
    #[arg(long, hide = true, requires = "search")]
    cluster: bool,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let done = match args.search {
        true => search(&args),
        false => {
            bugs(&args).and_then(|bugs| if args.check { check(&args, &bugs) } else { find(&args, &bugs) })
        }
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("{error}");
            ExitCode::from(2)
        }
    }
}

fn search(args: &Args) -> Result<bool, String> {
    let seeds = args.seeds.as_deref().and_then(|seeds| seeds.split_once(".."));
    let seeds = seeds.and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
    let search = Search {
        scenarios: args.scenario.clone(),
        seeds: seeds.ok_or("--search needs --seeds FIRST..LAST")?,
        steps: args.steps,
        cluster: args.cluster,
    };
    quiet_panics();
    let mut clean = true;
    search.go(|seed, found| {
        println!("{}", line_of(seed, found.as_ref()));
        clean = found.is_none();
        clean
    })?;
    if clean {
        println!("over");
    }
    Ok(clean)
}

/// The root of the sources that this binary was built from.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The bugs that the arguments select.
fn bugs(args: &Args) -> Result<Vec<InjectedBug>, String> {
    let all = patch::all(&root().join("bench/sim/injected-bugs"))?;
    let named = |bug: &InjectedBug| args.only.iter().any(|name| bug.name.starts_with(name.as_str()));
    let bugs: Vec<InjectedBug> = all.into_iter().filter(|bug| args.only.is_empty() || named(bug)).collect();
    if bugs.is_empty() {
        return Err(format!("no injected bug matches {}", args.only.join(", ")));
    }
    Ok(bugs)
}

fn scratch(args: &Args) -> Result<Scratch, String> {
    let folder = args.scratch.clone().map_or_else(Scratch::beside_builds, Ok)?;
    Scratch::new(&root(), &folder)
}

/// Type-checks compatible patches together, and one by one only to find which of them fails.
fn check(args: &Args, bugs: &[InjectedBug]) -> Result<bool, String> {
    let scratch = scratch(args)?;
    let bar = bar(bugs.len() as u64, "bugs");
    let (groups, mut wrong) = scratch.groups(bugs);
    for group in groups {
        bar.set_message(group[0].name.clone());
        if let Err(error) = scratch.inject(&group).and_then(|()| scratch.check()) {
            bar.suspend(|| {
                println!("{error}\nchecking {} patches one by one to find the cause", group.len())
            });
            let alone = |bug: &&InjectedBug| scratch.inject(&[bug]).and_then(|()| scratch.check());
            let named = |bug: &&InjectedBug| alone(bug).err().map(|error| format!("{}: {error}", bug.name));
            wrong.extend(group.iter().filter_map(named));
        }
        bar.inc(group.len() as u64);
    }
    bar.finish_and_clear();
    scratch.inject(&[])?;
    wrong.iter().for_each(|why| println!("{why}"));
    println!("{} injected bugs, {} of them do not apply or compile", bugs.len(), wrong.len());
    Ok(wrong.is_empty())
}

fn find(args: &Args, bugs: &[InjectedBug]) -> Result<bool, String> {
    let scratch = scratch(args)?;
    let detector = Detector::new(&scratch, bugs, args.seeds_max, args.steps);
    let mut outcomes: Vec<Outcome> = Vec::new();
    for (at, bug) in bugs.iter().enumerate() {
        let bar = bar(args.seeds_max, "seeds");
        bar.set_message(format!("{}/{} {}", at + 1, bugs.len(), bug.name));
        outcomes.push(detector.run(bug, &|seed| bar.set_position(seed)));
        bar.finish_and_clear();
        println!("{}", table::line(&outcomes[at]));
    }
    scratch.inject(&[])?;
    if args.markdown {
        println!("\n{}", table::markdown(&outcomes));
    }
    let found = outcomes.iter().filter(|outcome| outcome.found.is_some()).count();
    println!("{found} of {} injected bugs detected", outcomes.len());
    Ok(found == outcomes.len())
}

fn bar(steps: u64, what: &str) -> ProgressBar {
    // indicatif hides the bar when stderr is not a terminal.
    let template = format!("{{msg:40}} {{wide_bar:.blue}} {{pos}}/{{len}} {what} {{elapsed:>5}}");
    let style = ProgressStyle::with_template(&template).expect("a constant template").progress_chars("━━─");
    ProgressBar::new(steps).with_style(style)
}
