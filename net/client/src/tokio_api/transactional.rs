//! The async transactional producer.

use crate::core::moment::Moment;
use crate::core::producer::ProducerEngine;
use crate::core::subscriber::ConsumedOffsets;
use crate::record::NewRecord;
use crate::settings::Settings;
use crate::target::Target;
use crate::tokio_api::shared::{Owner, Shared};
use crate::tokio_api::{Delivery, Producer, Subscriber};
use crate::transaction::{CommitError, TransactionSettings};
use flumen_model::Error;
use std::sync::Arc;

/// Writes records to any partitions, all or none of them. Created by
/// [`Client::transactional_producer`](crate::Client::transactional_producer).
///
/// Commit or abort before dropping it: an open transaction holds back consumers until its timeout. If the
/// future of a commit or an abort is dropped, call it again.
///
/// ```no_run
/// # use flumen_client::{Client, CommitError, GroupSettings, NewRecord, TransactionSettings};
/// # async fn run(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// // The producer comes first, so that its predecessor cannot commit after the subscriber has fetched
/// // its offsets.
/// let mut producer = client.transactional_producer(TransactionSettings::new("billing-1")).await?;
/// let settings = GroupSettings { auto_commit: false, ..Default::default() };
/// let mut orders = client.consumer_group("billing", &["orders"], settings)?;
/// loop {
///     let order = orders.next().await?;
///     producer.begin()?;
///     producer.send(NewRecord::to("invoices").value(order.value.unwrap_or_default())).await?;
///     match producer.commit_consumed(&mut orders).await {
///         Err(CommitError::Aborted(cause)) => eprintln!("repeating the transaction: {cause}"),
///         other => other?,
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct TransactionalProducer {
    producer: Producer,
}

impl TransactionalProducer {
    pub(crate) async fn new(
        target: &Target,
        settings: Settings,
        transactions: TransactionSettings,
    ) -> Result<Self, Error> {
        let shared =
            Shared::start(target, ProducerEngine::transactional(settings, transactions, Moment::default())?)?;
        let this = TransactionalProducer { producer: Producer { owner: Arc::new(Owner(shared)) } };
        this.outcome().await.map_err(CommitError::into_cause)?;
        Ok(this)
    }

    fn shared(&self) -> &Arc<Shared<ProducerEngine>> {
        &self.producer.owner.0
    }

    /// Begins a transaction.
    pub fn begin(&mut self) -> Result<(), Error> {
        self.shared().lock().engine.begin()
    }

    /// Buffers a record, and waits only while the buffer is full. If the record fails later, so does the
    /// commit.
    pub async fn send(&self, record: NewRecord) -> Result<(), Error> {
        self.producer.ready().await?;
        self.shared().lock().engine.check_open()?;
        drop(self.producer.send(record));
        Ok(())
    }

    /// Sends a record; the future resolves to its offset. Consumers see it after the commit.
    pub fn send_record(&self, record: NewRecord) -> Delivery {
        self.producer.send(record)
    }

    /// Sends the buffered records and commits them.
    pub async fn commit(&mut self) -> Result<(), CommitError> {
        self.shared().update(|engine, _, now| engine.commit(Ok(ConsumedOffsets::default()), now));
        self.outcome().await.map(drop)
    }

    /// Like [`TransactionalProducer::commit`], together with the offsets of all records that `subscriber` has
    /// returned. If the transaction is aborted, the subscriber returns them again.
    pub async fn commit_consumed(&mut self, subscriber: &mut Subscriber) -> Result<(), CommitError> {
        let offsets = subscriber.owner.0.lock().engine.consumed_offsets();
        self.shared().update(|engine, _, now| engine.commit(offsets, now));
        let outcome = self.outcome().await;
        subscriber.owner.0.update(|engine, _, now| engine.end_transaction(&outcome, now));
        outcome.map(drop)
    }

    /// Aborts the transaction, if there is one. After a `Timeout`, call it again.
    pub async fn abort(&mut self) -> Result<(), Error> {
        self.shared().update(|engine, _, now| engine.abort(now))?;
        self.outcome().await.map(drop).map_err(CommitError::into_cause)
    }

    /// Like [`TransactionalProducer::abort`]; `subscriber` then returns its uncommitted records again.
    pub async fn abort_consumed(&mut self, subscriber: &mut Subscriber) -> Result<(), Error> {
        self.abort().await?;
        subscriber.owner.0.update(|engine, _, now| engine.rewind(now));
        Ok(())
    }

    async fn outcome(&self) -> Result<ConsumedOffsets, CommitError> {
        loop {
            let changed = self.shared().changed.notified();
            if let Some(outcome) = self.shared().lock().engine.take_outcome() {
                return outcome;
            }
            changed.await;
        }
    }
}
