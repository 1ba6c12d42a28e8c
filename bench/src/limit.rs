//! Performance targets, which compare a part's result with a threshold round by round. A target refers to
//! parts by name, and uses only the rounds of one run.

use crate::measure::figures::Figure;
use crate::measure::{Claim, RoundStats, Sense, Series};

/// The divisor of a result before it is compared with the threshold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Base {
    /// None: the threshold is absolute.
    One,
    /// The target's metric, measured for another part in the same round.
    Part(&'static str),
    /// The target's metric, measured for its own part on the other backend.
    OtherBackend,
    /// Like `Part`, divided by the write amplification of the judged part.
    PartByAmplification(&'static str),
}

/// A target for one metric of one part.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    /// The part that is judged.
    pub part: &'static str,
    /// The metric.
    pub figure: Figure,
    /// Whether the threshold is an upper or a lower bound.
    pub sense: Sense,
    /// The threshold.
    pub limit: f64,
    /// The divisors. The smallest one in each round applies.
    pub bases: Vec<Base>,
}

impl Limit {
    /// `part`'s metric must be at most `limit` times that of `base`.
    pub fn at_most(part: &'static str, figure: Figure, limit: f64, base: &'static str) -> Limit {
        Limit { part, figure, sense: Sense::AtMost, limit, bases: vec![Base::Part(base)] }
    }

    /// `part`'s metric must be at least `limit` times the smallest of `bases`.
    pub fn at_least(part: &'static str, figure: Figure, limit: f64, bases: Vec<Base>) -> Limit {
        Limit { part, figure, sense: Sense::AtLeast, limit, bases }
    }

    /// `part`'s metric must be at most `limit`.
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

    /// The value to compare in each round, on the named backend, or on the primary one if the name is empty.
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

    /// `batches records/s`, `ack p50 ÷ backend_baseline`,
    /// `large bytes/s ÷ min(loopback, write_1m ÷ amplification)`.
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
    /// The series that this divisor refers to: `Some(None)` if it needs none, and `None` if that series did
    /// not run.
    fn series<'a>(&self, all: &'a [Series], judged: &str, backend: &str) -> Option<Option<&'a Series>> {
        match self {
            Base::One => Some(None),
            // Some baselines are measured per backend, and others once.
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

/// A series' metric in one round, or 0 if it has none.
fn value_of(series: &Series, round: usize, figure: Figure) -> f64 {
    series.samples.get(round).map_or(0.0, |sample| sample.figures().get(figure))
}

/// The backend's name, if `series` measured `part` on a secondary backend.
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
