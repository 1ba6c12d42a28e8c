//! An idempotent producer for one partition, with acks=all and several batches in flight. It retries each
//! batch until it has a result, across leader changes.

use super::context::{Ack, ClusterContext};
use super::partition_client::PartitionClient;
use super::{TOPIC, sim_node};
use crate::oracle::{Invariant, ProducerKind};
use crate::payload::{RecordId, VALUE_BYTES_MIN};
use crate::rng::{self, Rng};
use crate::transport::kafka::produce::{DUPLICATE_SEQUENCE, base_offset, batch_of, init_request};
use bytes::Bytes;
use flumen_io::{IoBackend, Mono};
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{InitProducerIdResponse, ProduceRequest, ProduceResponse};
use flumen_kafka::{Api, codes};
use flumen_model::batch::{Compression, Sequence};
use flumen_model::{Code, ProducerId, UnixMillis};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// Kafka's limit on batches in flight.
const IN_FLIGHT_MAX: u64 = 5;
const RECORDS_MAX: u64 = 8;
/// A slow client's `retry.backoff.max.ms`.
const BACK_OFF_MS_MAX: u64 = 3_000;
/// A node that was offline leads its partitions again within this time.
const STICKY_FOR: Duration = Duration::from_secs(16);
const SMALL_BYTES: u64 = 400;
const LARGE_BYTES: u64 = 100_000;
/// The error codes that guarantee that the batch was not written.
const NOT_WRITTEN: [i16; 5] = [3, 6, 19, 45, 56];

/// A client's progress, for the script that waits on it.
#[derive(Default)]
pub(super) struct Progress {
    /// The time of the last ack for new data.
    pub(super) acked_at: Cell<u64>,
    /// Everything that the client sent has a result.
    pub(super) is_settled: Cell<bool>,
    /// The last error that the client received.
    pub(super) refusal: RefCell<String>,
}

/// The producer.
pub(super) struct Producer {
    context: Rc<ClusterContext>,
    partition_client: PartitionClient,
    part: u32,
    number: u32,
    identity: Option<(ProducerId, i16)>,
    next_sequence: i32,
    open: VecDeque<PendingBatch>,
    /// The maximum backoff after an error.
    back_off_ms: u64,
    rng: Rng,
    progress: Rc<Progress>,
}

/// A batch without a result yet.
struct PendingBatch {
    ids: Vec<RecordId>,
    batch: Bytes,
    sequence: i32,
    tries: u32,
    /// The number of attempts that failed with one of [`NOT_WRITTEN`].
    not_written: u32,
    since: u64,
}

/// The outcome of one round of requests.
#[derive(PartialEq, Eq)]
enum Attempt {
    Good,
    /// Another node may be the leader.
    WrongNode,
}

impl Producer {
    pub(super) fn new(context: &Rc<ClusterContext>, part: u32, number: u32) -> (Producer, Rc<Progress>) {
        let progress = Rc::new(Progress::default());
        let mut rng = rng::stream(context.plan.seed, 0x1000 + u64::from(number));
        let is_slow = match context.plan.has_aggressive_clients {
            true => number % 2 == 1,
            false => !context.plan.is_one_by_one && rng.one_in(3),
        };
        let partition_client = PartitionClient::new(context, "producer", context.key(part));
        let producer = Producer {
            context: context.clone(),
            partition_client: partition_client.with_request_timeout(context.plan.request_timeout(number)),
            back_off_ms: if is_slow { BACK_OFF_MS_MAX } else { 0 },
            part,
            number,
            identity: None,
            next_sequence: 0,
            open: VecDeque::new(),
            rng,
            progress: progress.clone(),
        };
        (producer, progress)
    }

    pub(super) async fn run(mut self) {
        while !self.context.is_over() || (!self.open.is_empty() && !self.context.observed.has_violation()) {
            if !self.has_identity().await || self.round().await == Attempt::WrongNode {
                let wait = self.rng.below(self.back_off_ms + 1);
                self.context.backend.sleep(Duration::from_millis(wait)).await;
                let acked_at = Mono(self.progress.acked_at.get());
                let is_sticky = self.context.plan.has_sticky_producers && acked_at.0 > 0;
                if !is_sticky || self.context.backend.now().since(acked_at) > STICKY_FOR {
                    self.partition_client.find_leader().await;
                }
            }
            // Under heavy load, one partition is kept nearly idle.
            let plan = &self.context.plan;
            let wait = match (plan.is_heavy, self.part) {
                _ if plan.has_idle_producers && self.number % 2 == 1 => self.rng.between(2_000, 5_000),
                (true, 0) if plan.partitions > 1 => 1_000,
                (true, _) => 150,
                _ if plan.has_aggressive_clients => self.rng.skewed(1, 60),
                _ => self.rng.skewed(1, 250),
            };
            self.context.backend.sleep(Duration::from_millis(wait)).await;
        }
        self.progress.is_settled.set(self.open.is_empty());
    }

    /// Pipelines a few requests: retries first, then new batches.
    async fn round(&mut self) -> Attempt {
        let depth = self.rng.between(1, IN_FLIGHT_MAX) as usize;
        while self.open.len() < depth && !self.context.is_over() {
            let pending = self.pack();
            self.open.push_back(pending);
        }
        let sent = depth.min(self.open.len());
        let requests: Vec<_> =
            self.open.iter().take(sent).map(|pending| produce_request(self.part, pending)).collect();
        self.open.iter_mut().take(sent).for_each(|pending| pending.tries += 1);
        let names: Vec<i32> = self.open.iter().take(sent).map(|pending| pending.sequence).collect();
        let responses: Vec<Option<ProduceResponse>> =
            self.partition_client.pipeline(Api::Produce, &requests).await;
        let mut turn = Attempt::Good;
        for (sequence, response) in names.into_iter().zip(responses) {
            let part = response.and_then(|mut response| response.responses.pop()?.partition_responses.pop());
            let Some(part) = part else {
                self.refused("no response");
                return Attempt::WrongNode;
            };
            match part.error_code {
                codes::NONE | DUPLICATE_SEQUENCE => {
                    let base = base_offset(&part);
                    self.settle(sequence, base);
                }
                code => {
                    let why = part.error_message.as_ref().map_or("", |message| message.as_str());
                    self.refuse(sequence, code, why);
                    turn = Attempt::WrongNode;
                }
            }
        }
        turn
    }

    fn settle(&mut self, sequence: i32, base: Option<u64>) {
        let Some(place) = self.open.iter().position(|pending| pending.sequence == sequence) else { return };
        let Some(pending) = self.open.remove(place) else { return };
        let now = self.context.backend.now().0;
        let producer = self.identity.map_or(0, |(id, _)| id.0);
        self.context
            .observed
            .stats
            .borrow_mut()
            .max("milliseconds to an ack", (now - pending.since) / 1_000_000);
        self.progress.acked_at.set(now);
        self.context.acked(&Ack {
            part: self.part,
            ids: pending.ids,
            base,
            sequence: (producer, sequence),
            node: self.partition_client.node(),
            since: pending.since,
            is_first: pending.tries == 1,
            is_first_write: pending.tries - pending.not_written == 1,
        });
    }

    fn refuse(&mut self, sequence: i32, code: i16, why: &str) {
        self.context.count(&format!("batches refused: {code}"), 1);
        let node = self.partition_client.node() + 1;
        self.refused(&format!("node {node}: code {code} {why}"));
        if let Some(pending) = self.open.iter_mut().find(|pending| pending.sequence == sequence) {
            pending.not_written += u32::from(NOT_WRITTEN.contains(&code));
        }
        let is_next = self.open.front().is_some_and(|pending| pending.sequence == sequence);
        if code == Code::OutOfOrderSequence.kafka() && is_next {
            // All earlier batches were acked. A node that does not know this has lost them, or will accept
            // duplicates.
            let what = format!(
                "node {node} lost the producer state for {} in {TOPIC}/{}: {why}",
                self.open[0].ids[0], self.part
            );
            self.context.report(Invariant::NoDuplicates, what);
        }
    }

    fn refused(&self, why: &str) {
        self.context.log_verbose(|| format!("producer {} of {TOPIC}/{}: {why}", self.number, self.part));
        why.clone_into(&mut self.progress.refusal.borrow_mut());
    }

    fn pack(&mut self) -> PendingBatch {
        let (producer_id, producer_epoch) =
            self.identity.expect("the producer id is obtained before the first send");
        let sequence = self.next_sequence;
        let is_large = self.context.plan.is_heavy || self.rng.below(100) < self.context.plan.large;
        let count = if is_large { 1 } else { self.rng.skewed(1, RECORDS_MAX) };
        let bytes_max = if is_large { LARGE_BYTES } else { SMALL_BYTES };
        let now = self.context.backend.now().0;
        let wall = UnixMillis(self.context.backend.wall_ms());
        let records = (0..count).map(|_| {
            let len = match self.context.plan.is_heavy {
                true => LARGE_BYTES,
                false => self.rng.skewed(VALUE_BYTES_MIN as u64, bytes_max),
            };
            let key = self.context.key(self.part);
            self.context.record(self.number, ProducerKind::Idempotent, key, len as usize)
        });
        let (ids, batch) = batch_of(
            records,
            Compression::None,
            Some(Sequence { producer_id, producer_epoch, base_sequence: sequence }),
            wall,
        );
        self.next_sequence += count as i32;
        PendingBatch { ids, batch, sequence, tries: 0, not_written: 0, since: now }
    }

    async fn has_identity(&mut self) -> bool {
        if self.identity.is_some() {
            return true;
        }
        let response: Option<InitProducerIdResponse> =
            self.partition_client.request(Api::InitProducerId, &init_request()).await;
        let Some(response) = response else { return false };
        if response.error_code != codes::NONE {
            self.refused(&format!(
                "failed to get a producer id from node {}: {}",
                self.partition_client.node() + 1,
                response.error_code
            ));
            return false;
        }
        self.identity = Some((ProducerId(response.producer_id.0), response.producer_epoch));
        true
    }
}

fn produce_request(part: u32, pending: &PendingBatch) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(part as i32);
    let data = data.with_records(Some(pending.batch.clone()));
    let topic = TopicProduceData::default().with_name(sim_node::topic()).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic])
}
