//! An idempotent producer without a client library. It numbers single records itself and sends each until its fate is
//! known; it repeats what was acked long ago, also over restarts, and leaves gaps on purpose. It knows how each must be
//! answered, and says when it was not. It never gives a number to two records.

use super::producer::one_record;
use super::{PartitionRef, is_quiet, live_partitions, random_partition};
use crate::chance::Chance;
use crate::oracle::{Invariant, PartitionKey, ProducerKind, SentRecord};
use crate::payload::{RecordId, value};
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

/// The producer over all lives of its node. The lock is never contended: everything runs on one thread.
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

/// What it knows of a partition.
#[derive(Clone, Debug, Default)]
struct PartitionState {
    next_sequence: i32,
    /// Sent, and without a fate.
    open: Option<SequencedRecord>,
    /// The newest that was acked, and its offset.
    acked: Option<(SequencedRecord, u64)>,
    /// A number may have been given that is not counted here: nothing more is sent.
    over: bool,
}

/// A record with its number, as it was sent.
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
        let rng = Chance::of(shared.lock().plan.seed, (incarnation << 8) + u64::from(self.number));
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

/// The producer in one life of its node.
pub(crate) struct RawProducerTask {
    own: RawProducer,
    backend: MemBackend,
    shared: Shared,
    rpc: NativeClient,
    rng: Chance,
}

impl RawProducerTask {
    pub(crate) async fn run(&mut self) {
        // What a node knew of its producers it must know again.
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

    /// What a crash may take back has no numbers that could be counted on.
    fn is_mine(&self, place: &PartitionRef) -> bool {
        !is_quiet(place.key.topic) && !self.shared.lock().oracle.topics.run(place.key.topic).config.memory
    }

    /// Sends the next record, or the one whose fate is open. True when it is acked.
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
                self.shared.count("records acked by hand", 1);
                let next_sequence = partition_state.next_sequence + 1;
                let acked = Some((next, offset));
                self.own.keep(place.key, PartitionState { next_sequence, open: None, acked, over: false });
                true
            }
            Response::Refused(error) if error.code == Code::OutOfOrderSequence => {
                let (key, sequence) = (place.key, partition_state.next_sequence);
                let what = format!("{key} refuses sequence {sequence}, all before it are acked: {error}");
                self.shared.report(Invariant::NoDuplicates, what);
                false
            }
            Response::Refused(_) | Response::Lost => false,
        }
    }

    /// Sends the newest acked record once more: it has its offset.
    async fn repeat(&mut self, place: &PartitionRef) {
        let Some((acked, offset)) = self.own.partition_state(place.key).acked else { return };
        let again = match self.rpc.produce(place.shard, place.raft_group, acked.batch).await {
            Response::Ok(reply) => {
                Some(reply.base_offset.0).filter(|again| *again != offset).map(|again| again.to_string())
            }
            Response::Refused(error) if error.code == Code::OutOfOrderSequence => Some(error.to_string()),
            Response::Refused(_) | Response::Lost => return,
        };
        self.shared.count("records repeated by hand", 1);
        if let Some(again) = again {
            let what =
                format!("{} has {} at {offset}, and answers its repeat with {again}", place.key, acked.id);
            self.shared.report(Invariant::NoDuplicates, what);
        }
    }

    /// Leaves one number out, right behind an ack: the record must be refused.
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
                let what =
                    format!("{} takes sequence {sequence}, and the one before it is missing", place.key);
                self.shared.report(Invariant::ProducerOrder, what);
            }
            Response::Refused(_) => self.shared.count("gaps refused", 1),
            // It may come late, when the gap is filled.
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
        let mut builder = BatchBuilder::new(1 << 16, Compression::None).expect("no codec is asked for");
        builder.set_sequence(Sequence { producer_id, producer_epoch, base_sequence });
        let appended = builder.append(UnixMillis(self.backend.wall_ms()), None, Some(&value(id, 100)), &[]);
        appended.expect("a small record fits");
        builder.finish()
    }
}
