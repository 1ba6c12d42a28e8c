//! The comparison of a partition's committed records on both sides, by the checksum of each record.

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
use flumen_model::{Code, Error, Offset, PartitionNumber, ProducerId, RaftGroupId, Result};
use flumen_rpc::mirror::{CopyReport, DescribeCopies};
use flumen_rpc::{Fetch, FetchPart, FetchSource};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

const FETCH_BYTES: usize = 1 << 20;
/// Compressed batches can have far more records than their size suggests.
const RECORDS_PER_FETCH_MAX: usize = 200_000;
/// A fetch of tiered records waits for their download.
const LOCAL_WAIT: Duration = Duration::from_secs(20);

/// The committed records of one fetch.
#[derive(Default)]
struct Checksums {
    records: BTreeMap<Offset, u32>,
    /// The offset after the last batch.
    next: Offset,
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
                    record.map(|record| all.records.insert(record.offset, checksum(&record)))?;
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

    pub(super) async fn describe(&self) -> Result<CopyReport> {
        let request = |raft_groups| DescribeCopies { raft_groups, accept_loss: false };
        status::call_leaders(self.context, vec![self.raft_group], request).await?[&self.raft_group].clone()
    }

    /// Compares the first records of a range. Returns where to continue, their number, and the first
    /// difference.
    pub(super) async fn compare(&self, range: Range<Offset>) -> Result<(Offset, u64, Option<String>)> {
        let (their_start, theirs) = self.read_source(&range).await?;
        let (own_start, own) = self.read_local(&range).await?;
        // Retention on either side may overtake the comparison.
        let start = range.start.max(their_start).max(own_start);
        let next = theirs.next.min(own.next).min(range.end).max(start);
        let offsets = theirs
            .records
            .range(start..next)
            .chain(own.records.range(start..next))
            .map(|(offset, _)| *offset);
        let differences =
            offsets.filter_map(|offset| match (theirs.records.get(&offset), own.records.get(&offset)) {
                (Some(theirs), Some(own)) => (theirs != own).then_some((offset, "differs from the source's")),
                _ if self.is_compacted() => None,
                (Some(_), None) => Some((offset, "is missing or aborted here")),
                (None, _) => Some((offset, "is missing or aborted at the source")),
            });
        let difference =
            differences.min().map(|(offset, how)| format!("the record at offset {offset} {how}"));
        Ok((
            next,
            own.records.range(start..next).filter(|(offset, _)| theirs.records.contains_key(offset)).count()
                as u64,
            difference,
        ))
    }

    /// The log start offset, and the records.
    async fn read_source(&self, range: &Range<Offset>) -> Result<(Offset, Checksums)> {
        let (part, records) =
            self.client.fetch(self.source, self.source_partition, range.start, FETCH_BYTES as i32).await?;
        if part.error == Code::OffsetOutOfRange.kafka() {
            let start =
                self.client.bounds(Bound::Start, &[self.source]).await.of(&self.source.name, self.number)?;
            if start > range.start {
                return Ok((start, Checksums::default()));
            }
        }
        check_code(part.error, "Read on the topic")?;
        let start = offset_of(part.log_start)?;
        let is_empty = records.is_empty();
        let found = self.context.backend().compute(move || checksums(&[records], part.aborted)).await?;
        match found.next > range.start {
            true => Ok((start, found)),
            // Compaction can leave a log without its last batches.
            false if is_empty && self.is_compacted() => Ok((start, Checksums { next: range.end, ..found })),
            false => Err(Error::new(
                Code::InvalidBatch,
                format!("the source returns no batch at offset {}", range.start),
            )),
        }
    }

    async fn read_local(&self, range: &Range<Offset>) -> Result<(Offset, Checksums)> {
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
                return if start > range.start { Ok((start, Checksums::default())) } else { Err(error) };
            }
            fetched => fetched?,
        };
        let found = self.context.backend().compute(move || checksums(&fetched.records, Vec::new())).await?;
        if found.next > range.start {
            return Ok((fetched.log_start, found));
        }
        // A transaction that is open in the copy holds back the rest.
        match self.describe().await?.has_open_transaction {
            true => Ok((range.end, found)),
            false => Err(unavailable()),
        }
    }
}
