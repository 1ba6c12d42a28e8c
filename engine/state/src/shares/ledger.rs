//! The replicated record states of one share group in one partition. Records that were never acknowledged or
//! released take no space; the others are stored as runs of adjacent records with the same state.

use super::{Acknowledge, Holder, OffsetRanges};
use flumen_model::{Offset, UnixMillis};
use rangemap::RangeMap;
use std::ops::Range;

/// Why a record is sent to the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterReason {
    /// A worker rejected it.
    Rejected,
    /// It reached the delivery limit.
    DeliveryLimit,
}

/// The durable state of a record that was acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// It is never delivered again.
    Acknowledged,
    /// It was released for redelivery.
    Released {
        /// Its delivery count.
        deliveries: u8,
        /// The earliest time of its next delivery.
        due: UnixMillis,
    },
    /// A worker of an ordered queue holds it. It needs `Feature::QueueLocks`.
    Locked {
        /// Its delivery count.
        deliveries: u8,
        /// The worker.
        holder: Holder,
        /// The lock duration. Renewals are not replicated, so a new leader grants all of it again.
        lock_ms: u32,
    },
    /// It is no longer delivered, and counts as acknowledged once its dead-letter record is durable.
    Dead {
        /// Its delivery count.
        deliveries: u8,
        /// The reason.
        reason: DeadLetterReason,
    },
}

/// The replicated record states of one share group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    pub(super) start: Offset,
    pub(super) acquired_to: Offset,
    pub(super) deletes_acknowledged: bool,
    /// The acknowledged records after `start`.
    pub(super) acknowledged: OffsetRanges,
    /// The states of the records at or after `start`, other than acknowledged.
    pub(super) runs: RangeMap<Offset, RecordState>,
}

impl Ledger {
    /// Creates a ledger that delivers all records from `start` on. With `deletes_acknowledged`, the log start
    /// offset advances past acknowledged records.
    pub fn new(start: Offset, deletes_acknowledged: bool) -> Ledger {
        Ledger {
            start,
            acquired_to: start,
            deletes_acknowledged,
            acknowledged: OffsetRanges::default(),
            runs: RangeMap::new(),
        }
    }

    /// All records below this offset are acknowledged.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The end offset of all acquired records, as of the last committed acknowledgement.
    pub fn acquired_to(&self) -> Offset {
        self.acquired_to
    }

    /// Whether the log start offset advances past acknowledged records.
    pub fn deletes_acknowledged(&self) -> bool {
        self.deletes_acknowledged
    }

    /// The acknowledged records after the start.
    pub fn acknowledged(&self) -> &OffsetRanges {
        &self.acknowledged
    }

    /// The states of the records at or after the start, other than acknowledged.
    pub(super) fn runs(&self) -> &RangeMap<Offset, RecordState> {
        &self.runs
    }

    pub(super) fn set(&mut self, range: Range<Offset>, state: RecordState) {
        let range = range.start.max(self.start)..range.end;
        if range.is_empty() {
            return;
        }
        self.acquired_to = self.acquired_to.max(range.end);
        if state == RecordState::Acknowledged {
            self.runs.remove(range.clone());
            self.acknowledged.insert(range);
        } else {
            self.acknowledged.remove(range.clone());
            self.runs.insert(range, state);
        }
    }

    /// Acknowledges the records below an offset, and moves the start as far as possible.
    fn advance(&mut self, log_start: Offset) {
        self.set(self.start..log_start, RecordState::Acknowledged);
        if let Some(first) = self.acknowledged.first().filter(|first| first.start == self.start) {
            self.start = first.end;
            self.acknowledged.remove(first);
        }
    }

    /// Acknowledges what another ledger has acknowledged.
    pub(super) fn inherit(&mut self, other: &Ledger) {
        other.acknowledged.iter().for_each(|range| self.set(range, RecordState::Acknowledged));
        self.advance(other.start);
    }

    pub(super) fn acknowledge(&mut self, acknowledge: &Acknowledge) {
        acknowledge.states.iter().for_each(|(range, state)| self.set(range.clone(), *state));
        self.advance(acknowledge.log_start);
        self.acquired_to = self.acquired_to.max(acknowledge.acquired_to).max(self.start);
    }
}
