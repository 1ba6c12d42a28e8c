//! Full verification of a node: it reads all topics, partitions and committed offsets and passes them to the
//! oracle. Requests that hit a fault are retried. If the node never responds, nothing is checked and the
//! caller gets an error.

use super::{PartitionRef, fetcher::reports_corruption, live_partitions};
use crate::oracle::{FullRead, Health, Invariant, KnownBounds, ListedTopic};
use crate::payload::{FetchedBatches, open};
use crate::scenario::Fault;
use crate::sim::Shared;
use crate::transport::{NativeClient, Response};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::{Code, Error, Offset, ShardId, UnixMillis};
use flumen_wire::*;
use std::time::Duration;

/// The timeout of a request, including all retries.
const WITHIN: Duration = Duration::from_secs(30);
const FETCH_BYTES: u32 = 512 * 1024;
/// Retention may move the log start during a read, but at most every few seconds.
const TRIES: usize = 5;

/// The reason why verification could not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unverified {
    /// A description.
    pub why: String,
    /// The node reported corruption.
    pub is_corrupt: bool,
}

impl Unverified {
    fn new(why: String) -> Unverified {
        Unverified { why, is_corrupt: false }
    }
}

fn unanswered<T>(what: &str, response: &Response<T>) -> Unverified {
    match response {
        Response::Refused(error) => Unverified {
            why: format!("{what}: {:?} {error}", error.code),
            is_corrupt: reports_corruption(error.code),
        },
        _ => Unverified::new(format!("{what}: no response within {WITHIN:?}")),
    }
}

/// Verifies everything. `settled` means that no earlier request can still be in flight.
pub async fn everything(backend: &MemBackend, shared: &Shared, settled: bool) -> Result<(), Unverified> {
    let mut rpc = NativeClient::new(backend, "verifier");
    if !topics(&mut rpc, shared, backend.now().0, settled).await {
        return Err(Unverified::new("failed to list the topics".to_string()));
    }
    let mut first = None;
    for place in live_partitions(shared) {
        if shared.lock().oracle.violation().is_some() {
            return Ok(());
        }
        let unanswered = partition(&mut rpc, backend, shared, &place, true).await;
        first = first.or(unanswered);
    }
    if let Some(unanswered) = first {
        return Err(unanswered);
    }
    subscription_offsets(&mut rpc, shared).await?;
    committed(&mut rpc, backend, shared).await
}

/// Verifies the topic list. Returns false if there was no response.
pub(super) async fn topics(rpc: &mut NativeClient, shared: &Shared, now: u64, settled: bool) -> bool {
    let request = MetadataRequest { topics: Vec::new() };
    let Response::Ok(reply) = rpc.request_with_retry(ShardId(0), &request, WITHIN).await else {
        return false;
    };
    let listed = |topic: TopicMetadata| ListedTopic {
        name: topic.name,
        raft_groups: topic.partitions.iter().map(|one| (one.group.0, one.shard.0)).collect(),
    };
    let listing: Vec<ListedTopic> =
        reply.topics.into_iter().filter(|topic| !topic.internal).map(listed).collect();
    shared.lock().oracle.listed(&listing, settled, now);
    true
}

/// Verifies one partition from start to end. Returns the reason if it could not be read.
pub(super) async fn partition(
    rpc: &mut NativeClient,
    backend: &MemBackend,
    shared: &Shared,
    place: &PartitionRef,
    quiet: bool,
) -> Option<Unverified> {
    for _ in 0..TRIES {
        let known = shared.lock().oracle.topics.part(place.key).known(quiet);
        match read_whole(rpc, backend, shared, place, known).await {
            Ok(Some(whole)) => {
                shared.count("partitions verified", 1);
                shared.log(backend.now().0, || {
                    let (start, end) = (whole.log_start, whole.high_watermark);
                    format!("{} has {start} to {end}: {:?}", place.key, whole.health)
                });
                check_corruption_has_cause(shared, place, &whole);
                shared.lock().oracle.verified(place.key, &whole);
                return None;
            }
            Ok(None) => {}
            Err(unanswered) => return Some(unanswered),
        }
    }
    Some(Unverified::new(format!("the log start of {} moved {TRIES} times while it was read", place.key)))
}

/// Corruption reported without a disk fault is data loss under another name.
fn check_corruption_has_cause(shared: &Shared, place: &PartitionRef, whole: &FullRead) {
    let causes = [Fault::BitRot, Fault::DiskErrors, Fault::LyingDisk];
    if let Health::Corrupt(said) = &whole.health
        && !causes.iter().any(|cause| shared.lock().plan.has(*cause))
    {
        let what =
            format!("{} is reported as corrupt, but no fault could have corrupted it: {said}", place.key);
        shared.report(Invariant::CorruptionReported, what);
    }
}

async fn read_whole(
    rpc: &mut NativeClient,
    backend: &MemBackend,
    shared: &Shared,
    place: &PartitionRef,
    known: KnownBounds,
) -> Result<Option<FullRead>, Unverified> {
    let request = DescribeRequest { groups: vec![place.raft_group] };
    let response = rpc.request_with_retry(place.shard, &request, WITHIN).await;
    let described = match response {
        Response::Ok(reply) => reply.groups[0].clone(),
        other => return Err(unanswered("failed to describe a partition", &other)),
    };
    if let Some(code) = described.error {
        return Err(Unverified::new(format!("failed to describe {}: {code:?}", place.key)));
    }
    let health = match described.state {
        PartitionState::Damaged => Health::Corrupt(format!("from {:?} on", described.damaged_from)),
        _ => Health::Intact,
    };
    let log_start = described.log_start.0;
    let high_watermark = described.high_watermark.0;
    let mut whole = FullRead {
        log_start,
        high_watermark,
        reading: FetchedBatches::default(),
        read_to: log_start,
        health,
        known,
    };
    let mut bytes = 0;
    while whole.read_to < high_watermark {
        let fetch = FetchRequest {
            group: place.raft_group,
            offset: Offset(whole.read_to),
            bytes_max: FETCH_BYTES,
            wait_ms: 0,
            bytes_min: 0,
        };
        match rpc.request_with_retry(place.shard, &fetch, WITHIN).await {
            Response::Ok(reply) if reply.batches.is_empty() => break,
            Response::Ok(reply) => {
                bytes += reply.batches.len() as u64;
                add(backend, shared, place, &mut whole, &reply);
            }
            Response::Refused(error) if error.code == Code::OffsetOutOfRange && moved(&whole) => {
                return Ok(None);
            }
            Response::Refused(error) if reports_corruption(error.code) => {
                whole.health = Health::Corrupt(error.to_string());
                break;
            }
            Response::Refused(error) if is_final(&error) => {
                whole.health = Health::Unreadable(format!("{:?} {error}", error.code));
                break;
            }
            other => return Err(unanswered("failed to read a partition", &other)),
        }
    }
    let mut sim = shared.lock();
    if whole.read_to >= high_watermark && !sim.plan.has(Fault::Clock) && !sim.plan.has_corruption() {
        sim.oracle.retained(place.key, log_start, bytes, backend.now().0);
    }
    drop(sim);
    Ok(Some(whole))
}

/// An offset below the high watermark is out of range only when the log start has passed it.
fn moved(whole: &FullRead) -> bool {
    whole.read_to < whole.high_watermark
}

fn is_final(error: &Error) -> bool {
    !matches!(error.kind(), flumen_model::Kind::Retry | flumen_model::Kind::Closed)
}

fn add(
    backend: &MemBackend,
    shared: &Shared,
    place: &PartitionRef,
    whole: &mut FullRead,
    reply: &FetchReply,
) {
    let mut reading = open(&reply.batches);
    let now = backend.now().0;
    let mut sim = shared.lock();
    sim.oracle.fetched(place.key, whole.read_to, reply.high_watermark.0, &reading, now);
    whole.read_to = reading.batches.last().map_or(whole.high_watermark, |batch| batch.1);
    // The first batch may begin before the log start; ignore the records below it.
    reading.records.retain(|seen| seen.offset >= whole.log_start);
    whole.reading.records.append(&mut reading.records);
    whole.reading.batches.append(&mut reading.batches);
}

/// A subscription's committed offsets, by Raft group.
async fn kept(rpc: &mut NativeClient, subscription: &str) -> Result<Vec<(u64, u64)>, Unverified> {
    let request = FetchOffsetsRequest { subscription: subscription.to_string() };
    match rpc.request_with_retry(ShardId(0), &request, WITHIN).await {
        Response::Ok(reply) => Ok(reply.positions.iter().map(|one| (one.group.0, one.offset.0)).collect()),
        Response::Refused(error) if error.code == Code::UnknownGroup => Ok(Vec::new()),
        other => Err(unanswered("failed to fetch committed offsets", &other)),
    }
}

/// A consumer group is a subscription too: the native protocol must return the offsets that its members
/// committed.
async fn committed(rpc: &mut NativeClient, backend: &MemBackend, shared: &Shared) -> Result<(), Unverified> {
    let names = shared.lock().oracle.groups.names();
    for name in names {
        let requested_at = backend.now().0;
        let found = kept(rpc, &name).await?.into_iter().collect();
        shared.lock().oracle.all_committed_found(&name, &found, (requested_at, backend.now().0));
    }
    Ok(())
}

async fn subscription_offsets(rpc: &mut NativeClient, shared: &Shared) -> Result<(), Unverified> {
    let names = shared.lock().oracle.subscriptions.names();
    for name in names {
        let found = kept(rpc, &name).await?;
        let mut sim = shared.lock();
        let strict = !sim.plan.has_late_requests();
        sim.oracle.subscription_offsets_found(&name, &found, strict);
    }
    Ok(())
}

/// Writes one record to every partition that is not corrupt.
pub async fn accepts_records(backend: &MemBackend, shared: &Shared) {
    let mut rpc = NativeClient::new(backend, "healer");
    let until = backend.now().plus(crate::oracle::RECOVERY_TIMEOUT);
    for place in live_partitions(shared) {
        if shared.lock().oracle.topics.part(place.key).corrupt {
            continue;
        }
        let mut refused = Some("no response".to_string());
        while refused.is_some() && backend.now() < until {
            refused = take_one(&mut rpc, backend, shared, &place).await;
            if refused.is_some() {
                backend.sleep(Duration::from_millis(100)).await;
            }
        }
        if refused.is_some() && shared.lock().plan.has_corruption() {
            // The node may have found the corruption only now.
            partition(&mut rpc, backend, shared, &place, false).await;
            if shared.lock().oracle.topics.part(place.key).corrupt {
                continue;
            }
        }
        shared.lock().oracle.final_produce_result(place.key, refused);
    }
}

async fn take_one(
    rpc: &mut NativeClient,
    backend: &MemBackend,
    shared: &Shared,
    place: &PartitionRef,
) -> Option<String> {
    let id = super::producer::one_record(shared, backend.now().0, place);
    let mut builder = BatchBuilder::new(1 << 16, Compression::None).expect("no codec is needed");
    let value = crate::payload::value(id, 100);
    let appended = builder.append(UnixMillis(backend.wall_ms()), None, Some(&value), &[]);
    appended.expect("a small record fits");
    match rpc.produce(place.shard, place.raft_group, builder.finish()).await {
        Response::Ok(reply) => {
            let now = backend.now().0;
            let offset = reply.base_offset.0;
            let mut sim = shared.lock();
            sim.stats.count("partitions that accepted a record at the end", 1);
            sim.oracle.acked(id, &place.topic, place.key.number, Some(offset), now);
            None
        }
        Response::Refused(error) => Some(format!("{:?} {error}", error.code)),
        Response::Lost => Some("no response".to_string()),
    }
}
