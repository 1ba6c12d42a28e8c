//! The invariants of the job index. They follow from its own bookkeeping, whatever the log contains. Workers'
//! requests run through the index, so only builds with debug assertions check them.

use super::{JobIndex, Phase};

impl JobIndex {
    #[inline]
    pub(super) fn assert_invariants(&self) {
        self.active.assert_invariants();
        debug_assert!(self.indexed_to <= self.counted_to, "the count is never behind the index");
        debug_assert!(
            self.active().keys().next_back().is_none_or(|last| *last < self.indexed_to),
            "every active job is indexed"
        );
        debug_assert!(
            self.packed.last().is_none_or(|last| last < self.indexed_to),
            "every packed job is indexed"
        );
        debug_assert!(
            self.counted.first().is_none_or(|first| first >= self.indexed_to),
            "no job is both indexed and counted ahead"
        );
        debug_assert!(
            self.counted.last().is_none_or(|last| last < self.counted_to),
            "the next scan counts no job again"
        );
        debug_assert_eq!(
            self.counted.count(Phase::Blocked) + self.counted.count(Phase::Ready),
            0,
            "only scheduled jobs are counted ahead"
        );
    }
}
