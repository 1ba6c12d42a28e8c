//! The read path for lagging consumers: complete batches from any offset, from the cache or from disk. Data
//! from disk is verified, offset gaps are skipped, and corruption is an error with file and position. A batch
//! within one disk read is never copied.

mod abort_lookup;
pub(super) mod budget;
mod index_lookup;
pub(super) mod reader;
pub(super) mod splitter;
mod timestamp_lookup;
pub(super) mod view;

use crate::segment::files::{Checked, FileKind, ReadFault};
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::reader::SegmentReader;
use crate::segment::read::splitter::{BatchSplitter, Verdict};
use crate::segment::read::view::SegmentView;
use crate::segment::segments::Segments;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::BatchView;
use flumen_model::{Code, Error, Offset, Result};
use std::cell::Cell;
use std::ops::Range;

/// Reads batches, and looks up offsets, timestamps and aborted transactions.
pub struct Reader<'a, B: IoBackend> {
    segments: &'a Segments<B>,
}

impl<B: IoBackend> Copy for Reader<'_, B> {}

impl<B: IoBackend> Clone for Reader<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B: IoBackend> Segments<B> {
    /// The read path of this partition.
    pub fn reader(&self) -> Reader<'_, B> {
        Reader { segments: self }
    }
}

impl<'a, B: IoBackend> Reader<'a, B> {
    /// Reads complete batches from the one that contains `from` (or the next one) up to the exclusive `end`,
    /// which is at most the high watermark. The result stays within `bytes_max` and one segment, but includes
    /// the first batch even if it is larger. Each returned buffer holds consecutive complete batches. The
    /// result is empty only if the range has no complete batch.
    ///
    /// # Errors
    /// `OffsetOutOfRange` if `from` is outside the stored offsets; `Corrupt`, with file and position, if the
    /// batch at `from` is corrupt; `ReadFailed` if the node is short of file descriptors or memory.
    pub async fn read(
        self,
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

    /// Like [`Reader::read`], but passes the buffers to `sink` as they arrive, so that a long read needs
    /// little memory. `sink` may wait, and returns false to stop. Buffers that it leaves in the vector are
    /// dropped.
    pub async fn read_each(
        self,
        backend: &B,
        budget: &ReadBudget,
        from: Offset,
        end: Offset,
        bytes_max: usize,
        sink: &mut impl AsyncFnMut(&mut Vec<Bytes>) -> bool,
    ) -> Result<()> {
        let mut from = from;
        let mut index_rebuilt = false;
        loop {
            self.check_range(from)?;
            let mut runs = Vec::new();
            if self.segments.cached(from, end, bytes_max, &mut runs) {
                if !runs.is_empty() {
                    sink(&mut runs).await;
                }
                return Ok(());
            }
            let (start, stop) = self.segments.inner().around_lost(from, end);
            let Some(view) = self.segments.view_at(start.0) else {
                // A replacement left no batch between here and the cached ones.
                from = Offset(self.segments.inner().cache.start());
                continue;
            };
            if view.base_offset() >= stop.0 && stop < end {
                // There is no batch before the next lost range.
                from = stop;
                continue;
            }
            let fault = match self.read_view(backend, budget, &view, start..stop, bytes_max, sink).await {
                Ok(()) => return Ok(()),
                Err(_) if !self.segments.is_listed(view.id()) => continue,
                Err(fault) if index_rebuilt => fault,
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
                    Err(fault) => fault,
                },
            };
            // A segment that was trimmed or replaced during the read is not corrupt.
            if self.segments.is_listed(view.id()) {
                return Err(self.segments.repairer().suspect(&view, fault));
            }
        }
    }

    pub(super) fn check_range(self, from: Offset) -> Result<()> {
        let inner = self.segments.inner();
        let end = inner.end_offset.max(inner.trimmed_below);
        if (inner.trimmed_below..=end).contains(&from.0) {
            return Ok(());
        }
        let trimmed_below = inner.trimmed_below;
        let message =
            format!("offset {from} is out of range; the stored offsets are {trimmed_below} to {end}");
        Err(self.segments.label().annotate(Error::new(Code::OffsetOutOfRange, message)))
    }

    async fn read_view(
        self,
        backend: &B,
        budget: &ReadBudget,
        view: &SegmentView,
        range: Range<Offset>,
        bytes_max: usize,
        sink: &mut impl AsyncFnMut(&mut Vec<Bytes>) -> bool,
    ) -> Checked<()> {
        let (mut reader, position) = self.seek(backend, budget, view, range.start, bytes_max).await?;
        let mut splitter = BatchSplitter::new(position);
        let taken = Cell::new(0);
        let mut next = (range.start, position);
        let mut classify = |batch: &BatchView<'_>, position: u64| {
            let bytes = batch.total_bytes();
            if batch.last_offset() < range.start {
                return Verdict::Skip;
            }
            if batch.last_offset() >= range.end || (taken.get() > 0 && taken.get() + bytes > bytes_max) {
                return Verdict::Stop;
            }
            taken.set(taken.get() + bytes);
            next = (batch.next_offset(), position + bytes as u64);
            Verdict::Take
        };
        let is_full = |next_bytes: usize| taken.get() > 0 && taken.get() + next_bytes > bytes_max;
        while !splitter.stopped() && !is_full(splitter.carried() + reader.next_batch_bytes()) {
            let piece = match reader.next().await {
                Ok(Some(piece)) => piece,
                Ok(None) => break,
                // Return the intact batches before the corruption. The next read starts there and reports it.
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
                    return Err(self.data_fault(view, malformed.position, &malformed.what));
                }
                Err(_) => return Ok(()),
                Ok(()) => {}
            }
        }
        if let Some(remainder) = reader.remainder(next.1).filter(|_| self.segments.is_listed(view.id())) {
            let key = (self.segments.owner, view.id(), next.0.0);
            self.segments.spec.open_files.remainders.borrow_mut().put(key, remainder);
        }
        match splitter.cut_off_at() {
            Some(position) if taken.get() == 0 => {
                Err(self.data_fault(view, position, "the segment ends within a batch"))
            }
            _ => Ok(()),
        }
    }

    /// A reader at, or shortly before, the batch with an offset, and its position. A read that continues the
    /// previous one takes over its remaining bytes, and needs no index lookup.
    async fn seek(
        self,
        backend: &'a B,
        budget: &'a ReadBudget,
        view: &'a SegmentView,
        from: Offset,
        bytes_max: usize,
    ) -> Checked<(SegmentReader<'a, B>, u64)> {
        // The key has the segment's generation, so the remainder of a replaced segment never matches.
        let key = (self.segments.owner, view.id(), from.0);
        let remainder = self.segments.spec.open_files.remainders.borrow_mut().forget(key..=key).pop();
        let position = match &remainder {
            Some(remainder) => remainder.position,
            None => self.position_near(backend, view, from.0).await?,
        };

        let mut reader = SegmentReader::new(self.segments, backend, budget, view, position, bytes_max);
        if let Some(remainder) = remainder {
            reader.resume(remainder, bytes_max);
        }
        Ok((reader, position))
    }

    fn data_fault(self, view: &SegmentView, position: u64, what: &str) -> ReadFault {
        ReadFault::new(&self.segments.path_of(view.id(), FileKind::Log), position, what)
    }
}
