//! The native-protocol load generator for `bench/peers/queues`. Each subcommand prints its results as JSON.
//!
//! - `queue_load ADDR settle QUEUE WORKERS TAKE SECONDS`: a producer and workers concurrently, like
//!   `bench/peers/workers`.
//! - `queue_load ADDR ordered QUEUE WORKERS TAKE SECONDS KEYS`: the same with random keys and
//!   `queue.order=key`. `keyed` leaves that setting out.
//! - `queue_load ADDR schedule QUEUE JOBS SECONDS`: schedules jobs at random times of a period that starts in
//!   ten seconds.
//! - `queue_load ADDR lateness QUEUE WORKERS JOBS`: processes them.
//! - `queue_load ADDR distant QUEUE JOBS`: schedules that many small jobs in each partition, 1 to 30 days
//!   ahead.
//! - `queue_load ADDR through QUEUE MEGABYTES REMINDERS`: processes jobs of 10 kB, with reminders for
//!   tomorrow among them.
//! - `queue_load ADDR latency QUEUE SECONDS`: one record at a time, alternately to a waiting worker and to a
//!   subscriber.
//! - `queue_load ADDR idle NAME COUNT`: creates queues and processes one record in each.
#![allow(clippy::print_stdout)]

use bytes::Bytes;
use flumen_client::blocking::RawConnection;
use flumen_client::core::connection::Event;
use flumen_client::model::batch::{BatchBuilder, Compression};
use flumen_client::model::{Offset, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_client::{Client, NewRecord, ProducerSettings, Settings, Worker, WorkerSettings};
use flumen_wire::{
    AcknowledgeRequest, AcknowledgeType, Acknowledgement, Acks, AcquireRequest, CreateTopicRequest,
    CreditRequest, MetadataRequest, SubscribeRequest,
};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

const VALUE: [u8; 256] = [7; 256];
/// The maximum number of records that are produced and not yet acknowledged.
const OPEN_MAX: usize = 10_000;
/// The default of Kafka's Java client.
const BATCH_BYTES: usize = 16 * 1024;
const WARM_UP: Duration = Duration::from_secs(1);
const DAY_MS: i64 = 86_400_000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, addr, subcommand, name, numbers @ ..] = &args[..] else {
        panic!("invalid arguments; see the usage at the top of queue_load.rs")
    };
    let numbers: Vec<u32> = numbers.iter().map(|number| number.parse().expect("a number")).collect();
    let seconds = |seconds: u32| Duration::from_secs(seconds.into());
    match (subcommand.as_str(), &numbers[..]) {
        ("settle", &[workers, take, time]) => {
            run_throughput(addr, name, workers, take, seconds(time), (0, false)).await
        }
        ("keyed" | "ordered", &[workers, take, time, keys]) => {
            run_throughput(addr, name, workers, take, seconds(time), (keys, subcommand == "ordered")).await
        }
        ("schedule", &[jobs, time]) => schedule(addr, name, jobs, seconds(time)).await,
        ("lateness", &[workers, jobs]) => lateness(addr, name, workers, jobs as usize).await,
        ("distant", &[jobs]) => schedule_distant(addr, name, jobs),
        ("through", &[megabytes, reminders]) => pass_through(addr, name, megabytes, reminders).await,
        ("latency", &[time]) => latency(addr, name, seconds(time)),
        ("idle", &[count]) => idle(addr, name, count),
        _ => panic!("invalid arguments; see the usage at the top of queue_load.rs"),
    }
}

async fn run_throughput(
    addr: &str,
    queue: &str,
    workers: u32,
    records_max: u32,
    time: Duration,
    (keys, is_ordered): (u32, bool),
) -> Result<()> {
    let client = Client::new(addr, Settings::default());
    let settings = [("queue", "true"), ("queue.order", "key")];
    client.admin()?.create_topic(queue, 1, &settings[..=usize::from(is_ordered)]).await?;
    let permits = Arc::new(Semaphore::new(OPEN_MAX));
    let accepted = Arc::<AtomicUsize>::default();
    let mut tasks = JoinSet::new();
    for _ in 0..workers {
        let worker = client.worker(queue, WorkerSettings { records_max, ..WorkerSettings::default() })?;
        tasks.spawn(work(worker, permits.clone(), accepted.clone()));
    }
    let producer =
        client.producer(ProducerSettings { batch_bytes: BATCH_BYTES, ..ProducerSettings::default() })?;
    let record = NewRecord::to(queue).value(Bytes::from_static(&VALUE));
    let keys = Vec::from_iter((0..keys).map(|key| Bytes::from(format!("order-{key}"))));
    let mut random = random_below(keys.len().max(1) as u64);
    tasks.spawn(async move {
        while let Ok(permit) = permits.acquire().await {
            permit.forget();
            drop(producer.send(NewRecord { key: keys.get(random() as usize).cloned(), ..record.clone() }));
        }
        Ok(())
    });
    tokio::time::sleep(WARM_UP).await;
    let began = Instant::now();
    let before = accepted.load(Ordering::Relaxed);
    if let Ok(Some(ended)) = tokio::time::timeout(time, tasks.join_next()).await {
        return ended.expect("no task panics");
    }
    let rate = (accepted.load(Ordering::Relaxed) - before) as f64 / began.elapsed().as_secs_f64();
    println!("{{\"per_second\": {rate}}}");
    tasks.shutdown().await;
    client.admin()?.delete_topic(queue).await
}

async fn work(mut worker: Worker, permits: Arc<Semaphore>, accepted: Arc<AtomicUsize>) -> Result<()> {
    loop {
        let jobs = worker.acquire_batch().await?;
        let count = jobs.len();
        worker.accept_all(jobs).await?;
        accepted.fetch_add(count, Ordering::Relaxed);
        permits.add_permits(count);
    }
}

fn random_below(end: u64) -> impl FnMut() -> u64 {
    let hasher = RandomState::new();
    let mut count = 0_u64;
    move || {
        count += 1;
        hasher.hash_one(count) % end
    }
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

async fn schedule(addr: &str, queue: &str, jobs: u32, period: Duration) -> Result<()> {
    let producer = Client::new(addr, Settings::default())
        .producer(ProducerSettings { batch_bytes: BATCH_BYTES, ..ProducerSettings::default() })?;
    let start = now_ms() + 10_000;
    let mut random = random_below(period.as_millis() as u64);
    for first in (0..jobs).step_by(1000) {
        let send = |key| {
            let job = NewRecord::to(queue).key(format!("order-{key}")).value(Bytes::from_static(&VALUE));
            producer.send(job.header("flumen-due-ms", (start + random() as i64).to_string()))
        };
        for sent in Vec::from_iter((first..jobs).take(1000).map(send)) {
            sent.await?;
        }
    }
    Ok(())
}

fn schedule_distant(addr: &str, queue: &str, jobs: u32) -> Result<()> {
    let mut random = random_below(29 * DAY_MS as u64);
    let mut batches = Vec::new();
    for first in (0..jobs).step_by(1000) {
        let mut batch = BatchBuilder::new(1 << 20, Compression::None)?;
        for key in (first..jobs).take(1000) {
            let due = (now_ms() + DAY_MS + random() as i64).to_string();
            let header = (&b"flumen-due-ms"[..], Some(due.as_bytes()));
            batch.append(UnixMillis(now_ms()), Some(&key.to_le_bytes()), Some(&VALUE[..16]), &[header])?;
        }
        batches.push(batch.finish());
    }
    let mut connection = RawConnection::connect(addr, Some(ShardId(0)))?;
    for partition in
        &connection.call(&MetadataRequest { topics: vec![queue.to_owned()] })?.topics[0].partitions
    {
        let mut writer = RawConnection::connect(addr, Some(partition.shard))?;
        for batch in &batches {
            writer.send_batch(partition.group, Acks::Quorum, batch)?;
            if let Event::Appended { result, .. } = writer.recv()? {
                result?;
            }
        }
    }
    Ok(())
}

async fn pass_through(addr: &str, queue: &str, megabytes: u32, reminders: u32) -> Result<()> {
    const OPEN_JOBS: u32 = 2000;
    let client = Client::new(addr, Settings::default());
    let jobs = 100 * megabytes;
    let began = Instant::now();
    let permits = Arc::new(Semaphore::new(OPEN_JOBS as usize));
    let producer = client.producer(ProducerSettings::default())?;
    for _ in 0..4 {
        let worker =
            client.worker(queue, WorkerSettings { records_max: 500, ..WorkerSettings::default() })?;
        tokio::spawn(work(worker, permits.clone(), Arc::default()));
    }
    let job = NewRecord::to(queue).value(vec![7; 10_000]);
    for _ in 0..reminders {
        let mut sent =
            vec![producer.send(job.clone().header("flumen-due-ms", (now_ms() + DAY_MS).to_string()))];
        for _ in 0..jobs / reminders {
            permits.acquire().await.expect("it is never closed").forget();
            sent.push(producer.send(job.clone()));
        }
        for ack in sent {
            ack.await?;
        }
    }
    drop(permits.acquire_many(OPEN_JOBS).await);
    println!("{{\"per_second\": {}}}", f64::from(megabytes) / began.elapsed().as_secs_f64());
    Ok(())
}

async fn lateness(addr: &str, queue: &str, workers: u32, jobs: usize) -> Result<()> {
    let client = Client::new(addr, Settings::default());
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    for _ in 0..workers {
        let mut worker =
            client.worker(queue, WorkerSettings { records_max: 500, ..WorkerSettings::default() })?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while let Ok(jobs) = worker.acquire_batch().await {
                for due in jobs.iter().filter_map(|job| {
                    str::from_utf8(job.headers[0].value.as_ref()?).ok()?.parse::<i64>().ok()
                }) {
                    let _ = sender.send(now_ms() - due);
                }
                let _ = worker.accept_all(jobs).await;
            }
        });
    }
    drop(sender);
    let mut late = Vec::new();
    while late.len() < jobs {
        late.push(receiver.recv().await.expect("a worker is running"));
    }
    late.sort_unstable();
    println!("{{\"min\": {}, \"p99\": {}, \"max\": {}}}", late[0], late[jobs * 99 / 100], late[jobs - 1]);
    Ok(())
}

/// A new single-partition topic, with one connection for writing and one for reading.
struct Lane {
    group: RaftGroupId,
    batch: Bytes,
    next: Offset,
    writer: RawConnection,
    reader: RawConnection,
}

impl Lane {
    fn new(addr: &str, name: &str, is_queue: bool) -> Result<Lane> {
        let mut admin = RawConnection::connect(addr, Some(ShardId(0)))?;
        let settings = vec![("queue".to_owned(), is_queue.to_string())];
        admin.call(&CreateTopicRequest { name: name.to_owned(), partitions: 1, settings })?;
        let partition =
            &admin.call(&MetadataRequest { topics: vec![name.to_owned()] })?.topics[0].partitions[0];
        let mut batch = BatchBuilder::new(BATCH_BYTES, Compression::None)?;
        batch.append(UnixMillis(now_ms()), None, Some(&VALUE), &[])?;
        let dial = || RawConnection::connect_following(addr, Some(partition.shard));
        Ok(Lane {
            group: partition.group,
            batch: batch.finish(),
            next: Offset(0),
            writer: dial()?,
            reader: dial()?,
        })
    }

    /// The latency until a record is acked and, if a reader waits, delivered.
    fn produce(&mut self, is_awaited: bool) -> Result<Duration> {
        let began = Instant::now();
        self.writer.send_batch(self.group, Acks::Quorum, &self.batch)?;
        self.writer.recv()?;
        if is_awaited {
            self.reader.recv()?;
        }
        Ok(began.elapsed())
    }

    /// The latency of a record's delivery to a waiting worker, and of its acknowledgement.
    fn work(&mut self) -> Result<[Duration; 2]> {
        let group = self.group;
        let worker = 1;
        let first = self.next;
        self.reader.send(&AcquireRequest {
            groups: vec![group],
            worker,
            records_max: 1,
            bytes_max: 1 << 16,
            wait_ms: 10_000,
        })?;
        let delivered = self.produce(true)?;
        let began = Instant::now();
        self.next = first.plus(1);
        let settlements = vec![Acknowledgement { first, end: self.next, verdict: AcknowledgeType::Accept }];
        self.reader.call(&AcknowledgeRequest { group, worker, settlements })?;
        Ok([delivered, began.elapsed()])
    }
}

fn latency(addr: &str, name: &str, time: Duration) -> Result<()> {
    let mut queue = Lane::new(addr, name, true)?;
    let mut read = Lane::new(addr, &format!("{name}-read"), false)?;
    let mut unread = Lane::new(addr, &format!("{name}-unread"), false)?;
    read.reader.call(&SubscribeRequest {
        group: read.group,
        handle: 0,
        offset: Offset(0),
        credit_bytes: 1 << 16,
    })?;
    let began = Instant::now();
    let mut rounds = Vec::new();
    while began.elapsed() < time {
        let [worker, accept] = queue.work()?;
        rounds.push([worker, accept, unread.produce(false)?, read.produce(true)?]);
        read.reader.send(&CreditRequest { handle: 0, credit_bytes: read.batch.len() as u32 })?;
    }
    let medians = ["worker", "accept", "produce", "subscriber"].iter().enumerate().map(|(at, name)| {
        rounds.sort_unstable_by_key(|round| round[at]);
        format!("\"{name}_us\": {}", rounds[rounds.len() / 2][at].as_micros())
    });
    println!("{{{}}}", medians.collect::<Vec<_>>().join(", "));
    Ok(())
}

fn idle(addr: &str, name: &str, count: u32) -> Result<()> {
    const AT_ONCE: u32 = 32;
    let make = |number| Lane::new(addr, &format!("{name}-{number}"), true)?.work().map(drop);
    std::thread::scope(|scope| {
        let begin = |first| scope.spawn(move || (first..count).step_by(AT_ONCE as usize).try_for_each(make));
        let makers: Vec<_> = (0..AT_ONCE).map(begin).collect();
        makers.into_iter().try_for_each(|maker| maker.join().expect("it does not panic"))
    })
}
