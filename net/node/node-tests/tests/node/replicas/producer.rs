//! Test fixture: idempotent producers with five batches in flight, which find the leader and retry
//! unacknowledged batches.

use crate::replicas::cluster::NODES;
use crate::replicas::network::{Network, Rng};
use bytes::BytesMut;
use flumen_engine::{Ack, AckSink, Acks, Appended};
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::{Code, Offset, ProducerId, RaftGroupId, Result, UnixMillis};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const IN_FLIGHT: usize = 5;
/// An isolated leader steps down after two seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A producer's final results.
pub struct Written {
    pub raft_group: RaftGroupId,
    pub producer: ProducerId,
    /// The offset of each record, if an acknowledgement reported it.
    pub acked: Vec<Option<Offset>>,
}

/// The responses of one round.
#[derive(Default)]
struct Responses {
    results: RefCell<Vec<Option<Result<Appended>>>>,
    changed: Notify,
}

impl AckSink for Responses {
    fn appended(&self, slot: u64, result: Result<Appended>) {
        self.results.borrow_mut()[slot as usize] = Some(result);
        self.changed.notify_one();
    }
}

pub struct Producer {
    pub raft_group: RaftGroupId,
    pub producer: ProducerId,
    pub rng: Rng,
    pub network: Rc<Network>,
    pub should_stop: Rc<Cell<bool>>,
    /// Each record has a key of this size.
    pub key_bytes: usize,
}

impl Producer {
    /// Writes records one by one until it is stopped and all are acknowledged.
    pub async fn run(self) -> Written {
        let backend = self.rng.0.clone();
        let mut acked = Vec::new();
        let mut target = 0;
        while !self.should_stop.get() {
            let all = acked.len() + IN_FLIGHT;
            while acked.len() < all {
                let responses = self.send(target, acked.len()..all).await;
                let known = responses.iter().take_while(|answer| answer.is_some());
                acked.extend(known.flatten().copied());
                if acked.len() < all {
                    target = self.rng.draw(|rng| rng as usize % NODES);
                    backend.sleep(Duration::from_millis(5)).await;
                }
            }
            backend.sleep(Duration::from_micros(self.rng.draw(|rng| rng % 400_000))).await;
        }
        Written { raft_group: self.raft_group, producer: self.producer, acked }
    }

    /// Sends records to one node, one per batch. An unacknowledged record yields `None`.
    async fn send(&self, target: usize, records: std::ops::Range<usize>) -> Vec<Option<Option<Offset>>> {
        let Some(shard) = self.network.shard(target) else { return vec![None] };
        let incarnation = self.network.incarnation(target);
        let responses = Rc::new(Responses::default());
        let began = self.rng.0.now();
        *responses.results.borrow_mut() = vec![None; records.len()];
        for (slot, number) in records.enumerate() {
            let ack = Ack::new(responses.clone(), slot as u64);
            if let Err(error) = shard.produce(self.raft_group, self.batch(number), Acks::Quorum, Some(ack)) {
                let passing =
                    [Code::NotLeader, Code::NotReady, Code::Busy, Code::UnknownTopic, Code::DiskFull];
                assert!(passing.contains(&error.code) || error.code == Code::DuplicateSequence, "{error:?}");
                responses.results.borrow_mut()[slot..].fill(Some(Err(error)));
                break;
            }
        }
        shard.flush();
        while responses.results.borrow().iter().any(Option::is_none) {
            // Continue after a response or a timeout.
            let _ = timeout(&self.rng.0, LOOK_EVERY, responses.changed.notified()).await;
            if self.network.incarnation(target) != incarnation {
                // The node has stopped or restarted, so the remaining responses will never come.
                break;
            }
            let waited = self.rng.0.now().since(began);
            assert!(
                waited < RESPONSE_TIMEOUT,
                "an append has no response, although its node knows that it no longer leads"
            );
        }
        let known = responses.results.take().into_iter().map(|result| match result {
            Some(Ok(appended)) => Some(Some(appended.base_offset)),
            Some(Err(error)) if error.code == Code::DuplicateSequence => Some(None),
            _ => None,
        });
        known.collect()
    }

    /// Appends one record on one node, and returns the result.
    pub async fn append(&self, node: usize, number: usize) -> std::result::Result<(), Code> {
        self.put(node, self.batch(number)).await
    }

    /// Like [`Producer::append`], with any batch.
    pub async fn put(&self, node: usize, batch: BytesMut) -> std::result::Result<(), Code> {
        let responses = Rc::new(Responses::default());
        *responses.results.borrow_mut() = vec![None];
        let ack = Ack::new(responses.clone(), 0);
        let shard = self.network.shard(node).unwrap();
        shard.produce(self.raft_group, batch, Acks::Quorum, Some(ack)).map_err(|error| error.code)?;
        shard.flush();
        loop {
            if let Some(result) = responses.results.borrow_mut()[0].take() {
                return result.map(|_| ()).map_err(|error| error.code);
            }
            responses.changed.notified().await;
        }
    }

    fn batch(&self, number: usize) -> BytesMut {
        let mut builder = BatchBuilder::new(1024 + self.key_bytes, Compression::None).unwrap();
        let key = vec![b'k'; self.key_bytes];
        let value = format!("{} {number}", self.producer);
        builder.append(UnixMillis(1 + number as i64), Some(&key), Some(value.as_bytes()), &[]).unwrap();
        builder.set_sequence(Sequence {
            producer_id: self.producer,
            producer_epoch: 0,
            base_sequence: number as i32,
        });
        BytesMut::from(&builder.finish()[..])
    }
}
