//! Index lookups, from memory where possible and otherwise block by block from the index file. Every entry is
//! verified, and an invalid one is reported as corruption with its file and position.

use crate::read_retry;
use crate::segment::files::{Checked, FileKind, ReadFault, SegmentId};
use crate::segment::format::index_entry::IndexEntry;
use crate::segment::format::index_file::{IndexBlock, block_position, check_header};
use crate::segment::format::seed::SegmentSeed;
use crate::segment::read::Reader;
use crate::segment::read::view::{EntryAt, SegmentView};
use bytes::Bytes;
use flumen_io::{Access, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use std::path::Path;
use std::rc::Rc;

impl<B: IoBackend> Reader<'_, B> {
    /// The index entry of a chunk.
    pub(in crate::segment) async fn entry(
        self,
        backend: &B,
        view: &SegmentView,
        chunk: u32,
    ) -> Checked<IndexEntry> {
        match view.entry_at(self.segments.spec.seed, chunk) {
            EntryAt::Memory(entry) => Ok(entry),
            EntryAt::Block(block) => Ok(self.index_block(backend, view, block).await?.entry(chunk)),
        }
    }

    /// The position of a batch at, or shortly before, the batch that contains `offset` (or the next batch, if
    /// none does).
    pub(in crate::segment) async fn position_near(
        self,
        backend: &B,
        view: &SegmentView,
        offset: u64,
    ) -> Checked<u64> {
        let relative = u32::try_from(offset.saturating_sub(view.base_offset())).unwrap_or(u32::MAX);
        // Binary search for the last chunk whose first offset is at most `offset`.
        let (mut low, mut high) = (0, view.entry_count());
        let mut position = 0;
        while low < high {
            let middle = low + (high - low) / 2;
            let entry = self.entry(backend, view, middle).await?;
            if entry.first_offset() <= relative {
                position = entry.position();
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(position)
    }

    /// Reads a block of the index file, through the cache.
    pub(in crate::segment) async fn index_block(
        self,
        backend: &B,
        view: &SegmentView,
        block: u32,
    ) -> Checked<Rc<IndexBlock>> {
        let segment = view.id();
        if let Some(known) = self.segments.spec.open_files.block(self.segments.owner, segment, block) {
            return Ok(known);
        }

        let file = self.index_file(backend, view).await?;
        let position = block_position(block);
        let bytes = self.index_bytes(&file, segment, position).await?;

        // Only verified blocks enter the cache, so a hit needs no check.
        let seed = SegmentSeed::of(self.segments.spec.seed, segment);
        let parsed = IndexBlock::parse(&bytes, seed, block, view.entries_in_block(block)).map_err(|at| {
            let path = self.segments.path_of(segment, FileKind::Index);
            ReadFault::new(&path, position + at as u64, "an index entry is corrupt")
        })?;
        let parsed = Rc::new(parsed);
        self.segments.spec.open_files.put_block(self.segments.owner, segment, block, parsed.clone());
        Ok(parsed)
    }

    /// Reads the raw bytes of one block of an index file.
    pub(in crate::segment) async fn index_bytes(
        self,
        file: &B::File,
        segment: SegmentId,
        position: u64,
    ) -> Checked<Bytes> {
        let path = || self.segments.path_of(segment, FileKind::Index);
        let bytes = read_retry::read_at(file, position, BLOCK_BYTES).await;
        let bytes = bytes.map_err(|error| ReadFault::read(&path(), position, &error))?;
        if bytes.len() < BLOCK_BYTES {
            return Err(ReadFault::new(&path(), position + bytes.len() as u64, "the file is truncated"));
        }
        Ok(bytes)
    }

    /// Opens the index file and validates its header.
    pub(in crate::segment) async fn index_file(self, backend: &B, view: &SegmentView) -> Checked<B::File> {
        let segment = view.id();
        if let Some(file) = self.segments.spec.open_files.get(self.segments.owner, segment, FileKind::Index) {
            return Ok(file);
        }
        let path = self.segments.path_of(segment, FileKind::Index);
        let file = self.open_to_read(backend, &path, view).await?;
        let header = self.index_bytes(&file, segment, 0).await?;
        let seed = SegmentSeed::of(self.segments.spec.seed, segment);
        check_header(&header, seed, segment.base_offset).map_err(|what| ReadFault::new(&path, 0, what))?;
        self.keep_open(segment, FileKind::Index, &file);
        Ok(file)
    }

    /// Opens the data file.
    pub(in crate::segment) async fn log_file(self, backend: &B, view: &SegmentView) -> Checked<B::File> {
        let segment = view.id();
        if let Some(file) = self.segments.spec.open_files.get(self.segments.owner, segment, FileKind::Log) {
            return Ok(file);
        }
        let path = self.segments.path_of(segment, FileKind::Log);
        let file = self.open_to_read(backend, &path, view).await?;
        self.keep_open(segment, FileKind::Log, &file);
        Ok(file)
    }

    /// Caches an open file, unless it is about to be deleted: the descriptor would keep its space in use.
    fn keep_open(self, segment: SegmentId, kind: FileKind, file: &B::File) {
        if self.segments.is_listed(segment) {
            self.segments.spec.open_files.put(self.segments.owner, segment, kind, file.clone());
        }
    }

    async fn open_to_read(self, backend: &B, path: &Path, view: &SegmentView) -> Checked<B::File> {
        let opened = self
            .segments
            .spec
            .open_files
            .try_with_descriptor(backend, || backend.open(path, access(view)))
            .await;
        opened.map_err(|error| ReadFault::read(path, 0, &error))
    }
}

/// The active segment's open files are shared with the segment flusher, so they are opened for writing.
fn access(view: &SegmentView) -> Access {
    if view.is_sealed() { Access::READ } else { FileKind::WRITE_EXISTING }
}
