//! An application with a transactional Kafka producer. Some of its requests arrive twice, or after their
//! transaction.

use super::kafka_producer::{Fenced, KafkaProducer};
use super::{PARTITIONS, TransactionalTopic};
use crate::oracle::transactions::Fate;
use crate::rng::{self, Rng};
use crate::transport::Dialect;
use flumen_io::IoBackend;
use flumen_kafka::Api;
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::{EndTxnResponse, ProduceRequest, ProduceResponse};
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::{ProducerId, UnixMillis};
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Writer {
    topic: Rc<TransactionalTopic>,
    index: usize,
    producer: KafkaProducer,
    rng: Rng,
}

impl Writer {
    pub(super) fn new(topic: &Rc<TransactionalTopic>, index: usize) -> Writer {
        let producer = KafkaProducer::new(topic, index, [Dialect::Librdkafka, Dialect::Java][index % 2]);
        Writer {
            topic: topic.clone(),
            index,
            producer,
            rng: rng::stream(topic.context.plan.seed, 0xa010 + index as u64),
        }
    }

    pub(super) async fn run(mut self) {
        let topic = self.topic.clone();
        while !topic.context.is_over() {
            if self.producer.init(self.rng.coin()).await.is_err() {
                continue;
            }
            topic.note_initialized(self.index);
            // Under the first protocol, no broker can tell a late request from one of the next transaction.
            while !topic.context.is_over() && !self.producer.has_lost_request && self.transact().await.is_ok()
            {
                if self.rng.coin() {
                    topic.pause(self.rng.skewed(10, 1_000)).await;
                }
            }
        }
        topic.progress[self.index].is_settled.set(true);
    }

    async fn transact(&mut self) -> Result<(), Fenced> {
        let topic = self.topic.clone();
        let commits = self.rng.ratio(2, 3);
        let index = topic.begin_transaction(self.index);
        let mut partition = 0;
        topic.context.log_verbose(|| format!("writer {} begins transaction {index}", self.index));
        for _ in 0..self.rng.between(1, 4) {
            partition = self.rng.index(PARTITIONS as usize);
            self.producer.add_partition(partition).await?;
            let earlier = topic.history.borrow().0[index].records;
            let request = self.batch(index, partition, commits);
            if let Some(offset) = self.producer.produce(partition, &request).await? {
                topic.note_stored(index, earlier, partition as u32, offset);
            }
            if self.rng.one_in(15) {
                self.send_late::<ProduceResponse>(partition, Api::Produce, request);
            }
        }
        if self.rng.coin() {
            topic.history.borrow_mut().0[index].has_offset = true;
            self.producer.commit_offset(index).await?;
        }
        match self.rng.below(60) {
            0 => return Err(Fenced),
            1 => topic.pause(topic.plan.timeout_ms.min(2_000) + self.rng.below(300)).await,
            2..30 => topic.pause(self.rng.skewed(1, 200)).await,
            _ => {}
        }
        if commits {
            topic.set_fate(index, Fate::InDoubt);
        } else if self.rng.one_in(3) {
            partition = self.rng.index(PARTITIONS as usize);
            self.producer.add_partition(partition).await?;
            let request = self.batch(index, partition, false);
            self.send_late::<ProduceResponse>(partition, Api::Produce, request);
            self.producer.has_lost_request = true;
        }
        let request = self.producer.end_request(commits);
        self.producer.end(&request).await?;
        topic.count(&format!(
            "{} by {:?}",
            if commits { "commits" } else { "aborts" },
            self.producer.dialect
        ));
        if commits {
            topic.set_fate(index, Fate::Committed);
        }
        if self.producer.bumps_epochs() && self.rng.one_in(8) {
            self.send_late::<EndTxnResponse>(partition, Api::EndTxn, request);
        }
        Ok(())
    }

    fn batch(&mut self, index: usize, partition: usize, commits: bool) -> ProduceRequest {
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("it needs no codec");
        let KafkaProducer { id, epoch, sequences, .. } = &mut self.producer;
        builder.set_sequence(Sequence {
            producer_id: ProducerId(id.0),
            producer_epoch: *epoch,
            base_sequence: sequences[partition],
        });
        builder.set_transactional(true);
        for _ in 0..self.rng.between(1, 3) {
            let (key, value) = self.topic.next_record(index, commits, &mut self.rng);
            builder
                .append(UnixMillis(self.topic.context.backend.wall_ms()), Some(&key), Some(&value), &[])
                .expect("the records fit");
            sequences[partition] += 1;
        }
        self.producer.produce_request(partition, builder.finish())
    }

    /// Sends a request to a partition's leader after a while, as if a closed connection had held it up.
    fn send_late<A: Decodable + 'static>(
        &mut self,
        partition: usize,
        api: Api,
        request: impl Encodable + 'static,
    ) {
        let topic = self.topic.clone();
        let delay = Duration::from_micros(self.rng.skewed(10, 1_000_000));
        let mut client = topic.client(0).with_dialect(self.producer.dialect);
        client.connect_to(self.producer.clients[partition].node());
        drop(self.topic.context.backend.spawn(async move {
            topic.context.backend.sleep(delay).await;
            client.request::<A>(api, &request).await;
            topic.count("late requests");
        }));
    }
}
