//! Queries about the records that remain in the segments: their size after the log start.

use crate::segment::files::SegmentId;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::reader::SegmentReader;
use crate::segment::read::splitter::{BatchSplitter, Verdict};
use crate::segment::retention::Retention;
use flumen_io::IoBackend;
use flumen_model::Offset;
use flumen_model::batch::BatchView;

/// The batches at the front of a segment that are entirely below the log start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletedPrefix {
    segment: SegmentId,
    /// The offset that was looked up in the segment.
    end_offset: u64,
    bytes: u64,
}

impl<B: IoBackend> Retention<'_, B> {
    /// The size of the batches that have records at or after `log_start`. Too high if `deleted` is out of
    /// date, never too low.
    pub fn retained_bytes(self, log_start: Offset, deleted: DeletedPrefix) -> u64 {
        let inner = self.segments.inner();
        let sealed = inner.sealed.iter().map(|one| (one.id(), one.end_offset, one.bytes));
        let active =
            inner.active.iter().map(|one| (self.segments.id(one.base_offset), one.end_offset(), one.bytes));
        let in_segments = sealed.chain(active).map(|(segment, end_offset, bytes)| match segment {
            _ if end_offset <= log_start.0 => 0,
            segment if segment == deleted.segment => bytes.saturating_sub(deleted.bytes),
            _ => bytes,
        });
        let deleted_pending = inner.cache.pending().take_while(|batch| batch.last_offset < log_start.0);
        let deleted_pending: usize = deleted_pending.map(|batch| batch.bytes.len()).sum();
        in_segments.sum::<u64>() + inner.cache.pending_bytes() - deleted_pending as u64
    }

    /// Finds `log_start` in its segment, without I/O if `previous` is still correct. `None` if there is no
    /// segment or a read fails.
    pub async fn deleted_prefix(
        self,
        backend: &B,
        budget: &ReadBudget,
        log_start: Offset,
        previous: DeletedPrefix,
    ) -> Option<DeletedPrefix> {
        let view = self.segments.view_at(log_start.0)?;
        let segment = view.id();
        let end_offset = log_start.0.min(view.end_offset());
        if (segment, end_offset) == (previous.segment, previous.end_offset) {
            return Some(previous);
        }

        // The index gives only a chunk's first batch, so the batches from there on are read.
        let mut bytes = self.segments.reader().position_near(backend, &view, end_offset).await.ok()?;
        let mut reader = SegmentReader::new(self.segments, backend, budget, &view, bytes, 1);
        let mut splitter = BatchSplitter::new(bytes);
        let mut count = |batch: &BatchView<'_>, position: u64| {
            if batch.last_offset() >= log_start {
                return Verdict::Stop;
            }
            bytes = position + batch.total_bytes() as u64;
            Verdict::Skip
        };
        while !splitter.stopped() {
            let Some(piece) = reader.next().await.ok()? else { break };
            splitter.feed(piece, &mut count).ok()?;
        }
        Some(DeletedPrefix { segment, end_offset, bytes })
    }
}
