//! Catch-up reads: whole batches from any offset on, from memory where they are, else from disk. What is served
//! was verified; a gap in the offsets is read over; damage is an error with file and position. Never copies a
//! batch that lies within one request.

use super::budget::ReadBudget;
use super::cut::{BatchSplitter, Verdict};
use super::files::{Checked, FileKind, ReadFault};
use super::pieces::SegmentReader;
use super::segments::Segments;
use super::view::SegmentView;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::BatchView;
use flumen_model::{Code, Error, Offset, Result};
use std::cell::Cell;
use std::ops::Range;

impl<B: IoBackend> Segments<B> {
    /// Whole batches from the one that contains `from` (or the first behind it) up to the exclusive `end`, at most
    /// the high watermark: at least one when there is one, however large, then as many as stay within `bytes_max`
    /// and in one segment. Each of the returned buffers is a run of whole batches. Empty at the end.
    ///
    /// # Errors
    /// `OffsetOutOfRange` below the first and behind the last offset; `Corrupt`, with file and position, when the
    /// batch at `from` is damaged; `ReadFailed` when the machine has no file or memory for it now.
    pub async fn read(
        &self,
        backend: &B,
        budget: &ReadBudget,
        from: Offset,
        end: Offset,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>> {
        let mut out = Vec::new();
        let mut collect = async |runs: &mut Vec<Bytes>| {
            out.append(runs);
            true
        };
        self.read_each(backend, budget, from, end, bytes_max, &mut collect).await?;
        Ok(out)
    }

    /// Like [`Segments::read`], but hands the runs out as they come from the device: a long read keeps it busy all
    /// the time. `sink` may wait, and ends the read with false; what it leaves in the vector is gone.
    pub async fn read_each(
        &self,
        backend: &B,
        budget: &ReadBudget,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        sink: &mut impl AsyncFnMut(&mut Vec<Bytes>) -> bool,
    ) -> Result<()> {
        self.check_range(from)?;
        let mut index_rebuilt = false;
        loop {
            let mut runs = Vec::new();
            if self.cached(from, end, bytes_max, &mut runs) {
                if !runs.is_empty() {
                    sink(&mut runs).await;
                }
                return Ok(());
            }
            let (from, end) = self.inner().around_lost(from, end);
            let view = self.view_at(from.0).expect("what is not in memory is in a segment");
            let fault = match self.read_view(backend, budget, &view, from..end, bytes_max, sink).await {
                Ok(()) => return Ok(()),
                Err(fault) if index_rebuilt => fault,
                Err(fault) => match self.rebuild_index_after_fault(backend, budget, &view, fault).await {
                    Ok(()) => {
                        index_rebuilt = true;
                        continue;
                    }
                    Err(fault) => fault,
                },
            };
            // The log start may have passed the reader while it waited.
            self.check_range(from)?;
            return Err(self.suspect(&view, fault));
        }
    }

    /// Remembers that a segment is to be looked at as a whole, unless it was the machine that could not read.
    pub(super) fn suspect(&self, view: &SegmentView, fault: ReadFault) -> Error {
        let inner = &mut *self.inner_mut();
        if fault.shortage.is_none() && !inner.rewrites.contains_key(&view.base_offset()) {
            inner.suspects.insert(view.base_offset());
        }
        fault.into()
    }

    pub(super) fn check_range(&self, from: Offset) -> Result<()> {
        let inner = self.inner();
        let end = inner.end_offset.max(inner.trimmed_below);
        if (inner.trimmed_below..=end).contains(&from.0) {
            return Ok(());
        }
        let trimmed_below = inner.trimmed_below;
        Err(Error::new(
            Code::OffsetOutOfRange,
            format!("offset {from} is not stored; start at {trimmed_below} or later, at most at {end}"),
        ))
    }

    /// The segment that has the first batch reaching past an offset.
    pub(super) fn view_at(&self, offset: u64) -> Option<SegmentView> {
        let inner = self.inner();
        let at = inner.sealed.partition_point(|segment| segment.end_offset <= offset);
        let sealed = inner.sealed.get(at).copied().map(SegmentView::Sealed);
        sealed.or_else(|| inner.active.clone().map(SegmentView::Active))
    }

    async fn read_view(
        &self,
        backend: &B,
        budget: &ReadBudget,
        view: &SegmentView,
        range: Range<Offset>,
        bytes_max: usize,
        sink: &mut impl AsyncFnMut(&mut Vec<Bytes>) -> bool,
    ) -> Checked<()> {
        let position = self.position_near(backend, view, range.start.0).await?;
        let mut reader = SegmentReader::new(self, backend, budget, view, position, bytes_max);
        let mut splitter = BatchSplitter::new(position);
        let taken = Cell::new(0);
        let mut classify = |batch: &BatchView<'_>, _| {
            let bytes = batch.total_bytes();
            if batch.last_offset() < range.start {
                return Verdict::Skip;
            }
            if batch.last_offset() >= range.end || (taken.get() > 0 && taken.get() + bytes > bytes_max) {
                return Verdict::Stop;
            }
            taken.set(taken.get() + bytes);
            Verdict::Take
        };
        // A batch that was taken and what is known of the next one say when more bytes cannot help.
        let is_full =
            |splitter: &BatchSplitter| taken.get() > 0 && taken.get() + splitter.carried() >= bytes_max;
        while !splitter.stopped() && !is_full(&splitter) {
            let piece = match reader.next().await {
                Ok(Some(piece)) => piece,
                Ok(None) => break,
                // What lies before the damage is good; the next read starts at it.
                Err(_) if taken.get() > 0 => return Ok(()),
                Err(error) => return Err(error),
            };
            let fed = splitter.feed(piece, &mut classify);
            if !splitter.out.is_empty() && !sink(&mut splitter.out).await {
                return Ok(());
            }
            splitter.out.clear();
            match fed {
                Err(malformed) if taken.get() == 0 => {
                    let path = self.path(view.base_offset(), FileKind::Log);
                    return Err(ReadFault::new(&path, malformed.position, malformed.what));
                }
                Err(_) => return Ok(()),
                Ok(()) => {}
            }
        }
        match splitter.cut_off_at() {
            Some(position) if taken.get() == 0 => {
                let path = self.path(view.base_offset(), FileKind::Log);
                Err(ReadFault::new(&path, position, "the segment ends within a batch"))
            }
            _ => Ok(()),
        }
    }
}
