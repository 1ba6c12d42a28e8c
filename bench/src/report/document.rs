//! The report data of one run, from which the JSON, HTML and text reports are rendered. Other programs read
//! its field names, so their meaning must never change.

use super::machine::MachineInfo;
use crate::measure::figures::Figure;
use crate::measure::{Account, Claim, Figures, JournalWraps, Point, Ratios, RoundStats, Series, Stall};
use crate::profile::Profile;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// One run of one benchmark.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Document {
    /// The benchmark's name, such as `ack`.
    pub bench: String,
    /// When it started: `2026-11-22T08:15:00Z`.
    pub started: String,
    /// The I/O backend, such as `glommio`.
    pub io_backend: String,
    /// What an ack guaranteed, such as `quorum-durable`.
    pub durability: String,
    /// Interleaved rounds.
    pub rounds: usize,
    /// The results of the main part.
    pub result: Figures,
    /// The blocking baseline of the same run.
    pub baseline: Figures,
    /// The backend baseline of the same run.
    pub backend_baseline: Figures,
    /// The main result relative to the baselines.
    pub ratio: Ratios,
    /// The name of the main part.
    pub result_part: String,
    /// The targets and their verdicts.
    pub claims: Vec<Claim>,
    /// Profiles of the parts that missed a target.
    pub profiles: Vec<Profile>,
    /// Every part of the run.
    pub parts: Vec<PartReport>,
    /// The server's journal activity during the main part, if a server ran.
    pub journal: Option<JournalWraps>,
    /// The longest stalls with their causes, for open-loop loads.
    pub stalls: Vec<Stall>,
    /// The machine.
    pub machine: MachineInfo,
    /// How the run was set up, by name.
    pub configuration: BTreeMap<String, String>,
    /// Warnings, such as a busy machine or a missing part.
    pub notes: Vec<String>,
}

/// One part of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartReport {
    /// Its name.
    pub name: String,
    /// Its description.
    pub about: String,
    /// Its results, as medians of the rounds.
    pub figures: Figures,
    /// The range over the rounds of each metric that it has.
    pub spread: BTreeMap<String, RoundStats>,
    /// All latencies of all rounds as a curve.
    pub curve: Vec<Point>,
    /// Records per second over time, averaged over the rounds. Empty if not tracked.
    pub timeline_per_s: Vec<f64>,
    /// The resource use of all its rounds.
    pub account: Account,
    /// The server's journal activity in all its rounds, if a server ran.
    pub journal: Option<JournalWraps>,
    /// The share of its CPU that the client used, if that was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_cpu: Option<f64>,
    /// Set if the part is one of a load's rising rates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<RateStep>,
}

/// One open-loop rate of a load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RateStep {
    /// The name of the part that has the load's capacity.
    pub load: String,
    /// The records per second that were due.
    pub offered_per_s: f64,
}

impl PartReport {
    /// The report of a part's rounds.
    pub fn of(series: &Series) -> PartReport {
        let figures = series.figures();
        let wanted = [
            ("p50_us", Figure::P50),
            ("p99_us", Figure::P99),
            ("p999_us", Figure::P999),
            ("records_per_s", Figure::Records),
            ("bytes_per_s", Figure::Bytes),
        ];
        let spread = wanted.into_iter().filter(|(_, figure)| figures.get(*figure) > 0.0);
        let spread = spread
            .filter_map(|(name, figure)| Some((name.to_owned(), series.round_stats(figure)?)))
            .collect();
        let mut account = Account::default();
        series.samples.iter().for_each(|sample| account += sample.account);
        PartReport {
            name: series.name.clone(),
            about: series.about.clone(),
            figures,
            spread,
            curve: series.latencies().curve(),
            timeline_per_s: timeline(series),
            account,
            journal: series.journal(),
            client_cpu: None,
            step: None,
        }
    }
}

/// The longest stalls of all rounds, longest first, limited to the number that one round keeps.
fn stalls(series: &Series) -> Vec<Stall> {
    let most = series.samples.iter().map(|sample| sample.stalls.len()).max().unwrap_or(0);
    let mut all: Vec<Stall> =
        series.samples.iter().flat_map(|sample| sample.stalls.iter().cloned()).collect();
    all.sort_by_key(|stall| std::cmp::Reverse(stall.latency));
    all.truncate(most);
    all
}

/// Records per second in each slice, averaged over the rounds that have a timeline.
fn timeline(series: &Series) -> Vec<f64> {
    let kept: Vec<_> = series.samples.iter().filter(|sample| !sample.timeline.is_empty()).collect();
    let slices = kept.iter().map(|sample| sample.timeline.len()).min().unwrap_or(0);
    let slice = |at: usize| {
        let rates = kept.iter().map(|sample| {
            let seconds = sample.elapsed.as_secs_f64() / sample.timeline.len() as f64;
            sample.timeline[at] as f64 / seconds.max(1e-9)
        });
        (rates.sum::<f64>() / kept.len() as f64).round()
    };
    (0..slices).map(slice).collect()
}

impl Document {
    /// Builds the report data. The main part and the baselines are looked up by name, and a missing one gives
    /// zeros.
    pub fn of(
        bench: &str,
        series: &[Series],
        result: &str,
        baseline: &str,
        backend_baseline: &str,
    ) -> Document {
        let find = |name: &str| series.iter().find(|series| series.name == name);
        let figures = |name: &str| find(name).map(Series::figures).unwrap_or_default();
        let ratio = match (find(result), find(baseline), find(backend_baseline)) {
            (Some(result), Some(baseline), Some(backend_baseline)) => {
                Ratios::of(result, baseline, backend_baseline)
            }
            _ => Ratios::default(),
        };
        Document {
            bench: bench.to_owned(),
            started: String::new(),
            io_backend: String::new(),
            durability: String::new(),
            rounds: series.iter().map(|series| series.samples.len()).max().unwrap_or(0),
            result: figures(result),
            baseline: figures(baseline),
            backend_baseline: figures(backend_baseline),
            ratio,
            result_part: result.to_owned(),
            claims: Vec::new(),
            profiles: Vec::new(),
            parts: series.iter().map(PartReport::of).collect(),
            journal: find(result).and_then(Series::journal),
            stalls: find(result).map(stalls).unwrap_or_default(),
            machine: MachineInfo::default(),
            configuration: BTreeMap::new(),
            notes: Vec::new(),
        }
    }

    /// The other backends on which any target was measured.
    pub fn other_backends(&self) -> BTreeSet<&str> {
        self.claims.iter().flat_map(|claim| claim.beside.keys().map(String::as_str)).collect()
    }

    /// The document as JSON text.
    pub fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a document is plain data with string keys")
    }

    /// Whether no target was missed.
    pub fn claims_hold(&self) -> bool {
        self.claims.iter().all(|claim| claim.verdict != crate::measure::Verdict::Missed)
    }
}

/// Formats milliseconds since the Unix epoch as UTC, in whole seconds.
pub fn utc(unix_ms: i64) -> String {
    jiff::Timestamp::from_second(unix_ms.div_euclid(1000)).unwrap_or_default().to_string()
}

#[cfg(test)]
#[path = "document_tests.rs"]
pub(crate) mod tests;
