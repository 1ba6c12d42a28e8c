//! Runs the tests, each in its own process: first without a mutant, to measure which mutants each test
//! reaches; then, for each mutant, the tests that reach it until one fails.

use super::build::{Program, Site};
use super::switch;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// With a mutant, a test may use one CPU second plus this multiple of its normal time.
const TIMES_SLOWER: u64 = 2;
/// The wall-clock limit of a test in seconds, which catches tests that block forever.
const WALL_SECONDS_MAX: u64 = 60;
/// The memory limit of a test in KiB: a mutant may allocate without bound.
pub(super) const MEMORY_KIB: u64 = 6 * 1024 * 1024;

/// A test and the mutants that it reaches.
#[derive(Debug)]
pub struct Test {
    program: Program,
    /// The test's name.
    pub name: String,
    /// Its run time without a mutant.
    pub took: Duration,
    reaches: BTreeSet<u32>,
    /// The number of mutants that it has killed.
    kills: AtomicU32,
}

/// The result for a mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It does not compile.
    Unfit,
    /// No test executes the mutated code.
    NotReached,
    /// This test or simulator seed fails with the mutant.
    Killed(String),
    /// This many tests execute the mutated code, and none fails.
    Survived(usize),
}

/// Runs every test without a mutant and records the mutants that it reaches. Tests that fail here or take
/// longer than `longest` are dropped. `progress` is called with each test and whether it is kept.
///
/// # Errors
/// A test binary cannot be run.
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

/// The tests in a binary, except ignored ones.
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

/// Enables one mutant and runs the tests that reach it, fast and effective ones first, until their normal run
/// times add up to `together`.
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
    /// Whether the test passes with an environment variable set, within its CPU, wall-clock and memory
    /// limits.
    fn passes(&self, variable: &str, value: &std::ffi::OsStr) -> bool {
        let seconds = 1 + self.took.as_secs() * TIMES_SLOWER;
        let limited = format!("ulimit -c 0 && ulimit -t {seconds} && ulimit -v {MEMORY_KIB} && exec \"$@\"");
        let mut command = Command::new("timeout");
        command.args([&WALL_SECONDS_MAX.to_string(), "sh", "-c", &limited, "test"]);
        command.arg(&self.program.path).args(["--exact", &self.name, "--quiet"]);
        command.current_dir(&self.program.folder).env(variable, value);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|ended| ended.success())
    }
}
