//! The in-place rewrite of corrupt records with copies from another replica. Without compaction, batches are
//! byte-identical on all replicas, so a rewrite only restores the original bytes, and a crash during it is
//! harmless. It never discards or moves records.

use crate::read_retry;
use crate::segment::files::{FileKind, write_failed};
use crate::segment::read::view::SegmentView;
use crate::segment::repair::Repairer;
use crate::segment::repair::verify::CorruptSegment;
use crate::segment::{BatchRef, ReadBudget};
use flumen_io::{Access, Buf, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Code, Error, Offset, Result};

const BLOCK: u64 = BLOCK_BYTES as u64;

/// The part of a segment to rewrite, between two intact index entries, in offsets and in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::segment) struct RewriteRange {
    next_offset: u64,
    end_offset: u64,
    position: u64,
    end: u64,
}

impl<B: IoBackend> Repairer<'_, B> {
    /// Marks a corrupt segment for a rewrite.
    pub fn mark_for_rewrite(self, corrupt_segment: &CorruptSegment) {
        self.segments.inner_mut().repair.rewrites.entry(corrupt_segment.segment.0).or_insert(None);
    }

    /// Whether any segment is waiting for a rewrite.
    pub fn needs_rewrite(self) -> bool {
        !self.segments.inner().repair.rewrites.is_empty()
    }

    /// The base offset of the first segment that is waiting for a rewrite.
    pub(crate) fn first_to_rewrite(self) -> Option<Offset> {
        self.segments.inner().repair.rewrites.keys().next().copied().map(Offset)
    }

    /// The next half-open offset range to pass to [`Repairer::rewrite`]; `None` if everything from
    /// `log_start` on is intact.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn next_rewrite_range(
        self,
        backend: &B,
        budget: &ReadBudget,
        log_start: Offset,
    ) -> Result<Option<(Offset, Offset)>> {
        loop {
            let _write_lock = self.segments.write_lock.acquire(1).await;
            self.segments.check_failed()?;
            let first = self
                .segments
                .inner()
                .repair
                .rewrites
                .first_key_value()
                .map(|(base_offset, known)| (*base_offset, *known));
            let Some((base_offset, known)) = first else { return Ok(None) };

            // A known range is a rewrite in progress, which continues without another scan.
            let found = match known {
                None => self.first_corrupt_range(backend, budget, base_offset, log_start).await?,
                known => known,
            };

            let rewrites = &mut self.segments.inner_mut().repair.rewrites;
            if let Some(RewriteRange { next_offset, end_offset, .. }) = found {
                rewrites.insert(base_offset, found);
                return Ok(Some((Offset(next_offset), Offset(end_offset))));
            }
            rewrites.remove(&base_offset);
        }
    }

    /// The first corrupt range of a segment, widened to positions that its index knows. The caller holds the
    /// write lock.
    async fn first_corrupt_range(
        self,
        backend: &B,
        budget: &ReadBudget,
        base_offset: u64,
        log_start: Offset,
    ) -> Result<Option<RewriteRange>> {
        let view = self.segments.view_of(base_offset).filter(|_| self.segments.may_write());
        if view.is_some_and(|view| !view.is_sealed()) {
            self.segments.writer().seal_active(backend).await?;
        }
        let Some(SegmentView::Sealed(segment)) =
            self.segments.view_of(base_offset).filter(|_| self.segments.may_write())
        else {
            return Ok(None);
        };

        let (findings, rebuild) = self.scan_segment(backend, budget, SegmentView::Sealed(segment)).await;
        let Some(&(from, to)) = findings.lost.iter().find(|(_, to)| *to > log_start.0) else {
            if findings.lost.is_empty() && findings.in_index() {
                self.rebuild_index(backend, budget, base_offset).await?;
            }
            return Ok(None);
        };

        // The copies are written by position, which only an intact index entry gives for an offset.
        let known = rebuild.entries.iter().flatten();
        let mut known = known.map(|entry| (base_offset + u64::from(entry.first_offset()), entry.position()));
        let (next_offset, position) =
            known.clone().take_while(|(offset, _)| *offset <= from).last().unwrap_or((base_offset, 0));
        let (end_offset, end) =
            known.find(|(offset, _)| *offset >= to).unwrap_or((segment.end_offset, segment.bytes));
        Ok(Some(RewriteRange { next_offset, end_offset, position, end }))
    }

    /// Writes the next batches of the range from [`Repairer::next_rewrite_range`]. They cover the offsets up
    /// to `end`, including any gap after the last batch.
    ///
    /// # Errors
    /// [`Code::Corrupt`] if the batches do not fit the range, in which case nothing is written; otherwise an
    /// I/O error.
    pub async fn rewrite(self, backend: &B, batches: &[BatchRef], end: Offset) -> Result<()> {
        let write_lock = self.segments.write_lock.acquire(1).await;
        self.segments.check_failed()?;
        let first = self
            .segments
            .inner()
            .repair
            .rewrites
            .first_key_value()
            .map(|(base_offset, known)| (*base_offset, *known));
        let Some((base_offset, Some(range))) = first else { return Ok(()) };
        let Some(SegmentView::Sealed(segment)) =
            self.segments.view_of(base_offset).filter(|_| self.segments.may_write())
        else {
            return Ok(());
        };
        if segment.generation > 0 {
            return Err(Error::new(Code::Corrupt, "a compacted segment cannot be rewritten in place"));
        }
        let bytes: u64 = batches.iter().map(|batch| batch.bytes.len() as u64).sum();
        let position = range.position + bytes;
        let is_last = end.0 >= range.end_offset;
        if position > range.end || (is_last && position < range.end) {
            // Earlier pieces may have been wrong too, so the segment is scanned again.
            self.segments.inner_mut().repair.rewrites.insert(base_offset, None);
            return Err(Error::new(
                Code::Corrupt,
                "the records from another replica do not match the size of the corrupt range",
            ));
        }
        if bytes > 0 {
            let whole = position.next_multiple_of(BLOCK);
            // Only padding follows the segment's last batch.
            let is_shared = position < whole && position < segment.bytes;
            let last_shared = is_shared.then(|| whole - BLOCK);
            self.write_in_place(backend, base_offset, range.position, batches, last_shared).await?;
        }
        let rest = RewriteRange { next_offset: end.0, position, ..range };
        self.segments.inner_mut().repair.rewrites.insert(base_offset, Some(rest));
        if is_last {
            drop(write_lock);
            self.segments.writer().sync(backend).await?;
            // The segment may have more corrupt ranges.
            self.segments.inner_mut().repair.rewrites.insert(base_offset, None);
        }
        Ok(())
    }

    /// Writes batches at a position, in whole blocks. Other data in the first and last block is preserved.
    async fn write_in_place(
        self,
        backend: &B,
        base_offset: u64,
        position: u64,
        batches: &[BatchRef],
        last_shared: Option<u64>,
    ) -> Result<()> {
        let path = self.segments.path(base_offset, FileKind::Log);
        let files = &self.segments.spec.open_files;
        files.forget(self.segments.owner, self.segments.id(base_offset));
        if position == 0 {
            // The whole directory may be missing.
            self.segments.writer().remake_dir(backend).await?;
        }
        let opened = files.with_descriptor(backend, || backend.open(&path, Access::WRITE)).await;
        let file = opened.map_err(|error| write_failed(&path, "open", &error))?;
        // The file may have been missing, and was then just created.
        self.segments.writer().note_dirty_dir(&self.segments.spec.dir);
        let start = position - position % BLOCK;
        let mut bytes = Vec::new();
        if start < position {
            let shared = read_retry::read_at(&file, start, BLOCK_BYTES).await;
            let shared = shared.map_err(|error| {
                Error::new(Code::ReadFailed, format!("failed to read {}: {error}", path.display()))
            })?;
            bytes.extend_from_slice(&shared[..shared.len().min((position - start) as usize)]);
            bytes.resize((position - start) as usize, 0);
        }
        batches.iter().for_each(|batch| bytes.extend_from_slice(&batch.bytes));
        let end = bytes.len();
        bytes.resize(end.next_multiple_of(BLOCK_BYTES), 0);
        if let Some(at) = last_shared {
            // If more of the range follows, this block may be unreadable too.
            let shared = read_retry::read_at(&file, at, BLOCK_BYTES).await.unwrap_or_default();
            let kept = end % BLOCK_BYTES;
            if let Some(following) = shared.get(kept..) {
                bytes[end..end + following.len()].copy_from_slice(following);
            }
        }
        let mut buf = backend.buf_unzeroed(bytes.len());
        buf.bytes_mut().copy_from_slice(&bytes);
        self.segments.writer().write(&file, buf, start, base_offset, FileKind::Log).await
    }
}
