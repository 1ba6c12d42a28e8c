//! Detection of an injected bug. The seeds run in a child process, because a build with a bug may hang or
//! crash. A failure counts only if the same seed passes without the bug.

use super::patch::{InjectedBug, Simulator};
use super::scratch::Scratch;
use super::search::Detection;
use super::switches::{self, Switches};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// A seed that takes longer counts as a hang.
const SEED_TIMEOUT: Duration = Duration::from_secs(300);

/// The result for one injected bug.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The bug.
    pub bug: InjectedBug,
    /// The seed that detected the bug, and the violation.
    pub found: Option<(u64, Detection)>,
    /// Seeds that also fail without the bug, and therefore prove nothing.
    pub failing_without_bug: Vec<u64>,
    /// The number of seeds run.
    pub seeds: u64,
    /// The build time and the run time.
    pub took: (Duration, Duration),
    /// The error that prevented a result.
    pub error: Option<String>,
}

/// Tests injected bugs one at a time.
pub struct Detector<'a> {
    scratch: &'a Scratch,
    seeds_max: u64,
    steps: u64,
    switches: Switches,
    /// The builds with switches, by binary.
    switched: RefCell<BTreeMap<&'static str, Result<PathBuf, String>>>,
}

impl<'a> Detector<'a> {
    /// A detector of these bugs that builds in a copy of the sources and runs at most `seeds_max` seeds per
    /// bug.
    pub fn new(scratch: &'a Scratch, bugs: &[InjectedBug], seeds_max: u64, steps: u64) -> Detector<'a> {
        let switches = Switches::new(bugs, |path| scratch.text(path).map(str::to_owned));
        Detector { scratch, seeds_max, steps, switches, switched: RefCell::default() }
    }

    /// The build with switches. It has no bug unless one is switched on.
    fn switched(&self, run: Simulator) -> Result<PathBuf, String> {
        let build = || {
            self.scratch.write(&self.switches.files)?;
            self.scratch.build(run, "switched")
        };
        self.switched.borrow_mut().entry(run.binary()).or_insert_with(build).clone()
    }

    /// The builds without and with a bug.
    fn builds(&self, bug: &InjectedBug) -> Result<(PathBuf, PathBuf), String> {
        let switched = self.switched(bug.run)?;
        if self.switches.bugs.contains(&bug.name) {
            return Ok((switched.clone(), switched));
        }
        self.scratch.inject(&[bug])?;
        Ok((switched, self.scratch.build(bug.run, "with-bug")?))
    }

    /// Injects one bug and runs seeds until one detects it, calling `progress` after each seed.
    pub fn run(&self, bug: &InjectedBug, progress: &dyn Fn(u64)) -> Outcome {
        let began = Instant::now();
        let nothing = (Duration::ZERO, Duration::ZERO);
        let mut outcome = Outcome {
            bug: bug.clone(),
            found: None,
            failing_without_bug: Vec::new(),
            seeds: 0,
            took: nothing,
            error: None,
        };
        let built = self.builds(bug);
        outcome.took.0 = began.elapsed();
        let searched =
            built.and_then(|(base, simulator)| self.search(&base, &simulator, &mut outcome, progress));
        outcome.error = searched.err();
        outcome.took.1 = began.elapsed() - outcome.took.0;
        outcome
    }

    fn search(
        &self,
        base: &Path,
        simulator: &Path,
        outcome: &mut Outcome,
        progress: &dyn Fn(u64),
    ) -> Result<(), String> {
        let mut first = 1;
        while first <= self.seeds_max {
            let seeds = (first, self.seeds_max);
            let mut command = self.command(simulator, &outcome.bug, seeds);
            command.env(switches::VARIABLE, &outcome.bug.name);
            let Some((seed, found)) = watch(command, outcome.bug.run, seeds, SEED_TIMEOUT, progress)? else {
                outcome.seeds = self.seeds_max;
                return Ok(());
            };
            outcome.seeds = seed;
            let command = self.command(base, &outcome.bug, (seed, seed));
            if watch(command, outcome.bug.run, (seed, seed), SEED_TIMEOUT, &|_| {})?.is_none() {
                outcome.found = Some((seed, found));
                return Ok(());
            }
            outcome.failing_without_bug.push(seed);
            first = seed + 1;
        }
        Ok(())
    }

    fn command(&self, simulator: &Path, bug: &InjectedBug, seeds: (u64, u64)) -> Command {
        let mut command = Command::new(simulator);
        command.args(arguments(bug.run, seeds, self.steps));
        match bug.run {
            Simulator::Sim | Simulator::Cluster => {
                command.args(bug.scenarios.iter().flat_map(|scenario| ["--scenario", scenario]))
            }
            Simulator::Raft => command.args(bug.scenarios.iter().take(1).flat_map(|mode| ["--mode", mode])),
        };
        command
    }
}

/// The arguments that make a simulator print what [`watch`] parses.
pub fn arguments(run: Simulator, seeds: (u64, u64), steps: u64) -> Vec<String> {
    let seeds = format!("{}..{}", seeds.0, seeds.1);
    let rest = match run {
        Simulator::Sim => vec!["--search".to_string(), "--steps".to_string(), steps.to_string()],
        Simulator::Cluster => vec!["--search".to_string(), "--cluster".to_string()],
        Simulator::Raft => vec!["--keep-going".to_string(), "--hashes".to_string()],
    };
    ["--seeds".to_string(), seeds].into_iter().chain(rest).collect()
}

/// Runs a simulator until a seed fails, or returns `None` if all pass. A seed that takes longer than `within`
/// counts as a hang.
///
/// # Errors
/// The simulator cannot be started.
pub fn watch(
    mut command: Command,
    run: Simulator,
    seeds: (u64, u64),
    within: Duration,
    progress: &dyn Fn(u64),
) -> Result<Option<(u64, Detection)>, String> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let child = command.spawn().map_err(|error| format!("{command:?}: {error}"))?;
    let mut simulator = SimProcess(child);
    let lines = lines_of(&mut simulator);
    let mut seed = seeds.0;
    loop {
        let line = match lines.recv_timeout(within) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => {
                return Ok(Some((seed, external_detection("Hangs", "a seed does not end"))));
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Ok(Some((seed, external_detection("Dies", "the process died"))));
            }
        };
        match OutputLine::of(&line, run) {
            Some(OutputLine::Over) => return Ok(None),
            Some(OutputLine::Seed(done)) => {
                progress(done);
                seed = done + 1;
                if done == seeds.1 {
                    return Ok(None);
                }
            }
            Some(OutputLine::Detection(seed, found)) => return Ok(Some((seed, found))),
            None => {}
        }
    }
}

/// One parsed line of a simulator's output.
#[derive(Debug, PartialEq, Eq)]
enum OutputLine {
    Seed(u64),
    Detection(u64, Detection),
    Over,
}

impl OutputLine {
    fn of(line: &str, run: Simulator) -> Option<OutputLine> {
        match run {
            Simulator::Sim | Simulator::Cluster => OutputLine::of_sim(line),
            Simulator::Raft => OutputLine::of_raft(line),
        }
    }

    fn of_sim(line: &str) -> Option<OutputLine> {
        match line.split('\t').collect::<Vec<_>>()[..] {
            ["seed", number] => Some(OutputLine::Seed(number.parse().ok()?)),
            ["over"] => Some(OutputLine::Over),
            ["found", number, scenario, invariant, what] => {
                let found =
                    Detection { scenario: scenario.into(), invariant: invariant.into(), detail: what.into() };
                Some(OutputLine::Detection(number.parse().ok()?, found))
            }
            _ => None,
        }
    }

    /// Parses the Raft simulator's lines: `seed 7 mode calm: why` for a failure, and `seed 7 calm trace 0123`
    /// for a pass.
    fn of_raft(line: &str) -> Option<OutputLine> {
        let mut words = line.split_whitespace();
        let seed = words.next().filter(|word| *word == "seed").and_then(|_| words.next()?.parse().ok())?;
        if let Some((head, what)) = line.split_once(": ")
            && words.next() == Some("mode")
        {
            let mode = head.rsplit(' ').next().unwrap_or_default();
            let found = Detection { scenario: mode.into(), invariant: String::new(), detail: what.into() };
            return Some(OutputLine::Detection(seed, found));
        }
        line.contains(" trace ").then_some(OutputLine::Seed(seed))
    }
}

/// A child process that is killed on drop.
struct SimProcess(Child);

impl Drop for SimProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A failure that only the parent process can observe.
fn external_detection(invariant: &str, what: &str) -> Detection {
    Detection { scenario: "-".into(), invariant: invariant.into(), detail: what.into() }
}

#[allow(clippy::disallowed_methods)] // This reads the pipe of a real process; no simulated task waits for it.
fn lines_of(simulator: &mut SimProcess) -> Receiver<String> {
    let (sender, receiver) = channel();
    let stdout = simulator.0.stdout.take().expect("stdout is piped");
    drop(std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    }));
    receiver
}

/// Formats the result of one seed as an output line.
pub fn line_of(seed: u64, found: Option<&Detection>) -> String {
    match found {
        None => format!("seed\t{seed}"),
        Some(Detection { scenario, invariant, detail: what }) => {
            let what: String = what.split_whitespace().collect::<Vec<_>>().join(" ");
            format!("found\t{seed}\t{scenario}\t{invariant}\t{what}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(scenario: &str, invariant: &str, what: &str) -> Detection {
        Detection { scenario: scenario.into(), invariant: invariant.into(), detail: what.into() }
    }

    #[test]
    fn node_simulator_output_is_parsed() {
        let one = found("power", "Order", "one is before two");
        assert_eq!(OutputLine::of_sim(&line_of(7, Some(&one))), Some(OutputLine::Detection(7, one)));
        assert_eq!(OutputLine::of_sim(&line_of(7, None)), Some(OutputLine::Seed(7)));
        assert_eq!(OutputLine::of_sim("over"), Some(OutputLine::Over));
    }

    #[test]
    fn raft_simulator_output_is_parsed() {
        let one = found("hot-solo", "", "two leaders: 1 and 2");
        assert_eq!(
            OutputLine::of_raft("seed 7 mode hot-solo: two leaders: 1 and 2"),
            Some(OutputLine::Detection(7, one))
        );
        assert_eq!(OutputLine::of_raft("seed      7 calm      trace 00ff"), Some(OutputLine::Seed(7)));
        assert_eq!(OutputLine::of_raft("  messages lost   12"), None);
    }
}
