//! Lookups of the offsets that still have a record. Only a batch with gaps is opened, piece by piece.

use crate::shares::StoredOffsets;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::Offset;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::limits::DECOMPRESSED_BYTES_MAX;
use flumen_model::records::{TimeWalk, Timed};
use std::ops::Range;

/// The most runs of consecutive records in one lookup. It bounds the work of one acquisition.
const RUNS_MAX: usize = 256;

/// The offset of a batch's first record at or after `from`, if it has one.
pub async fn first_record(backend: &impl IoBackend, batch: BatchView<'_>, from: Offset) -> Option<Offset> {
    let mut first = None;
    visit_records(backend, batch, |records| {
        first = (records.end > from).then(|| records.start.max(from));
        first.is_none()
    })
    .await;
    first
}

/// The end of the only batch read, if compaction has removed all its records from `from` on. Some Kafka
/// clients advance only by records, and would fetch that batch forever.
pub async fn end_of_exhausted_batch(
    backend: &impl IoBackend,
    runs: &[Bytes],
    from: Offset,
) -> Option<Offset> {
    let [run] = runs else { return None };
    let batch =
        Batches::new(run).next().filter(|batch| batch.has_gaps() && batch.total_bytes() == run.len())?;
    let is_exhausted =
        from > batch.base_offset() && Box::pin(first_record(backend, batch, from)).await.is_none();
    is_exhausted.then(|| batch.next_offset())
}

/// Which offsets have a user's record, given the result of a read at `from`. It may not cover all the
/// batches.
pub(crate) async fn stored_offsets(backend: &impl IoBackend, from: Offset, runs: &[Bytes]) -> StoredOffsets {
    let mut stored = StoredOffsets::new(from);
    for batch in runs.iter().flat_map(|run| Batches::new(run)) {
        if !batch.is_control() {
            visit_records(backend, batch, |records| {
                stored.add_records(records);
                stored.runs() <= RUNS_MAX
            })
            .await;
        }
        if stored.runs() > RUNS_MAX {
            break;
        }
        stored.add_gap_to(batch.next_offset());
    }
    stored
}

/// Passes the offsets of a batch's records to `visit` in order, until it returns false.
async fn visit_records(
    backend: &impl IoBackend,
    batch: BatchView<'_>,
    mut visit: impl FnMut(Range<Offset>) -> bool,
) {
    if batch.has_gaps() {
        // Boxed because the future is large, and most batches have no gaps.
        Box::pin(decode_offsets(backend, batch, visit)).await;
    } else {
        visit(batch.base_offset()..batch.next_offset());
    }
}

/// If decoding fails, the remaining offsets count as records, so that none is skipped.
async fn decode_offsets(
    backend: &impl IoBackend,
    batch: BatchView<'_>,
    mut visit: impl FnMut(Range<Offset>) -> bool,
) {
    let mut next = batch.base_offset();
    let mut walk = TimeWalk::new(batch, DECOMPRESSED_BYTES_MAX).ok();
    while let Some(Ok(step)) = walk.as_mut().map(TimeWalk::step) {
        match step {
            Timed::Record(offset, _) if visit(offset..offset.plus(1)) => next = offset.plus(1),
            Timed::Record(..) | Timed::End => return,
            Timed::Piece => backend.yield_now().await,
        }
    }
    if next < batch.next_offset() {
        visit(next..batch.next_offset());
    }
}
