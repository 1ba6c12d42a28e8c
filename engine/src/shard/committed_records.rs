//! Searches for the records that a consumer of committed records gets. They pass markers, aborted batches and
//! gaps.

use super::Shard;
use crate::Partition;
use crate::ReadFrom;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::Isolation;
use flumen_model::{Code, Offset, Result, UnixMillis};
use std::ops::Range;
use std::rc::Rc;

/// Most searches end after a marker or two, so the first read is small.
const FIRST_READ_BYTES: usize = 4096;
const READ_BYTES: usize = 1 << 20;
/// The most reads of one forward search.
const READS_MAX: usize = 16;

/// The committed records of a partition that a shard leads.
pub struct CommittedRecords<'a, B: IoBackend> {
    shard: &'a Rc<Shard<B>>,
    partition: &'a Rc<Partition<B>>,
}

impl<'a, B: IoBackend> CommittedRecords<'a, B> {
    /// Reads nothing yet.
    pub fn of(shard: &'a Rc<Shard<B>>, partition: &'a Rc<Partition<B>>) -> Self {
        CommittedRecords { shard, partition }
    }

    /// The first record from an offset on, with its batch's first timestamp. Without a timestamp, the search
    /// has found no record below the returned offset: it reached the last stable offset, or its limit of
    /// reads.
    ///
    /// # Errors
    /// As [`Shard::read`].
    pub async fn first(&self, mut from: Offset) -> Result<(Offset, Option<UnixMillis>)> {
        let known = &self.partition.scans.first_record;
        if let Some((offset, time)) = known.get().filter(|(offset, _)| *offset == from) {
            return Ok((offset, Some(time)));
        }

        for reads in 0..READS_MAX {
            let runs = self.read(from, if reads == 0 { FIRST_READ_BYTES } else { READ_BYTES }).await?;
            if runs.is_empty() {
                break;
            }
            for batch in runs.iter().flat_map(|run| Batches::new(run)) {
                if !batch.is_control() {
                    let offset = batch.base_offset().max(from);
                    // In these batches the base timestamp is not the time of the first record.
                    let has_no_base = batch.is_append_time() || batch.has_delete_horizon();
                    let time = if has_no_base { batch.max_timestamp() } else { batch.base_timestamp() };
                    known.set(Some((offset, time)));
                    return Ok((offset, Some(time)));
                }
                from = batch.next_offset();
            }
            self.shard.backend.yield_now().await;
        }
        Ok((from, None))
    }

    /// The offset after the last record. A consumer at or after it has nothing to read.
    ///
    /// # Errors
    /// As [`Shard::read`]; [`Code::Busy`] while an earlier search is running.
    pub async fn end(&self) -> Result<Offset> {
        let high_watermark = self.partition.readable_end()?;
        let scans = &self.partition.scans;
        if !self.partition.has_transactions() {
            return Ok(high_watermark);
        }
        let (known, searched_to) = scans.records_end.get();
        let stable = self.partition.last_stable_offset();
        if searched_to == stable {
            return Ok(known);
        }
        if scans.is_searching_end.replace(true) {
            return Err(self.partition.error(Code::Busy, "the search for the last record is running; retry"));
        }
        // A separate task, so that a long search keeps its result after the caller's timeout.
        let shard = self.shard.clone();
        let partition = self.partition.clone();
        let search = self.shard.backend.spawn(async move {
            let offsets = searched_to.max(partition.log_start())..stable;
            let found = CommittedRecords::of(&shard, &partition).end_within(offsets).await;
            partition.scans.is_searching_end.set(false);
            let end = found?.unwrap_or(known);
            partition.scans.records_end.set((end, stable));
            Ok(end)
        });
        search.await
    }

    /// Searches backwards, in ranges of doubling length.
    async fn end_within(&self, mut offsets: Range<Offset>) -> Result<Option<Offset>> {
        let mut length = 2_u64;
        let mut end = None;
        while end.is_none() && !offsets.is_empty() {
            let start = Offset(offsets.end.0.saturating_sub(length)).max(offsets.start);

            // Batches can only be read forwards, so each range is read to its end and the last match counts.
            let mut from = start;
            let mut bytes_max = FIRST_READ_BYTES;
            while from < offsets.end {
                let runs = self.read(from, bytes_max).await?;
                // An empty read ends the range.
                from = offsets.end;
                bytes_max = READ_BYTES;
                for batch in runs.iter().flat_map(|run| Batches::new(run)) {
                    from = batch.next_offset();
                    end = if batch.is_control() { end } else { Some(from) };
                }
                self.shard.backend.yield_now().await;
            }

            offsets.end = start;
            length = length.saturating_mul(2);
        }
        Ok(end)
    }

    async fn read(&self, from: Offset, bytes_max: usize) -> Result<Vec<Bytes>> {
        let read = async || self.shard.read(self.partition, from, bytes_max, ReadFrom::Leader).await;
        Ok(self
            .shard
            .read_stable(self.partition, from, Isolation::Filtered, read, ReadFrom::Leader)
            .await?
            .runs)
    }
}
