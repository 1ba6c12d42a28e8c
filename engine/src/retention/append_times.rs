//! When the records of a partition were appended, as far as the retention grace period needs it. The log
//! stores only the producers' timestamps, so each replica samples its high watermark. After a restart, all
//! records count as just appended.

use flumen_model::{Mono, Offset};
use std::collections::VecDeque;
use std::time::Duration;

/// Samples per grace period; more frequent ones are merged.
const SAMPLES_MAX: u32 = 64;

/// Samples of the high watermark, oldest first.
#[derive(Default)]
pub(crate) struct AppendTimes(VecDeque<(Mono, Offset)>);

impl AppendTimes {
    /// Notes that all records below `end` were appended by `now`. `window` is the longest age that will be
    /// asked for.
    pub(crate) fn record(&mut self, now: Mono, end: Offset, window: Duration) {
        let samples = &mut self.0;
        match samples.back() {
            Some(&(_, last)) if last == end => {}
            // The log was replaced.
            Some(&(_, last)) if last > end => *samples = VecDeque::from([(now, end)]),
            _ => {
                let previous = samples.len().checked_sub(2).map(|at| samples[at].0);
                if previous.is_some_and(|previous| now.since(previous) < window / SAMPLES_MAX) {
                    samples.pop_back();
                }
                samples.push_back((now, end));
            }
        }
        while samples.get(1).is_some_and(|&(at, _)| now.since(at) >= window) {
            samples.pop_front();
        }
    }

    /// The offset below which all records were appended at least `age` ago.
    pub(crate) fn older_than(&self, now: Mono, age: Duration) -> Offset {
        self.0.iter().rev().find(|&&(at, _)| now.since(at) >= age).map_or(Offset(0), |&(_, end)| end)
    }
}
