//! Aligned buffers for direct I/O, in the core's arena.

use super::arena::Extent;
use crate::traits::Buf;
use bytes::Bytes;
use flumen_model::node::limits::BLOCK_BYTES;

/// An aligned buffer.
pub struct CoreBuf {
    extent: Extent,
    /// At most the size of the extent.
    len: usize,
}

impl CoreBuf {
    /// A buffer that may still hold its previous contents. Debug builds replace them with a pattern that
    /// tests look for.
    pub(crate) fn unzeroed(len: usize) -> CoreBuf {
        assert!(len > 0 && len.is_multiple_of(BLOCK_BYTES), "buffers are whole blocks, not {len} bytes");
        let mut extent = Extent::allocate(len);
        if cfg!(debug_assertions) {
            extent.bytes_mut().fill(crate::STALE_BYTE);
        }
        CoreBuf { extent, len }
    }
}

impl AsRef<[u8]> for CoreBuf {
    fn as_ref(&self) -> &[u8] {
        self.bytes()
    }
}

impl Buf for CoreBuf {
    #[inline]
    fn bytes(&self) -> &[u8] {
        &self.extent.bytes()[..self.len]
    }

    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.extent.bytes_mut()[..self.len]
    }

    fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    fn freeze(mut self, tail: &[u8]) -> Bytes {
        self.extent.bytes_mut()[self.len..][..tail.len()].copy_from_slice(tail);
        self.len += tail.len();
        Bytes::from_owner(self)
    }
}
