//! The start and end offsets for `--to-end`, `--until` and `--last`, and the buffer of the newest records for
//! `--last`.

use super::last::start_of_last;
use super::selected_partitions;
use super::time_range::TimeRange;
use crate::commands::committer::Offsets;
use flumen_admin::node_client::NodeClient;
use flumen_cli::args::records::ConsumeArgs;
use flumen_cli::args::values::OffsetSpec;

use bytes::Bytes;
use flumen_client::Record;
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result, UnixMillis};
use flumen_wire::{PartitionState, TopicMetadata};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum memory that `--last` uses to sort records.
const HELD_BYTES_MAX: usize = 512 << 20;
/// How long a topic's open transactions get to end.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The offsets of the partitions when the command starts.
#[derive(Default)]
pub(super) struct Bounds {
    /// The end offsets of the partitions that have records to consume.
    pub(super) ends: Offsets,
    /// The start offsets, for `--last`.
    pub(super) starts: Offsets,
    /// The error to report if a partition ends in corrupt data.
    pub(super) corruption: Option<Error>,
    /// The error to report if an open transaction hides records.
    pub(super) hidden: Option<Error>,
}

impl Bounds {
    pub(super) fn add(
        &mut self,
        node_client: &mut NodeClient,
        topic: &TopicMetadata,
        args: &ConsumeArgs,
        times: Option<&TimeRange>,
        committed: &Offsets,
    ) -> Result<()> {
        let mut states = node_client.describe(&topic.partitions)?;
        // Once the command is bound to fail, further topics do not delay it.
        let deadline =
            Instant::now() + if self.hidden.is_some() { Duration::ZERO } else { TRANSACTION_TIMEOUT };
        for (number, partition) in selected_partitions(topic, args) {
            let partition_error =
                |code, what: &str| Error::new(code, format!("partition {number} of {} {what}", topic.name));
            let state = states.remove(&partition.group).filter(|state| state.error.is_none());
            let state =
                state.map_or_else(|| node_client.describe_leader(topic, PartitionNumber(number)), Ok)?;
            let end = state.high_watermark;
            if state.state == PartitionState::Damaged {
                self.corruption.get_or_insert(partition_error(
                    Code::Corrupt,
                    &format!("is corrupt from offset {end}; stop the node and run `flumen check`"),
                ));
            }
            // The node rejects an offset beyond the end, but `--to-end` could finish before that error
            // arrives.
            if let (OffsetSpec::Offset(from), None, None) = (args.from, &args.subscription, &args.group)
                && from > end
            {
                return Err(partition_error(
                    Code::OffsetOutOfRange,
                    &format!("ends at offset {end}, before {from}; use --from start or --from end"),
                ));
            }
            let until = match args.until {
                None | Some(OffsetSpec::End | OffsetSpec::Time(_)) => Offset(u64::MAX),
                Some(until) => node_client.resolve(partition, until)?,
            };
            // The records of open transactions, and those after them, cannot be read yet.
            let is_intact = state.log_start < end && state.state != PartitionState::Damaged;
            let stable =
                if is_intact { node_client.await_stable(partition, end.min(until), deadline)? } else { end };
            if stable < end.min(until) {
                self.hidden.get_or_insert(partition_error(
                    Code::NotReady,
                    &format!(
                        "was not read to its end: an open transaction hides the records from offset {stable} on; \
                         retry when it has ended, or find it with `flumen transaction list --open` and abort it"
                    ),
                ));
            }
            // It can be beyond the earlier high watermark, which would split an awaited transaction.
            let end = stable.min(until);
            // An empty partition is skipped, unless a committed offset has to pass the deleted records.
            if state.log_start < end || committed.get(&partition.group).is_some_and(|offset| *offset < end) {
                self.ends.insert(partition.group, end);
                if let Some(last) = args.last {
                    let start = start_of_last(node_client, partition, state.log_start..end, times, last)?;
                    self.starts.insert(partition.group, start);
                }
            }
        }
        Ok(())
    }
}

/// The newest records across all partitions. Records of one partition keep their order regardless of their
/// timestamps.
#[derive(Default)]
pub(super) struct Newest {
    records: BTreeMap<(UnixMillis, Offset, RaftGroupId), (Record, usize)>,
    times: BTreeMap<RaftGroupId, UnixMillis>,
    bytes: usize,
}

impl Newest {
    pub(super) fn add(&mut self, raft_group: RaftGroupId, mut record: Record, count_max: u64) -> Result<()> {
        let time = self.times.entry(raft_group).or_insert(record.timestamp);
        *time = record.timestamp.max(*time);
        let mut bytes = size_of::<Record>();
        let headers =
            record.headers.iter_mut().flat_map(|header| header.value.iter_mut().chain([&mut header.key]));
        for part in headers.chain(&mut record.key).chain(&mut record.value) {
            // Copy the bytes, because a slice would keep its whole batch in memory.
            *part = Bytes::copy_from_slice(part);
            bytes += part.len();
        }
        self.bytes += bytes;
        self.records.insert((*time, record.offset, raft_group), (record, bytes));
        if self.records.len() as u64 > count_max {
            self.bytes -= self.records.pop_first().map_or(0, |(_, (_, bytes))| bytes);
        }
        let message = "too many records to sort in memory; request fewer, or use --per-partition";
        if self.bytes > HELD_BYTES_MAX { Err(Error::new(Code::InvalidRequest, message)) } else { Ok(()) }
    }

    pub(super) fn take_oldest(&mut self) -> Option<Record> {
        self.records.pop_first().map(|(_, (record, _))| record)
    }
}
