//! The dead-letter writer. A queue record that is rejected or out of delivery attempts is copied to the topic
//! `dlq.NAME`, with headers that give its origin and the reason. It leaves its queue only after the copy is
//! durable, so a crash in between writes it twice.

use crate::ShardService;
use bytes::{Bytes, BytesMut};
use flumen_engine::shares::DeadLetterReason;
use flumen_engine::{Acks, DeadLetterRange, ReadFrom};
use flumen_io::{IoBackend, Mono};
use flumen_model::batch::{BatchBuilder, BatchView, Batches, Compression};
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::node::topic::{Change, DEAD_LETTER_PREFIX, TopicSettings};
use flumen_model::records::{self, Record};
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, UnixMillis};
use flumen_rpc::{AlterTopic, Append, CreateTopic, Router};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The wait after a failure that affects all dead letters of a partition, such as a leader election.
const RETRY_PARTITION_AFTER: Duration = Duration::from_secs(1);
/// The wait after a failure of one record, which usually needs an operator.
const RETRY_RECORD_AFTER: Duration = Duration::from_secs(15);
/// The largest batch after decompression: what the native client can open.
const UNCOMPRESSED_BYTES_MAX: usize = 16 * ORDINARY_BATCH_BYTES_MAX;
/// How often the writer checks whether this node has the metadata of a topic that it just created.
const METADATA_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the writer waits for the metadata of a topic that it just created.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// The dead-letter topic of a queue.
struct DeadLetterTopic {
    /// Its first partition.
    partition: RaftGroupId,
    /// Including the node's defaults.
    settings: TopicSettings,
}

/// A failure to write a dead letter.
struct WriteFailure {
    error: Error,
    /// The next offset to try, if the cause is specific to the records before it.
    resume_at: Option<Offset>,
}

impl WriteFailure {
    fn before(next: Offset, error: Error) -> WriteFailure {
        let is_specific =
            matches!(error.code, Code::BatchTooLarge | Code::InvalidBatch | Code::InvalidTimestamp);
        WriteFailure { error, resume_at: is_specific.then_some(next) }
    }
}

impl From<Error> for WriteFailure {
    fn from(error: Error) -> WriteFailure {
        WriteFailure { error, resume_at: None }
    }
}

impl<B: IoBackend> ShardService<B> {
    /// Writes the dead-letter records of this shard's partitions, one batch at a time, until the shard stops.
    pub(crate) async fn run_dead_letter_writer(self: Rc<Self>) {
        // For each partition with a failure: records below the offset are skipped until the time.
        let mut skipped: BTreeMap<RaftGroupId, (Offset, Mono)> = BTreeMap::new();
        let backend = self.shard.backend();
        loop {
            let current = |raft_group| skipped.get(&raft_group).filter(|(_, until)| *until > backend.now());
            let from = |raft_group| current(raft_group).map_or(Offset(0), |(from, _)| *from);
            let Some(dead) = self.shard.jobs().shares.next_dead_letters(from).await else { return };
            skipped.retain(|_, (_, until)| *until > backend.now());
            if let Err(WriteFailure { error, resume_at }) = self.write_dead_letters(&dead).await {
                tracing::warn!(topic = %dead.partition.name().topic(), queue = %dead.share,
                    partition = dead.partition.number().0, from = dead.range.start.0, %error,
                    "failed to write a dead-letter record; the record stays in its queue and the write is \
                     retried");
                let (from, wait) = match resume_at {
                    Some(offset) => (offset, RETRY_RECORD_AFTER),
                    None => (Offset(u64::MAX), RETRY_PARTITION_AFTER),
                };
                skipped.insert(dead.partition.raft_group(), (from, backend.now().plus(wait)));
            }
            backend.yield_now().await;
        }
    }

    async fn write_dead_letters(&self, dead: &DeadLetterRange<B>) -> std::result::Result<(), WriteFailure> {
        let router = self.router()?;
        let runs = self.shard.read(&dead.partition, dead.range.start, 1, ReadFrom::Leader).await?;
        let Some(batch) = runs.first().and_then(|run| Batches::new(run).next()) else {
            return Ok(self.shard.jobs().shares.skip_lost_dead_letters(dead).await?);
        };
        let end = dead.range.end.min(batch.next_offset());
        let topic = self.dead_letter_topic(&router, dead).await?;
        let mut scratch = Vec::new();
        let unreadable = |error| WriteFailure { error, resume_at: Some(end) };
        let records = records::open(&batch, &mut scratch, UNCOMPRESSED_BYTES_MAX).map_err(unreadable)?;
        let mut written_to = dead.range.start;
        let mut failed = None;
        for record in records {
            let record = match record {
                Ok(record) if record.offset >= end => break,
                Ok(record) if record.offset < dead.range.start => continue,
                Ok(record) => record,
                Err(error) => {
                    failed = Some(unreadable(error));
                    break;
                }
            };
            if let Err(error) = self.write_dead_letter(&router, &topic, dead, &batch, &record).await {
                failed = Some(WriteFailure::before(record.offset.plus(1), error));
                break;
            }
            written_to = record.offset.plus(1);
        }
        // Written records are not written again. Offsets that a repair left without records need no
        // dead-letter record.
        let written_to = if failed.is_none() { end } else { written_to };
        if written_to > dead.range.start {
            self.shard.jobs().shares.complete_dead_letters(dead, written_to).await?;
        }
        failed.map_or(Ok(()), Err)
    }

    async fn write_dead_letter(
        &self,
        router: &Rc<Router<B>>,
        topic: &DeadLetterTopic,
        dead: &DeadLetterRange<B>,
        batch: &BatchView<'_>,
        record: &Record<'_>,
    ) -> Result<()> {
        let time = timestamp_for(&topic.settings, record.timestamp, self.shard.time().timestamp());
        let bytes_max = topic.settings.batch_bytes_max(self.shard.limits());
        let plain = BatchBuilder::new(bytes_max.min(ORDINARY_BATCH_BYTES_MAX), Compression::None)?;
        let dead_letter = match dead_letter(dead, record, time, plain) {
            // The job's consumers can decompress its codec.
            Err(error) if error.code == Code::BatchTooLarge => {
                let builder = BatchBuilder::new(0, batch.compression())?;
                dead_letter(dead, record, time, builder.with_uncompressed_limit(2 * UNCOMPRESSED_BYTES_MAX))?
            }
            dead_letter => dead_letter?,
        };
        if dead_letter.len() > bytes_max {
            let message = format!(
                "the dead-letter record for offset {} is {} bytes, over the limit of {bytes_max}; \
                 raise max.message.bytes of {DEAD_LETTER_PREFIX}{}",
                record.offset,
                dead_letter.len(),
                dead.share
            );
            return Err(Error::new(Code::BatchTooLarge, message));
        }
        let no_leader = || {
            self.shard.partition_name(topic.partition).error(Code::NotReady, "no leader; retry in a moment")
        };
        let (node, shard) = router.leader_of(&self.shard.view(), topic.partition).ok_or_else(no_leader)?;
        let batches = vec![(topic.partition, BytesMut::from(dead_letter))];
        let done =
            router.call_node(node, shard, Append { batches, acks: Acks::Quorum, received: None }).await?;
        done.results.into_iter().collect::<Result<Vec<_>>>().map(|_| ())
    }

    /// Creates the topic if it is missing. If a client has created it, sets what the client has left to the
    /// node's defaults: those would refuse dead letters, or delete some that no operator has seen.
    async fn dead_letter_topic(
        &self,
        router: &Rc<Router<B>>,
        dead: &DeadLetterRange<B>,
    ) -> Result<DeadLetterTopic> {
        let name = format!("{DEAD_LETTER_PREFIX}{}", dead.share);
        let bytes_max = dead.partition.settings().batch_bytes_max(self.shard.limits());
        let bytes_max = bytes_max.max(ORDINARY_BATCH_BYTES_MAX).to_string();
        let presets = [
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("max.message.bytes", &bytes_max),
            ("message.timestamp.after.max.ms", "-1"),
        ];
        let missing = |settings: &TopicSettings| -> Vec<(String, String)> {
            let unset = presets.iter().filter(|(key, _)| settings.pairs().all(|(set, _)| set != *key));
            unset.map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        let known = || self.shard.view().topic(&name).cloned();
        if known().is_none() {
            let settings = missing(&TopicSettings::default());
            // Dead letters survive as many failures as their jobs.
            let view = self.shard.view();
            let of_jobs = view.topic_by_id(dead.partition.topic()).map(|topic| topic.replication);
            let replicas = of_jobs
                .filter(|factor| factor.is_above_three())
                .map_or(-1, |factor| factor.replicas(view.size()) as i16);
            let create =
                CreateTopic { name: name.clone(), partitions: 1, replicas, settings, validate_only: false };
            match router.call_controller(create).await {
                Err(error) if error.code != Code::TopicExists => return Err(error),
                _ => {}
            }
        }
        let unset = missing(&self.wait_for_metadata(&name, known).await?.settings);
        if !unset.is_empty() {
            tracing::info!(topic = name, settings = ?unset, "applying the presets of a dead-letter topic");
            let changes = unset.into_iter().map(|(key, value)| (key, Change::Set(value))).collect();
            router
                .call_controller(AlterTopic {
                    name: name.clone(),
                    changes,
                    replace: false,
                    validate_only: false,
                })
                .await?;
        }
        let complete = || known().filter(|topic| missing(&topic.settings).is_empty());
        let topic = self.wait_for_metadata(&name, complete).await?;
        Ok(DeadLetterTopic {
            partition: topic.partitions[0].raft_group,
            settings: self.shard.settings_of(&topic),
        })
    }

    async fn wait_for_metadata<T>(&self, topic: &str, find: impl Fn() -> Option<T>) -> Result<T> {
        let backend = self.shard.backend();
        let until = backend.now().plus(METADATA_TIMEOUT);
        loop {
            match find() {
                Some(found) => return Ok(found),
                None if backend.now() < until => backend.sleep(METADATA_POLL_INTERVAL).await,
                None => {
                    let message = format!("this node has not received the metadata of topic {topic} yet");
                    return Err(Error::new(Code::NotReady, message));
                }
            }
        }
    }
}

/// A dead letter keeps its job's timestamp, unless the topic would expire it early or refuse it for that.
/// Even then it is as late as the job if the topic allows that, in case this node's clock is behind.
fn timestamp_for(settings: &TopicSettings, job: UnixMillis, now: UnixMillis) -> UnixMillis {
    let job = UnixMillis(job.0.max(0));
    if job.0 > now.0.saturating_add_unsigned(settings.timestamp_after_ms_max()) {
        return now;
    }
    let is_too_old = now.0.abs_diff(job.0) > settings.timestamp_before_ms_max() / 2;
    if settings.retention_ms().is_some() || is_too_old { job.max(now) } else { job }
}

/// Builds a batch with the original record, plus the headers of Kafka's dead-letter queues.
fn dead_letter<B: IoBackend>(
    dead: &DeadLetterRange<B>,
    record: &Record<'_>,
    time: UnixMillis,
    mut builder: BatchBuilder,
) -> Result<Bytes> {
    let message = match dead.reason {
        DeadLetterReason::Rejected => "a worker has rejected it",
        DeadLetterReason::DeliveryLimit => "it was delivered as often as the queue allows",
    };
    let partition = dead.partition.number().to_string();
    let offset = record.offset.to_string();
    let deliveries = dead.deliveries.to_string();
    let origin = [
        ("__dlq.errors.topic", &*dead.share),
        ("__dlq.errors.partition", &partition),
        ("__dlq.errors.offset", &offset),
        ("__dlq.errors.group", &dead.share),
        ("__dlq.errors.delivery.count", &deliveries),
        ("__dlq.errors.message", message),
    ];
    let mut headers: Vec<(&[u8], Option<&[u8]>)> =
        record.headers.map(|header| (header.key, header.value)).collect();
    headers.extend(origin.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes()))));
    let original_time = record.timestamp.0.to_string();
    if time != record.timestamp.max(UnixMillis(0)) {
        headers.push((b"__dlq.errors.timestamp", Some(original_time.as_bytes())));
    }
    builder.append(time, record.key, record.value, &headers)?;
    Ok(builder.finish())
}
