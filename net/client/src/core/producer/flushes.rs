//! Flush tracking. A flush completes when all records accepted before it have their results, regardless of
//! later sends.

use std::collections::VecDeque;

#[derive(Debug)]
struct Flush {
    tag: u64,
    /// The number of records accepted before the flush. All must be in a batch first.
    accepted: u64,
    /// Once the accepted records are in batches, all batches with a lower id than this must complete.
    below: Option<u64>,
}

/// The pending flushes, and the batches that have not completed.
#[derive(Debug, Default)]
pub(crate) struct Flushes {
    waiting: Vec<Flush>,
    /// Sorted.
    open: VecDeque<u64>,
}

impl Flushes {
    pub(crate) fn begin(&mut self, tag: u64, accepted: u64) {
        self.waiting.push(Flush { tag, accepted, below: None });
    }

    pub(crate) fn batch_finished(&mut self, batch: u64) {
        if let Ok(index) = self.open.binary_search(&batch) {
            self.open.remove(index);
        }
    }

    pub(crate) fn batches_closed(&mut self, batches: std::ops::Range<u64>) {
        self.open.extend(batches);
    }

    /// Whether the open batches must be closed now, because all records of a flush are enqueued.
    pub(crate) fn must_close(&self, enqueued: u64) -> bool {
        self.waiting.iter().any(|flush| flush.below.is_none() && flush.accepted <= enqueued)
    }

    /// Records that all open batches were closed; batches from `next_batch` on are later ones.
    pub(crate) fn closed(&mut self, enqueued: u64, next_batch: u64) {
        let due = self.waiting.iter_mut().filter(|flush| flush.below.is_none() && flush.accepted <= enqueued);
        due.for_each(|flush| flush.below = Some(next_batch));
    }

    /// The tag of a completed flush.
    pub(crate) fn next_ended(&mut self) -> Option<u64> {
        let oldest = self.open.front().copied().unwrap_or(u64::MAX);
        let ended = self.waiting.iter().position(|flush| flush.below.is_some_and(|below| below <= oldest))?;
        Some(self.waiting.remove(ended).tag)
    }
}
