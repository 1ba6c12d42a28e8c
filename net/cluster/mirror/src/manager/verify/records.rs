//! The comparison of a partition's committed records on both sides, by the checksum of each record.

use super::keys::{Side, UnmatchedKeys};
use super::retention::Retention;
use crate::Context;
use crate::fetcher::{AbortedProducers, next_batch, offset_of};
use crate::manager::client::{SourceClient, SourceView};
use crate::manager::status;
use crate::source::check_code;
use bytes::Bytes;
use flumen_engine::metadata::Topic;
use flumen_io::IoBackend;
use flumen_kafka::source::{Bound, SourcePartition, SourceTopic};
use flumen_model::node::limits::DECOMPRESSED_BYTES_MAX;
use flumen_model::node::transactions::Isolation;
use flumen_model::records::{self, Record};
use flumen_model::{Code, Error, Offset, PartitionNumber, ProducerId, RaftGroupId, Result, UnixMillis};
use flumen_rpc::mirror::{CopyReport, DescribeCopies};
use flumen_rpc::{DiskBytes, Fetch, FetchPart, FetchSource};
use siphasher::sip::SipHasher24;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

const FETCH_BYTES: usize = 1 << 20;
/// Compressed batches can have far more records than their size suggests.
const RECORDS_PER_FETCH_MAX: usize = 200_000;
/// A fetch of tiered records waits for their download.
const LOCAL_WAIT: Duration = Duration::from_secs(20);

/// What is compared of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Digest {
    checksum: u32,
    timestamp: UnixMillis,
    key_hash: Option<u64>,
    is_tombstone: bool,
}

impl Digest {
    fn of(record: &Record<'_>) -> Digest {
        Digest {
            checksum: checksum(record),
            timestamp: record.timestamp,
            key_hash: record.key.map(|key| SipHasher24::new().hash(key)),
            is_tombstone: record.value.is_none(),
        }
    }
}

/// The committed records of one fetch.
#[derive(Default)]
struct Checksums {
    records: BTreeMap<Offset, Digest>,
    log_start: Offset,
    /// The offset after the last batch.
    next: Offset,
}

impl Checksums {
    /// The result of a fetch below the log start offset.
    fn before(log_start: Offset) -> Checksums {
        Checksums { log_start, next: log_start, ..Checksums::default() }
    }

    /// A fetch returns whole batches, also if the log starts within one.
    fn starting_at(mut self, log_start: Offset) -> Checksums {
        Checksums { records: self.records.split_off(&log_start), log_start, next: self.next }
    }
}

/// The result for the first records of a range.
#[derive(Default)]
pub(super) struct Compared {
    /// Where to continue.
    pub(super) next: Offset,
    /// The records that both sides have.
    pub(super) records: u64,
    /// The records that retention, compaction or a queue has removed on one side.
    pub(super) skipped: u64,
    /// The records before one side's log start offset, if no retention explains them. The comparison continues there.
    pub(super) deletion: Option<String>,
    /// The first other difference.
    pub(super) difference: Option<String>,
}

fn checksum(record: &Record<'_>) -> u32 {
    let headers = record.headers.flat_map(|header| [Some(header.key), header.value]);
    [record.key, record.value].into_iter().chain(headers).fold(
        crc32c::crc32c(&record.timestamp.0.to_le_bytes()),
        |crc, field| {
            let length = field.map_or(-1, |bytes| bytes.len() as i64);
            crc32c::crc32c_append(
                crc32c::crc32c_append(crc, &length.to_le_bytes()),
                field.unwrap_or_default(),
            )
        },
    )
}

fn checksums(runs: &[Bytes], aborted: Vec<(ProducerId, i64)>) -> Result<Checksums> {
    let mut aborted = AbortedProducers::new(aborted);
    let mut all = Checksums::default();
    let mut scratch = Vec::new();
    for mut rest in runs.iter().map(|run| &run[..]) {
        while let Some(batch) = next_batch(rest)?.filter(|_| all.records.len() < RECORDS_PER_FETCH_MAX) {
            batch.check_crc()?;
            if !aborted.advance(&batch) && !batch.is_control() && batch.record_count() > 0 {
                for record in records::open(&batch, &mut scratch, DECOMPRESSED_BYTES_MAX)? {
                    record.map(|record| all.records.insert(record.offset, Digest::of(&record)))?;
                }
            }
            all.next = batch.next_offset();
            rest = &rest[batch.total_bytes()..];
        }
    }
    Ok(all)
}

/// A partition here and at the source.
pub(super) struct PartitionPair<'a, B: IoBackend> {
    pub(super) context: &'a Context<B>,
    pub(super) client: &'a SourceClient<B>,
    pub(super) topic: &'a Topic,
    pub(super) number: PartitionNumber,
    raft_group: RaftGroupId,
    pub(super) source: &'a SourceTopic,
    pub(super) source_partition: SourcePartition,
}

impl<'a, B: IoBackend> PartitionPair<'a, B> {
    /// `None` if the source does not have it.
    pub(super) fn of(
        context: &'a Context<B>,
        client: &'a SourceClient<B>,
        view: &'a SourceView,
        topic: &'a Topic,
        number: u32,
    ) -> Option<Self> {
        let source = view.source_of(topic)?;
        let own = topic.partitions.get(number as usize)?;
        let source_partition = *source.partitions.get(number as usize)?;
        Some(PartitionPair {
            context,
            client,
            topic,
            number: own.number,
            raft_group: own.raft_group,
            source,
            source_partition,
        })
    }

    fn is_compacted(&self) -> bool {
        // Such a queue removes its finished jobs.
        self.topic.settings.names_job_order()
            || self.topic.settings.is_compacted()
            || self.topic.link.as_ref().is_some_and(|link| link.source_settings.is_compacted())
    }

    /// A promoted topic has newer values that the source lacks, and a queue removes its finished jobs.
    pub(super) fn compares_keys(&self) -> bool {
        let link = self.topic.active_link();
        link.is_some_and(|link| link.source_settings.is_compacted()) && !self.topic.settings.names_job_order()
    }

    pub(super) async fn retention(&self, side: Side) -> Result<Retention> {
        let with_size = |bytes| super::retention_of(self.context, self.topic, side, bytes);
        // The size of a tiered partition leaves out its remote records.
        if with_size(None) != Retention::Size || self.context.shard.settings_of(self.topic).is_tiered() {
            return Ok(with_size(None));
        }
        let is_empty = match side {
            Side::Here => self.describe().await.map(|own| own.log_start >= own.end)?,
            Side::Source => self.source_bound(Bound::Start).await? >= self.source_bound(Bound::End).await?,
        };
        if is_empty {
            return Ok(with_size(Some(0)));
        }
        let sizes = status::call_leaders(self.context, vec![self.raft_group], DiskBytes).await?;
        Ok(with_size(Some(sizes[&self.raft_group].clone()?)))
    }

    pub(super) async fn describe(&self) -> Result<CopyReport> {
        let request = |raft_groups| DescribeCopies { raft_groups, accept_loss: false };
        status::call_leaders(self.context, vec![self.raft_group], request).await?[&self.raft_group].clone()
    }

    /// Compares the first records of a range. `None` if a transaction that is open in the copy hides them.
    pub(super) async fn compare(
        &self,
        range: Range<Offset>,
        keys: &mut UnmatchedKeys,
    ) -> Result<Option<Compared>> {
        let theirs = self.read_source(&range).await?;
        let Some(own) = self.read_local(&range).await? else { return Ok(None) };
        let next = theirs.next.min(own.next).min(range.end);
        let mut compared = Compared { next, ..Compared::default() };
        let both = [&theirs, &own].into_iter().flat_map(|side| side.records.range(range.start..next));
        // The rule can take requests, and matters only below a side's start.
        let rule_of = async |side, start| match start > range.start {
            true => self.retention(side).await,
            false => Ok(Retention::Forever),
        };
        let own_retention = rule_of(Side::Here, own.log_start).await?;
        let their_retention = rule_of(Side::Source, theirs.log_start).await?;
        let (is_compacted, compares_keys, now) =
            (self.is_compacted(), self.compares_keys(), self.context.wall());
        for offset in BTreeSet::from_iter(both.map(|(offset, _)| *offset)) {
            let (side, record, other, retention, place) =
                match (own.records.get(&offset), theirs.records.get(&offset)) {
                    (Some(own), Some(theirs)) if own == theirs => {
                        own.key_hash.into_iter().for_each(|key| keys.supersede(key));
                        compared.records += 1;
                        continue;
                    }
                    (Some(record), None) => (Side::Here, record, &theirs, their_retention, "at the source"),
                    (None, Some(record)) => (Side::Source, record, &own, own_retention, "here"),
                    _ => {
                        compared.difference =
                            Some(format!("the record at offset {offset} differs from the source's"));
                        break;
                    }
                };
            let is_deleted = offset < other.log_start;
            let has_expired = is_deleted && retention.explains(record.timestamp, now);
            if !has_expired && !is_compacted {
                if is_deleted {
                    compared.next = other.log_start;
                    compared.deletion = Some(format!(
                        "the records from offset {offset} to before {} are deleted {place}, and no retention explains \
                         that; {}",
                        other.log_start,
                        remedy_for_deletion(side)
                    ));
                } else {
                    compared.difference =
                        Some(format!("the record at offset {offset} is missing or aborted {place}"));
                }
                break;
            }
            compared.skipped += 1;
            match record.key_hash.filter(|_| compares_keys) {
                Some(key) if has_expired => keys.supersede(key),
                Some(key) => keys.add(key, side, (!record.is_tombstone).then_some(offset)),
                None => {}
            }
        }
        Ok(Some(compared))
    }

    /// Drops the keys that have a record from `from` on, for which one side may have compacted their values.
    pub(super) async fn supersede_by_later_records(
        &self,
        mut from: Offset,
        keys: &mut UnmatchedKeys,
    ) -> Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        let end = self.source_bound(Bound::Stable).await?;
        while from < end && !keys.is_empty() {
            let later = self.read_source(&(from..end)).await?;
            later
                .records
                .range(from..)
                .filter_map(|(_, record)| record.key_hash)
                .for_each(|key| keys.supersede(key));
            from = later.next;
        }
        Ok(())
    }

    pub(super) async fn source_bound(&self, bound: Bound) -> Result<Offset> {
        let partitions = vec![self.source_partition];
        let only = SourceTopic { name: self.source.name.clone(), partitions, ..*self.source };
        self.client.bounds(bound, &[&only]).await.of(&only.name, self.number)
    }

    async fn read_source(&self, range: &Range<Offset>) -> Result<Checksums> {
        let (part, records) =
            self.client.fetch(self.source, self.source_partition, range.start, FETCH_BYTES as i32).await?;
        if part.error == Code::OffsetOutOfRange.kafka() {
            let start = self.source_bound(Bound::Start).await?;
            if start > range.start {
                return Ok(Checksums::before(start));
            }
        }
        check_code(part.error, "Read on the topic")?;
        let start = offset_of(part.log_start)?;
        let is_empty = records.is_empty();
        let found = self.context.backend().compute(move || checksums(&[records], part.aborted)).await?;
        match found.next > range.start {
            true => Ok(found.starting_at(start)),
            // Compaction can leave a log without its last batches.
            false if is_empty && self.is_compacted() => {
                Ok(Checksums { next: range.end, ..found }.starting_at(start))
            }
            false => Err(Error::new(
                Code::InvalidBatch,
                format!("the source returns no batch at offset {}", range.start),
            )),
        }
    }

    async fn read_local(&self, range: &Range<Offset>) -> Result<Option<Checksums>> {
        let router = self.context.router()?;
        let raft_group = self.raft_group;
        let unavailable = || {
            Error::new(
                Code::NotReady,
                "this cluster does not return its records; see `flumen cluster status`",
            )
        };
        let (node, shard) = router.leader_of(&self.context.view()?, raft_group).ok_or_else(unavailable)?;
        let part = FetchPart {
            raft_group,
            leader_epoch: None,
            offset: range.start,
            bytes_max: FETCH_BYTES,
            source: FetchSource::Leader,
        };
        let fetch = Fetch {
            fetch_id: router.next_fetch_id(),
            parts: vec![part],
            bytes_max: FETCH_BYTES,
            bytes_min: 1,
            is_multi_shard: false,
            wait: LOCAL_WAIT,
            was_refused: false,
            isolation: Isolation::Filtered,
        };
        let fetched = match router.call_node(node, shard, fetch).await?.pop().ok_or_else(unavailable)? {
            Err(error) if error.code == Code::OffsetOutOfRange => {
                let start = self.describe().await?.log_start;
                return if start > range.start { Ok(Some(Checksums::before(start))) } else { Err(error) };
            }
            fetched => fetched?,
        };
        let found = self.context.backend().compute(move || checksums(&fetched.records, Vec::new())).await?;
        if found.next > range.start {
            return Ok(Some(found.starting_at(fetched.log_start)));
        }
        // A transaction that is open in the copy holds back the rest.
        match self.describe().await?.has_open_transaction {
            true => Ok(None),
            false => Err(unavailable()),
        }
    }
}

/// The advice for records that only the `remaining` side still has.
fn remedy_for_deletion(remaining: Side) -> &'static str {
    match remaining {
        Side::Source => {
            "to copy them again, delete the topic here, which discards any records that the source no longer has. If \
             no application needs them, trim the source too, which deletes their last copy"
        }
        Side::Here => "if no application needs them, trim the topic here too, which deletes their last copy",
    }
}
