//! The search for the oldest record that a consumer has yet to read. Markers and aborted records do not
//! count.

use crate::args::values::OffsetSpec;
use flumen_admin::node_client::{NodeClient, now};
use flumen_model::batch::Batches;
use flumen_model::node::limits::DECOMPRESSED_BYTES_MAX;
use flumen_model::{Offset, Result, UnixMillis, records};
use flumen_wire::{FetchRequest, PartitionMetadata};
use std::ops::Range;

const FETCH_BYTES: u32 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldestUnread {
    Nothing,
    Record(UnixMillis),
    /// The consumer has read everything before an open transaction.
    OpenTransaction,
}

impl OldestUnread {
    pub(super) fn find(
        node_client: &mut NodeClient,
        partition: &PartitionMetadata,
        unread: Range<Offset>,
    ) -> Result<OldestUnread> {
        let mut offset = unread.start;
        let mut bytes_max = 1;
        let mut scratch = Vec::new();
        while offset < unread.end {
            let request =
                FetchRequest { group: partition.group, offset, bytes_max, wait_ms: 0, bytes_min: 0 };
            let batches = node_client.call_shard(partition.shard, &request)?.batches;
            for batch in Batches::new(&batches) {
                if !batch.is_control() {
                    for record in records::open(&batch, &mut scratch, DECOMPRESSED_BYTES_MAX)? {
                        let record = record?;
                        if record.offset >= offset {
                            return Ok(OldestUnread::Record(record.timestamp));
                        }
                    }
                }
                offset = batch.next_offset();
            }
            if offset <= request.offset {
                let is_open = node_client.resolve(partition, OffsetSpec::End)? < unread.end;
                return Ok(if is_open { OldestUnread::OpenTransaction } else { OldestUnread::Nothing });
            }
            bytes_max = FETCH_BYTES;
        }
        Ok(OldestUnread::Nothing)
    }

    pub(super) fn age_ms(self) -> i64 {
        if let OldestUnread::Record(time) = self { now().0.saturating_sub(time.0).max(0) } else { 0 }
    }
}
