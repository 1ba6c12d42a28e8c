//! `flumen queue redrive`: moves dead-letter records back into their queue, one batch at a time.
//!
//! Each batch takes three durable steps: commit a [`Transfer`] that names the records and an idempotent
//! producer's sequence number, append the jobs with that number, and delete the dead-letter records. A run
//! that finds an unfinished transfer repeats its append, which the partition ignores if it already has the
//! batch.
//!
//! A mirror commits an offset without a transfer, below which the records were redriven at its source.

use bytes::Bytes;
use flumen_access::Resource;
use flumen_admin::groups::offset_gaps;
use flumen_admin::node_client::{NodeClient, connect, connect_latest, now, settings};
use flumen_cli::commands::Rights;
use flumen_cli::print::{self, OutputFormat, units};
use flumen_client::Servers;
use flumen_client::blocking::RawConnection;
use flumen_client::core::connection::Event;
use flumen_model::batch::{BatchBuilder, Batches, Compression, Sequence};
use flumen_model::node::due_time::{self, DUE_HEADER};
use flumen_model::node::limits::{DECOMPRESSED_BYTES_MAX, DUE_DAYS_MAX, ORDINARY_BATCH_BYTES_MAX};
use flumen_model::node::topic::{DEAD_LETTER_PREFIX, REDRIVE_GROUP_PREFIX};
use flumen_model::node::topic::{QUEUE_ORDER, QUEUE_SCHEDULE_ENABLE};
use flumen_model::records::{self, Record};
use flumen_model::security::Operation;
use flumen_model::{Code, Error, Kind, Offset, ProducerId, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_wire::{
    Acks, CommitOffsetsRequest, DeleteSubscriptionRequest, FetchOffsetsRequest, FetchRequest,
    InitProducerRequest, OffsetCommit, OffsetOf, PartitionMetadata, PingRequest, ReadersRequest,
    TopicMetadata, TrimRequest,
};
use serde::{Deserialize, Serialize};
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::{Duration, Instant};

/// Every worker receives the whole batch that contains its job, so batches are kept small.
const BATCH_BYTES_MAX: usize = 64 * 1024;
/// How long a request is retried, and how long another run is waited for.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize)]
struct Summary<'a> {
    name: &'a str,
    records: u64,
}

/// A batch that is being moved back. It is stored as the metadata of a committed offset.
#[derive(Serialize, Deserialize, Clone, Copy)]
struct Transfer {
    /// The offset after the batch's last dead-letter record. The committed offset is that of the first.
    end: u64,
    /// The Raft group of the queue's partition.
    target: u64,
    producer: i64,
    sequence: i32,
}

/// A job without the headers that dead-lettering added.
struct Job {
    offset: Offset,
    /// Its partition in the queue.
    origin: Option<usize>,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    had_invalid_due_time: bool,
}

struct Redrive {
    node_client: NodeClient,
    queue: TopicMetadata,
    /// The name under which transfers are committed.
    subscription: String,
    /// Excludes other runs while it is open.
    lock: RawConnection,
    connections: BTreeMap<ShardId, RawConnection>,
    producer: ProducerId,
    /// The next sequence number for each partition of the queue.
    sequences: BTreeMap<RaftGroupId, i32>,
    batches: usize,
    records: u64,
    invalid_due_times: u64,
}

/// Runs the subcommand.
pub(super) fn run(name: &str, servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    let queue = node_client.topic(name)?;
    if !super::is_queue(&queue) {
        return Err(Error::new(
            Code::InvalidRequest,
            format!("{name} is not a queue, so it has no dead letters"),
        ));
    }
    let records = match node_client.topic(&format!("{DEAD_LETTER_PREFIX}{name}")) {
        Ok(dead_letters) => Redrive::new(node_client, queue, &dead_letters)?.move_all(&dead_letters)?,
        Err(error) if error.code == Code::UnknownTopic => 0,
        Err(error) => return Err(error),
    };
    let text = |_: &Summary<'_>| format!("moved {} back to {name}\n", units::counted(records, "dead letter"));
    output.print(&Summary { name, records }, text);
    Ok(())
}

impl Redrive {
    fn new(
        mut node_client: NodeClient,
        queue: TopicMetadata,
        dead_letters: &TopicMetadata,
    ) -> Result<Redrive> {
        let subscription = format!("{REDRIVE_GROUP_PREFIX}{}", dead_letters.id.0.simple());
        Rights(&mut node_client).require(
            &[Operation::Read, Operation::Delete]
                .map(|operation| (operation, Resource::Group(&subscription))),
        )?;
        let lock = retrying(|| {
            let mut lock = connect_latest(node_client.server(), &settings())?;
            if lock.call(&ReadersRequest { subscription: subscription.clone(), is_reader: true })?.readers > 0
            {
                let message = format!("another redrive of {} is running; wait for it to finish", queue.name);
                return Err(Error::new(Code::Busy, message));
            }
            Ok(lock)
        })?;
        let producer = node_client.call(&InitProducerRequest {})?.producer_id;
        let (connections, sequences) = Default::default();
        Ok(Redrive {
            node_client,
            queue,
            subscription,
            lock,
            connections,
            producer,
            sequences,
            batches: 0,
            records: 0,
            invalid_due_times: 0,
        })
    }

    fn move_all(mut self, dead_letters: &TopicMetadata) -> Result<u64> {
        let fetch = FetchOffsetsRequest { subscription: self.subscription.clone() };
        let unfinished = match self.node_client.call(&fetch) {
            Err(error) if error.code == Code::UnknownGroup => Vec::new(),
            reply => reply?.positions,
        };
        let states = self.node_client.describe_leaders(&dead_letters.partitions)?;
        let mut gaps = offset_gaps(&mut self.node_client, &states)?;
        let mut skipped = 0;
        let mut keeps_offsets = false;
        for source in &dead_letters.partitions {
            // Jobs that fail again during this run stay in the dead-letter topic.
            let end = self.node_client.offset(source, OffsetOf::Latest)?.unwrap_or_default();
            let stored = unfinished.iter().find(|stored| stored.group == source.group);
            if let Some(stored) = stored
                && let Ok(transfer) = serde_json::from_str(&stored.metadata)
            {
                self.resume(source, stored.offset, transfer)?;
            }
            let log_start = self.node_client.offset(source, OffsetOf::Earliest)?.unwrap_or_default();
            let first = stored.map_or(log_start, |stored| stored.offset.max(log_start));
            let mut start = first;
            while let Some(next) = self.move_batch(source, start, end)? {
                start = next;
            }
            // A move deletes the earlier records too.
            keeps_offsets |= start == first && first > log_start;
            skipped += gaps.remove(&source.group).unwrap_or_default().count(log_start..first);
        }
        if self.invalid_due_times > 0 {
            print::note(&format!(
                "note: removed the header {DUE_HEADER} from {}, because it was malformed or more than \
                 {DUE_DAYS_MAX} days ahead",
                units::counted(self.invalid_due_times, "job")
            ));
        }
        if skipped > 0 {
            print::note(&format!(
                "note: skipped {} that the mirror's source has redriven or deleted",
                units::counted(skipped, "dead letter")
            ));
        }
        if keeps_offsets {
            return Ok(self.records);
        }
        match self.node_client.call(&DeleteSubscriptionRequest { subscription: self.subscription.clone() }) {
            Err(error) if error.code != Code::UnknownGroup => Err(error),
            _ => Ok(self.records),
        }
    }

    /// Finishes the transfer of an interrupted run.
    fn resume(&mut self, source: &PartitionMetadata, start: Offset, transfer: Transfer) -> Result<()> {
        let log_start = self.node_client.offset(source, OffsetOf::Earliest)?.unwrap_or_default();
        let jobs = self.read(source, log_start.max(start), Offset(transfer.end), usize::MAX)?;
        // A queue that was recreated has none of these jobs.
        let target = self.queue.partitions.iter().find(|partition| partition.group.0 == transfer.target);
        let Some(target) = target.cloned().filter(|_| !jobs.is_empty()) else { return Ok(()) };
        print::note(&format!(
            "note: resuming an interrupted redrive of {}; they can be in the queue twice only if thousands \
             of producers have written to it since",
            units::counted(jobs.len() as u64, "dead letter")
        ));
        match self.append(&target, &jobs, transfer) {
            // Some dead-letter records have been deleted since, so this batch differs from the one that was
            // appended.
            Err(error) if error.code == Code::OutOfOrderSequence && log_start > start => {}
            appended => appended?,
        }
        self.delete(source, &jobs, transfer)
    }

    /// Moves one batch, and returns the offset after it; `None` when no record is left.
    fn move_batch(
        &mut self,
        source: &PartitionMetadata,
        start: Offset,
        end: Offset,
    ) -> Result<Option<Offset>> {
        let mut jobs = self.read(source, start, end, BATCH_BYTES_MAX.min(self.batch_bytes_max()))?;
        // A key's jobs are ordered only within their partition.
        let is_ordered = self.has_setting(QUEUE_ORDER, "key");
        let origin = jobs.first().and_then(|job| job.origin).filter(|_| is_ordered);
        jobs.truncate(jobs.iter().take_while(|job| !is_ordered || job.origin == origin).count());
        let Some(end) = jobs.last().map(|job| job.offset.plus(1)) else { return Ok(None) };
        let target =
            self.queue.partitions[origin.unwrap_or(self.batches) % self.queue.partitions.len()].clone();
        self.batches += 1;
        let sequence = self.sequences.entry(target.group).or_default();
        let transfer =
            Transfer { end: end.0, target: target.group.0, producer: self.producer.0, sequence: *sequence };
        *sequence = sequence.wrapping_add(jobs.len() as i32) & i32::MAX;

        self.lock.call(&PingRequest {})?;
        let metadata = serde_json::to_string(&transfer).expect("numbers can be serialized");
        let positions = vec![OffsetCommit { group: source.group, offset: start, leader_epoch: 0, metadata }];
        self.node_client
            .call(&CommitOffsetsRequest { subscription: self.subscription.clone(), positions })?;
        self.append(&target, &jobs, transfer)?;
        self.delete(source, &jobs, transfer).map(|()| Some(end))
    }

    /// Reads jobs from `start` to `end`: at least one, then as many as fit in `bytes_max`.
    fn read(
        &mut self,
        source: &PartitionMetadata,
        start: Offset,
        end: Offset,
        bytes_max: usize,
    ) -> Result<Vec<Job>> {
        let mut jobs = Vec::new();
        let mut bytes = 0;
        let mut next = start;
        let mut scratch = Vec::new();
        while next < end {
            let fetch = FetchRequest {
                group: source.group,
                offset: next,
                bytes_max: BATCH_BYTES_MAX as u32,
                wait_ms: 0,
                bytes_min: 0,
            };
            let run = retrying(|| self.connection(source.shard)?.call(&fetch))?.batches;
            if run.is_empty() {
                break;
            }
            for batch in Batches::new(&run) {
                batch.check_crc()?;
                next = batch.next_offset();
                // Markers and the end of a gap are no jobs.
                if batch.is_control() {
                    continue;
                }
                for record in records::open(&batch, &mut scratch, DECOMPRESSED_BYTES_MAX)? {
                    let record = record?;
                    if !(start..end).contains(&record.offset) {
                        continue;
                    }
                    let mut job = Job::of(&record);
                    if self.has_setting(QUEUE_SCHEDULE_ENABLE, "true") {
                        job.drop_invalid_due_times();
                    }
                    bytes += job.bytes();
                    if bytes > bytes_max && !jobs.is_empty() {
                        return Ok(jobs);
                    }
                    jobs.push(job);
                }
            }
        }
        Ok(jobs)
    }

    fn append(&mut self, target: &PartitionMetadata, jobs: &[Job], transfer: Transfer) -> Result<()> {
        // The jobs get the current time, so that the queue's time to live and delay start again.
        let appended = match self.append_at(now(), target, jobs, transfer) {
            // This machine's clock disagrees with the nodes'. Jobs without a timestamp age from their append.
            Err(error) if error.code == Code::InvalidTimestamp => {
                self.append_at(UnixMillis(-1), target, jobs, transfer)
            }
            appended => appended,
        };
        appended.map_err(|error| {
            let queue = &self.queue.name;
            let offset = jobs[0].offset;
            let message = format!(
                "failed to move the dead letter at offset {offset} back to {queue}, after {} others: \
                 {error}; run the command again to continue",
                self.records
            );
            Error::new(error.code, message)
        })
    }

    fn append_at(
        &mut self,
        time: UnixMillis,
        target: &PartitionMetadata,
        jobs: &[Job],
        transfer: Transfer,
    ) -> Result<()> {
        let mut batch = encode(jobs, time, transfer, Compression::None)?;
        // A job that is larger than the queue's limit was produced compressed.
        for compression in [Compression::Gzip, Compression::Zstd] {
            if batch.len() > self.batch_bytes_max() {
                batch = encode(jobs, time, transfer, compression)?;
            }
        }
        retrying(|| {
            let connection = self.connection(target.shard)?;
            connection.send_batch(target.group, Acks::Quorum, &batch)?;
            loop {
                if let Event::Appended { result, .. } = connection.recv()? {
                    return result.map(drop);
                }
            }
        })
    }

    fn delete(&mut self, source: &PartitionMetadata, jobs: &[Job], transfer: Transfer) -> Result<()> {
        self.node_client.call_shard(
            source.shard,
            &TrimRequest { group: source.group, before_offset: Offset(transfer.end) },
        )?;
        self.records += jobs.len() as u64;
        self.invalid_due_times += jobs.iter().filter(|job| job.had_invalid_due_time).count() as u64;
        Ok(())
    }

    fn has_setting(&self, key: &str, value: &str) -> bool {
        self.queue.settings.iter().any(|setting| setting.0 == key && setting.1 == value)
    }

    /// The queue's `max.message.bytes`. Metadata omits the node's limit, for which its default stands in.
    fn batch_bytes_max(&self) -> usize {
        let set = self.queue.settings.iter().find(|(key, _)| key == "max.message.bytes");
        set.and_then(|(_, value)| value.parse().ok()).unwrap_or(1 << 20).min(ORDINARY_BATCH_BYTES_MAX)
    }

    fn connection(&mut self, shard: ShardId) -> Result<&mut RawConnection> {
        Ok(match self.connections.entry(shard) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(none) => none.insert(connect(self.node_client.server(), Some(shard), &settings())?),
        })
    }
}

impl Job {
    fn of(dead_letter: &Record<'_>) -> Job {
        let headers =
            dead_letter.headers.map(|header| (header.key.to_vec(), header.value.map(<[u8]>::to_vec)));
        let mut headers: Vec<_> = headers.collect();
        let origin = headers.iter().rfind(|(key, _)| key == b"__dlq.errors.partition");
        let origin = origin.and_then(|(_, value)| str::from_utf8(value.as_deref()?).ok()?.parse().ok());
        if let Some(added) = headers.iter().rposition(|(key, _)| key == b"__dlq.errors.topic") {
            headers.truncate(added);
        }
        let (key, value) = (dead_letter.key.map(<[u8]>::to_vec), dead_letter.value.map(<[u8]>::to_vec));
        Job { offset: dead_letter.offset, origin, key, value, headers, had_invalid_due_time: false }
    }

    /// A job from before `queue.schedule.enable` can have a due time that the queue now refuses.
    fn drop_invalid_due_times(&mut self) {
        let count = self.headers.len();
        self.headers.retain(|(key, value)| {
            let is_valid = |due| !due_time::exceeds_limit(due, now());
            key != DUE_HEADER.as_bytes() || value.as_deref().and_then(due_time::parse).is_some_and(is_valid)
        });
        self.had_invalid_due_time = self.headers.len() < count;
    }

    /// An upper bound on the job's size in a batch, including the batch header.
    fn bytes(&self) -> usize {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let headers = self.headers.iter().map(|(key, value)| 10 + key.len() + length(value));
        100 + length(&self.key) + length(&self.value) + headers.sum::<usize>()
    }
}

fn encode(jobs: &[Job], time: UnixMillis, transfer: Transfer, compression: Compression) -> Result<Bytes> {
    let mut builder = BatchBuilder::new(0, compression)?.with_uncompressed_limit(DECOMPRESSED_BYTES_MAX);
    let producer_id = ProducerId(transfer.producer);
    builder.set_sequence(Sequence { producer_id, producer_epoch: 0, base_sequence: transfer.sequence });
    for job in jobs {
        let headers: Vec<_> = job.headers.iter().map(|(key, value)| (&key[..], value.as_deref())).collect();
        builder.append(time, job.key.as_deref(), job.value.as_deref(), &headers)?;
    }
    Ok(builder.finish())
}

fn retrying<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(error)
                if matches!(error.kind(), Kind::Retry | Kind::NotLeader)
                    && began.elapsed() < RETRY_TIMEOUT =>
            {
                std::thread::sleep(RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}
