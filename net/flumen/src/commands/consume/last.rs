//! The start offset for `--last` in a partition. With compaction or transactions, a difference of offsets is
//! no record count.

use super::time_range::TimeRange;
use flumen_admin::node_client::NodeClient;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::limits::DECOMPRESSED_BYTES_MAX;
use flumen_model::{Code, Error, Offset, Result, records};
use flumen_wire::{FetchRequest, PartitionMetadata};
use std::ops::Range;

const FETCH_BYTES: u32 = 256 * 1024;

/// The offset from which `offsets` has `count` records within `times`, or its start if it has fewer. Counts
/// backwards in ranges of doubling length.
pub(super) fn start_of_last(
    node_client: &mut NodeClient,
    partition: &PartitionMetadata,
    offsets: Range<Offset>,
    times: Option<&TimeRange>,
    count: u64,
) -> Result<Offset> {
    let mut search = || {
        let mut end = offsets.end;
        let mut missing = count;
        let mut length = count;
        while missing > 0 && end > offsets.start {
            let start = Offset(end.0.saturating_sub(length)).max(offsets.start);
            let (found, _) = count_records(node_client, partition, start..end, times, u64::MAX)?;
            if found > missing {
                return Ok(count_records(node_client, partition, start..end, times, found - missing)?.1);
            }
            end = start;
            missing -= found;
            length = length.saturating_mul(2);
        }
        Ok(end)
    };
    match search() {
        // The log start offset has passed the range, so all remaining records are among the last.
        Err(Error { code: Code::OffsetOutOfRange, .. }) => Ok(offsets.start),
        // The subscriber prints the records before the corrupt ones, and then reports them.
        Err(Error { code: Code::Corrupt, .. }) if times.is_none() => {
            Ok(Offset(offsets.end.0.saturating_sub(count)).max(offsets.start))
        }
        start => start,
    }
}

/// Counts up to `count_max` records in a range. Also returns the offset after the last counted one.
fn count_records(
    node_client: &mut NodeClient,
    partition: &PartitionMetadata,
    range: Range<Offset>,
    times: Option<&TimeRange>,
    count_max: u64,
) -> Result<(u64, Offset)> {
    let mut offset = range.start;
    let mut count = 0;
    let mut counted_to = range.start;
    while offset < range.end && count < count_max {
        let fetch =
            FetchRequest { group: partition.group, offset, bytes_max: FETCH_BYTES, wait_ms: 0, bytes_min: 0 };
        let batches = node_client.call_shard(partition.shard, &fetch)?.batches;
        let from = offset;
        for batch in Batches::new(&batches).take_while(|batch| batch.base_offset() < range.end) {
            visit_records(&batch, times, |records| {
                let (start, end) = (records.start.max(from), records.end.min(range.end));
                let counted = end.0.saturating_sub(start.0).min(count_max - count);
                if counted > 0 {
                    count += counted;
                    counted_to = start.plus(counted);
                }
            })?;
            offset = batch.next_offset();
        }
        if offset <= from {
            break;
        }
    }
    Ok((count, counted_to))
}

/// Passes the offsets of a batch's records within `times` to `visit` in order.
fn visit_records(
    batch: &BatchView<'_>,
    times: Option<&TimeRange>,
    mut visit: impl FnMut(Range<Offset>),
) -> Result<()> {
    if batch.is_control() {
        return Ok(());
    }
    if !batch.has_gaps() && times.is_none() {
        visit(batch.base_offset()..batch.next_offset());
        return Ok(());
    }
    for record in records::open(batch, &mut Vec::new(), DECOMPRESSED_BYTES_MAX)? {
        let record = record?;
        if times.is_none_or(|times| times.contains(&record.timestamp)) {
            visit(record.offset..record.offset.plus(1));
        }
    }
    Ok(())
}
