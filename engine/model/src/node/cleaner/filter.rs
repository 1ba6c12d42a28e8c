//! The filter of one batch. A batch keeps its offset range, base timestamp, producer, codec and the bytes of its remaining
//! records, or is removed as a whole. So batch borders are the same on all replicas, and no batch is ever empty.

use super::reader::{RecordReader, Step, StoredRecord, checksum};
use super::{KeyMap, WorkBudget};
use crate::batch::{self, BATCH_HEADER_BYTES, BatchView};
use crate::compression::encoder::Encoder;
use crate::error::{Code, Error, Result};
use crate::ids::{Offset, UnixMillis};
use crate::node::limits::ORDINARY_BATCH_BYTES_MAX;
use bytes::{Bytes, BytesMut};

/// The estimated cost of a batch that is judged by its header.
const HEADER_NANOS: usize = 50;

/// The result of [`BatchFilter::filter`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filtered {
    /// All records stay.
    Unchanged,
    /// No record stays.
    Removed,
    /// The batch with the records that stay.
    Rewritten(Bytes),
}

/// The buffers and codec state that a pass reuses for all batches.
#[derive(Default)]
pub struct BatchFilter {
    encoder: Encoder,
    output: BytesMut,
}

impl BatchFilter {
    /// Creates a filter. It allocates nothing before the first rewrite.
    pub fn new() -> BatchFilter {
        BatchFilter::default()
    }

    /// Removes the records that `map` supersedes, and the tombstones and records without a key below `horizon`.
    ///
    /// # Errors
    /// The batch is corrupt, unreadable or transactional, or would outgrow both its old size and the largest ordinary batch
    /// when compressed again. The caller must keep it whole, and must not count it as cleaned.
    pub async fn filter(
        &mut self,
        batch: BatchView<'_>,
        map: &KeyMap,
        horizon: Offset,
        budget: &mut WorkBudget<impl AsyncFnMut()>,
    ) -> Result<Filtered> {
        let rule = Rule::new(map, horizon);
        budget.spend(HEADER_NANOS).await;
        if let Some(filtered) = rule.judge_by_header(&batch) {
            return Ok(filtered);
        }
        let mut reader = RecordReader::open(batch, budget).await?;
        let Some(first_removed) = reader.find(budget, |record| rule.removes(record)).await? else {
            return Ok(Filtered::Unchanged);
        };
        reader.rewind()?;
        let stays = |record: &StoredRecord<'_>| record.offset < first_removed || !rule.removes(record);
        self.rewrite(batch, reader, stays, budget).await
    }

    async fn rewrite(
        &mut self,
        batch: BatchView<'_>,
        mut reader: RecordReader<'_>,
        stays: impl Fn(&StoredRecord<'_>) -> bool,
        budget: &mut WorkBudget<impl AsyncFnMut()>,
    ) -> Result<Filtered> {
        // Native clients and older directory formats support no larger batch.
        let bytes_max = batch.total_bytes().max(ORDINARY_BATCH_BYTES_MAX);
        let BatchFilter { encoder, output } = self;
        output.clear();
        output.reserve(batch.total_bytes());
        output.extend_from_slice(&batch.bytes()[..BATCH_HEADER_BYTES]);
        encoder.begin(batch.compression());
        let (mut count, mut newest) = (0, i64::MIN);
        loop {
            let nanos = match reader.step()? {
                Step::Record(record) if stays(&record) => {
                    (count, newest) = (count + 1, newest.max(record.timestamp));
                    let mut rest = record.bytes;
                    while !rest.is_empty() {
                        if budget.count(encoder.write(&mut rest, output)?) {
                            budget.pause().await;
                        }
                        check_size(output.len(), bytes_max)?;
                    }
                    record.nanos()
                }
                Step::Record(record) => record.nanos(),
                Step::Progress { nanos } => nanos,
                Step::End => break,
            };
            if budget.count(nanos) {
                budget.pause().await;
            }
        }
        if count == 0 {
            return Ok(Filtered::Removed);
        }
        budget.spend(encoder.finish(output)?).await;
        check_size(output.len(), bytes_max)?;
        batch::describe_remaining(output, count, UnixMillis(newest));
        let crc = checksum(output, budget).await;
        batch::set_crc(output, crc);
        Ok(Filtered::Rewritten(output.split().freeze()))
    }
}

/// Whether [`BatchFilter::filter`] would remove a record. It stops at the first such record.
///
/// # Errors
/// The batch is corrupt, unreadable or transactional.
pub async fn loses_records(
    batch: BatchView<'_>,
    map: &KeyMap,
    horizon: Offset,
    budget: &mut WorkBudget<impl AsyncFnMut()>,
) -> Result<bool> {
    let rule = Rule::new(map, horizon);
    budget.spend(HEADER_NANOS).await;
    if let Some(filtered) = rule.judge_by_header(&batch) {
        return Ok(filtered != Filtered::Unchanged);
    }
    let mut reader = RecordReader::open(batch, budget).await?;
    Ok(reader.find(budget, |record| rule.removes(record)).await?.is_some())
}

/// The decision which records a round removes.
struct Rule<'a> {
    map: &'a KeyMap,
    horizon: Offset,
}

impl<'a> Rule<'a> {
    fn new(map: &'a KeyMap, horizon: Offset) -> Rule<'a> {
        // A tombstone in the dirty range must outlast this round: a crash could leave the older values of its key in place.
        Rule { map, horizon: horizon.min(map.start()) }
    }

    /// The result for a batch whose records need not be read.
    fn judge_by_header(&self, batch: &BatchView<'_>) -> Option<Filtered> {
        if batch.is_control() || (self.map.keys() == 0 && batch.base_offset() >= self.horizon) {
            return Some(Filtered::Unchanged);
        }
        match self.map.superseded(batch.base_offset()..batch.next_offset())? {
            0 => Some(Filtered::Unchanged),
            // Compared with the offsets and not the record count, in case the map saw another replica's copy of the batch.
            superseded if superseded > u64::from(batch.last_offset_delta()) => Some(Filtered::Removed),
            _ => None,
        }
    }

    #[inline]
    fn removes(&self, record: &StoredRecord<'_>) -> bool {
        let is_expired = record.offset < self.horizon && (record.is_tombstone || record.key.is_none());
        is_expired || self.map.supersedes(record)
    }
}

#[inline]
fn check_size(bytes: usize, bytes_max: usize) -> Result<()> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let message =
        format!("the batch's remaining records would exceed {bytes_max} bytes when compressed again");
    Err(Error::new(Code::BatchTooLarge, message))
}
