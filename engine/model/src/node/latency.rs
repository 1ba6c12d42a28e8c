//! The latency histogram of the metrics.

use std::time::Duration;

/// The number of latency buckets; the last one has no upper bound.
pub const BUCKETS: usize = 40;
/// The upper bound of the first bucket, in microseconds. The bounds go 32, 48, 64, 96, 128 and so on, to 16.8
/// s.
const FIRST_US: u64 = 32;

/// A latency histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatencyHistogram {
    /// The number of samples in each bucket.
    pub buckets: [u64; BUCKETS],
    /// The sum of all samples, in nanoseconds.
    pub sum_ns: u64,
}

impl Default for LatencyHistogram {
    fn default() -> LatencyHistogram {
        LatencyHistogram { buckets: [0; BUCKETS], sum_ns: 0 }
    }
}

impl LatencyHistogram {
    /// A bucket's upper bound in microseconds; `None` for the last bucket.
    pub fn bound_us(bucket: usize) -> Option<u64> {
        let octave = FIRST_US << (bucket / 2);
        (bucket + 1 < BUCKETS).then_some(octave + (bucket as u64 % 2) * octave / 2)
    }

    /// Adds another histogram.
    pub fn add(&mut self, other: &LatencyHistogram) {
        self.sum_ns = self.sum_ns.wrapping_add(other.sum_ns);
        self.buckets.iter_mut().zip(other.buckets).for_each(|(own, more)| *own += more);
    }

    /// The samples since an earlier state.
    pub fn since(&self, earlier: &LatencyHistogram) -> LatencyHistogram {
        LatencyHistogram {
            buckets: std::array::from_fn(|at| self.buckets[at].saturating_sub(earlier.buckets[at])),
            sum_ns: self.sum_ns.wrapping_sub(earlier.sum_ns),
        }
    }

    /// A quantile in microseconds, interpolated within its bucket; `None` without samples.
    pub fn quantile_us(&self, share: f64) -> Option<u64> {
        let mut rank = share * self.buckets.iter().sum::<u64>() as f64;
        for (bucket, count) in self.buckets.iter().enumerate().filter(|(_, count)| **count > 0) {
            if rank <= *count as f64 {
                let low = bucket.checked_sub(1).and_then(Self::bound_us).unwrap_or(0);
                let width = Self::bound_us(bucket).map_or(0, |high| high - low);
                return Some((low + (width as f64 * rank / *count as f64) as u64).min(self.sum_ns / 1000));
            }
            rank -= *count as f64;
        }
        None
    }

    /// Records a sample.
    #[inline]
    pub fn count(&mut self, time: Duration) {
        self.count_ns(time.as_nanos() as u64);
    }

    /// Records a sample in nanoseconds.
    #[inline]
    pub fn count_ns(&mut self, ns: u64) {
        // Upper bounds are inclusive.
        let us = ns.saturating_sub(1) / 1000;
        let bucket = match us < FIRST_US {
            true => 0,
            false => {
                let octave = us.ilog2();
                let upper_half = (us >> (octave - 1)) & 1;
                1 + 2 * (octave - FIRST_US.ilog2()) as usize + upper_half as usize
            }
        };
        self.buckets[bucket.min(BUCKETS - 1)] += 1;
        self.sum_ns = self.sum_ns.wrapping_add(ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_falls_into_the_first_bucket_whose_bound_is_not_below_it() {
        for ns in [0, 1, 31_999, 32_000, 32_001, 48_000, 48_001, 64_000, 300_000, 1_000_001, 16_777_216_001] {
            let mut times = LatencyHistogram::default();
            times.count(Duration::from_nanos(ns));
            let found = times.buckets.iter().position(|count| *count == 1);
            let fits = |bucket| LatencyHistogram::bound_us(bucket).is_none_or(|bound| ns <= bound * 1000);
            assert_eq!(found, (0..BUCKETS).find(|bucket| fits(*bucket)), "{ns} ns");
        }
    }
}
