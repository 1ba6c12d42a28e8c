//! The rate limit of a connection's leader hints (KIP-951).
//!
//! librdkafka sends one Produce request for each partition, and walks the whole topic for each response that
//! names a new leader. On a wide topic its retries then add hints faster than it handles them, for up to a
//! minute. Without a hint it refreshes its metadata, which takes one such walk for all partitions. No I/O.

use flumen_io::Mono;
use std::cell::Cell;
use std::time::Duration;

/// In each window, a connection gets hints until the partitions of their topics add up to this number. That
/// is a hint for every partition of a topic of 200.
const PARTITIONS_PER_WINDOW: usize = 40_000;
/// It is longer than a client's retry backoff, so a refresh of the metadata falls into it.
const WINDOW: Duration = Duration::from_secs(2);

/// One connection's use of the limit.
#[derive(Debug, Default)]
pub(crate) struct HintLimit {
    window_start: Cell<Option<Mono>>,
    used: Cell<usize>,
}

impl HintLimit {
    /// Whether a response may have hints for a topic with this many partitions.
    pub(crate) fn admit(&self, partitions: usize, now: Mono) -> bool {
        if self.window_start.get().is_none_or(|start| now.since(start) >= WINDOW) {
            self.window_start.set(Some(now));
            self.used.set(0);
        }
        let is_admitted = self.used.get() < PARTITIONS_PER_WINDOW;
        self.used.set(self.used.get().saturating_add(partitions));
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_topic_gets_every_hint_and_a_wide_one_few() {
        let hints = |limit: &HintLimit, partitions, seconds: u64| {
            (0..partitions).filter(|_| limit.admit(partitions, Mono(seconds * 1_000_000_000))).count()
        };
        assert_eq!(hints(&HintLimit::default(), 200, 0), 200);
        let limit = HintLimit::default();
        assert_eq!([0, 1, 2].map(|seconds| hints(&limit, 3000, seconds)), [14, 0, 14]);
    }
}
