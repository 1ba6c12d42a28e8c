//! The blocking transactional producer.

use crate::blocking::{Producer, Subscriber};
use crate::core::moment::Moment;
use crate::core::producer::ProducerEngine;
use crate::core::subscriber::ConsumedOffsets;
use crate::record::{NewRecord, RecordMetadata};
use crate::settings::Settings;
use crate::target::Target;
use crate::transaction::{CommitError, TransactionSettings};
use flumen_model::Error;

/// The blocking form of [`crate::TransactionalProducer`]. Created by
/// [`Client::transactional_producer`](crate::blocking::Client::transactional_producer).
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
}

impl TransactionalProducer {
    pub(crate) fn new(
        target: &Target,
        settings: Settings,
        transactions: TransactionSettings,
    ) -> Result<Self, Error> {
        let batch_bytes = transactions.producer.effective_batch_bytes();
        let engine = ProducerEngine::transactional(settings, transactions, Moment::default())?;
        let mut this =
            TransactionalProducer { producer: Producer::with_engine(target, engine, batch_bytes)? };
        this.outcome().map_err(CommitError::into_cause)?;
        Ok(this)
    }

    /// Begins a transaction.
    pub fn begin(&mut self) -> Result<(), Error> {
        self.producer.driver.engine().begin()
    }

    /// Buffers a record, and blocks only while the buffer is full. If the record fails later, so does the
    /// commit.
    pub fn send(&mut self, record: &NewRecord) -> Result<(), Error> {
        self.producer.driver.engine().check_open()?;
        self.discard_results();
        self.producer.send(record).map(drop)
    }

    /// Sends a record and waits for its offset. Consumers see it after the commit.
    pub fn send_record(&mut self, record: &NewRecord) -> Result<RecordMetadata, Error> {
        self.producer.send_record(record)
    }

    /// Sends the buffered records and commits them.
    pub fn commit(&mut self) -> Result<(), CommitError> {
        self.commit_offsets(Ok(ConsumedOffsets::default())).map(drop)
    }

    /// Like [`TransactionalProducer::commit`], together with the offsets of all records that `subscriber` has
    /// returned. If the transaction is aborted, the subscriber returns them again.
    pub fn commit_consumed(&mut self, subscriber: &mut Subscriber) -> Result<(), CommitError> {
        subscriber.keep_alive();
        let outcome = self.commit_offsets(subscriber.driver.engine().consumed_offsets());
        let now = subscriber.driver.now();
        subscriber.driver.engine().end_transaction(&outcome, now);
        outcome.map(drop)
    }

    /// Aborts the transaction, if there is one. After a `Timeout`, call it again.
    pub fn abort(&mut self) -> Result<(), Error> {
        let now = self.producer.driver.now();
        self.producer.driver.engine().abort(now)?;
        self.outcome().map(drop).map_err(CommitError::into_cause)
    }

    /// Like [`TransactionalProducer::abort`]; `subscriber` then returns its uncommitted records again.
    pub fn abort_consumed(&mut self, subscriber: &mut Subscriber) -> Result<(), Error> {
        self.abort()?;
        let now = subscriber.driver.now();
        subscriber.driver.engine().rewind(now);
        Ok(())
    }

    fn commit_offsets(
        &mut self,
        offsets: Result<ConsumedOffsets, Error>,
    ) -> Result<ConsumedOffsets, CommitError> {
        let now = self.producer.driver.now();
        self.producer.driver.engine().commit(offsets, now);
        self.outcome()
    }

    fn outcome(&mut self) -> Result<ConsumedOffsets, CommitError> {
        let outcome = self.producer.driver.run(None, |engine, _| engine.take_outcome());
        self.discard_results();
        outcome.expect("every request completes by its deadline")
    }

    /// The engine remembers the first error of a transaction.
    fn discard_results(&mut self) {
        self.producer.completed.clear();
        while self.producer.driver.engine().next_done().is_some() {}
    }
}
