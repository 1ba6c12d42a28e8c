//! The lookup of aborted transactions. Their markers are the only record of them, and the index selects the
//! chunks to read. A partition without aborts needs no I/O.

use crate::segment::files::Checked;
use crate::segment::read::Reader;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::view::SegmentView;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::Batches;
use flumen_model::node::limits::CHUNK_BYTES;
use flumen_model::node::transactions::AbortedTransaction;
use flumen_model::{Offset, Result};
use std::ops::Range;

impl<B: IoBackend> Reader<'_, B> {
    /// The aborted transactions that overlap the result of a read, ordered by first offset. The batches must
    /// be below the last stable offset. The list may be incomplete if a marker was trimmed or compacted away
    /// since they were read; the caller must check that.
    ///
    /// # Errors
    /// As [`Reader::read`].
    pub async fn aborted_in(
        self,
        backend: &B,
        budget: &ReadBudget,
        runs: &[Bytes],
    ) -> Result<Vec<AbortedTransaction>> {
        let batches = || runs.iter().flat_map(|run| Batches::new(run));
        let Some(last) = batches().filter(|batch| batch.is_transactional()).last() else {
            return Ok(Vec::new());
        };

        // A marker follows its transaction's records. So it is either among these batches or after them.
        let mut aborted: Vec<_> =
            batches().filter_map(|batch| AbortedTransaction::of(batch.bytes())).collect();

        let end = last.next_offset();
        let mut next = last.next_offset();
        while let Some(range) = self.next_chunk_with_aborts(backend, budget, next, end).await? {
            let runs = self.read(backend, budget, range.start, range.end, CHUNK_BYTES).await?;
            // The read may stop before the end of the range, and the search then continues after its last
            // batch. Without any batch, it must still advance.
            next = range.end;
            for batch in runs.iter().flat_map(|run| Batches::new(run)) {
                aborted.extend(AbortedTransaction::of(batch.bytes()).filter(|one| one.first_offset < end));
                next = batch.next_offset();
            }
        }

        // The search on disk has stopped where the cache begins. There is no await since, so no eviction can
        // have opened a gap.
        aborted.extend(self.segments.inner().cache.aborted(next, end));
        aborted.sort_unstable_by_key(|one| one.first_offset);
        Ok(aborted)
    }

    /// The next offsets from `from` on that may have the abort marker of a transaction that begins below
    /// `end`. `None` if only the cache can have one.
    async fn next_chunk_with_aborts(
        self,
        backend: &B,
        budget: &ReadBudget,
        mut from: Offset,
        end: Offset,
    ) -> Result<Option<Range<Offset>>> {
        let mut rebuilt = None;
        while let Some(view) = self.view_with_aborts(from, end) {
            let fault = match self.chunk_with_aborts(backend, &view, from, end).await {
                Ok(None) => {
                    from = Offset(view.end_offset());
                    continue;
                }
                Ok(found) => return Ok(found),
                // A segment that was trimmed or replaced during the lookup is not corrupt.
                Err(_) if !self.segments.is_listed(view.id()) => continue,
                // Each index is rebuilt once. A second fault is reported, or the loop might never end.
                Err(fault) if rebuilt.replace(view.id()) == Some(view.id()) => Err(fault),
                Err(fault) => {
                    self.segments.repairer().rebuild_index_after_fault(backend, budget, &view, fault).await
                }
            };

            if let Err(fault) = fault
                && self.segments.is_listed(view.id())
            {
                return Err(self.segments.repairer().suspect(&view, fault));
            }
        }
        Ok(None)
    }

    fn view_with_aborts(self, from: Offset, end: Offset) -> Option<SegmentView> {
        let inner = self.segments.inner();
        let first = inner.sealed.partition_point(|segment| segment.end_offset <= from.0);
        let sealed = inner.sealed[first..].iter().copied().map(SegmentView::Sealed);
        let views = sealed.chain(inner.active.iter().cloned().map(SegmentView::Active));
        let start = |view: &SegmentView| view.base_offset().max(from.0);
        views
            .take_while(|view| !inner.cache.reaches(start(view)))
            .find(|view| view.end_offset() > from.0 && view.abort_span().reaches_below(start(view), end.0))
    }

    async fn chunk_with_aborts(
        self,
        backend: &B,
        view: &SegmentView,
        from: Offset,
        end: Offset,
    ) -> Checked<Option<Range<Offset>>> {
        // The entry of a chunk in which no batch starts has the position of the batch that spans it.
        let position = self.position_near(backend, view, from.0).await?;
        for chunk in (position / CHUNK_BYTES as u64) as u32..view.entry_count() {
            let entry = self.entry(backend, view, chunk).await?;
            let first = (view.base_offset() + u64::from(entry.first_offset())).max(from.0);
            let last = view.base_offset() + u64::from(entry.last_offset());
            if !view.abort_span().reaches_below(first, end.0) {
                break;
            }
            if first <= last && entry.abort_span().reaches_below(first, end.0) {
                return Ok(Some(Offset(first)..Offset(last + 1)));
            }
        }
        Ok(None)
    }
}
