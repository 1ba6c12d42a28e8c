//! The sizing of a connection's receive buffer. It grows with the bytes that have arrived, so a length field
//! alone cannot cause a large allocation. Growing copies the start of a frame, so a large frame gets its own
//! buffer early. No I/O.

use bytes::BytesMut;

/// The receive buffer size of a busy connection. A larger request gets more once part of it has arrived.
pub const RECEIVE_BYTES: usize = 64 * 1024;
/// The smallest receive buffer.
pub const RECEIVE_BYTES_MIN: usize = 4 * 1024;
/// The buffer for a large request grows by at most this multiple of the bytes received.
const GROWTH: usize = 4;
/// The space after a large frame, which saves a read for the next one's header.
const SLACK_BYTES: usize = 256;

/// The inputs for sizing the receive buffer before a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadPlan {
    /// The number of bytes to make space for.
    pub missing: usize,
    /// How much may be allocated at once, however little has arrived. Growing in steps copies the buffer at
    /// each step.
    pub trusted: usize,
    /// The minimum size of a new allocation.
    pub allocation_min: usize,
}

impl ReadPlan {
    /// The `allocation_min` after a frame of this size. Another large frame would outgrow a buffer of the
    /// `usual` size, so only its start is read at first.
    #[inline]
    pub fn allocation_after(frame_bytes: usize, usual: usize) -> usize {
        if frame_bytes > usual.max(RECEIVE_BYTES) / 2 { RECEIVE_BYTES_MIN } else { usual }
    }

    /// Reserves capacity for the next read.
    #[inline]
    pub fn reserve(self, received: &mut BytesMut) {
        let allowed = received.len().saturating_mul(GROWTH).max(RECEIVE_BYTES).max(self.trusted);
        let needed = match received.len() {
            0 => self.allocation_min / 2,
            _ if self.missing > allowed => RECEIVE_BYTES_MIN,
            _ => self.missing,
        };
        if received.capacity() - received.len() >= needed.max(1) {
            return;
        }
        let capacity = (received.len() + self.missing.min(allowed) + SLACK_BYTES).max(self.allocation_min);
        if !received.try_reclaim(capacity - received.len()) {
            let start = std::mem::replace(received, BytesMut::with_capacity(capacity));
            received.extend_from_slice(&start);
        }
    }
}

/// Splits a frame off the front. A large frame takes its buffer along, so that an idle connection does not
/// keep it.
#[inline]
pub fn split_frame(received: &mut BytesMut, bytes: usize) -> BytesMut {
    let frame = received.split_to(bytes);
    if bytes > RECEIVE_BYTES / 2 && received.capacity() <= SLACK_BYTES {
        *received = BytesMut::from(&received[..]);
    }
    frame
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::node::limits::FRAME_BYTES_MAX;

    #[test]
    fn an_untrusted_length_reserves_only_a_multiple_of_the_bytes_received() {
        let plan = ReadPlan { missing: FRAME_BYTES_MAX, trusted: 0, allocation_min: RECEIVE_BYTES };
        let mut received = BytesMut::from(&[0; 16][..]);
        plan.reserve(&mut received);
        assert!(received.capacity() <= 2 * RECEIVE_BYTES, "{} bytes for 16", received.capacity());
        received.resize(RECEIVE_BYTES, 0);
        plan.reserve(&mut received);
        let capacity = received.capacity();
        assert!(capacity <= (GROWTH + 2) * RECEIVE_BYTES, "{capacity} bytes for 64 KiB");
    }

    #[test]
    fn a_stream_of_large_frames_is_hardly_copied_however_it_arrives() {
        const FRAME: usize = 250_000;
        for read_bytes in [1_448, 65_536, usize::MAX] {
            let mut received = BytesMut::new();
            let mut copied = 0;
            for _ in 0..10 {
                while received.len() < FRAME {
                    let missing = if received.is_empty() { 4 } else { FRAME - received.len() };
                    let before = received.as_ptr();
                    let allocation_min = ReadPlan::allocation_after(FRAME, RECEIVE_BYTES);
                    ReadPlan { missing, trusted: FRAME, allocation_min }.reserve(&mut received);
                    copied += if received.as_ptr() == before { 0 } else { received.len() };
                    received.resize(received.len().saturating_add(read_bytes).min(received.capacity()), 0);
                }
                assert!(split_frame(&mut received, FRAME).freeze().is_unique());
            }
            assert!(copied < 10 * FRAME / 50, "{copied} bytes copied with reads of {read_bytes}");
        }
    }
}
