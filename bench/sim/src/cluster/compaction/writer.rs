//! The only writer of the compacted topic. It updates and deletes keys through two idempotent producers, one
//! batch at a time, and changes the topic's policy and log start offset in between.

use super::scenarios::Policy;
use super::{CompactedTopic, TOPIC};
use crate::cluster::partition_client::PartitionClient;
use crate::oracle::Invariant;
use crate::oracle::compaction::Record;
use crate::payload::{self, RecordId};
use crate::rng::{self, Rng};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse,
};
use flumen_kafka::{Api, codes};
use flumen_model::batch::{BatchBuilder, BatchView, Compression, Sequence};
use flumen_model::{Code, ProducerId, UnixMillis};
use std::rc::Rc;
use std::time::Duration;

const RECORDS_MAX: u64 = 16;
/// Large enough to bypass the journal, and to span chunks of a segment.
const LARGE_BYTES: u64 = 70_000;
/// The number of batches before compaction is enabled, where it is not from the start.
const UNCOMPACTED_BATCHES: u64 = 30;

pub(super) struct Writer {
    topic: Rc<CompactedTopic>,
    client: PartitionClient,
    rng: Rng,
    /// The next sequence of each producer. The second writes so rarely that compaction removes all its
    /// batches.
    producers: [Option<Sequence>; 2],
    /// The keys in use. A key that leaves this list is never written again.
    keys: Vec<u64>,
    next_key: u64,
    may_omit_keys: bool,
}

impl Writer {
    pub(super) fn new(topic: &Rc<CompactedTopic>) -> Writer {
        Writer {
            topic: topic.clone(),
            client: topic.client("writer"),
            rng: rng::stream(topic.context.plan.seed, 0x9000),
            producers: [None; 2],
            keys: (0..topic.plan.keys).collect(),
            next_key: topic.plan.keys,
            may_omit_keys: topic.plan.policy == Policy::EnabledLater,
        }
    }

    pub(super) async fn run(mut self) {
        let context = self.topic.context.clone();
        let mut batches = 0;
        while !context.is_over() {
            self.write().await;
            batches += 1;
            self.administer(batches).await;
            // Some passes find the partition idle, so that they reach its last record.
            let wait =
                if self.rng.one_in(60) { self.rng.between(300, 1_200) } else { self.rng.skewed(5, 160) };
            context.backend.sleep(Duration::from_millis(wait)).await;
        }
        self.topic.progress.is_settled.set(true);
    }

    async fn administer(&mut self, batches: u64) {
        let topic = self.topic.clone();
        match topic.plan.policy {
            Policy::EnabledLater if batches.is_multiple_of(UNCOMPACTED_BATCHES) => {
                self.may_omit_keys = false;
                topic.alter(&mut self.client, "cleanup.policy", "compact").await;
            }
            Policy::Alternating if self.rng.one_in(20) => {
                let policy = if self.rng.one_in(3) { "delete" } else { "compact" };
                topic.alter(&mut self.client, "cleanup.policy", policy).await;
            }
            Policy::CompactAndDelete if self.rng.one_in(25) => {
                let start = topic.history.borrow().trim_requested;
                topic.trim(&mut self.client, start + self.rng.below((topic.acked.get() - start) / 3)).await;
            }
            _ => {}
        }
    }

    /// Writes one batch, and retries until it is acked or an invariant is violated.
    pub(super) async fn write(&mut self) {
        let producer = usize::from(self.rng.one_in(50));
        let Some(sequence) = self.sequence(producer).await else { return };
        let (batch, base_offset) = self.build(sequence);
        let topic = self.topic.clone();
        let end = topic.history.borrow().end();
        let base_sequence = sequence.base_sequence + (end - base_offset) as i32;
        self.producers[producer] = Some(Sequence { base_sequence, ..sequence });
        let data = PartitionProduceData::default().with_records(Some(batch));
        let data = TopicProduceData::default().with_name(self.client.topic()).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![data]);
        while !topic.context.observed.has_violation() {
            let response: Option<ProduceResponse> = self.client.request(Api::Produce, &request).await;
            let result =
                response.and_then(|mut response| response.responses.pop()?.partition_responses.pop());
            match result.as_ref().map(|result| (result.error_code, result.base_offset)) {
                Some((codes::NONE, offset)) if offset as u64 == base_offset => return self.acked(end),
                Some((codes::NONE, offset)) => {
                    let what = format!("the batch that follows offset {base_offset} is acked at {offset}");
                    topic.report(Invariant::OffsetsAreStable, &what);
                }
                Some((code, _)) if code == Code::OutOfOrderSequence.kafka() => {
                    topic.report(Invariant::NoDuplicates, &format!("the producer state is lost: {result:?}"));
                }
                _ => {
                    topic.progress.refusal.replace(format!("{TOPIC}: {result:?}"));
                    self.client.find_leader().await;
                }
            }
        }
    }

    fn acked(&self, end: u64) {
        let topic = &self.topic;
        let node = self.client.node();
        if topic.leader.replace(node) != node {
            topic.context.log(|| format!("node {} acks {TOPIC} up to {end}", node + 1));
        }
        topic.count("records acked", end - topic.acked.replace(end));
        topic.progress.acked_at.set(topic.now());
    }

    async fn sequence(&mut self, producer: usize) -> Option<Sequence> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        while self.producers[producer].is_none() && !self.topic.context.is_over() {
            let response: Option<InitProducerIdResponse> =
                self.client.request(Api::InitProducerId, &request).await;
            match response.filter(|response| response.error_code == codes::NONE) {
                Some(response) => {
                    self.producers[producer] = Some(Sequence {
                        producer_id: ProducerId(response.producer_id.0),
                        producer_epoch: response.producer_epoch,
                        base_sequence: 0,
                    });
                }
                None => self.client.find_leader().await,
            }
        }
        self.producers[producer]
    }

    /// Builds a batch and adds it to the history. Returns it with the base offset that it must get.
    fn build(&mut self, sequence: Sequence) -> (Bytes, u64) {
        let codec = self.rng.pick(&Compression::ALL).copied().filter(|_| self.rng.coin());
        let mut builder =
            BatchBuilder::new(1 << 20, codec.unwrap_or(Compression::None)).expect("all codecs are built in");
        builder.set_sequence(sequence);
        let first = self.topic.history.borrow().end();
        let records: Vec<Record> =
            (first..first + self.rng.skewed(1, RECORDS_MAX)).map(|offset| self.record(offset)).collect();
        for Record { key, value, header, timestamp } in &records {
            let headers = Vec::from_iter(header.as_deref().map(|header| (&b"offset"[..], Some(header))));
            builder
                .append(UnixMillis(*timestamp), key.as_deref(), value.as_deref(), &headers)
                .expect("the records fit");
        }
        let batch = builder.finish();
        let view = BatchView::parse(&batch).expect("the builder writes valid batches");
        let base_offset = self.topic.history.borrow_mut().append(&view, records, self.topic.now());
        (batch, base_offset)
    }

    fn record(&mut self, offset: u64) -> Record {
        let rng = &mut self.rng;
        let plan = &self.topic.plan;
        // A few keys get most updates, so that others keep an old value until they are deleted.
        let slot = if rng.coin() { rng.skewed(1, plan.keys) - 1 } else { rng.below(plan.keys) } as usize;
        let number = self.keys[slot];
        let is_tombstone = rng.one_in(6);
        if is_tombstone && rng.coin() {
            self.keys[slot] = self.next_key;
            self.next_key += 1;
        }
        // Key 0 is empty, and the others share prefixes.
        let key = number.to_string().repeat((number % 3 + u64::from(number > 0)) as usize).into_bytes();
        let bytes = match rng.below(150) {
            0 => rng.between(plan.value_bytes, LARGE_BYTES),
            1..5 => 0,
            _ => rng.below(plan.value_bytes),
        } as usize;
        // The second half compresses.
        let mut value = payload::value(RecordId(offset), bytes / 2);
        value.resize(bytes, offset as u8);
        Record {
            key: (!self.may_omit_keys || !rng.one_in(5)).then_some(key),
            value: (!is_tombstone).then_some(value),
            header: rng.one_in(3).then(|| offset.to_le_bytes().to_vec()),
            timestamp: self.topic.context.backend.wall_ms() + rng.below(4) as i64,
        }
    }
}
