//! The reading of one partition, forwards or backwards, within a limit of bytes and time.

use super::PAGE_RECORDS;
use super::row::{Filter, Row};
use flumen_admin::node_client::NodeClient;
use flumen_model::batch::Batches;
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::records::{self, Record, Records};
use flumen_model::{Offset, Result};
use flumen_wire::{FetchRequest, PartitionMetadata};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

const FETCH_BYTES: u32 = 256 << 10;
const DECOMPRESSED_BYTES_MAX: usize = 16 * ORDINARY_BATCH_BYTES_MAX;
/// A scan ends within a batch after this time, because each of its records can take long to decode.
const BATCH_TIME_MAX: Duration = Duration::from_secs(3);
/// The number of records between two readings of the clock.
const CLOCK_INTERVAL: u64 = 8;

pub(super) struct Scan<'a> {
    client: &'a mut NodeClient,
    partition: &'a PartitionMetadata,
    bytes_max: usize,
    until: Instant,
    pub(super) bytes: usize,
    pub(super) records: u64,
    pub(super) is_limited: bool,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        client: &'a mut NodeClient,
        partition: &'a PartitionMetadata,
        bytes_max: usize,
        time: Duration,
    ) -> Self {
        Scan {
            client,
            partition,
            bytes_max,
            until: Instant::now() + time,
            bytes: 0,
            records: 0,
            is_limited: false,
        }
    }

    /// The first rows in a range, and the offsets that they cover.
    pub(super) fn forwards(
        &mut self,
        number: u32,
        range: Range<u64>,
        filter: &Filter<'_>,
    ) -> Result<(VecDeque<Row>, Range<u64>)> {
        let mut rows = VecDeque::new();
        let next = self.visit(range.clone(), |record| {
            rows.extend(filter.select(number, record));
            rows.len() < PAGE_RECORDS
        })?;
        Ok((rows, range.start..next))
    }

    /// The last rows in a range, newest first. A log is only read forwards, and offsets may have no record,
    /// so the windows grow back from the end. The first has one offset, so that every call makes progress.
    pub(super) fn backwards(
        &mut self,
        number: u32,
        range: Range<u64>,
        filter: &Filter<'_>,
    ) -> Result<(VecDeque<Row>, Range<u64>)> {
        let mut rows = VecDeque::new();
        let mut high = range.end;
        let mut width = 1_u64;
        while high > range.start && rows.len() < PAGE_RECORDS && !self.is_limited {
            let low = high.saturating_sub(width).max(range.start);
            let newer = rows.len();
            let bytes = self.bytes;
            let records = self.records;
            let next = self.visit(low..high, |record| {
                if let Some(row) = filter.select(number, record) {
                    rows.insert(newer, row);
                    rows.truncate(PAGE_RECORDS);
                }
                true
            })?;
            if next < high && self.is_limited {
                // The next page reads this window again.
                rows.truncate(newer);
                self.records = records;
                break;
            }
            let affordable = self.bytes_max.saturating_sub(self.bytes) / (self.bytes - bytes + 1);
            high = low;
            width = width.saturating_mul(affordable.clamp(1, 8) as u64);
        }
        let low = rows.get(PAGE_RECORDS - 1).map_or(high, |oldest| oldest.offset);
        Ok((rows, low..range.end))
    }

    /// Shows the records to `take` while it returns true. Returns the first offset that was not examined.
    pub(super) fn visit(
        &mut self,
        mut range: Range<u64>,
        mut take: impl FnMut(Record<'_>) -> bool,
    ) -> Result<u64> {
        while !range.is_empty() {
            let fetch = FetchRequest {
                group: self.partition.group,
                offset: Offset(range.start),
                bytes_max: FETCH_BYTES,
                wait_ms: 0,
                bytes_min: 0,
            };
            let run = self.client.call_shard(self.partition.shard, &fetch)?.batches;
            for batch in Batches::new(&run).take_while(|batch| batch.base_offset().0 < range.end) {
                let payload = records::decompress(&batch, DECOMPRESSED_BYTES_MAX)?;
                self.bytes += payload.len().max(batch.total_bytes());
                let batch_until = Instant::now() + BATCH_TIME_MAX;
                for record in Records::new(&batch, &payload).filter(|_| !batch.is_control()) {
                    let Some(record) = Some(record?).filter(|record| range.contains(&record.offset.0)) else {
                        continue;
                    };
                    let next = record.offset.0 + 1;
                    self.records += 1;
                    if !take(record) {
                        return Ok(next);
                    }
                    if self.records.is_multiple_of(CLOCK_INTERVAL) && Instant::now() > batch_until {
                        self.is_limited = true;
                        return Ok(next);
                    }
                }
                range.start = batch.next_offset().0.clamp(range.start, range.end);
                // One fetch can decompress to the whole byte limit.
                if self.bytes >= self.bytes_max || Instant::now() > self.until {
                    break;
                }
            }
            if range.start == fetch.offset.0 {
                // The remaining offsets have no record.
                return Ok(range.end);
            }
            self.is_limited =
                self.bytes >= self.bytes_max || (!range.is_empty() && Instant::now() > self.until);
            if self.is_limited {
                break;
            }
        }
        Ok(range.start)
    }
}
