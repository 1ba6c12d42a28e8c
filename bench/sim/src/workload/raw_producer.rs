//! An idempotent producer that does not use the client library. It assigns sequence numbers to single records
//! and retries each until it has a result. It also resends old acked records, even across restarts, and
//! leaves sequence gaps on purpose, and checks each response. It never reuses a sequence number for another
//! record.

use super::producer::one_record;
use super::{PartitionRef, is_quiet, live_partitions, random_partition};
use crate::oracle::{Invariant, PartitionKey, ProducerKind, SentRecord};
use crate::payload::{RecordId, value};
use crate::rng::{self, Rng};
use crate::sim::Shared;
use crate::transport::{NativeClient, Response};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::{Code, ProducerId, ShardId, UnixMillis};
use flumen_wire::InitProducerRequest;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The producer's state across node incarnations. The lock is never contended: everything runs on one thread.
#[derive(Clone, Debug)]
pub(crate) struct RawProducer {
    number: u32,
    kept: Arc<Mutex<ClientState>>,
}

#[derive(Debug, Default)]
struct ClientState {
    identity: Option<(ProducerId, i16)>,
    partitions: BTreeMap<PartitionKey, PartitionState>,
}

/// The producer's state for one partition.
#[derive(Clone, Debug, Default)]
struct PartitionState {
    next_sequence: i32,
    /// The record that was sent and has no result yet.
    open: Option<SequencedRecord>,
    /// The newest acked record and its offset.
    acked: Option<(SequencedRecord, u64)>,
    /// The node may have accepted a sequence number that is not counted here, so nothing more is sent.
    over: bool,
}

/// A record as it was sent, with its sequence number.
#[derive(Clone, Debug)]
struct SequencedRecord {
    id: RecordId,
    batch: Bytes,
}

impl RawProducer {
    pub(crate) fn new(number: u32) -> RawProducer {
        RawProducer { number, kept: Arc::default() }
    }

    pub(crate) fn start(&self, backend: &MemBackend, shared: &Shared, incarnation: u64) -> RawProducerTask {
        let rng = rng::stream(shared.lock().plan.seed, (incarnation << 8) + u64::from(self.number));
        let rpc = NativeClient::new(backend, "by-hand");
        RawProducerTask { own: self.clone(), backend: backend.clone(), shared: shared.clone(), rpc, rng }
    }

    fn lock(&self) -> MutexGuard<'_, ClientState> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn partition_state(&self, key: PartitionKey) -> PartitionState {
        self.lock().partitions.get(&key).cloned().unwrap_or_default()
    }

    fn keep(&self, key: PartitionKey, partition_state: PartitionState) {
        self.lock().partitions.insert(key, partition_state);
    }
}

/// The producer's task during one node incarnation.
pub(crate) struct RawProducerTask {
    own: RawProducer,
    backend: MemBackend,
    shared: Shared,
    rpc: NativeClient,
    rng: Rng,
}

impl RawProducerTask {
    pub(crate) async fn run(&mut self) {
        // The node must have recovered its producer state.
        for place in live_partitions(&self.shared) {
            self.repeat(&place).await;
        }
        while self.shared.step() {
            if let Some(place) =
                random_partition(&self.shared, &mut self.rng).filter(|place| self.is_mine(place))
            {
                match self.rng.below(8) {
                    0 => self.repeat(&place).await,
                    1 => self.leave_a_gap(&place).await,
                    _ => drop(self.send_next(&place).await),
                }
            }
            let wait = self.rng.skewed(1, 60);
            self.backend.sleep(Duration::from_millis(wait)).await;
        }
    }

    /// Skips `quorum-memory` topics, where a crash may roll sequence numbers back.
    fn is_mine(&self, place: &PartitionRef) -> bool {
        !is_quiet(place.key.topic) && !self.shared.lock().oracle.topics.run(place.key.topic).config.memory
    }

    /// Sends the next record, or retries the pending one. Returns true if it is acked.
    async fn send_next(&mut self, place: &PartitionRef) -> bool {
        let Some(identity) = self.identity().await else { return false };
        let mut partition_state = self.own.partition_state(place.key);
        if partition_state.over {
            return false;
        }
        let next = partition_state.open.take().unwrap_or_else(|| {
            let id = self.record(place);
            SequencedRecord { id, batch: self.batch(id, identity, partition_state.next_sequence) }
        });
        partition_state.open = Some(next.clone());
        self.own.keep(place.key, partition_state.clone());
        let response = self.rpc.produce(place.shard, place.raft_group, next.batch.clone()).await;
        match response {
            Response::Ok(reply) => {
                let offset = reply.base_offset.0;
                let now = self.backend.now().0;
                self.shared.lock().oracle.acked(next.id, &place.topic, place.key.number, Some(offset), now);
                self.shared.count("records acked for the raw producer", 1);
                let next_sequence = partition_state.next_sequence + 1;
                let acked = Some((next, offset));
                self.own.keep(place.key, PartitionState { next_sequence, open: None, acked, over: false });
                true
            }
            Response::Refused(error) if error.code == Code::OutOfOrderSequence => {
                let key = place.key;
                let sequence = partition_state.next_sequence;
                let what = format!(
                    "{key} refuses sequence {sequence}, although all earlier ones were acked: {error}"
                );
                self.shared.report(Invariant::NoDuplicates, what);
                false
            }
            Response::Refused(_) | Response::Lost => false,
        }
    }

    /// Resends the newest acked record, which must get its original offset.
    async fn repeat(&mut self, place: &PartitionRef) {
        let Some((acked, offset)) = self.own.partition_state(place.key).acked else { return };
        let again = match self.rpc.produce(place.shard, place.raft_group, acked.batch).await {
            Response::Ok(reply) => {
                Some(reply.base_offset.0).filter(|again| *again != offset).map(|again| again.to_string())
            }
            Response::Refused(error) if error.code == Code::OutOfOrderSequence => Some(error.to_string()),
            Response::Refused(_) | Response::Lost => return,
        };
        self.shared.count("duplicates sent by the raw producer", 1);
        if let Some(again) = again {
            let what = format!(
                "{} has {} at {offset}, but responds to its duplicate with {again}",
                place.key, acked.id
            );
            self.shared.report(Invariant::NoDuplicates, what);
        }
    }

    /// Skips one sequence number right after an ack; the node must refuse the record.
    async fn leave_a_gap(&mut self, place: &PartitionRef) {
        if !self.send_next(place).await {
            return;
        }
        let Some(identity) = self.identity().await else { return };
        let mut partition_state = self.own.partition_state(place.key);
        let sequence = partition_state.next_sequence + 1;
        let id = one_record(&self.shared, self.backend.now().0, place);
        let batch = self.batch(id, identity, sequence);
        match self.rpc.produce(place.shard, place.raft_group, batch).await {
            Response::Ok(_) => {
                let what = format!(
                    "{} accepts sequence {sequence}, although the previous one is missing",
                    place.key
                );
                self.shared.report(Invariant::ProducerOrder, what);
            }
            Response::Refused(_) => self.shared.count("gaps refused", 1),
            // The record may arrive late, after the gap has been filled.
            Response::Lost => {
                partition_state.over = true;
                self.own.keep(place.key, partition_state);
            }
        }
        self.shared.lock().oracle.failed(id, self.backend.now().0);
    }

    async fn identity(&mut self) -> Option<(ProducerId, i16)> {
        let known = self.own.lock().identity;
        if known.is_some() {
            return known;
        }
        let reply = self.rpc.request(ShardId(0), &InitProducerRequest {}).await.ok()?;
        let identity = Some((reply.producer_id, reply.producer_epoch));
        self.own.lock().identity = identity;
        identity
    }

    fn record(&self, place: &PartitionRef) -> RecordId {
        let mut sim = self.shared.lock();
        let id = sim.oracle.ledger.next_id();
        sim.oracle.ledger.sending(SentRecord {
            id,
            producer: self.own.number,
            kind: ProducerKind::Idempotent,
            topic: place.topic.clone(),
            number: Some(place.key.number),
            at: self.backend.now().0,
            settled_at: None,
            home: None,
        });
        id
    }

    fn batch(
        &self,
        id: RecordId,
        (producer_id, producer_epoch): (ProducerId, i16),
        base_sequence: i32,
    ) -> Bytes {
        let mut builder = BatchBuilder::new(1 << 16, Compression::None).expect("no codec is needed");
        builder.set_sequence(Sequence { producer_id, producer_epoch, base_sequence });
        let appended = builder.append(UnixMillis(self.backend.wall_ms()), None, Some(&value(id, 100)), &[]);
        appended.expect("a small record fits");
        builder.finish()
    }
}
