//! Where a reading that ends does so in each partition, and which records are its last ones.

use super::selected_partitions;
use crate::cli::records::ConsumeArgs;
use crate::cli::values::OffsetSpec;
use crate::commands::committer::Offsets;
use crate::commands::node_client::NodeClient;
use bytes::Bytes;
use flumen_client::Record;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, UnixMillis};
use flumen_wire::{GroupState, TopicMetadata};
use std::collections::BTreeMap;

/// What `--last` may hold back to put it in order.
const HELD_BYTES_MAX: usize = 512 << 20;

/// The partitions as they are now.
#[derive(Default)]
pub(super) struct Bounds {
    /// Of those that have something to read.
    pub(super) ends: Offsets,
    /// Where their last records begin, if only those are wanted.
    pub(super) starts: Offsets,
    /// One of them ends in damage.
    pub(super) corruption: Option<Error>,
}

impl Bounds {
    pub(super) fn add(
        &mut self,
        node_client: &mut NodeClient,
        topic: &TopicMetadata,
        args: &ConsumeArgs,
        committed: &Offsets,
    ) -> Result<()> {
        let states = node_client.describe(&topic.partitions)?;
        for (number, partition) in selected_partitions(topic, args) {
            let wrong =
                |code, what: &str| Error::new(code, format!("partition {number} of {} {what}", topic.name));
            let state = states.get(&partition.group).filter(|state| state.error.is_none());
            let state = state.ok_or_else(|| wrong(Code::NotReady, "does not serve yet: try again"))?;
            let end = state.high_watermark;
            if state.state == GroupState::Damaged {
                self.corruption.get_or_insert(wrong(
                    Code::Corrupt,
                    &format!("is damaged from offset {end} on; stop the node and run `flumen check`"),
                ));
            }
            // A node refuses an offset behind the end; a reading that ends there must not be faster than its refusal.
            if let (OffsetSpec::Offset(from), None, None) = (args.from, &args.subscription, &args.group)
                && from > end
            {
                return Err(wrong(
                    Code::OffsetOutOfRange,
                    &format!("ends at offset {end}, before {from}: read from the start or the end"),
                ));
            }
            let end = args.until.map_or(Ok(end), |until| node_client.resolve(partition, until))?.min(end);
            // An empty partition is skipped, unless a committed offset has to pass the deleted records.
            if state.log_start < end || committed.get(&partition.group).is_some_and(|offset| *offset < end) {
                self.ends.insert(partition.group, end);
                self.starts.extend(
                    args.last.map(|last| {
                        (partition.group, Offset(end.0.saturating_sub(last)).max(state.log_start))
                    }),
                );
            }
        }
        Ok(())
    }
}

/// The newest records of all partitions together. Those of one partition stay in their order, whatever their times are.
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
            // It would keep its whole batch.
            *part = Bytes::copy_from_slice(part);
            bytes += part.len();
        }
        self.bytes += bytes;
        self.records.insert((*time, record.offset, raft_group), (record, bytes));
        if self.records.len() as u64 > count_max {
            self.bytes -= self.records.pop_first().map_or(0, |(_, (_, bytes))| bytes);
        }
        let message = "so many records do not fit into memory: ask for fewer, or with --per-partition";
        if self.bytes > HELD_BYTES_MAX { Err(Error::new(Code::InvalidRequest, message)) } else { Ok(()) }
    }

    pub(super) fn take_oldest(&mut self) -> Option<Record> {
        self.records.pop_first().map(|(_, (record, _))| record)
    }
}
