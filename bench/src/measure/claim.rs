//! The verdict on a performance target. It is based on the median of the rounds and reports their range. A
//! target never counts as met with fewer than [`ROUNDS_MIN`] rounds.

use super::journal::{JournalWraps, WRAPS_MIN};
use super::round_stats::RoundStats;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The minimum number of rounds for a verdict. With fewer, one bad round moves the median.
pub const ROUNDS_MIN: usize = 9;

/// Whether a threshold is an upper or a lower bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sense {
    /// The measured value may be at most the limit.
    AtMost,
    /// The measured value must be at least the limit.
    AtLeast,
}

/// The outcome for a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The median meets the target, over enough rounds.
    Holds,
    /// The median misses the target, over enough rounds.
    Missed,
    /// There were fewer than [`ROUNDS_MIN`] rounds, so the result is only indicative.
    TooFewRounds,
    /// The server's journal did not wrap often enough, so the load never ran against a full journal.
    EmptyJournal,
}

/// A target with its measured value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Claim {
    /// A description of the value, such as `ack p50 ÷ backend_baseline`.
    pub name: String,
    /// The part that is judged.
    pub part: String,
    /// Whether the threshold is an upper or a lower bound.
    pub sense: Sense,
    /// The threshold.
    pub limit: f64,
    /// What the rounds measured.
    pub measured: RoundStats,
    /// The medians of the same value on the other backends, by name.
    #[serde(default)]
    pub beside: BTreeMap<String, f64>,
    /// How many rounds.
    pub rounds: usize,
    /// The judgement.
    pub verdict: Verdict,
}

impl Claim {
    /// Judges one value per round.
    ///
    /// # Panics
    /// If `values` is empty.
    pub fn judge(name: impl Into<String>, part: &str, sense: Sense, limit: f64, values: &[f64]) -> Claim {
        let measured = RoundStats::of(values.iter().copied()).expect("a claim needs rounds");
        let within = match sense {
            Sense::AtMost => measured.median <= limit,
            Sense::AtLeast => measured.median >= limit,
        };
        let verdict = match within {
            _ if values.len() < ROUNDS_MIN => Verdict::TooFewRounds,
            true => Verdict::Holds,
            false => Verdict::Missed,
        };
        Claim {
            name: name.into(),
            part: part.to_owned(),
            sense,
            limit,
            measured,
            beside: BTreeMap::new(),
            rounds: values.len(),
            verdict,
        }
    }

    /// Whether the median lies within the limit, however few the rounds.
    pub fn within(&self) -> bool {
        match self.sense {
            Sense::AtMost => self.measured.median <= self.limit,
            Sense::AtLeast => self.measured.median >= self.limit,
        }
    }

    /// Withdraws a positive verdict if the journal did not wrap often enough. A missed target stays missed.
    #[must_use]
    pub fn over(mut self, journal: Option<JournalWraps>) -> Claim {
        let empty = journal.is_some_and(|journal| journal.wraps < WRAPS_MIN);
        if empty && self.verdict == Verdict::Holds {
            self.verdict = Verdict::EmptyJournal;
        }
        self
    }
}

impl Verdict {
    /// The verdict as text.
    pub fn text(self) -> &'static str {
        match self {
            Verdict::Holds => "holds",
            Verdict::Missed => "missed",
            Verdict::TooFewRounds => "too few rounds",
            Verdict::EmptyJournal => "empty journal",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_decides_regardless_of_one_outlier() {
        let mut values = [1.1; 9];
        values[4] = 7.0;
        let claim = Claim::judge("p50", "ack", Sense::AtMost, 1.2, &values);
        assert_eq!(claim.verdict, Verdict::Holds);
        assert_eq!(claim.measured.max, 7.0, "the spread still shows it");
        assert_eq!(Claim::judge("p50", "ack", Sense::AtLeast, 1.2, &values).verdict, Verdict::Missed);
        let mut lucky = [1.3; 9];
        lucky[4] = 0.1;
        assert_eq!(Claim::judge("p50", "ack", Sense::AtMost, 1.2, &lucky).verdict, Verdict::Missed);
    }

    #[test]
    fn eight_rounds_give_no_verdict() {
        let claim = Claim::judge("p50", "ack", Sense::AtMost, 1.2, &[1.0; 8]);
        assert_eq!(claim.verdict, Verdict::TooFewRounds);
        assert!(claim.within());
    }

    #[test]
    fn a_target_met_with_an_empty_journal_does_not_count() {
        let turned = |wraps| Some(JournalWraps { wraps, ..JournalWraps::default() });
        let holds = Claim::judge("p50", "ack", Sense::AtMost, 1.2, &[1.0; 9]);
        assert_eq!(holds.clone().over(turned(1.9)).verdict, Verdict::EmptyJournal);
        assert_eq!(holds.clone().over(turned(2.0)).verdict, Verdict::Holds);
        assert_eq!(holds.over(None).verdict, Verdict::Holds, "no server, no journal");
        let missed = Claim::judge("p50", "ack", Sense::AtMost, 1.2, &[2.0; 9]);
        assert_eq!(missed.over(turned(0.0)).verdict, Verdict::Missed);
    }
}
