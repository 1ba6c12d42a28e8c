//! Conditional appends. After one fails, its partition is halted: everything that was sent behind it fails
//! too, including what the application sends before it has seen the failure.

use super::ProducerEngine;
use crate::core::moment::Moment;
use crate::core::producer::values::{Append, RecordRef};
use flumen_model::batch::BATCH_HEADER_BYTES;
use flumen_model::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};

/// A halted partition, and the error for its records.
pub(super) type Halt = (String, PartitionNumber, Error);

impl ProducerEngine {
    /// Accepts records of one partition for a [conditional append](crate#conditional-appends) at `expected`.
    /// [`ProducerEngine::next_done`] returns one result under `tag`, unless this call fails. Call `step`
    /// afterwards.
    pub fn send_at(
        &mut self,
        records: &[RecordRef<'_>],
        expected: Offset,
        tag: u64,
        now: Moment,
    ) -> Result<()> {
        self.check_conditional(records, expected)?;
        self.accept(&Append::new(records, Some(expected), tag), now);
        Ok(())
    }

    /// Accepts records for a partition again after a conditional append has failed.
    pub fn resume(&mut self, topic: &str, partition: PartitionNumber) {
        self.halts.retain(|halt| (&*halt.0, halt.1) != (topic, partition));
    }

    pub(crate) fn check_conditional(&self, records: &[RecordRef<'_>], expected: Offset) -> Result<()> {
        let is_valid = |record: &RecordRef<'_>| {
            record.partition.is_some()
                && (record.topic, record.partition) == (records[0].topic, records[0].partition)
        };
        let need = if !self.settings.idempotence || self.transaction.is_some() {
            "a producer with idempotence and without transactions"
        } else if records.is_empty() || !records.iter().all(is_valid) {
            "at least one record, and the same explicit partition in all"
        } else if i64::try_from(expected.0).is_err() || records.iter().any(|record| record.timestamp.0 < 0) {
            "an offset and timestamps from 0 to 2^63 - 1"
        } else if BATCH_HEADER_BYTES + records.iter().map(RecordRef::bytes).sum::<usize>()
            > ORDINARY_BATCH_BYTES_MAX
        {
            let message = format!(
                "a conditional append must fit into one batch of {ORDINARY_BATCH_BYTES_MAX} bytes; split it"
            );
            return Err(Error::new(Code::BatchTooLarge, message));
        } else {
            return Ok(());
        };
        Err(Error::new(Code::InvalidRequest, format!("a conditional append needs {need}")))
    }

    /// Halts a partition, and fails its buffered records.
    #[cold]
    pub(super) fn halt(&mut self, topic: &str, partition: PartitionNumber, cause: &Error) {
        let error = self.halt_later_records(topic, partition, cause);
        let queue =
            self.queues.values_mut().find(|queue| (&*queue.topic, queue.partition) == (topic, partition));
        let Some(queue) = queue else { return };
        let topic = queue.topic.clone();
        let mut failed = Vec::new();
        queue.send_queue.refuse(&error, &mut failed);
        failed.into_iter().for_each(|one| self.finish(&topic, partition, one));
    }

    /// Halts a partition for the records that are not in its send queue yet, and returns their error.
    #[cold]
    pub(super) fn halt_later_records(
        &mut self,
        topic: &str,
        partition: PartitionNumber,
        cause: &Error,
    ) -> Error {
        if let Err(error) = check_not_halted(&self.halts, topic, Some(partition)) {
            return error;
        }
        let message = format!(
            "not sent, because an earlier conditional append failed; call resume to continue: {cause}"
        );
        let error = Error::new(cause.code, message);
        self.halts.push((topic.to_owned(), partition, error.clone()));
        // These must fail even if the partition is resumed before their turn.
        for waiting in &mut self.waiting {
            if (&*waiting.records[0].topic, waiting.records[0].partition) == (topic, Some(partition)) {
                waiting.failure = Some(error.clone());
            }
        }
        error
    }
}

pub(super) fn check_not_halted(
    halts: &[Halt],
    topic: &str,
    partition: Option<PartitionNumber>,
) -> Result<()> {
    let halt = halts.iter().find(|halt| (&*halt.0, Some(halt.1)) == (topic, partition));
    halt.map_or(Ok(()), |(.., error)| Err(error.clone()))
}
