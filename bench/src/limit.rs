//! Limits: what a part's figure is held against, round by round. A limit knows parts by name; it must never look
//! at anything but the rounds of one run.

use crate::measure::figures::Figure;
use crate::measure::{Claim, RoundStats, Sense, Series};

/// What a figure is divided by before it is held against the limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Base {
    /// Nothing: the limit is absolute.
    One,
    /// The same figure of another part in the same round.
    Part(&'static str),
    /// The same figure of the same part on the host that is measured beside.
    OtherBackend,
    /// The same as of a part, divided by the bytes that the disk wrote for each payload byte of the judged part.
    PartByAmplification(&'static str),
}

/// A limit on one figure of one part.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    /// The part that is judged.
    pub part: &'static str,
    /// Which of its figures.
    pub figure: Figure,
    /// Which side is good.
    pub sense: Sense,
    /// The limit.
    pub limit: f64,
    /// What it is a multiple of: the least of these in each round.
    pub bases: Vec<Base>,
}

impl Limit {
    /// `part`'s figure may be at most `limit` times that of `base`.
    pub fn at_most(part: &'static str, figure: Figure, limit: f64, base: &'static str) -> Limit {
        Limit { part, figure, sense: Sense::AtMost, limit, bases: vec![Base::Part(base)] }
    }

    /// `part`'s figure must be at least `limit` times the least of `bases`.
    pub fn at_least(part: &'static str, figure: Figure, limit: f64, bases: Vec<Base>) -> Limit {
        Limit { part, figure, sense: Sense::AtLeast, limit, bases }
    }

    /// `part`'s figure itself may be at most `limit`.
    pub fn most(part: &'static str, figure: Figure, limit: f64) -> Limit {
        Limit { part, figure, sense: Sense::AtMost, limit, bases: vec![Base::One] }
    }

    /// Judges a run's rounds; `None` when one of the parts did not run.
    pub fn judge(&self, all: &[Series]) -> Option<Claim> {
        let part = find(all, self.part)?;
        let ratios = self.ratios(all, "")?;
        let mut claim = Claim::judge(self.name(), self.part, self.sense, self.limit, &ratios);
        let beside = all.iter().filter_map(|series| beside(series, self.part));
        claim.beside = beside
            .filter_map(|backend| {
                Some((backend.to_owned(), RoundStats::of(self.ratios(all, backend)?)?.median))
            })
            .collect();
        Some(claim.over(part.journal()))
    }

    /// What is held against the limit, round by round, on a host beside or on the one that is judged (no name).
    fn ratios(&self, all: &[Series], backend: &str) -> Option<Vec<f64>> {
        let part = find_on(all, self.part, backend)?;
        let bases =
            self.bases.iter().map(|base| base.series(all, self.part, backend)).collect::<Option<Vec<_>>>()?;
        let least = |round: usize| {
            let judged = &part.samples[round];
            let values = self.bases.iter().zip(&bases).map(|(base, series)| {
                let value = series.map_or(1.0, |series| value_of(series, round, self.figure));
                match base {
                    Base::PartByAmplification(_) => value / judged.write_amplification(),
                    _ => value,
                }
            });
            values.fold(f64::MAX, f64::min)
        };
        Some(part.ratios_to(self.figure, least)).filter(|ratios| !ratios.is_empty())
    }

    /// `batches records/s`, `ack p50 ÷ host_floor`, `large bytes/s ÷ min(loopback, write_1m ÷ amplification)`.
    fn name(&self) -> String {
        let (figure, unit) = self.figure.text();
        let bases: Vec<String> = self.bases.iter().filter_map(Base::text).collect();
        match bases.as_slice() {
            [] => format!("{} {figure}{unit}", self.part),
            [one] => format!("{} {figure} ÷ {one}", self.part),
            several => format!("{} {figure} ÷ min({})", self.part, several.join(", ")),
        }
    }
}

impl Base {
    /// The rounds that it means: none where it needs none, `None` where they are missing.
    fn series<'a>(&self, all: &'a [Series], judged: &str, backend: &str) -> Option<Option<&'a Series>> {
        match self {
            Base::One => Some(None),
            // Some floors are measured on each host, others once for all.
            Base::Part(name) | Base::PartByAmplification(name) => {
                find_on(all, name, backend).or_else(|| find(all, name)).map(Some)
            }
            Base::OtherBackend if backend.is_empty() => {
                all.iter().find(|series| beside(series, judged).is_some()).map(Some)
            }
            Base::OtherBackend => None,
        }
    }

    fn text(&self) -> Option<String> {
        match self {
            Base::One => None,
            Base::OtherBackend => Some("the host beside".to_owned()),
            Base::Part(name) => Some((*name).to_owned()),
            Base::PartByAmplification(name) => Some(format!("{name} ÷ amplification")),
        }
    }
}

/// A series' figure in a round; 0 when there is none.
fn value_of(series: &Series, round: usize, figure: Figure) -> f64 {
    series.samples.get(round).map_or(0.0, |sample| sample.figures().get(figure))
}

/// The host beside on which a series has measured this part.
fn beside<'a>(series: &'a Series, part: &str) -> Option<&'a str> {
    series.name.strip_prefix(part)?.strip_prefix('.')
}

fn find_on<'a>(all: &'a [Series], part: &str, backend: &str) -> Option<&'a Series> {
    match backend {
        "" => find(all, part),
        _ => all.iter().find(|series| beside(series, part) == Some(backend)),
    }
}

fn find<'a>(all: &'a [Series], name: &str) -> Option<&'a Series> {
    all.iter().find(|series| series.name == name)
}

#[cfg(test)]
#[path = "limit_tests.rs"]
mod tests;
