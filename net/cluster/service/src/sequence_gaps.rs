//! Sequence gaps of idempotent producers: batches that were rejected with a retriable error.
//!
//! A partition accepts the first batch of an unknown producer with any sequence number (Kafka's rule), and
//! Kafka clients have several batches in flight from the start. If one were rejected and the next accepted,
//! the first could never be appended. So later batches are rejected until the rejected one is retried, as if
//! the producer were known. No I/O; a batch is never rejected for any other reason.

use flumen_engine::producers::BatchSequence;
use flumen_model::{Code, Error, Kind, ProducerId, RaftGroupId, Result};
use std::collections::BTreeMap;

/// Half of the sequence space: a sequence that is further ahead has wrapped around and is older.
const AHEAD_MAX: i64 = 1 << 30;
const SEQUENCES: i64 = 1 << 31;

/// The epoch and sequence that must be appended first, by partition and producer, for one shard.
#[derive(Debug, Default)]
pub(crate) struct SequenceGaps(BTreeMap<(RaftGroupId, ProducerId), (i16, i32)>);

impl SequenceGaps {
    /// Checks whether a batch may be proposed. `is_known` says whether the partition knows the producer by
    /// now and so checks sequences itself: the batch that was rejected here may have been accepted while
    /// another node was the leader.
    ///
    /// # Errors
    /// [`Code::OutOfOrderSequence`] while an earlier batch is missing. Clients then resend both.
    pub(crate) fn check(
        &self,
        raft_group: RaftGroupId,
        batch: &BatchSequence,
        is_known: impl FnOnce() -> bool,
    ) -> Result<()> {
        let Some((epoch, first)) = self.0.get(&(raft_group, batch.producer)) else { return Ok(()) };
        let ahead = (i64::from(batch.base_sequence) - i64::from(*first)).rem_euclid(SEQUENCES);
        if *epoch != batch.epoch || ahead == 0 || ahead > AHEAD_MAX || is_known() {
            return Ok(());
        }
        let message = format!(
            "out-of-order sequence from producer {}: the batch with sequence {first} was rejected; \
             resend it first",
            batch.producer
        );
        Err(Error::new(Code::OutOfOrderSequence, message))
    }

    /// Records the result of a batch that passed [`SequenceGaps::check`]. At most `gaps_max` gaps are kept.
    pub(crate) fn record(
        &mut self,
        raft_group: RaftGroupId,
        batch: &BatchSequence,
        result: &Result<()>,
        gaps_max: usize,
    ) {
        let key = (raft_group, batch.producer);
        match result {
            // A partition's core learns of a new topic slightly later than other cores may, and clients retry
            // that error too.
            Err(error) if !matches!(error.kind(), Kind::Invalid) || error.code == Code::UnknownTopic => {
                if self.0.len() >= gaps_max && !self.0.contains_key(&key) {
                    self.0.pop_first();
                }
                self.0.insert(key, (batch.epoch, batch.base_sequence));
            }
            // After a permanent error, the producer has to repair its own sequence.
            _ => drop(self.0.remove(&key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAFT_GROUP: RaftGroupId = RaftGroupId(20);

    fn batch(epoch: i16, base_sequence: i32) -> BatchSequence {
        BatchSequence { producer: ProducerId(1), epoch, base_sequence, count: 2 }
    }

    fn refused(code: Code) -> SequenceGaps {
        let mut gaps = SequenceGaps::default();
        gaps.record(RAFT_GROUP, &batch(0, 4), &Err(Error::new(code, "")), 8);
        gaps
    }

    #[test]
    fn later_batches_are_rejected_until_the_rejected_one_is_retried() {
        let mut gaps = refused(Code::DiskFull);
        assert_eq!(
            gaps.check(RAFT_GROUP, &batch(0, 6), || false).unwrap_err().code,
            Code::OutOfOrderSequence
        );
        for other in [batch(0, 4), batch(0, 2), batch(1, 0)] {
            assert_eq!(gaps.check(RAFT_GROUP, &other, || false), Ok(()), "{other:?}");
        }
        assert_eq!(gaps.check(RaftGroupId(21), &batch(0, 6), || false), Ok(()), "another partition");
        gaps.record(RAFT_GROUP, &batch(0, 4), &Ok(()), 8);
        assert_eq!(gaps.check(RAFT_GROUP, &batch(0, 6), || false), Ok(()));
    }

    #[test]
    fn a_batch_accepted_by_another_leader_leaves_no_gap() {
        let gaps = refused(Code::NotLeader);
        assert_eq!(gaps.check(RAFT_GROUP, &batch(0, 6), || true), Ok(()));
    }

    #[test]
    fn an_unknown_topic_error_leaves_a_gap() {
        let gaps = refused(Code::UnknownTopic);
        assert_eq!(
            gaps.check(RAFT_GROUP, &batch(0, 6), || false).unwrap_err().code,
            Code::OutOfOrderSequence
        );
    }

    #[test]
    fn a_permanent_error_leaves_no_gap() {
        assert_eq!(refused(Code::BatchTooLarge).check(RAFT_GROUP, &batch(0, 6), || false), Ok(()));
    }

    #[test]
    fn gaps_are_bounded() {
        let mut gaps = SequenceGaps::default();
        for producer in 0..100 {
            let batch = BatchSequence { producer: ProducerId(producer), ..batch(0, 0) };
            gaps.record(RAFT_GROUP, &batch, &Err(Error::new(Code::Busy, "")), 8);
        }
        assert_eq!(gaps.0.len(), 8);
    }
}
