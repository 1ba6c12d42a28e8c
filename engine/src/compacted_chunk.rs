//! A chunk of a compacted partition on its way to another replica or to a backup, and the rule by which the
//! receiver admits it. It does no I/O.
//!
//! A deleted key would return if a receiver kept its old value beside a chunk that lacks its tombstone. So
//! every segment must be cleaned at least up to the tombstone horizon, and a chunk raises that horizon.

use crate::Records;
use crate::compaction::CompactionOrder;
use flumen_log::{RaftGroupState, SourceOffsets};
use flumen_model::batch::Batches;
use flumen_model::{Code, Error, Offset, Result};

/// A chunk of records, and what compaction may have removed from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactedChunk {
    /// The records.
    pub records: Records,
    /// The cleaned offset of the records: the newest record of each key here is in this chunk, or at or after
    /// this offset.
    pub cleaned: Offset,
    /// The source's tombstone horizon, below which the chunk may lack tombstones.
    pub horizon: Offset,
    /// The source's compaction order: the chunk may lack what a record below this offset supersedes.
    pub up_to: Offset,
    /// The size of the whole partition at the source.
    pub stored_bytes: u64,
}

/// The offsets of a replacement that has no chunk yet.
pub(crate) const NOTHING_STAGED: SourceOffsets =
    SourceOffsets { cleaned: Offset(u64::MAX), horizon: Offset(0) };

/// The receiver's side of the rule, for one segment replacement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receiver {
    /// No chunk may be cleaned less than this, which is at least the receiver's tombstone horizon.
    pub(crate) cleaned_min: Offset,
    /// The lowest cleaned offset of the segments before the replacement, if there are any.
    pub(crate) older_cleaned: Option<Offset>,
    /// The lowest cleaned offset of the chunks so far, and the horizon that they require.
    pub(crate) staged: SourceOffsets,
}

/// The receiver's decision about a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The chunk may be appended, and the replacement then has these offsets.
    Accepted(SourceOffsets),
    /// It may hold values whose tombstones the receiver lacks. The source must clean first.
    StaleChunk,
    /// It may lack the tombstones of values that the receiver holds. The receiver must first replace all
    /// earlier records that are not cleaned up to this offset.
    StaleReceiver(Offset),
}

impl Receiver {
    /// Decides about a chunk that starts at `from`.
    pub(crate) fn admit(&self, from: Offset, chunk: &CompactedChunk) -> Admission {
        let required = if chunk.horizon > from { chunk.horizon.min(chunk.records.end) } else { Offset(0) };
        let horizon = self.staged.horizon.max(required);
        let cleaned = match chunk.bytes() {
            0 => NOTHING_STAGED.cleaned,
            _ => chunk.cleaned.max(from),
        };
        if cleaned < self.cleaned_min.max(horizon) {
            return Admission::StaleChunk;
        }
        if self.staged.cleaned < horizon || self.older_cleaned.is_some_and(|older| older < horizon) {
            return Admission::StaleReceiver(horizon);
        }
        Admission::Accepted(SourceOffsets { cleaned: self.staged.cleaned.min(cleaned), horizon })
    }
}

impl CompactedChunk {
    /// The size of its batches.
    pub(crate) fn bytes(&self) -> usize {
        self.records.runs.iter().map(|run| run.len()).sum()
    }

    /// Whether a receiver that has applied `order` has reached every record that supersedes one of this
    /// chunk's range. Otherwise it could end with neither of the two.
    pub(crate) fn is_covered_by(&self, order: Option<CompactionOrder>) -> bool {
        let order = order.unwrap_or_default();
        self.up_to <= order.up_to && self.horizon <= order.horizon
    }

    /// Checks that the chunk is a non-empty prefix of the requested range.
    pub(crate) fn check_range(&self, (from, to): (Offset, Offset)) -> Result<()> {
        let Records { runs, end } = &self.records;
        let mut ends = runs.iter().flat_map(|run| Batches::new(run)).map(|batch| batch.next_offset());
        match from < *end && *end <= to && ends.all(|next| from < next && next <= *end) {
            true => Ok(()),
            false => {
                Err(Error::new(Code::Corrupt, "the source sent records outside the requested offset range"))
            }
        }
    }
}

/// The compaction order in a partition's snapshot.
pub(crate) fn order_of(snapshot: &RaftGroupState) -> Result<Option<CompactionOrder>> {
    Ok(flumen_state::partition_snapshot::split(&snapshot.machine)?.orders.map(|orders| orders.latest()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use flumen_model::UnixMillis;

    fn chunk(end: u64, cleaned: u64, horizon: u64) -> CompactedChunk {
        CompactedChunk {
            records: Records { runs: vec![Bytes::from_static(b"batch")], end: Offset(end) },
            cleaned: Offset(cleaned),
            horizon: Offset(horizon),
            up_to: Offset(cleaned),
            stored_bytes: 0,
        }
    }

    fn gap(end: u64, horizon: u64) -> CompactedChunk {
        CompactedChunk { records: Records { runs: Vec::new(), end: Offset(end) }, ..chunk(end, 0, horizon) }
    }

    fn offsets(cleaned: u64, horizon: u64) -> SourceOffsets {
        SourceOffsets { cleaned: Offset(cleaned), horizon: Offset(horizon) }
    }

    fn receiver(horizon: u64, older_cleaned: Option<u64>) -> Receiver {
        Receiver {
            cleaned_min: Offset(horizon),
            older_cleaned: older_cleaned.map(Offset),
            staged: NOTHING_STAGED,
        }
    }

    #[test]
    fn older_segments_are_replaced_only_if_the_chunk_may_lack_their_tombstones() {
        let admit = |older, chunk| receiver(0, older).admit(Offset(100), &chunk);
        assert_eq!(admit(Some(0), chunk(200, 300, 100)), Admission::Accepted(offsets(300, 0)));
        assert_eq!(admit(Some(100), chunk(200, 300, 101)), Admission::StaleReceiver(Offset(101)));
        assert_eq!(admit(Some(199), chunk(200, 300, 250)), Admission::StaleReceiver(Offset(200)));
        assert_eq!(admit(Some(200), chunk(200, 300, 250)), Admission::Accepted(offsets(300, 200)));
        assert_eq!(admit(None, chunk(200, 300, 250)), Admission::Accepted(offsets(300, 200)));
        assert_eq!(admit(Some(100), gap(200, 250)), Admission::StaleReceiver(Offset(200)));
    }

    #[test]
    fn a_chunk_that_is_not_cleaned_up_to_the_own_horizon_is_refused() {
        let admit = |from, chunk| receiver(150, None).admit(Offset(from), &chunk);
        assert_eq!(admit(100, chunk(200, 149, 0)), Admission::StaleChunk);
        assert_eq!(admit(100, chunk(200, 150, 0)), Admission::Accepted(offsets(150, 0)));
        assert_eq!(admit(150, chunk(200, 0, 0)), Admission::Accepted(offsets(150, 0)));
        assert_eq!(admit(100, gap(200, 0)), Admission::Accepted(NOTHING_STAGED));
    }

    #[test]
    fn a_source_that_cleans_between_two_chunks_makes_the_first_one_stale() {
        let receiver = Receiver { staged: offsets(120, 0), ..receiver(0, None) };
        assert_eq!(
            receiver.admit(Offset(100), &chunk(200, 300, 120)),
            Admission::Accepted(offsets(120, 120))
        );
        assert_eq!(receiver.admit(Offset(100), &chunk(200, 300, 121)), Admission::StaleReceiver(Offset(121)));
    }

    #[test]
    fn a_chunk_waits_for_the_order_that_its_source_has_applied() {
        let order = |up_to, horizon| {
            Some(CompactionOrder { up_to: Offset(up_to), horizon: Offset(horizon), time: UnixMillis(0) })
        };
        let covered = [None, order(299, 50), order(300, 49), order(300, 50)];
        assert_eq!(
            covered.map(|order| chunk(200, 300, 50).is_covered_by(order)),
            [false, false, false, true]
        );
    }

    #[test]
    fn a_chunk_must_advance_within_the_requested_range() {
        let is_valid = |end| gap(end, 0).check_range((Offset(10), Offset(20))).is_ok();
        assert_eq!([10, 11, 20, 21].map(is_valid), [false, true, true, false]);
    }
}
