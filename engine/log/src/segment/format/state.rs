//! The checkpointed state of one partition's segments and its encoding: the sealed segments, the active
//! segment with its unflushed data, and the Raft terms. Decoding never panics, never allocates from an
//! unchecked length, and rejects inconsistent state.

use crate::codec::{Reader, put_bytes};
use crate::segment::BatchRef;
use crate::segment::format::abort_span::AbortSpan;
use crate::segment::format::active::ActiveSegment;
use crate::segment::format::index_entry::{BatchPosition, ChunkMeta, ENTRY_BYTES, IndexEntry};
use crate::segment::format::index_file::INDEX_BLOCK_ENTRIES;
use crate::segment::format::lost_ranges::LostRanges;
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::terms::{TermRun, Terms};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::batch::BatchView;
use flumen_model::{Code, Error, Result};
use std::rc::Rc;
use zerocopy::{FromBytes, IntoBytes};

/// The newest version. A partition that was never compacted has version 1.
const VERSION: u16 = 2;
const HAS_ACTIVE: u16 = 1;
const HAS_LOST: u16 = 2;
const HAS_ABORTS: u16 = 4;
const SEALED_BYTES: usize = 40;
const TERM_BYTES: usize = 20;
const LOST_BYTES: usize = 16;
const PENDING_BYTES_MIN: usize = 8 + 4 + 4;

/// The state of a partition's segments. It covers every pushed batch, either on disk or inline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentsState {
    /// Offsets below this are deleted, and reads of them fail.
    pub(crate) trimmed_below: u64,
    /// The offset after the last pushed batch.
    pub(crate) end_offset: u64,
    /// The Raft index and term of the last pushed batch; 0 if there is none.
    pub(crate) covered: (u64, u32),
    /// The Raft index range of each term, ascending.
    pub(crate) terms: Terms,
    /// Oldest first.
    pub(crate) sealed: Vec<SealedSegment>,
    /// The tombstone horizon; `None` if the partition was never compacted.
    pub(crate) horizon: Option<u64>,
    /// The corrupt ranges whose loss was accepted.
    pub(crate) lost: LostRanges,
    pub(crate) active: Option<Rc<ActiveSegment>>,
    /// The batches that were pushed after the last flush.
    pub(crate) pending: Vec<BatchRef>,
}

impl SegmentsState {
    /// The Raft index of the last batch in this state; 0 if there is none.
    pub fn covered_index(&self) -> u64 {
        self.covered.0
    }

    /// Encodes the state as specified in FORMAT-segments.md, "State".
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(
            64 + self.sealed.len() * SEALED_BYTES + 2 * INDEX_BLOCK_ENTRIES * ENTRY_BYTES,
        );

        // A feature changes the version or the flags only once it is used, because older builds reject both.
        out.put_u16_le(if self.horizon.is_some() { VERSION } else { 1 });
        let has_lost = !self.lost.ranges().is_empty();
        let has_aborts = self.abort_spans().any(|span| span != AbortSpan::NONE);
        let flags = [(self.active.is_some(), HAS_ACTIVE), (has_lost, HAS_LOST), (has_aborts, HAS_ABORTS)];
        out.put_u16_le(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).sum());

        out.put_u64_le(self.trimmed_below);
        out.put_u64_le(self.end_offset);
        out.put_u64_le(self.covered.0);
        out.put_u32_le(self.covered.1);
        self.horizon.iter().for_each(|horizon| out.put_u64_le(*horizon));

        out.put_u32_le(self.terms.runs().len() as u32);
        for run in self.terms.runs() {
            out.put_u64_le(run.first_index);
            out.put_u64_le(run.last_index);
            out.put_u32_le(run.term);
        }

        out.put_u32_le(self.sealed.len() as u32);
        for segment in &self.sealed {
            put_sealed(&mut out, segment, self.horizon.is_some());
        }
        if has_lost {
            out.put_u32_le(self.lost.ranges().len() as u32);
        }
        for &(from, to) in self.lost.ranges() {
            out.put_u64_le(from);
            out.put_u64_le(to);
        }

        // The data that is in no whole block yet is stored inline, since the journal frames with it are
        // freed.
        if let Some(active) = &self.active {
            put_active(&mut out, active);
        }
        out.put_u32_le(self.pending.len() as u32);
        for batch in &self.pending {
            out.put_u64_le(batch.index);
            out.put_u32_le(batch.term);
            put_bytes(&mut out, &batch.bytes);
        }

        if has_aborts {
            self.abort_spans().for_each(|span| out.put_u32_le(span.0));
        }
        out.freeze()
    }

    /// The spans of the sealed segments, of the active one, and of its incomplete chunk.
    fn abort_spans(&self) -> impl Iterator<Item = AbortSpan> {
        let active = self.active.iter().flat_map(|active| [active.abort_span, active.metas[0].abort_span]);
        self.sealed.iter().map(|segment| segment.abort_span).chain(active)
    }

    /// Decodes the output of [`SegmentsState::encode`]. Fails with `Corrupt` if it is invalid, and with
    /// `Unsupported` if a newer version wrote it.
    pub fn decode(bytes: Bytes) -> Result<SegmentsState> {
        let mut reader = Reader::new(bytes, "the segment state");
        let version = reader.u16()?;
        check_version(version)?;

        let flags = reader.u16()?;
        let trimmed_below = reader.u64()?;
        let end_offset = reader.u64()?;
        let covered = (reader.u64()?, reader.u32()?);
        let horizon = (version > 1).then(|| reader.u64()).transpose()?;

        let terms = list(&mut reader, TERM_BYTES, term_run)?;
        let mut sealed = list(&mut reader, SEALED_BYTES, |reader| sealed(reader, version > 1))?;
        let has_lost = flags & HAS_LOST != 0;
        let lost = if has_lost { list(&mut reader, LOST_BYTES, lost_range)? } else { Vec::new() };
        let mut active = (flags & HAS_ACTIVE != 0).then(|| active(&mut reader)).transpose()?;
        let pending = list(&mut reader, PENDING_BYTES_MIN, pending)?;
        if flags & HAS_ABORTS != 0 {
            read_abort_spans(&mut reader, &mut sealed, active.as_mut())?;
        }
        reader.end()?;

        // The rest of the log relies on the order of the segments, so an inconsistent state is rejected here.
        let terms = Terms::from_runs(terms);
        let invalid = || Error::new(Code::Corrupt, "the segment state is inconsistent");
        let lost = LostRanges::from_ranges(lost).filter(|lost| lost.ranges().is_empty() != has_lost);
        let lost = lost.ok_or_else(invalid)?;
        let state = SegmentsState {
            trimmed_below,
            end_offset,
            covered,
            terms,
            sealed,
            horizon,
            lost,
            active: active.map(Rc::new),
            pending,
        };
        match flags & !(HAS_ACTIVE | HAS_LOST | HAS_ABORTS) == 0 && state.is_valid() {
            true => Ok(state),
            false => Err(invalid()),
        }
    }

    fn is_valid(&self) -> bool {
        let mut end = 0;
        let mut follows = |first: u64, next: u64| {
            let fits = first >= end && next > first;
            end = next;
            fits
        };
        let in_order = self.sealed.iter().all(|s| s.is_valid() && follows(s.base_offset, s.end_offset))
            && self.active.iter().all(|a| a.is_valid() && follows(a.base_offset, a.end_offset()))
            && self.pending.iter().all(|b| follows(b.base_offset, b.last_offset + 1));
        in_order && end <= self.end_offset && self.end_offset.max(self.trimmed_below) <= i64::MAX as u64
    }
}

fn put_sealed(out: &mut BytesMut, segment: &SealedSegment, is_compacted: bool) {
    out.put_u64_le(segment.base_offset);
    out.put_u64_le(segment.end_offset);
    out.put_u64_le(segment.bytes);
    out.put_i64_le(segment.max_timestamp);
    out.put_u64_le(segment.first_index);
    if is_compacted {
        out.put_u64_le(segment.generation);
        out.put_u64_le(segment.cleaned);
        out.put_u64_le(segment.purged);
    }
}

fn put_place(out: &mut BytesMut, place: &BatchPosition) {
    out.put_u32_le(place.first_offset);
    out.put_u32_le(place.last_offset);
    out.put_u32_le(place.position);
    out.put_u64_le(place.index);
    out.put_u32_le(place.term);
}

fn put_active(out: &mut BytesMut, active: &ActiveSegment) {
    out.put_u64_le(active.base_offset);
    out.put_u64_le(active.flushed_bytes);
    out.put_i64_le(active.first_timestamp);
    out.put_i64_le(active.max_timestamp);
    out.put_u64_le(active.first_index);
    out.put_u64_le(active.batches);
    out.put_u32_le(active.index_blocks);
    out.put_u32_le(active.entries_crc);
    out.put_u32_le(active.chunk_crc);
    put_place(out, &active.last);

    // Only one chunk is stored, which suffices for the state that a completed flush step leaves.
    debug_assert_eq!(active.metas.len(), 1, "no placed batch waits for its blocks");
    let open = &active.metas[0];
    put_place(out, &open.first);
    out.put_u32_le(open.last_offset);
    out.put_u64_le(open.last_index);
    out.put_u32_le(open.batches);
    out.put_i64_le(open.max_timestamp);

    out.put_u32_le(active.entries.len() as u32);
    for entry in &active.entries {
        out.put_slice(entry.as_bytes());
    }
    put_bytes(out, &active.tail);
}

fn check_version(version: u16) -> Result<()> {
    if !(1..=VERSION).contains(&version) {
        return Err(Error::new(
            Code::Unsupported,
            format!(
                "the segment state has version {version}, but this build reads up to {VERSION}; run a \
                     newer version of Flumen"
            ),
        ));
    }
    Ok(())
}

/// Reads a count, and that many items of at least `bytes_min` bytes each.
fn list<T>(reader: &mut Reader, bytes_min: usize, item: impl Fn(&mut Reader) -> Result<T>) -> Result<Vec<T>> {
    (0..reader.count(bytes_min)?).map(|_| item(reader)).collect()
}

/// Reads the spans in the order of [`SegmentsState::abort_spans`].
fn read_abort_spans(
    reader: &mut Reader,
    sealed: &mut [SealedSegment],
    active: Option<&mut ActiveSegment>,
) -> Result<()> {
    let active =
        active.into_iter().flat_map(|active| [&mut active.abort_span, &mut active.metas[0].abort_span]);
    for span in sealed.iter_mut().map(|segment| &mut segment.abort_span).chain(active) {
        *span = AbortSpan(reader.u32()?);
    }
    Ok(())
}

fn lost_range(reader: &mut Reader) -> Result<(u64, u64)> {
    Ok((reader.u64()?, reader.u64()?))
}

fn term_run(reader: &mut Reader) -> Result<TermRun> {
    Ok(TermRun { first_index: reader.u64()?, last_index: reader.u64()?, term: reader.u32()? })
}

fn sealed(reader: &mut Reader, is_compacted: bool) -> Result<SealedSegment> {
    let base_offset = reader.u64()?;
    Ok(SealedSegment {
        base_offset,
        end_offset: reader.u64()?,
        bytes: reader.u64()?,
        max_timestamp: reader.u64()? as i64,
        first_index: reader.u64()?,
        generation: if is_compacted { reader.u64()? } else { 0 },
        cleaned: if is_compacted { reader.u64()? } else { base_offset },
        purged: if is_compacted { reader.u64()? } else { base_offset },
        abort_span: AbortSpan::NONE,
    })
}

fn place(reader: &mut Reader) -> Result<BatchPosition> {
    Ok(BatchPosition {
        first_offset: reader.u32()?,
        last_offset: reader.u32()?,
        position: reader.u32()?,
        index: reader.u64()?,
        term: reader.u32()?,
    })
}

fn active(reader: &mut Reader) -> Result<ActiveSegment> {
    let base_offset = reader.u64()?;
    let flushed_bytes = reader.u64()?;
    let first_timestamp = reader.u64()? as i64;
    let max_timestamp = reader.u64()? as i64;
    let first_index = reader.u64()?;
    let batches = reader.u64()?;
    let index_blocks = reader.u32()?;
    let entries_crc = reader.u32()?;
    let chunk_crc = reader.u32()?;
    let last = place(reader)?;
    let open = ChunkMeta {
        first: place(reader)?,
        last_offset: reader.u32()?,
        last_index: reader.u64()?,
        batches: reader.u32()?,
        max_timestamp: reader.u64()? as i64,
        abort_span: AbortSpan::NONE,
    };
    let entries = (0..reader.count(ENTRY_BYTES)?).map(|_| entry(reader)).collect::<Result<Vec<_>>>()?;
    // Copied, so that the tail does not keep the whole checkpoint in memory.
    let tail = Bytes::copy_from_slice(&reader.bytes()?);
    Ok(ActiveSegment {
        base_offset,
        bytes: flushed_bytes.saturating_add(tail.len() as u64),
        flushed_bytes,
        tail,
        first_timestamp,
        max_timestamp,
        first_index,
        batches,
        index_blocks,
        entries_crc,
        entries,
        metas: vec![open],
        abort_span: AbortSpan::NONE,
        chunk_crc,
        last,
    })
}

fn entry(reader: &mut Reader) -> Result<IndexEntry> {
    let mut bytes = [0; ENTRY_BYTES];
    for word in bytes.as_chunks_mut::<8>().0 {
        *word = reader.u64()?.to_le_bytes();
    }
    Ok(IndexEntry::read_from_bytes(&bytes).expect("any 64 bytes are an entry"))
}

fn pending(reader: &mut Reader) -> Result<BatchRef> {
    let index = reader.u64()?;
    let term = reader.u32()?;
    let bytes = Bytes::copy_from_slice(&reader.bytes()?);
    let batch = BatchView::parse(&bytes).ok().filter(|batch| batch.total_bytes() == bytes.len());
    let batch = batch.ok_or_else(|| Error::new(Code::Corrupt, "a batch in the segment state is corrupt"))?;
    Ok(BatchRef {
        index,
        term,
        base_offset: batch.base_offset().0,
        last_offset: batch.last_offset().0,
        max_timestamp: batch.max_timestamp().0,
        padding: 0,
        bytes: bytes.clone(),
    })
}

/// Fuzz target: decodes arbitrary bytes, and checks that a decoded state round-trips.
#[doc(hidden)]
pub fn fuzz_state(bytes: &[u8]) {
    if let Ok(state) = SegmentsState::decode(Bytes::copy_from_slice(bytes)) {
        assert_eq!(SegmentsState::decode(state.encode()), Ok(state), "the state round-trips");
    }
}
