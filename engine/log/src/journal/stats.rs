//! The journal writer's counters.

use flumen_model::node::latency::LatencyHistogram;
use flumen_model::node::limits::BLOCK_BYTES;
use std::time::Duration;

/// The number of buckets in the histogram of write sizes. Bucket n counts writes of up to 4 KiB · 2ⁿ, and the
/// last one counts all larger writes too.
pub const WRITE_SIZE_BUCKETS: usize = 12;

/// A write that takes longer than this counts as slow.
const SLOW: Duration = Duration::from_millis(5);

/// Counters of one journal since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Completed writes, including marks.
    pub writes: u64,
    /// Marks written.
    pub marks: u64,
    /// Appends made durable.
    pub appends: u64,
    /// Frames made durable, excluding the journal's internal ones.
    pub frames: u64,
    /// Bytes written, excluding file headers.
    pub bytes: u64,
    /// The part of `bytes` that was padding.
    pub padding: u64,
    /// Files started.
    pub files: u64,
    /// Writes by size; see [`WRITE_SIZE_BUCKETS`].
    pub sizes: [u64; WRITE_SIZE_BUCKETS],
    /// The total latency of the writes that took more than 5 ms, in microseconds.
    pub slow_us: u64,
    /// The latency of the writes.
    pub latency: LatencyHistogram,
}

/// The latencies of some writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteTimes {
    /// The number of writes.
    pub count: u32,
    /// The sum of the latencies.
    pub total: Duration,
    /// The longest latency.
    pub longest: Duration,
}

impl WriteTimes {
    /// Counts a write.
    pub fn add(&mut self, took: Duration) {
        *self = WriteTimes {
            count: self.count.saturating_add(1),
            total: self.total + took,
            longest: self.longest.max(took),
        };
    }
}

impl Stats {
    /// Counts a write of this many bytes.
    #[inline]
    pub(crate) fn count_write(&mut self, bytes: usize, padding: usize) {
        self.writes += 1;
        self.bytes += bytes as u64;
        self.padding += padding as u64;
        let blocks = bytes / BLOCK_BYTES;
        let bucket = blocks.next_power_of_two().trailing_zeros() as usize;
        self.sizes[bucket.min(WRITE_SIZE_BUCKETS - 1)] += 1;
    }

    /// Records the latency of a write.
    #[inline]
    pub(crate) fn count_time(&mut self, took: Duration) {
        self.latency.count(took);
        if took > SLOW {
            self.slow_us += took.as_micros() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_fall_into_buckets_of_doubling_blocks() {
        let mut stats = Stats::default();
        for (blocks, bucket) in
            [(1, 0), (2, 1), (3, 2), (4, 2), (5, 3), (256, 8), (1 << 20, WRITE_SIZE_BUCKETS - 1)]
        {
            let before = stats.sizes[bucket];
            stats.count_write(blocks * BLOCK_BYTES, 0);
            assert_eq!(stats.sizes[bucket], before + 1, "{blocks} blocks");
        }
    }
}
