//! The shipped client's transactional producer and subscriber.

use super::{KAFKA_WRITERS, PARTITIONS, TOPIC, TransactionalTopic, name_of, record_id};

use crate::oracle::Invariant;
use crate::oracle::transactions::Fate;
use crate::rng::{self, Rng};
use crate::transport::{Driver, moment};
use flumen_client::core::producer::{ProducerEngine, RecordRef};

use flumen_client::core::subscriber::{ConsumedOffsets, Read, SubscriberEngine};
use flumen_client::{CommitError, SubscriberSettings, TransactionSettings};
use flumen_io::IoBackend;
use flumen_model::{Code, PartitionNumber, UnixMillis};
use std::rc::Rc;
use std::time::Duration;

const WRITER: usize = KAFKA_WRITERS;

type Producer = Rc<Driver<ProducerEngine>>;

impl TransactionalTopic {
    pub(super) async fn write_natively(self: Rc<Self>) {
        let mut rng = rng::stream(self.context.plan.seed, 0xa030);
        while !self.context.is_over() {
            let mut settings = TransactionSettings::new(&name_of(WRITER));
            settings.timeout = Duration::from_millis(self.plan.timeout_ms);
            settings.producer.linger = Duration::from_millis(rng.below(2) * 50);
            let engine = ProducerEngine::transactional(
                self.context.client_settings(),
                settings,
                moment(&self.context.backend),
            );
            let producer = self.context.drive(engine.expect("the settings are valid"));
            let mut is_usable =
                self.outcome(&producer).await.inspect(|()| self.note_initialized(WRITER)).is_ok();
            while is_usable && !self.context.is_over() {
                is_usable = self.transact(&producer, &mut rng).await;
                self.pause(rng.skewed(1, 1_000)).await;
            }
            producer.stop();
            self.pause(50).await;
        }
        self.progress[WRITER].is_settled.set(true);
    }

    /// Returns false if the producer must be replaced.
    async fn transact(&self, producer: &Producer, rng: &mut Rng) -> bool {
        let index = self.begin_transaction(WRITER);
        let commits = rng.ratio(2, 3);
        producer.act(|engine, _| engine.begin()).expect("the last transaction has ended");
        for _ in 0..rng.between(1, 8) {
            let (key, value) = self.next_record(index, commits, rng);
            let partition = Some(PartitionNumber(rng.below(PARTITIONS.into()) as u32));
            let timestamp = UnixMillis(self.context.backend.wall_ms());
            let record = RecordRef {
                topic: TOPIC,
                partition,
                timestamp,
                key: Some(&key),
                value: Some(&value),
                headers: &[],
            };
            producer.act(|engine, now| engine.send(&record, 0, now));
            self.context.backend.sleep(Duration::from_micros(rng.skewed(1, 50_000))).await;
        }
        if commits {
            self.set_fate(index, Fate::InDoubt);
        }
        loop {
            match commits {
                true => producer.act(|engine, now| engine.commit(Ok(ConsumedOffsets::default()), now)),
                false => producer.act(|engine, now| engine.abort(now)).expect("the transaction is open"),
            }
            match self.outcome(producer).await {
                Ok(()) if commits => {
                    self.count("commits by the native client");
                    self.set_fate(index, Fate::Committed);
                }
                Ok(()) | Err(CommitError::Aborted(_)) => {
                    self.check("the native producer", self.history.borrow_mut().abort(index))
                }
                Err(CommitError::Unknown(_)) => continue,
                Err(CommitError::Fatal(error)) => {
                    if error.code != Code::ProducerFenced {
                        self.report(Invariant::NodeServes, &format!("the native producer fails: {error:?}"));
                    }
                    return false;
                }
            }
            return true;
        }
    }

    async fn outcome(&self, producer: &Producer) -> Result<(), CommitError> {
        loop {
            if let Some(outcome) = producer.act(|engine, _| engine.take_outcome()) {
                return outcome
                    .map(drop)
                    .inspect_err(|error| drop(self.progress[WRITER].refusal.replace(error.to_string())));
            }
            producer.wait_for_change(Duration::from_millis(100)).await;
        }
    }

    pub(super) async fn subscribe(self: Rc<Self>) {
        let subscriber = self.context.drive(
            SubscriberEngine::new(self.context.client_settings(), SubscriberSettings::default())
                .expect("the settings are valid"),
        );
        subscriber.act(|engine, _| engine.add_topic(TOPIC));
        while !self.context.is_over() {
            match subscriber.act(SubscriberEngine::next_read) {
                Some(Read::Record(record)) => self.note_consumed(
                    "the native subscriber",
                    record.partition.0,
                    record_id(record.value.as_deref()),
                ),
                Some(Read::Error(error)) => {
                    self.context.log(|| format!("the native subscriber gets {error:?}"))
                }
                None => subscriber.wait_for_change(Duration::from_millis(100)).await,
            }
        }
        subscriber.stop();
    }
}
