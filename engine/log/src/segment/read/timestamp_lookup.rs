//! Offset lookup by timestamp, at batch granularity. The index selects the chunk, and the batch headers
//! select the batch. Finding the exact record within it is left to the caller.

use crate::segment::files::Checked;
use crate::segment::format::index_entry::IndexEntry;
use crate::segment::read::Reader;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::reader::SegmentReader;
use crate::segment::read::splitter::{BatchSplitter, Malformed, Verdict};
use crate::segment::read::view::SegmentView;
use crate::segment::repair::missing_timestamps::UNKNOWN_TIMESTAMP;
use flumen_io::IoBackend;
use flumen_model::batch::BatchView;
use flumen_model::node::limits::CHUNK_BYTES;
use flumen_model::{Offset, Result, UnixMillis};
use std::cell::Cell;

type TimeMatch = Option<(Offset, UnixMillis)>;
/// A predicate on the max timestamp of a batch, chunk or segment.
type Matches<'a> = &'a dyn Fn(i64) -> bool;

/// Whether a chunk or segment with this max timestamp may have a matching batch.
fn may_match(max_timestamp: i64, matches: Matches<'_>) -> bool {
    matches(max_timestamp) || max_timestamp == UNKNOWN_TIMESTAMP
}

impl<B: IoBackend> Reader<'_, B> {
    /// Finds the first batch that has records at or after `from` and a max timestamp of at least `timestamp`.
    /// Returns its first offset (or `from`, if that is higher) and its max timestamp.
    ///
    /// # Errors
    /// `Corrupt` if data that the lookup needs is corrupt.
    pub async fn offset_for_time(
        self,
        backend: &B,
        budget: &ReadBudget,
        from: Offset,
        timestamp: UnixMillis,
    ) -> Result<TimeMatch> {
        self.find_batch(backend, budget, from, &|max_timestamp| max_timestamp >= timestamp.0).await
    }

    /// As [`Reader::offset_for_time`], but a batch without a timestamp is a match too, since only
    /// its append time can expire it.
    ///
    /// # Errors
    /// `Corrupt` when the index or a batch header is corrupt.
    pub async fn first_unexpired(
        self,
        backend: &B,
        budget: &ReadBudget,
        from: Offset,
        cutoff: UnixMillis,
    ) -> Result<TimeMatch> {
        self.find_batch(backend, budget, from, &|max_timestamp| !(0..cutoff.0).contains(&max_timestamp)).await
    }

    async fn find_batch(
        self,
        backend: &B,
        budget: &ReadBudget,
        from: Offset,
        matches: Matches<'_>,
    ) -> Result<TimeMatch> {
        let mut next = from;
        let mut index_rebuilt = false;
        while let Some(view) = self.view_for_time(next, matches) {
            let found = match self.time_in_view(backend, budget, &view, from, matches).await {
                Ok(found) => found,
                // The segment was trimmed or replaced during the lookup.
                Err(_) if !self.segments.is_listed(view.id()) => continue,
                Err(fault) if index_rebuilt => return Err(self.segments.repairer().suspect(&view, fault)),
                Err(fault) => match self
                    .segments
                    .repairer()
                    .rebuild_index_after_fault(backend, budget, &view, fault)
                    .await
                {
                    Ok(()) => {
                        index_rebuilt = true;
                        continue;
                    }
                    Err(_) if !self.segments.is_listed(view.id()) => continue,
                    Err(fault) => return Err(self.segments.repairer().suspect(&view, fault)),
                },
            };
            index_rebuilt = false;
            if found.is_some() {
                return Ok(found);
            }
            next = Offset(view.end_offset());
        }
        let inner = self.segments.inner();
        let mut pending = inner.cache.pending();
        let found = pending.find(|batch| batch.last_offset >= from.0 && matches(batch.max_timestamp));
        Ok(found.map(|batch| (Offset(batch.base_offset).max(from), UnixMillis(batch.max_timestamp))))
    }

    /// The first segment that has records at or after `from` and may have a matching timestamp.
    fn view_for_time(self, from: Offset, matches: Matches<'_>) -> Option<SegmentView> {
        let inner = self.segments.inner();
        let first = inner.sealed.partition_point(|segment| segment.end_offset <= from.0);
        let sealed = inner.sealed[first..].iter().copied().map(SegmentView::Sealed);
        let active = inner.active.iter().cloned().map(SegmentView::Active);
        sealed
            .chain(active)
            .find(|view| view.end_offset() > from.0 && may_match(view.max_timestamp(), matches))
    }

    async fn time_in_view(
        self,
        backend: &B,
        budget: &ReadBudget,
        view: &SegmentView,
        from: Offset,
        matches: Matches<'_>,
    ) -> Checked<TimeMatch> {
        // Producers choose the timestamps, so they are not sorted and a binary search is impossible.
        for chunk in 0..view.entry_count() {
            let entry = self.entry(backend, view, chunk).await?;
            let last = view.base_offset() + u64::from(entry.last_offset());

            // A batch counts in the chunk in which it starts. A matching chunk may still have no result: its
            // match may be below `from`, or its timestamps unknown.
            if entry.batches() > 0 && may_match(entry.max_timestamp(), matches) && last >= from.0 {
                let found = self.time_in_chunk(backend, budget, view, chunk, &entry, from, matches).await?;
                if found.is_some() {
                    return Ok(found);
                }
            }
        }
        Ok(None)
    }

    #[allow(clippy::too_many_arguments)]
    async fn time_in_chunk(
        self,
        backend: &B,
        budget: &ReadBudget,
        view: &SegmentView,
        chunk: u32,
        entry: &IndexEntry,
        from: Offset,
        matches: Matches<'_>,
    ) -> Checked<TimeMatch> {
        let first = view.base_offset() + u64::from(entry.first_offset());
        // No batch starts after a lost range in the same chunk.
        let is_lost = |offset: u64| self.segments.inner().lost.skip(offset) > offset;
        if is_lost(first) {
            return Ok(None);
        }
        let chunk_end = (u64::from(chunk) + 1) * CHUNK_BYTES as u64;
        let mut reader = SegmentReader::new(self.segments, backend, budget, view, entry.position(), 0);
        let mut splitter = BatchSplitter::new(entry.position());
        let mut found = None;
        let next = Cell::new(first);
        let mut classify = |batch: &BatchView<'_>, position| {
            if position >= chunk_end || is_lost(batch.base_offset().0) {
                return Verdict::Stop;
            }
            next.set(batch.next_offset().0);
            if batch.last_offset() < from || !matches(batch.max_timestamp().0) {
                return Verdict::Skip;
            }
            found = Some((batch.base_offset().max(from), batch.max_timestamp()));
            Verdict::Stop
        };
        while !splitter.stopped() && splitter.position() < chunk_end {
            let fed = match reader.next().await {
                Ok(Some(piece)) => splitter
                    .feed(piece, &mut classify)
                    .map_err(|Malformed { position, what }| self.data_fault(view, position, &what)),
                Ok(None) => break,
                Err(fault) => Err(fault),
            };
            match fed {
                Err(fault) if !is_lost(next.get()) => return Err(fault),
                Err(_) => break,
                Ok(()) => {}
            }
        }
        Ok(found)
    }
}
