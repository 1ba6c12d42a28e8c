//! The invariants of a replica's applied state. Only builds with debug assertions check them, so that no
//! directory of an earlier release can stop a released node.

use super::Partition;
use flumen_io::IoBackend;

impl<B: IoBackend> Partition<B> {
    /// Called after entries were applied or the role has changed.
    pub(super) fn assert_invariants(&self) {
        if !cfg!(debug_assertions) || self.corruption().is_some() {
            return;
        }

        let start = self.log_start();
        let stable = self.last_stable_offset();
        let end = self.high_watermark();
        let check = |holds: bool, invariant: &str| {
            assert!(
                holds,
                "{}: {invariant}; log start {start}, last stable offset {stable}, high watermark {end}",
                self.name()
            );
        };

        check(start <= stable && stable <= end, "the last stable offset is within the log");
        check(!self.is_serving() || self.next_offset.get() >= end, "a leader assigns no offset twice");
        if let Some(order) = self.compaction_order() {
            check(order.horizon <= order.up_to, "tombstones expire only in the compacted range");
            check(order.up_to <= stable, "compaction stops at the last stable offset");
        }

        let state = self.log.state();
        check(state.epochs.is_sorted(), "leader epochs never decrease");
        check(
            state.holes.iter().all(|&(from, to)| from < to && start < to && to <= end),
            "a replica backfills only records of its log",
        );
    }
}
