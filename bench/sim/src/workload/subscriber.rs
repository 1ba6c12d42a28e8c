//! A subscriber over the shipped subscriber core, with credit-based push. A named one commits; an unnamed one
//! seeks. Every delivered record goes to the oracle first.

use super::settings;
use crate::oracle::{Invariant, PartitionKey, ReaderId};
use crate::payload::id_of;
use crate::plan::{Client, Plan};
use crate::rng::{self, Rng};
use crate::sim::Shared;
use crate::transport::{Driver, SharedEngine};
use flumen_client::core::CallId;
use flumen_client::core::subscriber::{Read, SubscriberEngine};
use flumen_client::{OutOfRange, Record, Start, SubscriberSettings};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::{Code, Offset, PartitionNumber, UnixMillis};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const READS_MAX: u64 = 200;

/// A subscriber's bookkeeping across node incarnations.
#[derive(Debug, Default)]
struct SubscriberState {
    reader: Option<ReaderId>,
    topics: BTreeSet<String>,
    /// The commit in flight and its offsets.
    commit: Option<(CallId, Vec<(PartitionKey, u64)>)>,
    /// A topic was deleted, so the subscriber must restart.
    stale: bool,
}

/// A subscriber's state across node incarnations.
#[derive(Clone, Debug)]
pub(crate) struct Subscriber {
    held: SharedEngine<SubscriberEngine>,
    state: Arc<Mutex<SubscriberState>>,
    name: Option<String>,
    number: u32,
}

fn engine(name: Option<&str>, rng: &mut Rng) -> SubscriberEngine {
    let subscriber = SubscriberSettings {
        name: name.map(str::to_string),
        start: Start::Earliest,
        out_of_range: OutOfRange::Earliest,
        credit_bytes: [2_000, 60_000, 1_000_000][rng.below(3) as usize],
    };
    let engine = SubscriberEngine::new(settings("subscriber", rng.next_u64()), subscriber);
    engine.expect("the settings are consistent")
}

impl Subscriber {
    pub(crate) fn new(client: Client, number: u32, plan: &Plan) -> Subscriber {
        let name = match client {
            Client::Subscriber(one) => Some(format!("s{one}")),
            _ => None,
        };
        let mut rng = rng::stream(plan.seed, 0x5b0 + u64::from(number));
        let held = SharedEngine::new(engine(name.as_deref(), &mut rng));
        Subscriber { held, state: Arc::default(), name, number }
    }

    pub(crate) fn start(&self, backend: &MemBackend, shared: &Shared, incarnation: u64) -> SubscriberTask {
        let seed = shared.lock().plan.seed;
        let task = SubscriberTask {
            own: self.clone(),
            driver: Driver::start(backend, self.held.clone()),
            backend: backend.clone(),
            shared: shared.clone(),
            rng: rng::stream(seed, (incarnation << 8) + u64::from(self.number)),
        };
        if task.state().reader.is_none() {
            task.begin_reading();
        }
        task
    }
}

/// A subscriber's task during one node incarnation.
pub(crate) struct SubscriberTask {
    own: Subscriber,
    driver: Rc<Driver<SubscriberEngine>>,
    backend: MemBackend,
    shared: Shared,
    rng: Rng,
}

impl SubscriberTask {
    fn state(&self) -> MutexGuard<'_, SubscriberState> {
        self.own.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn reader(&self) -> ReaderId {
        self.state().reader.expect("reading has begun")
    }

    fn begin_reading(&self) {
        let now = self.backend.now().0;
        let reader = self.shared.lock().oracle.reader_begins(self.own.name.as_deref(), now);
        *self.state() = SubscriberState { reader: Some(reader), ..SubscriberState::default() };
    }

    pub(crate) async fn run(&mut self) {
        while self.shared.step() {
            match self.rng.below(30) {
                0..=1 => self.commit(),
                2 => self.seek(),
                3 if self.rng.one_in(4) => self.restart(),
                4 => {
                    let wait = self.rng.skewed(1, 3_000);
                    self.backend.sleep(Duration::from_millis(wait)).await;
                }
                _ => self.read_some(),
            }
            if self.state().stale {
                self.restart();
            }
            self.take_commit();
            self.watch_topics();
            let wait = self.rng.skewed(1, 60);
            self.driver.wait_for_change(Duration::from_millis(wait)).await;
        }
    }

    /// Waits until no commit is in flight.
    pub(crate) async fn finish(&mut self, within: Duration) {
        let until = self.backend.now().plus(within);
        while self.state().commit.is_some() && self.backend.now() < until && !self.shared.is_over() {
            self.driver.wait_for_change(Duration::from_millis(200)).await;
            self.take_commit();
        }
    }

    /// Consumes until all known records have arrived, which they must once faults have ended.
    pub(crate) async fn catch_up(&mut self, within: Duration) {
        let mut until = self.backend.now().plus(within);
        let mut behind = self.behind();
        while !behind.is_empty() && !self.shared.is_over() {
            if self.backend.now() >= until {
                let (key, at, end) = behind[0];
                let who = self.own.name.as_deref().unwrap_or("the seeker");
                let what = format!(
                    "{who} receives nothing more from {key}: it is at {at:?}, but the partition ends \
                     at {end}"
                );
                return self.shared.report(Invariant::RecoversAfterFaults, what);
            }
            self.read_some();
            if self.state().stale {
                self.restart();
            }
            self.take_commit();
            self.watch_topics();
            self.driver.wait_for_change(Duration::from_millis(200)).await;
            let now_behind = self.behind();
            if now_behind != behind {
                until = self.backend.now().plus(within);
                behind = now_behind;
            }
        }
    }

    /// The partitions with undelivered records, each with the subscriber's next offset and the end offset.
    fn behind(&self) -> Vec<(PartitionKey, Option<u64>, u64)> {
        let positions = self.driver.act(|engine, _| engine.positions());
        let sim = self.shared.lock();
        let mut behind = Vec::new();
        for run in sim.oracle.topics.live() {
            for number in 0..run.config.partitions {
                let key = PartitionKey { topic: run.key, number };
                let end = sim.oracle.topics.part(key).end;
                let at = positions.iter().find(|one| *one.0 == *run.name && one.1.0 == number);
                let at = at.map(|one| one.2.0);
                if at.unwrap_or_default() < end {
                    behind.push((key, at, end));
                }
            }
        }
        behind
    }

    pub(crate) fn stop(&self) {
        self.driver.stop();
    }

    fn watch_topics(&mut self) {
        let live: Vec<String> = {
            let sim = self.shared.lock();
            sim.oracle.topics.live().map(|run| run.name.clone()).collect()
        };
        for name in live {
            if self.state().topics.insert(name.clone()) {
                self.driver.act(|engine, _| engine.add_topic(&name));
            }
        }
    }

    /// Replaces the client with a new one of the same name. Not while a commit is in flight, which could take
    /// effect without the new client knowing.
    fn restart(&mut self) {
        if self.state().commit.is_some() {
            return;
        }
        self.shared.count("subscriber restarts", 1);
        self.driver.stop();
        self.own.held.renew(engine(self.own.name.as_deref(), &mut self.rng));
        self.driver = Driver::start(&self.backend, self.own.held.clone());
        self.begin_reading();
    }

    fn read_some(&mut self) {
        let most = self.rng.skewed(1, READS_MAX);
        let mut reads = Vec::new();
        self.driver.act(|engine, now| {
            while (reads.len() as u64) < most
                && let Some(read) = engine.next_read(now)
            {
                reads.push(read);
            }
        });
        for read in reads {
            match read {
                Read::Record(record) => self.got(&record),
                Read::Error(error) => {
                    self.shared.count(&format!("reads ended: {:?}", error.code), 1);
                    self.state().stale |= error.code == Code::UnknownTopic;
                }
            }
        }
    }

    fn got(&self, record: &Record) {
        let reader = self.reader();
        let now = self.backend.now().0;
        let id = record.value.as_deref().and_then(id_of);
        let mut sim = self.shared.lock();
        sim.stats.count("records delivered", 1);
        sim.oracle.delivered(reader, (&record.topic, record.partition.0), record.offset.0, id, now);
        sim.event_log.log(now, || {
            let who = self.own.name.as_deref().unwrap_or("wanderer");
            format!("{who} reads {} {} {}: {id:?}", record.topic, record.partition, record.offset)
        });
    }

    fn commit(&mut self) {
        if self.own.name.is_none() || self.state().commit.is_some() {
            return;
        }
        let reader = self.reader();
        let shared = &self.shared;
        let backend = &self.backend;
        let own = &self.own;
        let topics = self.state().topics.clone();
        let begun = self.driver.act(|engine, now| {
            let positions = engine.positions();
            let call = engine.commit(now).expect("it has a name")?;
            let at = CommitRecorder { shared, own, reader, now: backend.now().0 };
            Some((call, at.record(&topics, &positions)))
        });
        if begun.is_some() {
            self.shared.count("commits begun", 1);
        }
        self.state().commit = begun;
    }

    fn take_commit(&mut self) {
        let ended = self.driver.act(|engine, _| engine.next_committed());
        let Some((call, result)) = ended else { return };
        let Some((_, requested)) = self.state().commit.take_if(|(own, _)| *own == call) else { return };
        let mut sim = self.shared.lock();
        match result {
            Ok(()) => {
                sim.stats.count("commits acked", 1);
                let name = self.own.name.as_deref().expect("it has a name");
                requested
                    .iter()
                    .for_each(|(key, offset)| sim.oracle.subscriptions.acked(name, *key, *offset));
            }
            Err(error) => sim.stats.count(&format!("commits failed: {:?}", error.code), 1),
        }
    }

    fn seek(&mut self) {
        if self.own.name.is_some() {
            return;
        }
        let positions = self.driver.act(|engine, _| engine.positions());
        let Some((topic, number, offset)) = self.rng.pick(&positions).cloned() else { return };
        let back = self.rng.below(offset.0 + 10);
        let wall = self.backend.wall_ms();
        let to = match self.rng.below(5) {
            0 => Start::Earliest,
            1 => Start::Latest,
            2 => Start::Time(UnixMillis(wall - self.rng.below(20_000) as i64)),
            _ => Start::Offset(Offset(back)),
        };
        self.shared.count("seeks", 1);
        let now = self.backend.now().0;
        let reader = self.reader();
        self.shared.lock().oracle.reader_seeks(reader, &topic, number.0, now);
        self.driver.act(|engine, now| engine.seek(&topic, PartitionNumber(number.0), to, now).is_ok());
    }
}

/// Reports the offsets of a commit to the oracle.
struct CommitRecorder<'a> {
    shared: &'a Shared,
    own: &'a Subscriber,
    reader: ReaderId,
    now: u64,
}

impl CommitRecorder<'_> {
    /// Tells the oracle which offsets a commit contains, and returns those that are known exactly.
    fn record(
        &self,
        topics: &BTreeSet<String>,
        positions: &[(Arc<str>, PartitionNumber, Offset)],
    ) -> Vec<(PartitionKey, u64)> {
        let name = self.own.name.as_deref().expect("it has a name");
        let mut sim = self.shared.lock();
        let mut requested = Vec::new();
        for topic in topics {
            for number in 0..sim.oracle.topics.partitions_max(topic) {
                let keys = sim.oracle.reader_candidates(self.reader, topic, number, self.now);
                let at = positions.iter().find(|one| *one.0 == **topic && one.1.0 == number);
                match (keys.as_slice(), at) {
                    ([key], Some((_, _, offset))) => {
                        sim.oracle.subscriptions.requested(name, *key, offset.0);
                        requested.push((*key, offset.0));
                    }
                    // The core is still resolving its offset, or the topic has had several incarnations since
                    // the subscriber started.
                    (keys, _) => {
                        keys.iter().for_each(|key| sim.oracle.subscriptions.requested_unknown(name, *key));
                    }
                }
            }
        }
        requested
    }
}
