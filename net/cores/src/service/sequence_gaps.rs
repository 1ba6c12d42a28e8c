//! Batches of idempotent producers that were refused for now. A partition takes the first batch of a producer that it does
//! not know whatever its sequence (Kafka's rule). Kafka's clients have several in flight from the first one on: were one
//! refused and the next one taken, the first could never come any more. So what lies behind a refused batch is refused
//! until that has come again, as if the producer were known. Pure; it never judges a batch by itself.

use flumen_engine::producers::BatchSequence;
use flumen_model::{Code, Error, Kind, ProducerId, RaftGroupId, Result};
use std::collections::BTreeMap;

/// Half of all sequences: whatever is farther ahead lies behind.
const AHEAD_MAX: i64 = 1 << 30;
const SEQUENCES: i64 = 1 << 31;

/// The batches of one shard that must come first, by epoch and sequence.
#[derive(Debug, Default)]
pub(super) struct SequenceGaps(BTreeMap<(RaftGroupId, ProducerId), (i16, i32)>);

impl SequenceGaps {
    /// Whether a batch may be proposed. `is_known` tells whether the partition knows its producer by now, and so judges it
    /// by itself: what was refused here may have been taken while another node led.
    ///
    /// # Errors
    /// [`Code::OutOfOrderSequence`] while one before it is missing: clients send both again.
    pub(super) fn check(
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
            "producer {} has sequence {first} missing, which was refused: send it again first",
            batch.producer
        );
        Err(Error::new(Code::OutOfOrderSequence, message))
    }

    /// Takes note of what came of a batch that [`Gaps::check`] let pass. Only the newest `gaps_max` are known.
    pub(super) fn record(
        &mut self,
        raft_group: RaftGroupId,
        batch: &BatchSequence,
        result: &Result<()>,
        gaps_max: usize,
    ) {
        let key = (raft_group, batch.producer);
        match result {
            // A new topic is known to its partition's core a moment later than to others: clients send again then too.
            Err(error) if !matches!(error.kind(), Kind::Invalid) || error.code == Code::UnknownTopic => {
                if self.0.len() >= gaps_max && !self.0.contains_key(&key) {
                    self.0.pop_first();
                }
                self.0.insert(key, (batch.epoch, batch.base_sequence));
            }
            // What can never succeed is its producer's to make good.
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
    fn what_lies_behind_a_refused_batch_waits_until_that_has_come_again() {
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
    fn what_another_leader_took_meanwhile_holds_up_nobody() {
        let gaps = refused(Code::NotLeader);
        assert_eq!(gaps.check(RAFT_GROUP, &batch(0, 6), || true), Ok(()));
    }

    #[test]
    fn a_topic_that_is_too_new_for_its_core_makes_a_gap_too() {
        let gaps = refused(Code::UnknownTopic);
        assert_eq!(
            gaps.check(RAFT_GROUP, &batch(0, 6), || false).unwrap_err().code,
            Code::OutOfOrderSequence
        );
    }

    #[test]
    fn a_batch_that_can_never_be_taken_holds_up_nobody() {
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
