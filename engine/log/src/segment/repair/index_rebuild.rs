//! The rebuild of a sealed segment's index from a scan of its batches.
//!
//! Intact entries are kept, and the others are derived from batches that match their own checksums. Batches
//! do not contain Raft indexes, so a rebuilt entry has 0 for them. A chunk that is not fully covered by
//! intact batches gets a deliberately wrong checksum, so that it is never served.

use crate::segment::files::{Checked, FileKind, ReadFault, rebuilt_index_path};
use crate::segment::format::abort_span::AbortSpan;
use crate::segment::format::index_entry::{BatchPosition, ChunkMeta, IndexEntry};
use crate::segment::format::index_file::{self, Footer};
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::seed::SegmentSeed;
use crate::segment::repair::Repairer;
use crate::segment::repair::scan::position_of;
use crc32c::crc32c_append;
use flumen_io::{Access, Buf, Durability, File, IoBackend};
use flumen_model::batch::BatchView;
use flumen_model::node::limits::{BLOCK_BYTES, CHUNK_BYTES};
use std::collections::BTreeMap;
use std::io;
use zerocopy::IntoBytes;

const CHUNK: u64 = CHUNK_BYTES as u64;

/// The information that a segment scan collects for rebuilding the index.
pub(in crate::segment) struct IndexRebuild {
    base_offset: u64,
    /// The intact entries, by chunk.
    pub(in crate::segment) entries: Vec<Option<IndexEntry>>,
    /// The chunks without an intact entry.
    missing: BTreeMap<u32, UnindexedChunk>,
    /// Some batches could not be read.
    pub(in crate::segment) has_losses: bool,
    /// The index file belongs to this segment, or does not exist.
    pub(in crate::segment) is_own: bool,
}

/// A chunk without an intact index entry.
#[derive(Default)]
struct UnindexedChunk {
    meta: Option<ChunkMeta>,
    crc: Option<u32>,
    /// The bytes of the chunk that intact batches cover.
    covered: u64,
    /// An offset gap precedes one of its batches. The gap is trusted only if the whole segment has no losses.
    has_gap: bool,
}

impl IndexRebuild {
    pub(in crate::segment) fn new(base_offset: u64) -> IndexRebuild {
        IndexRebuild {
            base_offset,
            entries: Vec::new(),
            missing: BTreeMap::new(),
            has_losses: false,
            is_own: true,
        }
    }

    /// The intact entry of a chunk.
    pub(in crate::segment) fn entry(&self, chunk: u32) -> Option<&IndexEntry> {
        self.entries.get(chunk as usize)?.as_ref()
    }

    /// Records the checksum of a chunk without an entry.
    pub(in crate::segment) fn note_chunk(&mut self, chunk: u32, crc: u32) {
        self.missing.entry(chunk).or_default().crc = Some(crc);
    }

    /// Records an intact batch.
    pub(in crate::segment) fn note_batch(&mut self, batch: &BatchView<'_>, position: u64, has_gap: bool) {
        let end = position + batch.total_bytes() as u64;
        let (first, last) = ((position / CHUNK) as u32, ((end - 1) / CHUNK) as u32);
        for chunk in first..=last {
            if self.entry(chunk).is_some() {
                continue;
            }
            let start = u64::from(chunk) * CHUNK;
            let place = position_of(batch, self.base_offset, position);
            let missing = self.missing.entry(chunk).or_default();
            let meta = missing.meta.get_or_insert(ChunkMeta::covered_by(place));
            if chunk == first {
                meta.add(place, batch.max_timestamp().0, AbortSpan::of(batch.bytes()));
                missing.has_gap |= has_gap;
            }
            missing.covered += end.min(start + CHUNK) - position.max(start);
        }
    }

    /// Encodes the complete index file.
    fn index(&self, partition_seed: u32, segment: &SealedSegment) -> Vec<u8> {
        let seed = SegmentSeed::of(partition_seed, segment.id());
        let mut entries = Vec::with_capacity(self.entries.len());

        // A chunk without a proven batch repeats the previous position, so that the entries stay sorted.
        let mut before = BatchPosition::default();
        for chunk in 0..segment.chunks() {
            let kept = self.entry(chunk).copied();
            let entry = kept.unwrap_or_else(|| self.derive_entry(seed, segment, chunk, before));
            before = BatchPosition {
                first_offset: entry.first_offset(),
                last_offset: entry.last_offset(),
                position: entry.position() as u32,
                index: 0,
                term: 0,
            };
            entries.push(entry);
        }

        let mut out = index_file::header(seed, segment.base_offset);
        entries.iter().for_each(|entry| out.extend_from_slice(entry.as_bytes()));
        out.resize(out.len().next_multiple_of(BLOCK_BYTES), 0);
        out.extend_from_slice(&Footer::of_entries(segment, &entries).encode(seed));
        out
    }

    /// Derives the entry of a chunk from its batches. `before` is the position in the preceding entry.
    fn derive_entry(
        &self,
        seed: SegmentSeed,
        segment: &SealedSegment,
        chunk: u32,
        before: BatchPosition,
    ) -> IndexEntry {
        let bytes = (segment.bytes - u64::from(chunk) * CHUNK).min(CHUNK);
        let nothing = UnindexedChunk::default();
        let missing = self.missing.get(&chunk).unwrap_or(&nothing);
        let is_proven = missing.covered == bytes && !(self.has_losses && missing.has_gap);
        let meta = missing.meta.filter(|_| is_proven).unwrap_or(ChunkMeta::covered_by(before));
        let crc = missing.crc.unwrap_or_default();
        IndexEntry::new(seed, chunk, &meta, bytes as u32, if is_proven { crc } else { !crc })
    }
}

impl Footer {
    /// The footer for a rebuilt list of entries.
    fn of_entries(segment: &SealedSegment, entries: &[IndexEntry]) -> Footer {
        let batches = entries.iter().map(|entry| u64::from(entry.batches())).sum();
        let crc = entries.iter().fold(0, |crc, entry| crc32c_append(crc, entry.as_bytes()));
        Footer::of_segment(segment, batches, crc)
    }
}

impl<B: IoBackend> Repairer<'_, B> {
    /// Writes the rebuilt index of a sealed segment under a temporary name, and renames it. The caller holds
    /// the write lock.
    pub(in crate::segment) async fn write_rebuilt_index(
        self,
        backend: &B,
        segment: &SealedSegment,
        rebuild: &IndexRebuild,
    ) -> Checked<()> {
        let id = segment.id();
        let index = rebuild.index(self.segments.spec.seed, segment);
        let new = rebuilt_index_path(&self.segments.spec.dir, id);
        let failed =
            |error: io::Error| ReadFault::new(&new, 0, format_args!("failed to write the index: {error}"));
        let files = &self.segments.spec.open_files;

        // The whole directory may be missing.
        let made = self.segments.writer().remake_dir(backend).await;
        made.map_err(|error| ReadFault::new(&new, 0, format_args!("{}", error.message)))?;

        // The file is complete and durable before the rename, so a crash leaves the old index or the new one.
        let file =
            files.with_descriptor(backend, || backend.open(&new, Access::WRITE)).await.map_err(failed)?;
        let mut buf = backend.buf_unzeroed(index.len());
        buf.bytes_mut().copy_from_slice(&index);
        file.write_at(buf, 0, Durability::Volatile).await.0.map_err(failed)?;
        files.with_descriptor(backend, || file.truncate(index.len() as u64)).await.map_err(failed)?;
        file.sync_data().await.map_err(failed)?;

        // The open file and the cached blocks belong to the old index, which also needs no fsync any more.
        let path = self.segments.path_of(id, FileKind::Index);
        files.with_descriptor(backend, || backend.rename(&new, &path)).await.map_err(failed)?;
        files.forget(self.segments.owner, id);
        let is_replaced = |base_offset, kind| self.segments.id(base_offset) == id && kind == FileKind::Index;
        self.segments.inner_mut().writer.forget_dirty(is_replaced);
        files.sync_dir(backend, &self.segments.spec.dir).await.map_err(failed)
    }
}
