//! The builder of one journal write (a group commit): frames aligned to 8 bytes, the write directory, and
//! zeros up to the end of the block. It fills one buffer and copies each payload once.

use bytes::Bytes;
use flumen_model::copy::copy;
use flumen_model::node::limits::{BLOCK_BYTES, SHARED_BATCH_BYTES_MIN};
use flumen_model::{Lsn, RaftGroupId};
use std::ops::Range;

use super::directory::{self, DirectoryEntry};
use super::frame::{self, Frame, FrameKind, HEADER_BYTES, Placement};
use crate::written_batches::EntryKey;

/// Builds journal writes, reusing its scratch memory.
#[derive(Default)]
pub(crate) struct WriteBuilder {
    rows: Vec<DirectoryEntry>,
    frames_bytes: usize,
}

impl WriteBuilder {
    /// Returns the size of a write of these frames before padding. [`WriteBuilder::fill`] must then be called
    /// with the same frames.
    pub(crate) fn measure(&mut self, frames: &[Frame]) -> usize {
        directory::of_frames(frames, &mut self.rows);
        self.frames_bytes = frames.iter().map(|frame| frame::frame_bytes(frame.payload.len())).sum();
        self.frames_bytes + directory::frame_bytes(self.rows.len())
    }

    /// Fills a buffer of the measured size, rounded up to whole blocks. Every byte is overwritten, so the
    /// buffer may hold stale data.
    pub(crate) fn fill(&self, buf: &mut [u8], frames: &[Frame], start: Lsn, seed: u32) {
        assert!(buf.len().is_multiple_of(BLOCK_BYTES), "writes are whole blocks");
        let write_bytes =
            u32::try_from(buf.len()).expect("a write is smaller than a file, whose size fits in 32 bits");

        // The payload is copied first, because its header has the checksum of the copy.
        let mut place = Placement { write_start: start, write_bytes, at: 0 };
        for frame in frames {
            let payload = HEADER_BYTES..HEADER_BYTES + frame.payload.len();
            let out = &mut buf[place.at as usize..];
            copy(&mut out[payload.clone()], &frame.payload);
            put_header(out, frame, payload.end, place, seed);
            let frame_bytes = frame::frame_bytes(frame.payload.len());
            out[payload.end..frame_bytes].fill(0);
            place.at += frame_bytes as u32;
        }
        debug_assert_eq!(place.at as usize, self.frames_bytes, "the frames are those that were measured");

        // The directory comes last, so its header tells recovery that the write has no further frames.
        let out = &mut buf[place.at as usize..];
        let end = HEADER_BYTES + directory::payload_bytes(self.rows.len());
        directory::encode(&mut out[HEADER_BYTES..end], &self.rows, frames.len());
        put_header(out, &internal_frame(FrameKind::Directory), end, place, seed);
        out[end..].fill(0);
    }
}

/// The positions in a write of these frames of the batches that the cache may share.
pub(crate) fn shared_batches(frames: &[Frame]) -> Vec<(EntryKey, Range<usize>)> {
    let mut batches = Vec::new();
    let mut at = HEADER_BYTES;
    for Frame { kind, raft_group, index, payload, .. } in frames {
        if *kind == FrameKind::Batch && payload.len() >= SHARED_BATCH_BYTES_MIN {
            batches.push(((*raft_group, *index), at..at + payload.len()));
        }
        at += frame::frame_bytes(payload.len());
    }
    batches
}

fn put_header(out: &mut [u8], frame: &Frame, end: usize, place: Placement, seed: u32) {
    let (header, rest) = out.split_first_chunk_mut::<HEADER_BYTES>().expect("measured");
    frame::encode_header(header, frame, &rest[..end - HEADER_BYTES], place, seed);
}

/// A frame that is internal to the journal and belongs to no Raft group.
pub(crate) fn internal_frame(kind: FrameKind) -> Frame {
    Frame {
        kind,
        raft_group: RaftGroupId(0),
        index: 0,
        term: 0,
        base_offset: 0,
        last_offset_delta: 0,
        payload: Bytes::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_buffer_contents_never_reach_a_write() {
        let frames: Vec<Frame> = (0..12)
            .map(|bytes| Frame { payload: vec![7; bytes].into(), ..internal_frame(FrameKind::Batch) })
            .collect();
        let mut builder = WriteBuilder::default();
        let bytes = builder.measure(&frames).next_multiple_of(BLOCK_BYTES);
        let mut clean = vec![0; bytes];
        let mut stale = vec![0xa5; bytes];
        builder.fill(&mut clean, &frames, Lsn(8192), 3);
        builder.fill(&mut stale, &frames, Lsn(8192), 3);
        assert_eq!(clean, stale);
    }
}
