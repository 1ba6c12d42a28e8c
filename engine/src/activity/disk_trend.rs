//! The forecast of when a disk is full, from the change of its free space in the last ten minutes.

use std::collections::VecDeque;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(600);
/// The distance between samples. The first is taken this long after the start, when the reserve files exist.
const STEP: Duration = Duration::from_secs(5);

/// Samples of a shard's uptime and its free bytes.
#[derive(Default)]
pub(crate) struct DiskTrend {
    samples: VecDeque<(Duration, u64)>,
    pub(crate) free: Option<u64>,
}

impl DiskTrend {
    pub(crate) fn record(&mut self, uptime: Duration, free: u64) {
        self.free = Some(free);
        if uptime >= self.samples.back().map_or(Duration::ZERO, |last| last.0) + STEP {
            self.samples.retain(|(time, _)| uptime - *time <= WINDOW);
            self.samples.push_back((uptime, free));
        }
    }

    /// The seconds until only `floor` bytes are free. It compares the lowest points of the window's halves,
    /// so that the ups and downs of retention are no trend.
    pub(crate) fn seconds_until(&self, floor: u64) -> Option<u64> {
        let half = self.samples.len().div_ceil(2);
        let [early, late] = [self.samples.range(..half), self.samples.range(half..)]
            .map(|part| part.map(|sample| sample.1).min());
        let used = early?.checked_sub(late?)?;
        let took = self.samples.back()?.0 - self.samples[half - 1].0;
        self.free?.saturating_sub(floor).saturating_mul(took.as_secs()).checked_div(used)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_is_extrapolated_but_retention_and_the_reserve_are_not() {
        let forecast = |seconds, free: fn(u64) -> u64| {
            let mut trend = DiskTrend::default();
            (0..=seconds).for_each(|second| trend.record(Duration::from_secs(second), free(second)));
            trend.seconds_until(1_000)
        };
        assert_eq!(forecast(20, |second| 10_000 - 2 * second), Some(4_480));
        assert_eq!(forecast(2_000, |second| 10_000 - second.saturating_sub(1_000)), Some(8_000));
        assert_eq!(forecast(2_000, |second| 10_000 - 20 * (second % 225)), None);
        assert_eq!(forecast(20, |second| if second < 2 { 10_000 } else { 5_000 }), None);
        assert_eq!(forecast(0, |_| 10_000), None);
    }
}
