//! The execution of a benchmark plan: prepares the testbed, runs the parts in rounds, judges the targets, and
//! profiles the parts that missed one. The subcommands share this path so that they all measure the same way.

use crate::args::Common;
use crate::baseline::scratch::ScratchDir;
use crate::baseline::{BackendEntry, FileSizes, Pins, Testbed};
use crate::error::failed;
use crate::limit::Limit;
use crate::measure::claim::ROUNDS_MIN;
use crate::measure::journal::WRAPS_MIN;
use crate::measure::{Part, RoundStats, Series, Verdict, run_rounds};
use crate::profile;
use crate::report::progress::Progress;
use crate::report::units::plural;
use crate::report::{Document, MachineInfo, PartReport, document::utc};
use flumen_model::error::{Code, Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Above this CPU share of other processes, results are unreliable.
const BUSY_SHARE: f64 = 0.3;

/// What a subcommand runs. Parts are referenced by name.
pub struct Plan {
    /// The benchmark's name, such as `ack`.
    pub bench: &'static str,
    /// What an ack guarantees.
    pub durability: String,
    /// The parts.
    pub parts: Vec<Box<dyn Part>>,
    /// The name of the main part.
    pub result: String,
    /// The name of the blocking baseline's part.
    pub baseline: String,
    /// The name of the backend baseline's part.
    pub backend_baseline: String,
    /// The targets.
    pub limits: Vec<Limit>,
}

impl Plan {
    /// Drops the parts that are not in `names`, unless `names` is empty. The main part and the baselines
    /// always stay.
    fn keep_only(&mut self, names: &[String]) -> Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        // A name selects the part on every backend.
        let is = |part: &dyn Part, name: &str| {
            part.name().strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let unknown = |name: &&String| self.parts.iter().all(|part| !is(part.as_ref(), name));
        if let Some(unknown) = names.iter().find(unknown) {
            // Some parts are only created when selected. Each of those has a target, so list the targets'
            // parts too.
            let of_limits = self.limits.iter().map(|limit| limit.part);
            let parts: BTreeSet<&str> = self.parts.iter().map(|part| part.name()).chain(of_limits).collect();
            let parts = Vec::from_iter(parts).join(", ");
            let text = format!("bench {} has no part '{unknown}'; available parts: {parts}", self.bench);
            return Err(Error::new(Code::InvalidSetting, text));
        }
        let always = [&self.result, &self.baseline, &self.backend_baseline];
        self.parts.retain(|part| names.iter().chain(always).any(|name| is(part.as_ref(), name)));
        Ok(())
    }
}

/// The environment of a run: the testbed, the selected backends and the machine's description.
pub struct Environment {
    /// The testbed.
    pub testbed: Arc<Testbed>,
    /// The primary I/O backend.
    pub backend: BackendEntry,
    /// Backends that are measured for comparison.
    pub other_backends: Vec<BackendEntry>,
    /// The machine.
    pub facts: MachineInfo,
    started: String,
}

impl Environment {
    /// Selects backends and CPUs, and writes the baselines' files.
    pub fn prepare(common: &Common, backends: &[BackendEntry]) -> Result<Environment> {
        let (backend, other_backends) = choose(backends, &common.io_backend)?;
        let pins = Pins::choose(&common.cpus.0)?;
        let cpus =
            crate::sys::allowed_cpus().map_err(|e| failed("failed to read the CPU affinity", e))?.len();
        let facts = MachineInfo::read(&common.dir, cpus);
        let device = (!facts.device.is_empty()).then(|| facts.device.clone());
        ScratchDir::go_with_signals(&common.dir)?;
        let testbed = Arc::new(Testbed::build(&common.dir, pins, device, FileSizes::FULL)?);
        let now = flumen_io::system_time().0;
        Ok(Environment { testbed, backend, other_backends, facts, started: utc(now) })
    }
}

impl Environment {
    /// The suffix of a backend's part names: empty for the primary backend, otherwise a dot and its name.
    pub fn suffix(&self, backend: &BackendEntry) -> String {
        if backend.name() == self.backend.name() { String::new() } else { format!(".{}", backend.name()) }
    }
}

/// Returns the primary backend and the others. Without names, it selects only the default.
pub(crate) fn choose(
    backends: &[BackendEntry],
    wanted: &[String],
) -> Result<(BackendEntry, Vec<BackendEntry>)> {
    let find = |name: &String| {
        backends.iter().find(|backend| backend.name() == name).cloned().ok_or_else(|| {
            let names = backends.iter().map(BackendEntry::name).collect::<Vec<_>>().join(", ");
            Error::new(
                Code::InvalidSetting,
                format!("unknown I/O backend '{name}'; available backends: {names}"),
            )
        })
    };
    let mut chosen = wanted.iter().map(find).collect::<Result<Vec<_>>>()?;
    if chosen.is_empty() {
        chosen.extend(backends.first().cloned());
    }
    if chosen.is_empty() {
        return Err(Error::new(
            Code::Unsupported,
            "no I/O backend can run on this machine; see `flumen start`",
        ));
    }
    let backend = chosen.remove(0);
    Ok((backend, chosen))
}

/// Runs a plan and returns its report.
pub fn execute(mut plan: Plan, environment: &Environment, common: &Common) -> Result<Document> {
    let rounds = usize::from(common.rounds);
    plan.keep_only(&common.only)?;
    let progress = Progress::new(plan.parts.len(), rounds, common.json_only);
    let mut begun = 0;
    let all = run_rounds(&mut plan.parts, rounds, common.seconds, |round, name| {
        progress.part(begun, round, name);
        begun += 1;
    })?;
    let mut document = Document::of(plan.bench, &all, &plan.result, &plan.baseline, &plan.backend_baseline);
    document.claims = plan.limits.iter().filter_map(|limit| limit.judge(&all)).collect();
    document.io_backend = environment.backend.name().to_owned();
    document.durability = plan.durability;
    document.started = environment.started.clone();
    document.machine = environment.facts.clone();
    document.configuration = configuration(environment, common);
    document.notes = notes(&document, &all, environment);
    let missed = document.claims.iter().filter(|claim| claim.verdict == Verdict::Missed);
    let missed: BTreeSet<&str> = missed.map(|claim| claim.part.as_str()).collect();
    for name in missed {
        let part = plan.parts.iter_mut().find(|part| part.name() == name).expect("a claim names its part");
        progress.set_message(format!("profile of {name}"));
        document.profiles.push(profile::of(part.as_mut(), &environment.testbed, common.seconds)?);
    }
    Ok(document)
}

fn configuration(environment: &Environment, common: &Common) -> BTreeMap<String, String> {
    let pins = environment.testbed.pins;
    [
        ("rounds", common.rounds.to_string()),
        ("seconds a part", common.seconds.as_secs_f64().to_string()),
        ("server CPU", pins.server.to_string()),
        ("client CPU", pins.client.to_string()),
        (
            "journal MiB",
            common.server.as_ref().map_or(common.journal_mib.to_string(), |_| "the node's".to_owned()),
        ),
        ("directory", common.dir.display().to_string()),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

/// Warnings about the validity of the results.
fn notes(document: &Document, all: &[Series], environment: &Environment) -> Vec<String> {
    let mut notes = Vec::new();
    let shares =
        all.iter().flat_map(|series| series.samples.iter().map(|sample| sample.account.other_share()));
    if let Some(busy) = RoundStats::of(shares).filter(|share| share.median > BUSY_SHARE) {
        let median = busy.median * 100.0;
        let max = busy.max * 100.0;
        notes.push(format!(
            "other processes used {median:.0} % of the CPU in the median part and {max:.0} % in the \
             busiest; compare ratios within a round, not absolute times"
        ));
    }
    if environment.testbed.pins.server == environment.testbed.pins.client {
        notes.push(
            "the server and the client shared one CPU, so round trips are shorter than between two"
                .to_owned(),
        );
    }
    if document.rounds < ROUNDS_MIN && !document.claims.is_empty() {
        let rounds = plural(document.rounds as u64, "round");
        notes.push(format!("{rounds}: a verdict needs {ROUNDS_MIN} or more"));
    }
    let empty = |part: &&PartReport| part.journal.is_some_and(|journal| journal.wraps < WRAPS_MIN);
    let parts: Vec<&str> = document.parts.iter().filter(empty).map(|part| part.name.as_str()).collect();
    if !parts.is_empty() {
        notes.push(format!(
            "the journal wrapped fewer than {WRAPS_MIN} times during {}, so the result is not \
             representative; measure longer",
            parts.join(", ")
        ));
    }
    notes
}
