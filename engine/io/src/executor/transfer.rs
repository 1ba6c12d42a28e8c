//! A file read or write in progress. The thread or kernel operation that performs it owns the file and the
//! buffer until it completes, even if the caller is cancelled.

use super::buf::CoreBuf;
use crate::traits::Buf;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

/// The maximum size of one system call.
const BYTES_PER_CALL: usize = 1 << 30;

/// A partially completed read or write.
pub(crate) struct Transfer {
    /// The file.
    pub(crate) file: Arc<File>,
    /// The buffer.
    pub(crate) buf: CoreBuf,
    /// The part of it to transfer.
    pub(crate) blocks: Range<usize>,
    /// The file position of the start of that part.
    pub(crate) position: u64,
    /// The bytes transferred so far.
    pub(crate) done: usize,
}

impl Transfer {
    /// The file position of the next call.
    pub(crate) fn at(&self) -> u64 {
        self.position + self.done as u64
    }

    /// The part of the buffer for the next call.
    pub(crate) fn next(&mut self) -> &mut [u8] {
        let rest = &mut self.buf.bytes_mut()[self.blocks.start + self.done..self.blocks.end];
        let len = rest.len().min(BYTES_PER_CALL);
        &mut rest[..len]
    }

    /// Whether all blocks have been transferred.
    #[inline]
    pub(crate) fn is_done(&self) -> bool {
        self.done == self.blocks.len()
    }
}
