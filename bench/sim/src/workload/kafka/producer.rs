//! Producers that behave like librdkafka and the Java client: several requests in flight, each with batches
//! for several partitions. The idempotent one addresses topics by id and retries each batch until it has a
//! result, even across restarts. The plain one addresses topics by name and sends once, so the outcome of a
//! request without a response stays unknown.

use super::{Catalog, REQUEST_TIMEOUT, ResolvedPartition, topic_name};
use crate::oracle::{PartitionKey, PartitionName, ProducerKind, SentRecord, TopicState};
use crate::payload::{RecordId, VALUE_BYTES_MIN, value};
use crate::plan::Client;
use crate::rng::{self, Rng};
use crate::sim::Shared;
use crate::transport::kafka::produce::{DUPLICATE_SEQUENCE, base_offset, batch_of, init_request};
use crate::transport::{Dialect, KafkaClient};
use crate::workload::is_quiet;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::produce_response::PartitionProduceResponse;
use flumen_kafka::messages::{InitProducerIdResponse, ProduceRequest, ProduceResponse};
use flumen_kafka::{Api, codes};
use flumen_model::batch::{Compression, Sequence};
use flumen_model::{Code, ProducerId, UnixMillis};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Kafka's limit on batches in flight per partition.
const IN_FLIGHT_MAX: usize = 5;
const RECORDS_MAX: u64 = 12;
const SMALL_BYTES: u64 = 600;
const LARGE_BYTES: u64 = 60_000;
/// Kafka's `delivery.timeout.ms`, in nanoseconds of simulated time.
const DELIVERY_TIMEOUT_NANOS: u64 = 40_000_000_000;
/// Each producer id gets its own producer number in the oracle, this far apart.
const NUMBERS: u32 = 1_000;

/// A producer's state across node incarnations. The lock is never contended: everything runs on one thread.
#[derive(Clone, Debug)]
pub(crate) struct KafkaProducer {
    number: u32,
    is_idempotent: bool,
    kept: Arc<Mutex<ClientState>>,
}

#[derive(Debug, Default)]
struct ClientState {
    identity: Option<(ProducerId, i16)>,
    /// The number of producer ids used so far.
    identities: u32,
    partitions: BTreeMap<PartitionKey, PartitionState>,
}

/// The sequence number and pending batches of one partition.
#[derive(Debug)]
struct PartitionState {
    name: PartitionName,
    resolved: ResolvedPartition,
    next_sequence: i32,
    open: VecDeque<PendingBatch>,
}

/// A batch without a result yet.
#[derive(Clone, Debug)]
struct PendingBatch {
    key: PartitionKey,
    ids: Vec<RecordId>,
    batch: Bytes,
    since: u64,
}

impl KafkaProducer {
    pub(crate) fn new(client: Client, number: u32) -> KafkaProducer {
        KafkaProducer { number, is_idempotent: client == Client::KafkaIdempotent, kept: Arc::default() }
    }

    pub(crate) fn start(&self, backend: &MemBackend, shared: &Shared, incarnation: u64) -> KafkaProducerTask {
        let plan = shared.lock().plan.clone();
        let dialect = if self.is_idempotent { Dialect::Java } else { Dialect::Librdkafka };
        let mut rng = rng::stream(plan.seed, (incarnation << 8) + u64::from(self.number));
        KafkaProducerTask {
            own: self.clone(),
            backend: backend.clone(),
            shared: shared.clone(),
            rpc: KafkaClient::new(backend, &plan, "kafka-producer", dialect, self.number),
            catalog: Catalog::default(),
            acks: if self.is_idempotent { -1 } else { [-1, 1, 0][rng.below(3) as usize] },
            large: plan.large,
            rng,
        }
    }

    fn lock(&self) -> MutexGuard<'_, ClientState> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A producer's task during one node incarnation.
pub(crate) struct KafkaProducerTask {
    own: KafkaProducer,
    backend: MemBackend,
    shared: Shared,
    rpc: KafkaClient,
    catalog: Catalog,
    acks: i16,
    large: u64,
    rng: Rng,
}

impl KafkaProducerTask {
    pub(crate) async fn run(&mut self) {
        if !self.own.is_idempotent {
            // Batches left from the last incarnation were already sent once, and their topic may have been
            // recreated since.
            self.expire_batches();
        }
        while self.shared.step() {
            if self.catalog.resolved_by_name.is_empty() || self.rng.one_in(8) {
                self.refresh_metadata().await;
            }
            let depth = self.rng.between(1, IN_FLIGHT_MAX as u64) as usize;
            self.round(depth, true).await;
            let wait = self.rng.skewed(1, 60);
            self.backend.sleep(Duration::from_millis(wait)).await;
        }
    }

    /// Retries until every record has a result. Returns 1 if some have none, else 0.
    pub(crate) async fn finish(&mut self, within: Duration) -> usize {
        let until = self.backend.now().plus(within);
        while self.has_open() && !self.shared.is_over() && self.backend.now() < until {
            self.round(IN_FLIGHT_MAX, false).await;
            self.backend.sleep(Duration::from_millis(100)).await;
        }
        usize::from(self.has_open())
    }

    fn has_open(&self) -> bool {
        self.own.lock().partitions.values().any(|partition_state| !partition_state.open.is_empty())
    }

    async fn refresh_metadata(&mut self) {
        if let Some(catalog) = Catalog::fetch(&mut self.rpc, &self.backend, &self.shared).await {
            self.catalog = catalog;
        }
    }

    /// Pipelines a few requests: retries first, then new batches.
    async fn round(&mut self, depth: usize, fresh: bool) {
        if self.own.is_idempotent && !self.has_identity().await {
            return;
        }
        let keys = self.choose(fresh);
        let requests: Vec<Vec<(PartitionName, PendingBatch)>> = (0..depth)
            .map(|turn| keys.iter().filter_map(|key| self.pending(*key, turn, fresh)).collect())
            .take_while(|request: &Vec<_>| !request.is_empty())
            .collect();
        let produce_requests: Vec<_> =
            requests.iter().map(|pending_batches| self.produce_request(pending_batches)).collect();
        if self.acks == 0 {
            self.rpc.send_without_response(Api::Produce, &produce_requests, REQUEST_TIMEOUT).await;
        } else {
            let responses = self.rpc.pipeline(Api::Produce, &produce_requests, REQUEST_TIMEOUT).await;
            for (pending_batches, response) in requests.iter().zip(responses) {
                let response: Option<ProduceResponse> = response;
                let parts = response.into_iter().flat_map(|response| response.responses);
                let parts = parts.flat_map(|topic| topic.partition_responses);
                pending_batches
                    .iter()
                    .zip(parts)
                    .for_each(|((name, pending), part)| self.settle(name, pending, &part));
            }
        }
        self.expire_batches();
    }

    /// Chooses the partitions for the next round.
    fn choose(&mut self, fresh: bool) -> BTreeSet<PartitionKey> {
        let mut kept = self.own.lock();
        let mut keys: BTreeSet<PartitionKey> = kept.partitions.keys().copied().collect();
        if !fresh {
            return keys;
        }
        keys.retain(|key| !kept.partitions[key].open.is_empty());
        let resolved_by_name: Vec<_> = self.catalog.resolved_by_name.iter().collect();
        for _ in 0..self.rng.between(1, 3) {
            let Some((name, resolved)) = self.rng.pick(&resolved_by_name) else { break };
            let may_forget = self.shared.lock().oracle.topics.run(resolved.key.topic).config.memory;
            // A crash may roll back the sequence numbers of a `quorum-memory` topic.
            if is_quiet(resolved.key.topic) || (self.own.is_idempotent && may_forget) {
                continue;
            }
            let partition_state = || PartitionState {
                name: (*name).clone(),
                resolved: **resolved,
                next_sequence: 0,
                open: VecDeque::new(),
            };
            kept.partitions.entry(resolved.key).or_insert_with(partition_state);
            keys.insert(resolved.key);
        }
        keys
    }

    /// A partition's batch for the request at index `turn`: a pending one, or else a new one.
    fn pending(
        &mut self,
        key: PartitionKey,
        turn: usize,
        fresh: bool,
    ) -> Option<(PartitionName, PendingBatch)> {
        let own = self.own.clone();
        let mut kept = own.lock();
        let identity = kept.identity;
        let identities = kept.identities;
        let partition_state = kept.partitions.get_mut(&key)?;
        if partition_state.open.len() == turn && fresh {
            let sequence = identity.map(|(producer_id, producer_epoch)| Sequence {
                producer_id,
                producer_epoch,
                base_sequence: partition_state.next_sequence,
            });
            let pending = self.pack(partition_state, sequence, self.own.number + NUMBERS * identities);
            partition_state.next_sequence += pending.ids.len() as i32;
            partition_state.open.push_back(pending);
        }
        partition_state.open.get(turn).map(|pending| (partition_state.name.clone(), pending.clone()))
    }

    fn pack(
        &mut self,
        partition_state: &PartitionState,
        sequence: Option<Sequence>,
        producer: u32,
    ) -> PendingBatch {
        let codec = [Compression::None, Compression::None, Compression::Lz4][self.rng.below(3) as usize];
        let is_large = self.rng.below(100) < self.large;
        let count = if is_large { 1 } else { self.rng.skewed(1, RECORDS_MAX) };
        let bytes_max = if is_large { LARGE_BYTES } else { SMALL_BYTES };
        let now = self.backend.now().0;
        let wall = UnixMillis(self.backend.wall_ms());
        let kind = if self.own.is_idempotent { ProducerKind::Idempotent } else { ProducerKind::Free };
        let records = (0..count).map(|_| {
            let len = self.rng.skewed(VALUE_BYTES_MIN as u64, bytes_max) as usize;
            let mut sim = self.shared.lock();
            let id = sim.oracle.ledger.next_id();
            sim.oracle.ledger.sending(SentRecord {
                id,
                producer,
                kind,
                topic: partition_state.name.0.clone(),
                number: Some(partition_state.name.1),
                at: now,
                settled_at: None,
                home: None,
            });
            sim.stats.count("records sent through Kafka", 1);
            (id, value(id, len))
        });
        let (ids, batch) = batch_of(records, codec, sequence, wall);
        PendingBatch { key: partition_state.resolved.key, ids, batch, since: now }
    }

    fn produce_request(&self, pending_batches: &[(PartitionName, PendingBatch)]) -> ProduceRequest {
        let kept = self.own.lock();
        // Two incarnations of a name are two topics.
        let topics = pending_batches.chunk_by(|one, next| one.1.key.topic == next.1.key.topic).map(
            |pending_batches| {
                let parts = pending_batches.iter().map(|((_, number), pending)| {
                    let part = PartitionProduceData::default().with_index(*number as i32);
                    part.with_records(Some(pending.batch.clone()))
                });
                let topic = TopicProduceData::default().with_partition_data(parts.collect());
                match self.rpc.dialect {
                    Dialect::Java => {
                        topic.with_topic_id(kept.partitions[&pending_batches[0].1.key].resolved.topic.0)
                    }
                    Dialect::Librdkafka => topic.with_name(topic_name(&pending_batches[0].0.0)),
                }
            },
        );
        ProduceRequest::default()
            .with_acks(self.acks)
            .with_timeout_ms(30_000)
            .with_topic_data(topics.collect())
    }

    /// Handles the response for one batch.
    fn settle(
        &mut self,
        (topic, number): &PartitionName,
        pending: &PendingBatch,
        part: &PartitionProduceResponse,
    ) {
        assert_eq!(part.index, *number as i32, "partitions are in request order");
        let own = self.own.clone();
        let mut kept = own.lock();
        let Some(partition_state) = kept.partitions.get_mut(&pending.key) else { return };
        let is_next = partition_state.open.front().is_some_and(|open| open.ids == pending.ids);
        let mut sim = self.shared.lock();
        let now = self.backend.now().0;
        match part.error_code {
            codes::NONE | DUPLICATE_SEQUENCE => {
                partition_state.open.retain(|open| open.ids != pending.ids);
                let base = base_offset(part);
                for (place, id) in (0..).zip(&pending.ids) {
                    sim.oracle.acked(*id, topic, *number, base.map(|base| base + place), now);
                }
                sim.stats.count("records acked through Kafka", pending.ids.len() as u64);
                sim.event_log
                    .log(now, || format!("{:?} are acked at {topic} {number} {base:?}", pending.ids));
            }
            code => {
                sim.stats.count(&format!("batches refused through Kafka: {code}"), 1);
                if [codes::UNKNOWN_TOPIC_OR_PARTITION, codes::UNKNOWN_TOPIC_ID].contains(&code) {
                    self.catalog.resolved_by_name.clear();
                }
                sim.event_log
                    .log(now, || format!("{:?} are refused at {topic} {number}: {code}", pending.ids));
                if code == Code::OutOfOrderSequence.kafka() && is_next && self.own.is_idempotent {
                    let why = part.error_message.as_ref().map_or("", |message| message.as_str());
                    sim.oracle.producer_forgotten(pending.ids[0], why);
                }
            }
        }
    }

    /// Fails batches that cannot succeed any more. An idempotent producer then takes a new producer id, to
    /// avoid a sequence gap.
    fn expire_batches(&mut self) {
        let own = self.own.clone();
        let mut kept = own.lock();
        let mut sim = self.shared.lock();
        let now = self.backend.now().0;
        let is_late = |partition_state: &PartitionState| {
            partition_state.open.front().is_some_and(|open| open.since + DELIVERY_TIMEOUT_NANOS < now)
        };
        let expires = !self.own.is_idempotent || kept.partitions.values().any(is_late);
        kept.partitions.retain(|key, partition_state| {
            let is_over = expires || sim.oracle.topics.run(key.topic).state == TopicState::Gone;
            if is_over {
                partition_state
                    .open
                    .iter()
                    .flat_map(|open| &open.ids)
                    .for_each(|id| sim.oracle.failed(*id, now));
            }
            !is_over
        });
        if expires && self.own.is_idempotent {
            (kept.identity, kept.identities) = (None, kept.identities + 1);
            sim.stats.count("Kafka producer ids renewed", 1);
        }
    }

    async fn has_identity(&mut self) -> bool {
        if self.own.lock().identity.is_some() {
            return true;
        }
        let response = self.rpc.request(Api::InitProducerId, &init_request(), REQUEST_TIMEOUT).await;
        let response: Option<InitProducerIdResponse> = response;
        let response = response.filter(|response| response.error_code == codes::NONE);
        let identity = response.map(|response| (ProducerId(response.producer_id.0), response.producer_epoch));
        self.own.lock().identity = identity;
        identity.is_some()
    }
}
