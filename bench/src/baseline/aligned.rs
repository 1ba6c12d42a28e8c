//! A block-aligned buffer for direct I/O. Its allocation must not move once the aligned offset is computed.

use flumen_model::node::limits::BLOCK_BYTES;

const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The C library maps fresh pages for an allocation of this size. Used pages would not become huge ones.
const FRESH_BYTES: usize = 64 << 20;

/// An aligned buffer of whole blocks, in huge pages like a node's.
pub struct Aligned {
    bytes: Box<[u8]>,
    start: usize,
    len: usize,
}

impl Aligned {
    /// Allocates `len` bytes (a whole number of blocks) of incompressible data.
    pub fn noise(len: usize) -> Aligned {
        assert!(len.is_multiple_of(BLOCK_BYTES), "direct I/O moves whole blocks");
        let pages = len.next_multiple_of(HUGE_PAGE_BYTES);
        let mut bytes = vec![0; (pages + HUGE_PAGE_BYTES).max(FRESH_BYTES)].into_boxed_slice();
        let start = bytes.as_ptr().align_offset(HUGE_PAGE_BYTES);
        crate::sys::advise_huge_pages(&mut bytes[start..start + pages]);
        let mut buffer = Aligned { bytes, start, len };
        let mut state = 0x9e37_79b9_7f4a_7c15u64;
        for word in buffer.bytes_mut().as_chunks_mut::<8>().0 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            *word = state.to_le_bytes();
        }
        buffer
    }

    /// The bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[self.start..self.start + self.len]
    }

    /// The bytes, mutably.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..self.start + self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_starts_at_a_whole_block_and_keeps_its_length() {
        for blocks in [1, 3, 256] {
            let mut buffer = Aligned::noise(blocks * BLOCK_BYTES);
            assert!(buffer.bytes().as_ptr().addr().is_multiple_of(BLOCK_BYTES));
            assert_eq!(buffer.bytes_mut().len(), blocks * BLOCK_BYTES);
        }
    }
}
