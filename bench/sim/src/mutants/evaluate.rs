//! Runs tests, each in a process of its own: first without a mutant, to see what each reaches; then, for each mutant, those
//! that reach it, until one fails.

use super::build::{Program, Site};
use super::switch;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A test may take a second of a core with a mutant in it, and so many times what it takes without.
const TIMES_SLOWER: u64 = 2;
/// Nothing computes for so long, in seconds: a test waits for what never comes.
const WAITS_SECS: u64 = 60;
/// What a test may take of memory, in KiB: a mutant may gather without end.
pub(super) const MEMORY_KIB: u64 = 6 * 1024 * 1024;

/// A test and what it reaches.
#[derive(Debug)]
pub struct Test {
    program: Program,
    /// Its name.
    pub name: String,
    /// What it takes without a mutant.
    pub took: Duration,
    reaches: BTreeSet<u32>,
    /// Mutants that it found.
    kills: AtomicU32,
}

/// What came of a mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It does not compile.
    Unfit,
    /// No test runs its place.
    NotReached,
    /// This test fails with it, or this seed of a simulator.
    Killed(String),
    /// So many tests run its place, and none fails.
    Survived(usize),
}

/// Runs every test without a mutant. Those that take longer than `longest`, or fail only because they are watched, are left
/// out; `progress` is told of each test, and whether it stays.
///
/// # Errors
/// A program cannot be run.
pub fn measure_coverage(
    programs: &[Program],
    scratch: &Path,
    longest: Duration,
    progress: &dyn Fn(&str, bool),
) -> Result<Vec<Test>, String> {
    let reached = scratch.join("reached");
    let mut tests = Vec::new();
    for program in programs {
        for name in names(program)? {
            let _ = std::fs::remove_file(&reached);
            let mut test = Test {
                program: program.clone(),
                name,
                took: longest,
                reaches: BTreeSet::new(),
                kills: AtomicU32::new(0),
            };
            let began = Instant::now();
            let passed = test.passes(switch::REACHED, reached.as_os_str());
            test.took = began.elapsed();
            let stays = passed && test.took <= longest;
            progress(&test.name, stays);
            if !stays {
                continue;
            }
            let numbers = std::fs::read_to_string(&reached).unwrap_or_default();
            test.reaches = numbers.lines().filter_map(|number| number.parse().ok()).collect();
            tests.push(test);
        }
    }
    Ok(tests)
}

/// The tests of a program, without those that are ignored.
fn names(program: &Program) -> Result<Vec<String>, String> {
    let list = |ignored: &[&str]| -> Result<Vec<String>, String> {
        let listed = Command::new(&program.path).args(["--list", "--format", "terse"]).args(ignored).output();
        let listed = listed.map_err(|error| format!("{}: {error}", program.path.display()))?;
        let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
        Ok(listed.lines().filter_map(|line| Some(line.strip_suffix(": test")?.to_string())).collect())
    };
    let (all, ignored) = (list(&[])?, list(&["--ignored"])?);
    Ok(all.into_iter().filter(|name| !ignored.contains(name)).collect())
}

/// Turns one mutant on and runs the tests that reach it: quick ones and those that find much come first, and no more than
/// take so long together without a mutant.
pub fn evaluate(site: &Site, number: u32, tests: &[Test], together: Duration) -> Verdict {
    if !site.compiles {
        return Verdict::Unfit;
    }
    let mut reaching: Vec<&Test> = tests.iter().filter(|test| test.reaches.contains(&number)).collect();
    if reaching.is_empty() {
        return Verdict::NotReached;
    }
    reaching.sort_by_cached_key(|test| test.took / (1 + test.kills.load(Relaxed)));
    let (mut took, mut passed) = (Duration::ZERO, 0);
    for test in reaching {
        took += test.took;
        if passed > 0 && took > together {
            break;
        }
        if !test.passes(switch::ON, number.to_string().as_ref()) {
            test.kills.fetch_add(1, Relaxed);
            return Verdict::Killed(test.name.clone());
        }
        passed += 1;
    }
    Verdict::Survived(passed)
}

impl Test {
    /// Whether it passes with a variable set. One that computes, waits or gathers for too long does not.
    fn passes(&self, variable: &str, value: &std::ffi::OsStr) -> bool {
        let seconds = 1 + self.took.as_secs() * TIMES_SLOWER;
        let limited = format!("ulimit -c 0 && ulimit -t {seconds} && ulimit -v {MEMORY_KIB} && exec \"$@\"");
        let mut command = Command::new("timeout");
        command.args([&WAITS_SECS.to_string(), "sh", "-c", &limited, "test"]);
        command.arg(&self.program.path).args(["--exact", &self.name, "--quiet"]);
        command.current_dir(&self.program.folder).env(variable, value);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|ended| ended.success())
    }
}
