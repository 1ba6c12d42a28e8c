//! A full scan of one segment that checks every index entry, chunk and batch. After corruption it resumes at
//! the next batch that the index locates, and the offsets in between are lost. It only reads. On a shortage
//! of file descriptors or memory it waits, and does not report corruption.

use crate::read_retry;
use crate::segment::files::{Checked, FileKind, ReadFault};
use crate::segment::format::index_entry::{BatchPosition, ENTRY_BYTES, IndexEntry};
use crate::segment::format::index_file::{
    Footer, INDEX_BLOCK_ENTRIES, block_position, check_header, is_zero,
};
use crate::segment::format::seed::SegmentSeed;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::splitter::{BatchSplitter, Malformed, Verdict};
use crate::segment::read::view::{EntryAt, SegmentView};
use crate::segment::repair::index_rebuild::IndexRebuild;
use crate::segment::repair::verify::{SegmentCorruption, VerifyVisitor};
use crate::segment::segments::Segments;
use bytes::Bytes;
use crc32c::crc32c_append;
use flumen_io::{Access, IoBackend};
use flumen_model::Offset;
use flumen_model::batch::BatchView;
use flumen_model::node::limits::CHUNK_BYTES;
use std::path::Path;
use zerocopy::IntoBytes;

const CHUNK: u64 = CHUNK_BYTES as u64;

/// The scan of one segment.
pub(in crate::segment) struct SegmentScan<'a, B: IoBackend, V> {
    segments: &'a Segments<B>,
    backend: &'a B,
    budget: &'a ReadBudget,
    view: SegmentView,
    visitor: &'a mut V,
    /// The next expected offset.
    next_offset: u64,
    /// The number of batches seen; `None` once some could not be read.
    batches: Option<u64>,
    /// The current corrupt range, after which no intact batch was found yet: its first offset and its
    /// findings.
    corrupt_range: Option<(u64, Vec<SegmentCorruption>)>,
    /// The information needed to rebuild corrupt index entries.
    rebuild: IndexRebuild,
}

impl<'a, B: IoBackend, V: VerifyVisitor> SegmentScan<'a, B, V> {
    pub(in crate::segment) fn new(
        segments: &'a Segments<B>,
        backend: &'a B,
        budget: &'a ReadBudget,
        view: SegmentView,
        visitor: &'a mut V,
    ) -> Self {
        let next_offset = view.base_offset();
        let rebuild = IndexRebuild::new(next_offset);
        SegmentScan {
            segments,
            backend,
            budget,
            view,
            visitor,
            next_offset,
            batches: Some(0),
            corrupt_range: None,
            rebuild,
        }
    }

    /// Runs the scan, and returns the information needed to rebuild the index.
    pub(in crate::segment) async fn run(mut self) -> IndexRebuild {
        self.rebuild.entries = self.entries().await;

        let backend = self.backend;
        let segments = self.segments;
        match segments
            .spec
            .open_files
            .with_descriptor(backend, || segments.reader().log_file(backend, &self.view))
            .await
        {
            Ok(file) => self.batches(&file).await,
            Err(fault) if self.view.disk_bytes() > 0 => {
                self.report_corruption(fault);
                self.end_corrupt_range(self.view.end_offset());
            }
            // A segment of less than a block has no file yet.
            Err(_) => {
                let tail = self.view.tail();
                self.feed(&mut Some(BatchSplitter::new(0)), 0, tail);
            }
        }

        self.footer().await;
        self.rebuild
    }

    async fn batches(&mut self, file: &B::File) {
        let mut splitter = Some(BatchSplitter::new(0));
        for chunk in 0..self.view.disk_chunks() {
            match self.chunk(file, chunk).await {
                Ok(bytes) => self.feed(&mut splitter, u64::from(chunk) * CHUNK, bytes),
                Err(fault) => {
                    self.report_corruption(fault);
                    // The batch boundaries are lost with the chunk, until the index gives the next one.
                    splitter = None;
                }
            }
        }

        let tail = self.view.tail();
        if !tail.is_empty() {
            self.feed(&mut splitter, self.view.disk_bytes(), tail);
        }

        // Intact batches do not prove that none is missing at the end.
        let end_offset = self.view.end_offset();
        if let Some(position) = splitter.as_ref().and_then(BatchSplitter::cut_off_at) {
            self.report_corruption(self.fault(position, "the segment ends within a batch"));
        } else if splitter.is_some() && self.next_offset != end_offset {
            let what = format!("the segment ends at offset {}, not {end_offset}", self.next_offset);
            self.report_corruption(self.fault(self.view.bytes(), what));
        }
        self.end_corrupt_range(end_offset);
    }

    fn fault(&self, position: u64, what: impl std::fmt::Display) -> ReadFault {
        ReadFault::new(&self.segments.path_of(self.view.id(), FileKind::Log), position, what)
    }

    /// Records corruption in the data file. Offsets are lost from the next expected one until an intact batch
    /// is found.
    fn report_corruption(&mut self, fault: ReadFault) {
        let ReadFault { file, position, what, .. } = fault;
        self.batches = None;
        let corruption =
            SegmentCorruption { file, position, from: Offset(self.next_offset), in_index: false, what };
        self.corrupt_range.get_or_insert((self.next_offset, Vec::new())).1.push(corruption);
    }

    /// Reports corruption that affects only the index.
    fn report_index_corruption(&mut self, fault: ReadFault) {
        let ReadFault { file, position, what, .. } = fault;
        if !self.is_gone() {
            let from = Offset(self.view.base_offset());
            self.visitor.on_corruption(SegmentCorruption { file, position, from, in_index: true, what });
        }
    }

    /// Whether the segment was trimmed or replaced during the scan, in which case errors are not corruption.
    fn is_gone(&self) -> bool {
        !self.segments.is_listed(self.view.id())
    }

    /// Ends the current corrupt range, if any, at an offset. If its loss was already accepted, it is reported
    /// as a gap.
    fn end_corrupt_range(&mut self, to: u64) {
        let Some((from, corruptions)) = self.corrupt_range.take() else { return };
        self.rebuild.has_losses = true;
        if self.is_gone() {
            return;
        }
        let newly_lost = self.segments.inner().lost.newly_lost(from, to);
        let Some((from, to)) = newly_lost else { return self.visitor.gap(Offset(from), Offset(to)) };
        for corruption in corruptions {
            self.visitor.on_corruption(SegmentCorruption { from: Offset(from), ..corruption });
        }
        self.visitor.lost(Offset(from), Offset(to));
    }

    /// Reads all index entries, each verified by its own checksum. Corrupt entries are `None`.
    async fn entries(&mut self) -> Vec<Option<IndexEntry>> {
        // Drop the cached blocks, so that the file itself is checked.
        self.segments.spec.open_files.forget(self.segments.owner, self.view.id());
        let seed = SegmentSeed::of(self.segments.spec.seed, self.view.id());
        let file = self.index_file(seed).await;
        let is_own = self.rebuild.is_own;
        let count = self.view.entry_count();
        let mut entries = Vec::with_capacity(count as usize);
        let mut known = None;
        for chunk in 0..count {
            entries.push(match self.view.entry_at(self.segments.spec.seed, chunk) {
                EntryAt::Memory(entry) => Some(entry),
                EntryAt::Block(block) => {
                    if (chunk as usize).is_multiple_of(INDEX_BLOCK_ENTRIES) {
                        known = self.index_block(file.as_ref(), seed, block).await;
                    }
                    let at = chunk as usize % INDEX_BLOCK_ENTRIES * ENTRY_BYTES;
                    let bytes = known.as_ref().map(|block| &block[at..at + ENTRY_BYTES]);
                    bytes.and_then(|bytes| IndexEntry::parse(bytes, seed, chunk))
                }
            });
        }
        // One intact entry proves that the file belongs to this segment, even if the header is corrupt.
        self.rebuild.is_own = is_own || entries.iter().any(Option::is_some);
        entries
    }

    /// Opens the index file if there is one, and reports a corrupt header.
    async fn index_file(&mut self, seed: SegmentSeed) -> Option<B::File> {
        if self.view.index_blocks() == 0 {
            return None;
        }

        let base_offset = self.view.base_offset();
        let path = self.segments.path_of(self.view.id(), FileKind::Index);
        let file = match self.open(&path).await {
            Ok(file) => file,
            Err(fault) => {
                self.report_index_corruption(fault);
                return None;
            }
        };

        // The file is returned even with a bad header, because each entry has its own checksum.
        let header = self.index_bytes(&file, 0).await;
        let checked = header.and_then(|header| {
            check_header(&header, seed, base_offset).map_err(|what| ReadFault::new(&path, 0, what))
        });
        if let Err(fault) = checked {
            self.rebuild.is_own = false;
            self.report_index_corruption(fault);
        }
        Some(file)
    }

    async fn open(&self, path: &Path) -> Checked<B::File> {
        let opened = self
            .segments
            .spec
            .open_files
            .with_descriptor(self.backend, || self.backend.open(path, Access::READ));
        opened.await.map_err(|error| ReadFault::read(path, 0, &error))
    }

    /// Reads the raw bytes of one block of the index file.
    async fn index_bytes(&self, file: &B::File, position: u64) -> Checked<Bytes> {
        let read = || self.segments.reader().index_bytes(file, self.view.id(), position);
        self.segments.spec.open_files.with_descriptor(self.backend, read).await
    }

    /// Reads a block of entries, and reports the first invalid one.
    async fn index_block(&mut self, file: Option<&B::File>, seed: SegmentSeed, block: u32) -> Option<Bytes> {
        let position = block_position(block);
        let bytes = match self.index_bytes(file?, position).await {
            Ok(bytes) => bytes,
            Err(fault) => {
                self.report_index_corruption(fault);
                return None;
            }
        };

        // The block is returned even with a bad entry, so that the rebuild keeps the others.
        let first = block * INDEX_BLOCK_ENTRIES as u32;
        let used = self.view.entries_in_block(block);
        let mut entries = bytes.as_chunks::<ENTRY_BYTES>().0.iter().take(used).zip(first..);
        let wrong = entries.position(|(entry, chunk)| IndexEntry::parse(entry, seed, chunk).is_none());
        if let Some(wrong) = wrong.or((!is_zero(&bytes[used * ENTRY_BYTES..])).then_some(used)) {
            let path = self.segments.path_of(self.view.id(), FileKind::Index);
            let at = position + (wrong * ENTRY_BYTES) as u64;
            self.report_index_corruption(ReadFault::new(&path, at, "an index entry is corrupt"));
        }
        Some(bytes)
    }

    /// Reads a chunk, and verifies it if its index entry is intact.
    async fn chunk(&mut self, file: &B::File, chunk: u32) -> Checked<Bytes> {
        let start = u64::from(chunk) * CHUNK;
        let len = (self.view.disk_blocks() - start).min(CHUNK) as usize;
        let permit = self.budget.take(len).await;
        let read = || read_retry::read_at(file, start, len);
        let read = self.segments.spec.open_files.with_descriptor(self.backend, read).await;
        drop(permit);

        let path = || self.segments.path_of(self.view.id(), FileKind::Log);
        let mut bytes = read.map_err(|error| ReadFault::read(&path(), start, &error))?;
        let pause = self.visitor.read(bytes.len());
        if !pause.is_zero() {
            self.backend.sleep(pause).await;
        }
        if bytes.len() < len {
            return Err(self.fault(start + bytes.len() as u64, "the file is truncated"));
        }

        // Without an entry, the chunk's batches must prove it. Its checksum is kept for the rebuilt entry.
        let seed = SegmentSeed::of(self.segments.spec.seed, self.view.id());
        let crc = crc32c_append(seed.chunk(chunk), &bytes);
        match self.rebuild.entry(chunk) {
            Some(entry) if entry.chunk_crc() != crc => {
                return Err(self.fault(start, "the chunk does not match its checksum"));
            }
            Some(_) => {}
            None => self.rebuild.note_chunk(chunk, crc),
        }

        // The checksum covers the padding, but the splitter must not see it.
        bytes.truncate((self.view.disk_bytes() - start).min(CHUNK) as usize);
        Ok(bytes)
    }

    /// Checks the batches in the next bytes. After corruption it resumes at the first batch that the index
    /// locates.
    fn feed(&mut self, splitter: &mut Option<BatchSplitter>, start: u64, bytes: Bytes) {
        let mut piece = bytes;
        if splitter.is_none() {
            let Some((position, offset)) = self.next_known(start, piece.len()) else { return };
            self.end_corrupt_range(offset);
            self.next_offset = offset;
            piece = piece.split_off((position - start) as usize);
            *splitter = Some(BatchSplitter::new(position));
        }

        let Some(cut) = splitter else { return };
        let mut wrong: Option<Malformed> = None;
        let mut gaps = Vec::new();
        let next_offset = &mut self.next_offset;
        let batches = &mut self.batches;
        let rebuild = &mut self.rebuild;
        let end_offset = self.view.end_offset();

        // A batch's checksum does not cover its base offset, so that is compared with its neighbors'.
        let fed = cut.feed(piece, &mut |batch: &BatchView<'_>, position| {
            let base_offset = batch.base_offset().0;
            let what = match batch.check_crc() {
                Err(error) => error.message,
                Ok(()) if base_offset < *next_offset => {
                    format!("found offset {base_offset}, expected {next_offset}")
                }
                Ok(()) if batch.next_offset().0 > end_offset => {
                    format!("offset {} in a segment that ends at {end_offset}", batch.last_offset())
                }
                Ok(()) => {
                    if base_offset > *next_offset {
                        gaps.push((Offset(*next_offset), Offset(base_offset)));
                    }
                    rebuild.note_batch(batch, position, base_offset > *next_offset);
                    *next_offset = batch.next_offset().0;
                    *batches = batches.map(|batches| batches + 1);
                    return Verdict::Skip;
                }
            };
            wrong = Some(Malformed { position, what });
            Verdict::Stop
        });

        gaps.into_iter().for_each(|(from, to)| self.visitor.gap(from, to));
        if let Some(malformed) = wrong.or(fed.err()) {
            self.report_corruption(self.fault(malformed.position, malformed.what));
            *splitter = None;
        }
    }

    /// The position and offset of the first batch that starts in these bytes according to the index, and is
    /// after the lost range.
    fn next_known(&self, start: u64, len: usize) -> Option<(u64, u64)> {
        let entry = self.rebuild.entry((start / CHUNK) as u32)?;
        let offset = self.view.base_offset() + u64::from(entry.first_offset());
        let here = start..start + len as u64;
        let is_after_loss = self.corrupt_range.as_ref().is_none_or(|&(from, _)| offset > from);
        (entry.batches() > 0 && here.contains(&entry.position()) && is_after_loss)
            .then_some((entry.position(), offset))
    }

    /// Checks the footer of a sealed segment whose entries are all intact.
    async fn footer(&mut self) {
        let SegmentView::Sealed(segment) = self.view.clone() else { return };
        let entries = self.rebuild.entries.iter().copied();
        let Some(entries) = entries.collect::<Option<Vec<IndexEntry>>>() else { return };

        let entries_crc = entries.iter().fold(0, |crc, entry| crc32c_append(crc, entry.as_bytes()));
        let position = block_position(segment.index_blocks());
        let path = self.segments.path_of(segment.id(), FileKind::Index);
        let block = match self.open(&path).await {
            Ok(file) => self.index_bytes(&file, position).await,
            Err(fault) => Err(ReadFault { position, ..fault }),
        };

        let seed = SegmentSeed::of(self.segments.spec.seed, segment.id());
        let what = match block.map(|block| Footer::parse(&block, seed)) {
            Ok(Some(footer)) if footer.matches(&segment, entries_crc, self.batches) => return,
            Ok(Some(_)) => "the index footer does not match the segment",
            Ok(None) => "the index footer is corrupt",
            Err(fault) => return self.report_index_corruption(fault),
        };
        self.report_index_corruption(ReadFault::new(&path, position, what));
    }
}

/// A batch's position in its segment.
pub(in crate::segment) fn position_of(
    batch: &BatchView<'_>,
    base_offset: u64,
    position: u64,
) -> BatchPosition {
    let relative = |offset: Offset| u32::try_from(offset.0.saturating_sub(base_offset)).unwrap_or(u32::MAX);
    BatchPosition {
        first_offset: relative(batch.base_offset()),
        last_offset: relative(batch.last_offset()),
        position: u32::try_from(position).unwrap_or(u32::MAX),
        index: 0,
        term: batch.leader_epoch().max(0) as u32,
    }
}
