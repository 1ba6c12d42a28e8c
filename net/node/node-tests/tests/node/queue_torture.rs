//! A torture test of queue workers under kills and power losses at any poll. Invariants: no acked record is
//! skipped, a record has one worker at a time, an accepted record is never redelivered, and nothing remains
//! on disk at the end.
//!
//! `FLUMEN_SEEDS` runs more seeds, and `FLUMEN_SEED` sets the first. A failure names its
//! seed.

use crate::common::{MemHost, NativeClient, config, run_node, values_of};
use flumen_io::IoBackend;
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_io::rng::Rng;
use flumen_model::{Code, Offset, RaftGroupId};
use flumen_wire::{
    AcknowledgeRequest, AcknowledgeType, Acknowledgement, AcquireReply, AcquireRequest, CreateTopicRequest,
    DescribeQueuesRequest, MetadataRequest,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const WORKERS: u64 = 3;
const LOCK: Duration = Duration::from_millis(400);
const POLLS_MAX: u64 = 400_000_000;

/// What the clients have observed, across all restarts of the node.
#[derive(Debug, Default)]
struct History {
    next_id: u64,
    acked: BTreeSet<u64>,
    /// The offsets whose accept succeeded.
    accepted: BTreeSet<u64>,
    /// The ids for which an accept or reject was sent; the response may have been lost.
    acknowledged: BTreeSet<u64>,
}

type Shared = Arc<Mutex<History>>;
/// The holder of each offset since the node started, and the earliest end of its lock.
type Held = Rc<RefCell<BTreeMap<u64, (u64, flumen_io::Mono)>>>;

async fn find(backend: &MemHost, name: &str) -> Option<(RaftGroupId, u16)> {
    let native = NativeClient::connect(backend, 0).await;
    let metadata = native.call(&MetadataRequest { topics: vec![name.to_owned()] }).await.unwrap();
    let partition = &metadata.topics.first()?.partitions[0];
    Some((partition.group, partition.shard.0))
}

/// Finds the queue, or creates it in the first run that gets this far.
async fn queue(backend: &MemHost) -> (RaftGroupId, u16) {
    if let Some(found) = find(backend, "jobs").await {
        return found;
    }
    let settings = [
        ("queue", "true".to_owned()),
        ("queue.lock.ms", LOCK.as_millis().to_string()),
        ("queue.retry.ms", "20".to_owned()),
        ("queue.deliveries.max", "4".to_owned()),
    ];
    let settings = settings.map(|(key, value)| (key.to_owned(), value)).to_vec();
    let create = CreateTopicRequest { name: "jobs".to_owned(), partitions: 1, settings };
    NativeClient::connect(backend, 0).await.call(&create).await.unwrap();
    find(backend, "jobs").await.unwrap()
}

struct Worker {
    backend: MemHost,
    queue: (RaftGroupId, u16),
    number: u64,
    connection: Rc<NativeClient>,
    history: Shared,
    held: Held,
    rng: Rng,
}

impl Worker {
    async fn acquire(&self, records_max: u32, wait_ms: u32) -> AcquireReply {
        let groups = vec![self.queue.0];
        let take = AcquireRequest { groups, worker: self.number, records_max, bytes_max: 4096, wait_ms };
        let asked = self.backend.now();
        let taken = self.connection.call(&take).await.unwrap();
        for lent in &taken.lent {
            for offset in lent.first.0..lent.end.0 {
                assert!(
                    !self.history.lock().unwrap().accepted.contains(&offset),
                    "{offset} was accepted, but was redelivered"
                );
                let before = self.held.borrow_mut().insert(offset, (self.number, asked.plus(LOCK)));
                let is_free = before.is_none_or(|(_, until)| until <= self.backend.now());
                assert!(is_free, "{offset} is held by {} and by {before:?}", self.number);
            }
        }
        taken
    }

    async fn acknowledge(&self, first: u64, end: u64, verdict: AcknowledgeType) -> bool {
        let settlements = vec![Acknowledgement { first: Offset(first), end: Offset(end), verdict }];
        let settle = AcknowledgeRequest { group: self.queue.0, worker: self.number, settlements };
        // From here on other workers may acquire them.
        self.held
            .borrow_mut()
            .retain(|offset, (holder, _)| *holder != self.number || !(first..end).contains(offset));
        match self.connection.call(&settle).await {
            Ok(_) => true,
            Err(error) => {
                assert_eq!(error.code, Code::NotAcquired, "{error}");
                false
            }
        }
    }

    /// From now on other workers may acquire its records.
    fn end(&self) {
        self.held.borrow_mut().retain(|_, (holder, _)| *holder != self.number);
    }

    async fn step(&mut self) {
        let records_max = 1 + self.rng.below(4) as u32;
        let taken = self.acquire(records_max, 30).await;
        let ids: BTreeMap<u64, u64> =
            values_of(&taken.batches).into_iter().map(|(offset, id)| (offset, id.parse().unwrap())).collect();
        for lent in taken.lent {
            let (first, end) = (lent.first.0, lent.end.0);
            let acknowledged = ids.range(first..end).map(|(_, id)| *id);
            match self.rng.below(10) {
                0..6 => {
                    self.history.lock().unwrap().acknowledged.extend(acknowledged);
                    if self.acknowledge(first, end, AcknowledgeType::Accept).await {
                        self.history.lock().unwrap().accepted.extend(first..end);
                    }
                }
                6 => drop(self.acknowledge(first, end, AcknowledgeType::Release(None)).await),
                7 => {
                    self.history.lock().unwrap().acknowledged.extend(acknowledged);
                    self.acknowledge(first, end, AcknowledgeType::Reject).await;
                }
                8 => {
                    // The worker disconnects silently, and a new one replaces it.
                    self.end();
                    self.connection = NativeClient::connect_newest(&self.backend, self.queue.1).await;
                    self.number += WORKERS;
                }
                _ => self.backend.sleep(LOCK / 2).await,
            }
        }
    }
}

async fn produce(
    backend: MemHost,
    (raft_group, shard): (RaftGroupId, u16),
    history: Shared,
    mut rng: Rng,
    steps: u64,
) {
    let connection = NativeClient::connect(&backend, shard).await;
    for _ in 0..steps {
        let ids: Vec<u64> = {
            let history = &mut *history.lock().unwrap();
            let first = history.next_id;
            history.next_id += 1 + rng.below(3);
            (first..history.next_id).collect()
        };
        let values: Vec<String> = ids.iter().map(u64::to_string).collect();
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        connection.produce(raft_group, &values).await.unwrap();
        history.lock().unwrap().acked.extend(ids);
        backend.sleep(Duration::from_millis(rng.below(20))).await;
    }
}

async fn live(backend: MemHost, history: Shared, seed: u64, steps: u64) {
    let queue = queue(&backend).await;
    let held = Held::default();
    let producing =
        backend.spawn(produce(backend.clone(), queue, history.clone(), Rng::with_salt(seed, 1), steps));
    let mut working = Vec::new();
    for number in 0..WORKERS {
        let mut worker = Worker {
            backend: backend.clone(),
            queue,
            number,
            connection: NativeClient::connect_newest(&backend, queue.1).await,
            history: history.clone(),
            held: held.clone(),
            rng: Rng::with_salt(seed, 100 + number),
        };
        working.push(backend.spawn(async move {
            for _ in 0..steps {
                worker.step().await;
            }
            worker.end();
        }));
    }
    producing.await;
    for one in working {
        one.await;
    }
}

/// Processes all remaining records, and checks that none was lost.
async fn finish(backend: MemHost, history: Shared) {
    let queue = queue(&backend).await;
    let connection = NativeClient::connect_newest(&backend, queue.1).await;
    let number = u64::MAX;
    let held = Held::default();
    let rng = Rng::with_salt(0, 0);
    let worker =
        Worker { backend: backend.clone(), queue, number, connection, history: history.clone(), held, rng };
    let until = backend.now().plus(Duration::from_secs(60));
    loop {
        let taken = worker.acquire(100, 100).await;
        let ids = values_of(&taken.batches);
        for lent in taken.lent {
            let own = ids.iter().filter(|(offset, _)| (lent.first.0..lent.end.0).contains(offset));
            history.lock().unwrap().acknowledged.extend(own.map(|(_, id)| id.parse::<u64>().unwrap()));
            assert!(worker.acknowledge(lent.first.0, lent.end.0, AcknowledgeType::Accept).await);
        }
        let ask = DescribeQueuesRequest { groups: vec![queue.0] };
        let queue = worker.connection.call(&ask).await.unwrap().queues[0].clone();
        if queue.first == queue.end {
            break;
        }
        assert!(backend.now() < until, "it is never empty: {queue:?}");
    }
    // After a start, the next retention pass deletes the processed records.
    backend.sleep(Duration::from_secs(8)).await;
    let native = NativeClient::connect(&backend, queue.1).await;
    assert_eq!(native.read_all(queue.0, 0).await.unwrap(), [], "what is done is gone");
    let mut known = history.lock().unwrap().acknowledged.clone();
    if let Some((letters, shard)) = find(&backend, "dlq.jobs").await {
        let letters = NativeClient::connect(&backend, shard).await.read_all(letters, 0).await.unwrap();
        known.extend(letters.into_iter().map(|(_, id)| id.parse::<u64>().unwrap()));
    }
    let history = history.lock().unwrap();
    let lost: Vec<_> = history.acked.difference(&known).collect();
    assert!(lost.is_empty(), "neither processed nor dead-lettered: {lost:?}");
}

fn env(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// Prints the seed when a run fails.
struct SeedReporter(u64);

impl Drop for SeedReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("FAILED at seed {}", self.0);
        }
    }
}

#[test]
fn no_record_is_skipped_or_processed_twice_across_kills_and_power_losses() {
    let first = env("FLUMEN_SEED", 0);
    for seed in first..first + env("FLUMEN_SEEDS", 12) {
        let _named = SeedReporter(seed);
        let world = MemWorld::new();
        let history = Shared::default();
        let mut rng = Rng::with_salt(seed, 1);
        const ROUNDS: u64 = 6;
        for round in 0..=ROUNDS {
            let is_last = round == ROUNDS;
            let shared = history.clone();
            let run = rng.next_u64();
            let polls = rng.skewed(200, 40_000);
            let client = move |backend: MemHost| async move {
                match is_last {
                    true => finish(backend, shared).await,
                    false => live(backend, shared, run, 40).await,
                }
            };
            let limit = |machine: MemMachine| match is_last {
                true => machine.poll_budget(POLLS_MAX),
                false => machine.stop_after_polls(polls),
            };
            let seen = run_node(&world, run, 2, config(2), limit, client);
            assert_eq!(seen.failed.get(), None, "round {round}: the node failed");
            if !is_last && rng.below(3) > 0 {
                world.crash(rng.next_u64());
            }
        }
    }
}
