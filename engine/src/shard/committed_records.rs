//! Searches for the records that a consumer of committed records gets. They pass markers, aborted batches and gaps.

use super::Shard;
use crate::Partition;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::Isolation;
use flumen_model::{Offset, Result, UnixMillis};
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

    /// The first record from an offset on, with its batch's first timestamp. Without a timestamp, the search has
    /// found no record below the returned offset: it reached the last stable offset, or its limit of reads.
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
                    let time =
                        if batch.is_append_time() { batch.max_timestamp() } else { batch.base_timestamp() };
                    known.set(Some((offset, time)));
                    return Ok((offset, Some(time)));
                }
                from = batch.next_offset();
            }
            self.shard.backend.yield_now().await;
        }
        Ok((from, None))
    }

    async fn read(&self, from: Offset, bytes_max: usize) -> Result<Vec<Bytes>> {
        let read = async || self.shard.read(self.partition, from, bytes_max).await;
        Ok(self.shard.read_stable(self.partition, from, Isolation::Filtered, read).await?.runs)
    }
}
