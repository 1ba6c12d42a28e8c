//! The receive buffer of a connection. Frames are split off without a copy, and a length field never
//! determines how much memory is allocated.

use bytes::{Buf, Bytes, BytesMut};
use flumen_model::Result;
use flumen_model::limits::FRAME_BYTES_MAX;
use flumen_wire::{FRAME_HEADER_BYTES, FrameHeader, Next, frame};

/// Memory is allocated in chunks of this size.
const CHUNK_BYTES: usize = 64 * 1024;
/// A read into less space is not worth the system call.
const READ_BYTES_MIN: usize = 4 * 1024;
/// For a large frame, at most this multiple of the bytes received so far is allocated.
const GROWTH: usize = 4;

/// A receive buffer.
#[derive(Debug, Default)]
pub(crate) struct ReceiveBuffer {
    /// The received bytes, followed by spare space that is zeroed once so that a plain read can write to it.
    buf: BytesMut,
    filled: usize,
    /// Bytes that the first frame still lacks.
    missing: usize,
}

impl ReceiveBuffer {
    /// The space for the next read; never empty.
    pub(crate) fn spare(&mut self) -> &mut [u8] {
        let earned = self.filled.saturating_mul(GROWTH).max(READ_BYTES_MIN);
        let wanted = self.missing.clamp(READ_BYTES_MIN, earned);
        if self.buf.len() - self.filled < wanted {
            self.buf.resize(self.filled + wanted.max(CHUNK_BYTES), 0);
        }
        &mut self.buf[self.filled..]
    }

    /// Records that `bytes` bytes were read into the spare space.
    ///
    /// # Panics
    /// If that exceeds the spare space.
    pub(crate) fn filled(&mut self, bytes: usize) {
        assert!(bytes <= self.buf.len() - self.filled, "a read stays within its buffer");
        self.filled += bytes;
    }

    /// Appends bytes that were not read directly into the spare space.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        self.buf.truncate(self.filled);
        if self.buf.capacity() - self.filled < bytes.len() {
            let earned = self.filled.saturating_mul(GROWTH);
            self.buf.reserve(self.missing.min(earned).max(CHUNK_BYTES).max(bytes.len()));
        }
        self.buf.extend_from_slice(bytes);
        self.filled += bytes.len();
    }

    /// Splits off the first complete frame as header and body. An error is fatal to the connection.
    pub(crate) fn next_frame(&mut self) -> Result<Option<(FrameHeader, Bytes)>> {
        match frame::next(&self.buf[..self.filled], FRAME_BYTES_MAX)? {
            Next::NeedMore(missing) => {
                self.missing = missing;
                Ok(None)
            }
            Next::Frame { header, frame_bytes } => {
                let mut frame = self.buf.split_to(frame_bytes);
                self.filled -= frame_bytes;
                frame.advance(FRAME_HEADER_BYTES);
                Ok(Some((header, frame.freeze())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_wire::{PingRequest, encode_request};

    fn give(receive: &mut ReceiveBuffer, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let spare = receive.spare();
            let take = spare.len().min(bytes.len());
            spare[..take].copy_from_slice(&bytes[..take]);
            receive.filled(take);
            bytes = &bytes[take..];
        }
    }

    #[test]
    fn frames_are_reassembled_from_any_chunk_size() {
        let mut bytes = BytesMut::new();
        for correlation in 0..3000 {
            encode_request(correlation, &PingRequest {}, &mut bytes).unwrap();
        }
        for step in [1, 7, 16, 40, 5000] {
            let mut receive = ReceiveBuffer::default();
            let mut found = 0;
            for piece in bytes.chunks(step) {
                give(&mut receive, piece);
                while let Some((header, body)) = receive.next_frame().unwrap() {
                    assert_eq!((header.correlation(), body.len()), (found, 0));
                    found += 1;
                }
            }
            assert_eq!(found, 3000);
        }
    }

    #[test]
    fn a_length_field_allocates_only_a_multiple_of_the_received_bytes() {
        let mut receive = ReceiveBuffer::default();
        let header = [&(FRAME_BYTES_MAX as u32).to_le_bytes()[..], &[4, 0x80, 1, 0], &[0; 8]].concat();
        give(&mut receive, &header);
        assert_eq!(receive.next_frame().unwrap(), None);
        assert!(receive.spare().len() <= 2 * CHUNK_BYTES);
        give(&mut receive, &vec![0; CHUNK_BYTES]);
        assert_eq!(receive.next_frame().unwrap(), None);
        assert!(receive.spare().len() <= (GROWTH + 1) * CHUNK_BYTES);
    }

    #[test]
    fn a_frame_over_the_limit_ends_the_connection() {
        let mut receive = ReceiveBuffer::default();
        give(&mut receive, &[0xff; 16]);
        assert!(receive.next_frame().is_err());
    }
}
