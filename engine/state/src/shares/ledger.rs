//! What has become of a partition's records for one share group, as all replicas know it. Records that nobody has settled or
//! given back take no room: what is kept are runs of neighbours with the same fate.

use super::Settle;
use flumen_model::{Offset, UnixMillis};
use rangemap::RangeMap;

/// Why a record is given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A worker has rejected it.
    Rejected,
    /// It was delivered as often as its topic allows.
    UsedUp,
}

/// What has become of a record that was lent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It never comes again.
    Settled,
    /// It was given back.
    Waits {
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
        reason: Reason,
    },
}

/// See the head of this file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    pub(super) start: Offset,
    pub(super) acquired_to: Offset,
    pub(super) deletes_acknowledged: bool,
    /// From the start on.
    pub(super) runs: RangeMap<Offset, Fate>,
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
    pub(super) fn runs(&self) -> &RangeMap<Offset, Fate> {
        &self.runs
    }

    pub(super) fn settle(&mut self, settle: &Settle) {
        for (range, fate) in &settle.fates {
            let range = range.start.max(self.start)..range.end;
            if range.start < range.end {
                self.acquired_to = self.acquired_to.max(range.end);
                self.runs.insert(range, *fate);
            }
        }
        if settle.log_start > self.start {
            self.runs.insert(self.start..settle.log_start, Fate::Settled);
        }
        // Neighbours of one fate are one run.
        if let Some((first, Fate::Settled)) = self.runs.first_range_value()
            && first.start == self.start
        {
            let settled = first.clone();
            self.start = settled.end;
            self.runs.remove(settled);
        }
        self.acquired_to = self.acquired_to.max(settle.acquired_to).max(self.start);
    }
}
