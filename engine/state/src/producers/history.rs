//! The committed history of one producer: its epoch and its last batches. Batches in flight are in the
//! table's queue instead.

use super::sequence::{BatchMetadata, BatchSequence, behind};
use flumen_model::node::limits::PRODUCER_BATCHES_KEPT;

/// The cap on `run`. Beyond it, wrap-around makes it ambiguous whether a sequence is behind or ahead.
const RUN_MAX: u32 = 1 << 30;

/// The epoch of a producer without committed batches.
const NO_EPOCH: i16 = -1;

/// One producer's committed epoch and batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProducerHistory {
    epoch: i16,
    kept: u8,
    /// The number of records with consecutive sequences committed in this epoch, up to the newest. It
    /// distinguishes an old duplicate from a batch that never arrived; only the former may be reported as a
    /// duplicate.
    run: u32,
    batches: [BatchMetadata; PRODUCER_BATCHES_KEPT],
}

impl ProducerHistory {
    /// An empty history.
    pub(super) const NONE: ProducerHistory = ProducerHistory {
        epoch: NO_EPOCH,
        kept: 0,
        run: 0,
        batches: [BatchMetadata {
            first_sequence: 0,
            last_offset_delta: 0,
            base_offset: flumen_model::Offset(0),
            timestamp: flumen_model::UnixMillis(0),
        }; PRODUCER_BATCHES_KEPT],
    };

    /// The history that a snapshot describes; `None` if no sequence of batches can produce it.
    pub(super) fn restored(epoch: i16, run: u32, batches: &[BatchMetadata]) -> Option<ProducerHistory> {
        let newest = batches.last()?;
        let whole = batches.len() <= PRODUCER_BATCHES_KEPT
            && epoch >= 0
            && run > newest.last_offset_delta.min(RUN_MAX - 1)
            && run <= RUN_MAX
            && batches.iter().all(|b| b.first_sequence >= 0 && b.last_offset_delta < i32::MAX as u32)
            && batches.iter().all(|b| b.base_offset.0.checked_add(u64::from(b.last_offset_delta)).is_some())
            && batches.is_sorted_by(|a, b| a.last_offset() < b.base_offset);
        let mut history = ProducerHistory { epoch, kept: batches.len() as u8, run, ..ProducerHistory::NONE };
        whole.then(|| {
            history.batches[..batches.len()].copy_from_slice(batches);
            history
        })
    }

    /// Whether anything is committed.
    pub(super) fn is_known(&self) -> bool {
        self.epoch != NO_EPOCH
    }

    /// The newest committed epoch; −1 if there is none.
    pub(super) fn epoch(&self) -> i16 {
        self.epoch
    }

    /// See the field.
    pub(super) fn run(&self) -> u32 {
        self.run
    }

    /// The retained batches of the newest epoch, oldest first.
    pub(super) fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..usize::from(self.kept)]
    }

    /// The newest retained batch.
    pub(super) fn newest(&self) -> Option<&BatchMetadata> {
        self.batches().last()
    }

    /// Records a committed batch without validation, which the leader has done. A leader that has
    /// forgotten the producer accepts an older epoch too.
    pub(super) fn remember(&mut self, epoch: i16, batch: BatchMetadata) {
        if epoch != self.epoch {
            *self = ProducerHistory { epoch, ..ProducerHistory::NONE };
        }
        let follows = self.newest().is_some_and(|newest| newest.next_sequence() == batch.first_sequence);
        let before = if follows { self.run } else { 0 };
        self.run = before.saturating_add(batch.last_offset_delta.saturating_add(1)).min(RUN_MAX);
        self.push(batch);
    }

    fn push(&mut self, batch: BatchMetadata) {
        let kept = usize::from(self.kept);
        if kept == PRODUCER_BATCHES_KEPT {
            self.batches.rotate_left(1);
            self.batches[kept - 1] = batch;
        } else {
            self.batches[kept] = batch;
            self.kept += 1;
        }
    }

    /// Whether all of `sequence` was committed before the oldest of the newest `window` batches, which makes
    /// it a duplicate of a batch that is no longer retained. False if in doubt.
    pub(super) fn was_before(&self, sequence: &BatchSequence, window: usize) -> bool {
        let Some(newest) = self.newest().filter(|_| self.epoch == sequence.epoch) else { return false };
        let next = newest.next_sequence();
        let back = behind(next, sequence.base_sequence);
        let oldest = self.batches().get(self.batches().len().saturating_sub(window)..).and_then(<[_]>::first);
        let remembered = oldest.map_or(0, |oldest| behind(next, oldest.first_sequence));
        back <= self.run && back.checked_sub(sequence.count).is_some_and(|end| end >= remembered)
    }
}
