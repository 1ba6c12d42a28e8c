//! The report of a cluster run: its faults, how long writes stopped after each, and its anomalies with
//! evidence. Other programs read the JSON field names, so their meaning must never change.

use super::context::RunContext;
use super::findings::Anomaly;
use crate::args::Common;
use crate::measure::RoundStats;
use crate::report::units::{latency, plural};
use crate::report::{MachineInfo, document::utc};
use crate::sys;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;

/// Actions within this time of an anomaly are shown as its possible causes.
const AROUND_MS: u32 = 5000;

/// One fault.
#[derive(Clone, Debug, Serialize)]
pub struct Round {
    /// When, in milliseconds of the run.
    pub at_ms: u32,
    /// Its name.
    pub fault: &'static str,
    /// A description of the fault and the affected nodes.
    pub what: String,
    /// The longest time without an ack in any partition while a majority of nodes ran.
    pub stopped_ms: u32,
}

impl Round {
    /// The fault on one line.
    pub(super) fn line(&self) -> String {
        let at = f64::from(self.at_ms) / 1000.0;
        format!("{at:7.1} s  {}  ·  writes stopped for {}", self.what, millis(f64::from(self.stopped_ms)))
    }
}

/// How long writes stopped after the faults of one kind.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Stopped {
    /// The number of such faults.
    pub rounds: usize,
    /// The median.
    pub median_ms: f64,
    /// The worst.
    pub worst_ms: f64,
}

/// A run of `flumen bench cluster`.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// `cluster`.
    pub bench: &'static str,
    /// When it started: `2026-11-22T08:15:00Z`.
    pub started: String,
    /// The seed that reproduces the faults and their timing.
    pub seed: u64,
    /// Faults that were skipped on this machine, with the reasons.
    pub left_out: Vec<String>,
    /// The faults in their order.
    pub rounds: Vec<Round>,
    /// How long writes stopped, by fault.
    pub stopped: BTreeMap<&'static str, Stopped>,
    /// Records that were acked.
    pub records_acked: u64,
    /// Offset commits that succeeded.
    pub positions_committed: u64,
    /// Transactions that moved money between partitions.
    pub transfers_committed: u64,
    /// The total number of anomalies.
    pub anomalies: u64,
    /// The first anomalies, with their evidence.
    pub evidence: Vec<Evidence>,
    /// Where the nodes' directories and logs were kept, if there were anomalies.
    pub kept: Option<PathBuf>,
    /// The machine.
    pub machine: MachineInfo,
}

/// An anomaly, and the actions on the nodes around that time.
#[derive(Clone, Debug, Serialize)]
pub struct Evidence {
    /// The anomaly.
    #[serde(flatten)]
    pub anomaly: Anomaly,
    /// The actions, each with its time in milliseconds into the run.
    pub around: Vec<(u32, String)>,
}

impl Report {
    pub(super) fn new(common: &Common, seed: u64) -> Report {
        let now = flumen_io::system_time().0;
        Report {
            bench: "cluster",
            started: utc(now),
            seed,
            left_out: Vec::new(),
            rounds: Vec::new(),
            stopped: BTreeMap::new(),
            records_acked: 0,
            positions_committed: 0,
            transfers_committed: 0,
            anomalies: 0,
            evidence: Vec::new(),
            kept: None,
            machine: MachineInfo::read(&common.dir, sys::allowed_cpus().map_or(0, |cpus| cpus.len())),
        }
    }

    /// Fills in the checker's results.
    pub(super) fn add_findings(&mut self, context: &RunContext) {
        for round in &self.rounds {
            let same = self.rounds.iter().filter(|one| one.fault == round.fault);
            let times: Vec<f64> = same.map(|one| f64::from(one.stopped_ms)).collect();
            let rounds = times.len();
            let spread = RoundStats::of(times).expect("the round itself is one");
            let stopped = Stopped { rounds, median_ms: spread.median, worst_ms: spread.max };
            self.stopped.insert(round.fault, stopped);
        }
        let checker = context.checker();
        let actions = context.actions();
        (self.records_acked, self.positions_committed) = checker.counts();
        self.anomalies = checker.findings().count();
        let around = |at_ms: u32| {
            let near = actions.iter().filter(|(action_ms, _)| action_ms.abs_diff(at_ms) <= AROUND_MS);
            near.cloned().collect()
        };
        let evidence =
            |anomaly: &Anomaly| Evidence { anomaly: anomaly.clone(), around: around(anomaly.at_ms) };
        self.evidence = checker.findings().kept().iter().map(evidence).collect();
    }

    /// Whether the run had no anomalies.
    pub fn is_clean(&self) -> bool {
        self.anomalies == 0
    }

    /// The report as JSON text.
    pub fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a report is plain data with string keys")
    }

    /// The report for a terminal.
    pub fn text(&self) -> String {
        let mut text = format!("\nflumen bench cluster  ·  seed {}  ·  {}\n\n", self.seed, self.started);
        let _ =
            writeln!(text, "{:16} {:>6} {:>22} {:>9}", "fault", "rounds", "writes stopped: median", "worst");
        for (fault, stopped) in &self.stopped {
            let median = millis(stopped.median_ms);
            let worst = millis(stopped.worst_ms);
            let _ = writeln!(text, "{fault:16} {:>6} {median:>22} {worst:>9}", stopped.rounds);
        }
        for left_out in &self.left_out {
            let _ = writeln!(text, "{left_out}");
        }
        let records = self.records_acked;
        let positions = self.positions_committed;
        let _ = writeln!(
            text,
            "\n{records} records acked, {positions} positions committed, {} transfers committed",
            self.transfers_committed
        );
        for Evidence { anomaly, around } in &self.evidence {
            let kind = format!("{:?}", anomaly.kind).to_uppercase();
            let at = f64::from(anomaly.at_ms) / 1000.0;
            let _ = writeln!(text, "\n{kind} in {} at {at:.1} s: {}", anomaly.place, anomaly.what);
            for (at_ms, what) in around {
                let _ = writeln!(text, "  {:7.1} s  {what}", f64::from(*at_ms) / 1000.0);
            }
        }
        let anomalies = if self.anomalies == 1 { "anomaly" } else { "anomalies" };
        let _ = writeln!(
            text,
            "\n{} {anomalies} in {}",
            self.anomalies,
            plural(self.rounds.len() as u64, "round")
        );
        if let Some(kept) = &self.kept {
            let _ = writeln!(text, "directories and logs of the nodes: {}", kept.display());
        }
        text
    }
}

fn millis(ms: f64) -> String {
    latency(ms * 1000.0)
}
