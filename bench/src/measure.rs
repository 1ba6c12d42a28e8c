//! Measurement and evaluation: histograms, results, interleaved rounds, verdicts and resource accounting.
//! Only [`accounts`] does I/O, to read kernel counters. A [`Part`] is one measurement of any workload.

pub mod accounts;
pub mod claim;
pub mod figures;
pub mod histogram;
pub mod journal;
pub mod round_stats;
pub mod rounds;
pub mod server;
pub mod stalls;

pub use accounts::{Account, Watch};
pub use claim::{Claim, Sense, Verdict};
pub use figures::{Figures, Ratios};
pub use histogram::{Histogram, Point};
pub use journal::{JournalWraps, ServerCounters};
pub use round_stats::RoundStats;
pub use rounds::{Part, RunAs, Sample, Series, run_rounds};
pub use server::{ServerFigures, ServerUse};
pub use stalls::{Event, Stall, Stalls};
