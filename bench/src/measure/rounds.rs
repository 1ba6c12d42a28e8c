//! Interleaved rounds. Every part runs once per round, so a machine that slows down affects all parts
//! equally. Each round starts with a different part, so that none is favored by its position.

use super::accounts::Account;
use super::figures::{Figure, Figures, Ratios};
use super::histogram::Histogram;
use super::journal::JournalWraps;
use super::round_stats::RoundStats;
use super::server::{ServerFigures, ServerUse};
use super::stalls::Stall;
use flumen_model::error::Result;
use std::time::Duration;

/// One repeatable measurement. A part starts and stops everything that it needs within a run, so that it uses
/// no resources while other parts run.
pub trait Part {
    /// A short name, unique in a run: `baseline`.
    fn name(&self) -> &str;
    /// A one-line description.
    fn about(&self) -> &str;
    /// Other processes whose resource use belongs to this part.
    fn pids(&self) -> Vec<u32> {
        Vec::new()
    }
    /// Measures for about `length`.
    fn run(&mut self, length: Duration) -> Result<Sample>;
}

/// A wrapper that changes how a part runs, and keeps its name.
pub struct RunAs<F> {
    part: Box<dyn Part>,
    way: F,
}

impl<F: FnMut(&mut dyn Part, Duration) -> Result<Sample>> RunAs<F> {
    /// `way` is called with the part and the length of a round.
    pub fn new(part: Box<dyn Part>, way: F) -> RunAs<F> {
        RunAs { part, way }
    }
}

impl<F: FnMut(&mut dyn Part, Duration) -> Result<Sample>> Part for RunAs<F> {
    fn name(&self) -> &str {
        self.part.name()
    }

    fn about(&self) -> &str {
        self.part.about()
    }

    fn pids(&self) -> Vec<u32> {
        self.part.pids()
    }

    fn run(&mut self, length: Duration) -> Result<Sample> {
        (self.way)(&mut *self.part, length)
    }
}

/// The measurements of one run of a part.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The latencies; empty for a plain stream of bytes.
    pub latencies: Histogram,
    /// Completed records (or operations).
    pub records: u64,
    /// Completed payload bytes.
    pub bytes: u64,
    /// The time that the completed requests took.
    pub elapsed: Duration,
    /// Completed records per time slice, if the part tracks them.
    pub timeline: Vec<u64>,
    /// The longest stalls with their causes, if the part tracks them.
    pub stalls: Vec<Stall>,
    /// The run's resource use.
    pub account: Account,
    /// The server's journal activity, if a server ran.
    pub journal: Option<JournalWraps>,
    /// The server's resource use; all zero if no server is monitored.
    pub server: ServerUse,
}

/// All rounds of one part.
#[derive(Clone, Debug)]
pub struct Series {
    /// The part's name.
    pub name: String,
    /// The part's description.
    pub about: String,
    /// One sample a round, in order.
    pub samples: Vec<Sample>,
}

impl Sample {
    /// Bytes that the disk wrote per payload byte, at least 1. It uses rates rather than counts, because the
    /// warm-up is written but not counted.
    pub fn write_amplification(&self) -> f64 {
        let payload = self.figures().bytes_per_s * self.account.wall_us as f64 / 1e6;
        (self.account.disk_write_bytes as f64 / payload.max(1.0)).max(1.0)
    }

    /// The results of this run alone.
    pub fn figures(&self) -> Figures {
        let seconds = self.elapsed.as_secs_f64().max(1e-9);
        Figures {
            p50_us: self.latencies.quantile_us(0.5),
            p99_us: self.latencies.quantile_us(0.99),
            p999_us: self.latencies.quantile_us(0.999),
            p9999_us: self.latencies.quantile_us(0.9999),
            max_us: self.latencies.max_us(),
            records_per_s: self.records as f64 / seconds,
            bytes_per_s: self.bytes as f64 / seconds,
            n: self.latencies.count(),
            server: self.server.figures(),
        }
        .rounded()
    }
}

impl Series {
    /// No rounds yet.
    pub fn empty(part: &dyn Part) -> Series {
        Series { name: part.name().to_owned(), about: part.about().to_owned(), samples: Vec::new() }
    }

    /// The results over all rounds. Each is the median of the rounds, except the maximum latency, because a
    /// median of maxima would hide the worst case.
    pub fn figures(&self) -> Figures {
        let rounds: Vec<Figures> = self.samples.iter().map(Sample::figures).collect();
        let middle = |values: Vec<f64>| RoundStats::of(values).map_or(0.0, |spread| spread.median);
        let median = |get: fn(&Figures) -> f64| middle(rounds.iter().map(get).collect());
        // Ignore rounds without latency samples.
        let timed =
            |get: fn(&Figures) -> f64| middle(rounds.iter().filter(|f| f.has_latency()).map(get).collect());
        Figures {
            p50_us: timed(|f| f.p50_us),
            p99_us: timed(|f| f.p99_us),
            p999_us: timed(|f| f.p999_us),
            p9999_us: timed(|f| f.p9999_us),
            max_us: rounds.iter().map(|f| f.max_us).fold(0.0, f64::max),
            records_per_s: median(|f| f.records_per_s),
            bytes_per_s: median(|f| f.bytes_per_s),
            n: rounds.iter().map(|f| f.n).sum(),
            server: ServerFigures::median(&rounds.iter().map(|f| f.server).collect::<Vec<_>>()),
        }
        .rounded()
    }

    /// The minimum, median and maximum of one metric over the rounds.
    pub fn round_stats(&self, figure: Figure) -> Option<RoundStats> {
        let values = self.samples.iter().map(|sample| sample.figures().get(figure));
        RoundStats::of(values.filter(|value| *value > 0.0 || !figure.is_cost()))
    }

    /// All latencies of all rounds.
    pub fn latencies(&self) -> Histogram {
        let mut all = Histogram::new();
        self.samples.iter().for_each(|sample| all.merge(&sample.latencies));
        all
    }

    /// The server's total journal activity, if a server ran.
    pub fn journal(&self) -> Option<JournalWraps> {
        let kept = self.samples.iter().filter_map(|sample| sample.journal);
        kept.fold(None, |all, one| {
            let mut sum = all.unwrap_or_default();
            sum += one;
            Some(sum)
        })
    }

    /// This part's metric divided by another part's, per round. Rounds in which the other part lacks it are
    /// skipped.
    pub fn ratios(&self, other: &Series, figure: Figure) -> Vec<f64> {
        self.ratios_to(figure, |round| other.samples.get(round).map_or(0.0, |s| s.figures().get(figure)))
    }

    /// This part's metric divided by `base(round)`, with rounds numbered from 0. It skips rounds whose base
    /// is not positive, and rounds in which a cost metric is missing, which would otherwise look perfect.
    pub fn ratios_to(&self, figure: Figure, base: impl Fn(usize) -> f64) -> Vec<f64> {
        let values = self.samples.iter().map(|sample| sample.figures().get(figure)).enumerate();
        let pairs = values.map(|(round, value)| (value, base(round)));
        let valid = pairs.filter(|(value, base)| *base > 0.0 && (*value > 0.0 || !figure.is_cost()));
        valid.map(|(value, base)| value / base).collect()
    }
}

impl Ratios {
    /// The ratios of a result to both baselines of the same rounds.
    pub fn of(result: &Series, baseline: &Series, backend_baseline: &Series) -> Ratios {
        let median = |base: &Series, figure| {
            RoundStats::of(result.ratios(base, figure)).map_or(0.0, |spread| spread.median)
        };
        Ratios {
            baseline_p50: median(baseline, Figure::P50),
            baseline_p99: median(baseline, Figure::P99),
            baseline_p999: median(baseline, Figure::P999),
            backend_baseline_p50: median(backend_baseline, Figure::P50),
            backend_baseline_p99: median(backend_baseline, Figure::P99),
        }
    }
}

/// Runs all parts `rounds` times, interleaved, each for `length`. `progress` is called before each part. The
/// first failure ends the run.
pub fn run_rounds(
    parts: &mut [Box<dyn Part>],
    rounds: usize,
    length: Duration,
    mut progress: impl FnMut(usize, &str),
) -> Result<Vec<Series>> {
    let mut all: Vec<Series> = parts.iter().map(|part| Series::empty(part.as_ref())).collect();
    for round in 0..rounds {
        for turn in 0..parts.len() {
            let at = (round + turn) % parts.len();
            progress(round, parts[at].name());
            let sample = parts[at].run(length)?;
            all[at].samples.push(sample);
        }
    }
    Ok(all)
}

#[cfg(test)]
#[path = "rounds_tests.rs"]
mod tests;
