//! A `read_committed` reader of all partitions of one cluster, which remembers what it has seen.

use crate::cluster::sim_node;
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::mem::MemBackend;
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::client::next_response;
use flumen_kafka::source::{
    Fetch, FetchPosition, FetchedPartition, LogStart, Metadata, SourceRequest, decode, encode,
};
use flumen_model::Code;
use flumen_model::Mono;
use flumen_model::batch::{Batches, Sequence};
use flumen_model::records;
use rangemap::RangeSet;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_millis(500);

/// The topics that are never recreated.
pub(in crate::cluster) const TOPICS: [&str; 6] =
    ["orders", "payments", "receipts", "changelog", "jobs", "dlq.jobs"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct Seen {
    pub(in crate::cluster) key: Option<Vec<u8>>,
    /// Its timestamp, and the start of its value.
    pub(in crate::cluster) content: (i64, Option<Vec<u8>>),
    pub(in crate::cluster) is_aborted: bool,
}

#[derive(Default)]
pub(in crate::cluster) struct SeenLog {
    pub(in crate::cluster) records: BTreeMap<u64, Seen>,
    /// The offsets that were read, including those without a record.
    pub(in crate::cluster) covered: RangeSet<u64>,
    /// When the reader first had everything below each offset.
    reached_at: BTreeMap<u64, Mono>,
    pub(in crate::cluster) start: u64,
    pub(in crate::cluster) next: u64,
    /// The producer, sequence and record count of the last idempotent batch.
    pub(in crate::cluster) last_batch: Option<(Sequence, u32)>,
    pub(in crate::cluster) leader: usize,
    /// How far it had read before the operator began to force a promotion.
    pub(in crate::cluster) stable_before_gap: u64,
}

impl SeenLog {
    fn add(&mut self, mut part: FetchedPartition, frame: &[u8]) {
        self.start = part.log_start as u64;
        let from = self.next.max(self.start);
        for batch in Batches::new(&frame[part.records]) {
            self.next = batch.next_offset().0;
            let aborted = part
                .aborted
                .iter()
                .position(|(id, first)| batch.producer_id() == Some(*id) && (*first as u64) < self.next);
            if batch.is_control() {
                aborted.into_iter().for_each(|at| _ = part.aborted.remove(at));
                continue;
            }
            if let Some(producer_id) = batch.producer_id() {
                self.last_batch = Some((
                    Sequence {
                        producer_id,
                        producer_epoch: batch.producer_epoch(),
                        base_sequence: batch.base_sequence(),
                    },
                    batch.record_count(),
                ));
            }
            let mut scratch = Vec::new();
            for record in records::open(&batch, &mut scratch, 64 << 20)
                .expect("the batch is intact")
                .flatten()
                .filter(|record| record.offset.0 >= from)
            {
                let content =
                    (record.timestamp.0, record.value.map(|value| value[..value.len().min(32)].to_vec()));
                let is_aborted = aborted.is_some() && batch.is_transactional();
                self.records.insert(
                    record.offset.0,
                    Seen { key: record.key.map(<[u8]>::to_vec), content, is_aborted },
                );
            }
        }
        if from < self.next {
            self.covered.insert(from..self.next);
        }
    }

    /// When a covered offset was read.
    pub(super) fn read_at(&self, offset: u64) -> Mono {
        *self.reached_at.range(offset + 1..).next().expect("the offset is covered").1
    }

    /// The newest committed value of each key.
    pub(in crate::cluster) fn table(&self) -> BTreeMap<&[u8], u64> {
        let committed = self.records.iter().filter(|(_, seen)| !seen.is_aborted);
        let mut newest =
            BTreeMap::from_iter(committed.filter_map(|(offset, seen)| Some((seen.key.as_deref()?, *offset))));
        newest.retain(|_, offset| self.records[offset].content.1.is_some());
        newest
    }
}

pub(in crate::cluster) struct SiteReader {
    pub(super) backend: MemBackend,
    pub(super) machines: Range<usize>,
    turn: usize,
    pub(in crate::cluster) logs: BTreeMap<(String, i32), SeenLog>,
}

/// Sends one request over a new connection.
pub(in crate::cluster) async fn exchange(
    backend: &MemBackend,
    machine: usize,
    request: Bytes,
) -> Option<Bytes> {
    let call = async {
        let stream = backend.connect(sim_node::kafka(machine)).await.ok()?;
        let mut received = BytesMut::new();
        stream.write(vec![request]).await.0.ok()?;
        loop {
            received.reserve(16 << 10);
            let (Ok(Read::Bytes(_)), more) = stream.read(received).await else { return None };
            received = more;
            if let Some(response) = next_response(&mut received) {
                return Some(response);
            }
        }
    };
    timeout(backend, TIMEOUT, call).await.ok()?
}

pub(super) async fn call<R: SourceRequest>(
    backend: &MemBackend,
    machine: usize,
    request: R,
) -> Option<(R::Response, Bytes)> {
    let frame = exchange(backend, machine, encode(&request, R::VERSIONS[0], 0)).await?;
    Some((decode::<R>(&frame, R::VERSIONS[0], 0).expect("the network changes no bytes"), frame))
}

impl SiteReader {
    pub(in crate::cluster) fn new(backend: &MemBackend, machines: Range<usize>) -> SiteReader {
        SiteReader { backend: backend.clone(), machines, turn: 0, logs: BTreeMap::new() }
    }

    /// Fetches for as long as any partition advances, however long the logs are. Returns whether all are at
    /// their end.
    pub(in crate::cluster) async fn catch_up(&mut self) -> bool {
        loop {
            let before = self.offsets();
            let is_complete = self.advance().await;
            if is_complete || self.offsets() == before {
                return is_complete;
            }
        }
    }

    fn offsets(&self) -> Vec<u64> {
        self.logs.values().map(|log| log.next).collect()
    }

    /// Fetches once from each partition. Returns whether all are at their end.
    pub(in crate::cluster) async fn advance(&mut self) -> bool {
        self.turn += 1;
        let backend = &self.backend;
        let machine = self.machines.start + self.turn % self.machines.len();
        let Some((metadata, _)) = call(backend, machine, Metadata(Some(&TOPICS))).await else { return false };
        let mut is_complete = true;
        for (topic, partition) in
            metadata.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
        {
            let log = self.logs.entry((topic.name.clone(), partition.number)).or_default();
            let fetch = async {
                log.leader = self.machines.start + usize::try_from(partition.leader - 1).ok()?;
                let positions = &[FetchPosition {
                    topic: &topic.name,
                    topic_id: topic.id,
                    partition: partition.number,
                    leader_epoch: -1,
                    offset: log.next as i64,
                }];
                let (mut response, frame) = call(
                    backend,
                    log.leader,
                    Fetch { wait_ms: 0, bytes_max: 1 << 20, session: (0, -1), positions },
                )
                .await?;
                let part = response.topics.pop()?.2.pop()?;
                if part.error == Code::OffsetOutOfRange.kafka() {
                    log.next = u64::try_from(
                        call(backend, log.leader, LogStart(&topic.name, partition.number)).await?.0.1,
                    )
                    .ok()?
                    .max(log.next);
                }
                let end = part.last_stable as u64;
                let is_at_end = part.records.is_empty() && part.log_start >= part.last_stable;
                (part.error == 0).then(|| log.add(part, &frame))?;
                log.reached_at.entry(log.next).or_insert(backend.now());
                log.next = if is_at_end { end } else { log.next };
                Some(log.next >= end)
            };
            is_complete &= fetch.await == Some(true);
        }
        is_complete
    }
}
