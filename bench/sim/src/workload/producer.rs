//! A producer that sends bursts of records through the shipped producer core, from one small record up to the
//! batch limit. Each record enters the ledger before the core gets it, and its result goes to the oracle when
//! the core reports it.

use super::{is_quiet, settings};
use crate::oracle::{ProducerKind, SentRecord};
use crate::payload::{RecordId, VALUE_BYTES_MIN, value};
use crate::plan::{Client, Plan};
use crate::rng::{self, Rng};
use crate::sim::{Shared, Sim};
use crate::transport::{Driver, SharedEngine};
use flumen_client::core::producer::{Done, ProducerEngine, RecordRef};
use flumen_client::{ProducerSettings, RecordMetadata};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::batch::Compression;
use flumen_model::{Code, PartitionNumber, Result, UnixMillis};
use flumen_wire::Acks;
use std::rc::Rc;
use std::time::Duration;

const SMALL_BYTES: u64 = 600;
const LARGE_BYTES: u64 = 120_000;
const BURST_MAX: u64 = 20;
/// No record has this tag.
const FLUSH_TAG: u64 = 0;

/// A producer's state across node incarnations.
#[derive(Clone, Debug)]
pub(crate) struct Producer {
    held: SharedEngine<ProducerEngine>,
    number: u32,
    kind: ProducerKind,
    acks: Acks,
    client: Client,
}

impl Producer {
    pub(crate) fn new(client: Client, number: u32, plan: &Plan) -> Producer {
        let mut rng = rng::stream(plan.seed, 0x9d0 + u64::from(number));
        let kind = match client {
            Client::Idempotent(_) => ProducerKind::Idempotent,
            Client::Plain => ProducerKind::InOrder,
            _ => ProducerKind::Free,
        };
        let acks = match (client, rng.below(4)) {
            (Client::Free, 0) => Acks::None,
            (_, 1) => Acks::Leader,
            _ => Acks::Quorum,
        };
        let compression = match rng.below(8) {
            0..5 => Compression::None,
            5..7 => Compression::Lz4,
            _ => Compression::Zstd,
        };
        let producer = ProducerSettings {
            acks,
            idempotence: kind == ProducerKind::Idempotent,
            linger: Duration::from_millis([0, 0, 2, 20][rng.below(4) as usize]),
            batch_bytes: [4 * 1024, 32 * 1024, 256 * 1024][rng.below(3) as usize],
            compression,
            batches_in_flight_max: if kind == ProducerKind::InOrder { 1 } else { 5 },
            buffer_bytes_max: 4 << 20,
        };
        let engine = ProducerEngine::new(settings("producer", rng.next_u64()), producer);
        let held = SharedEngine::new(engine.expect("the settings are consistent"));
        Producer { held, number, kind, acks, client }
    }

    pub(crate) fn start(&self, backend: &MemBackend, shared: &Shared, incarnation: u64) -> ProducerTask {
        let seed = shared.lock().plan.seed;
        ProducerTask {
            own: self.clone(),
            driver: Driver::start(backend, self.held.clone()),
            backend: backend.clone(),
            shared: shared.clone(),
            rng: rng::stream(seed, (incarnation << 8) + u64::from(self.number)),
        }
    }
}

/// A producer's task during one node incarnation.
pub(crate) struct ProducerTask {
    own: Producer,
    driver: Rc<Driver<ProducerEngine>>,
    backend: MemBackend,
    shared: Shared,
    rng: Rng,
}

impl ProducerTask {
    pub(crate) async fn run(&mut self) {
        while self.shared.step() {
            match self.rng.below(40) {
                0 => self.driver.act(|engine, _| engine.flush(FLUSH_TAG)),
                1 => {
                    let wait = self.rng.skewed(1, 3_000);
                    self.backend.sleep(Duration::from_millis(wait)).await;
                }
                _ => self.send_burst(),
            }
            self.collect_results();
            let wait = self.rng.skewed(1, 40);
            self.driver.wait_for_change(Duration::from_millis(wait)).await;
            self.collect_results();
        }
    }

    /// Waits until every record has a result.
    pub(crate) async fn finish(&mut self, within: Duration) -> usize {
        let until = self.backend.now().plus(within);
        self.driver.act(|engine, _| engine.flush(FLUSH_TAG));
        loop {
            let flushed = self.collect_results();
            if flushed || self.shared.is_over() || self.backend.now() >= until {
                return usize::from(!flushed);
            }
            self.driver.wait_for_change(Duration::from_millis(200)).await;
        }
    }

    pub(crate) fn stop(&self) {
        self.driver.stop();
    }

    fn send_burst(&mut self) {
        if !self.driver.act(|engine, _| engine.has_room()) {
            return self.shared.count("client waits for buffer space", 1);
        }
        let quiet_too = self.rng.one_in(100);
        let names: Vec<(String, u32)> = {
            let sim = self.shared.lock();
            let live = sim.oracle.topics.live().filter(|run| quiet_too || !is_quiet(run.key));
            live.map(|run| (run.name.clone(), run.config.partitions)).collect()
        };
        let Some((topic, partitions)) = self.rng.pick(&names).cloned() else { return };
        let count = self.rng.skewed(1, BURST_MAX);
        let explicit = self.rng.one_in(3).then(|| self.rng.below(u64::from(partitions)) as u32);
        for _ in 0..count {
            let len = self.record_bytes();
            let key = self.rng.one_in(3).then(|| format!("key-{}", self.rng.below(9)));
            self.send(&topic, explicit, key.as_deref(), len);
            if len > LARGE_BYTES as usize / 2 {
                break;
            }
        }
        let now = self.backend.now().0;
        self.shared.log(now, || format!("{:?} sends up to {count} records to {topic}", self.own.client));
    }

    fn record_bytes(&mut self) -> usize {
        let (large, largest) = {
            let plan = &self.shared.lock().plan;
            (plan.large, plan.record_bytes_max())
        };
        let most = match self.rng.below(100) {
            draw if draw >= large => SMALL_BYTES,
            0 => largest,
            _ => LARGE_BYTES,
        };
        self.rng.skewed(VALUE_BYTES_MIN as u64, most) as usize
    }

    fn send(&mut self, topic: &str, number: Option<u32>, key: Option<&str>, len: usize) {
        let now = self.backend.now().0;
        let id = {
            let mut sim = self.shared.lock();
            let id = sim.oracle.ledger.next_id();
            sim.oracle.ledger.sending(SentRecord {
                id,
                producer: self.own.number,
                kind: self.own.kind,
                topic: topic.to_string(),
                number,
                at: now,
                settled_at: None,
                home: None,
            });
            sim.stats.count("records sent", 1);
            id
        };
        let bytes = value(id, len);
        let wall = self.backend.wall_ms();
        self.driver.act(|engine, now| {
            let record = RecordRef {
                topic,
                partition: number.map(PartitionNumber),
                timestamp: UnixMillis(wall),
                key: key.map(str::as_bytes),
                value: Some(&bytes),
                headers: &[],
            };
            engine.send(&record, id.0, now);
        });
    }

    /// Passes record results to the oracle. Returns true if a flush has completed.
    fn collect_results(&mut self) -> bool {
        // Process all received responses first.
        self.driver.act(|_, _| ());
        self.own.collect_results(&self.shared, self.backend.now().0)
    }
}

impl Producer {
    /// Passes the core's results to the oracle. Call it before reporting a crash, so that earlier acks count
    /// as before the crash.
    pub(crate) fn collect_results(&self, shared: &Shared, now: u64) -> bool {
        let mut kept = self.held.lock();
        let mut sim = shared.lock();
        let mut flushed = false;
        while let Some(done) = kept.engine.next_done() {
            match done {
                Done::Flushed { .. } => flushed = true,
                Done::Record { tag, result } => self.record_result(&mut sim, RecordId(tag), result, now),
            }
        }
        flushed
    }

    fn record_result(&self, sim: &mut Sim, id: RecordId, result: Result<RecordMetadata>, now: u64) {
        match result {
            // With `acks=0` the outcome is unknown.
            Ok(_) if self.acks == Acks::None => sim.oracle.failed(id, now),
            Ok(place) => {
                sim.stats.count("records acked", 1);
                let offset = place.offset.map(|offset| offset.0);
                sim.oracle.acked(id, &place.topic, place.partition.0, offset, now);
                sim.event_log
                    .log(now, || format!("{id} is acked at {} {} {offset:?}", place.topic, place.partition));
            }
            Err(error) => {
                sim.stats.count(&format!("records failed: {:?}", error.code), 1);
                if error.code == Code::OutOfOrderSequence {
                    sim.oracle.producer_forgotten(id, &error.message);
                }
                sim.oracle.failed(id, now);
                sim.event_log.log(now, || format!("{id} failed: {:?} {error}", error.code));
            }
        }
    }
}

/// Adds a record that belongs to no producer to the ledger, for a one-off write to a partition.
pub(super) fn one_record(shared: &Shared, now: u64, place: &super::PartitionRef) -> RecordId {
    const NO_PRODUCER: u32 = u32::MAX;
    let mut sim = shared.lock();
    let id = sim.oracle.ledger.next_id();
    sim.oracle.ledger.sending(SentRecord {
        id,
        producer: NO_PRODUCER,
        kind: ProducerKind::Free,
        topic: place.topic.clone(),
        number: Some(place.key.number),
        at: now,
        settled_at: None,
        home: None,
    });
    id
}
