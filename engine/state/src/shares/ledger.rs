//! What has become of a partition's records for one share group, as all replicas know it. Records that nobody has settled or
//! given back take no room: what is kept are runs of neighbours with the same fate.

use super::Acknowledge;
use flumen_model::{Offset, UnixMillis};
use rangemap::RangeMap;

/// Why a record is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterReason {
    /// A worker has rejected it.
    Rejected,
    /// It was delivered as often as its topic allows.
    DeliveryLimit,
}

/// What has become of a record that was lent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// It never comes again.
    Acknowledged,
    /// It was given back.
    Released {
        /// How often it was delivered.
        deliveries: u8,
        /// It is not lent again before.
        due: UnixMillis,
    },
    /// It is given up, and settled once its dead letter is durable.
    Dead {
        /// How often it was delivered.
        deliveries: u8,
        /// Why.
        reason: DeadLetterReason,
    },
}

/// See the head of this file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    pub(super) start: Offset,
    pub(super) acquired_to: Offset,
    pub(super) deletes_acknowledged: bool,
    /// From the start on.
    pub(super) runs: RangeMap<Offset, RecordState>,
}

impl Ledger {
    /// Everything from `start` on is to be lent. With `takes` the log start follows what is settled.
    pub fn new(start: Offset, deletes_acknowledged: bool) -> Ledger {
        Ledger { start, acquired_to: start, deletes_acknowledged, runs: RangeMap::new() }
    }

    /// All records below are settled.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// The end of what had ever been lent when something was last settled.
    pub fn acquired_to(&self) -> Offset {
        self.acquired_to
    }

    /// Whether the log start follows what is settled.
    pub fn deletes_acknowledged(&self) -> bool {
        self.deletes_acknowledged
    }

    /// What is known of single records, from the start on.
    pub(super) fn runs(&self) -> &RangeMap<Offset, RecordState> {
        &self.runs
    }

    pub(super) fn acknowledge(&mut self, acknowledge: &Acknowledge) {
        for (range, state) in &acknowledge.states {
            let range = range.start.max(self.start)..range.end;
            if range.start < range.end {
                self.acquired_to = self.acquired_to.max(range.end);
                self.runs.insert(range, *state);
            }
        }
        if acknowledge.log_start > self.start {
            self.runs.insert(self.start..acknowledge.log_start, RecordState::Acknowledged);
        }
        // Neighbours of one fate are one run.
        if let Some((first, RecordState::Acknowledged)) = self.runs.first_range_value()
            && first.start == self.start
        {
            let settled = first.clone();
            self.start = settled.end;
            self.runs.remove(settled);
        }
        self.acquired_to = self.acquired_to.max(acknowledge.acquired_to).max(self.start);
    }
}
