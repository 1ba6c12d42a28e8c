//! A block-aligned buffer for direct I/O. It over-allocates by one block and exposes the aligned part, which
//! needs no unsafe code.

use flumen_model::node::limits::BLOCK_BYTES;

/// An aligned buffer.
pub(super) struct Buffer {
    bytes: Vec<u8>,
    start: usize,
    len: usize,
}

impl Buffer {
    /// `len` incompressible bytes generated from `seed`. Some disks are unrealistically fast with zeros.
    pub(super) fn noise(len: usize, seed: u64) -> Buffer {
        let bytes = vec![0u8; len + BLOCK_BYTES];
        let start = bytes.as_ptr().align_offset(BLOCK_BYTES);
        let mut buffer = Buffer { bytes, start, len };
        let mut state = seed | 1;
        for word in buffer.as_mut_slice().chunks_mut(8) {
            // xorshift64 (Marsaglia 2003): fast, and random enough not to compress.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            word.copy_from_slice(&state.to_le_bytes()[..word.len()]);
        }
        buffer
    }

    /// The bytes.
    pub(super) fn as_slice(&self) -> &[u8] {
        &self.bytes[self.start..self.start + self.len]
    }

    /// The bytes, mutably.
    pub(super) fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.start + self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_aligned_and_has_the_requested_length() {
        for len in [1, 4096, 100_000] {
            let buffer = Buffer::noise(len, 7);
            assert_eq!(buffer.as_slice().len(), len);
            assert_eq!(buffer.as_slice().as_ptr().align_offset(BLOCK_BYTES), 0);
        }
    }
}
