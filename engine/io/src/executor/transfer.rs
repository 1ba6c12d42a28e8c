//! Memory on its way between a file and us. Whoever moves the bytes owns all of it, file and buffer, until it is done
//! with them, whoever still waits.

use super::buf::CoreBuf;
use crate::traits::Buf;
use std::fs::File;
use std::sync::Arc;

/// What one system call moves at most.
const BYTES_PER_CALL: usize = 1 << 30;

/// A read or a write of a whole buffer, done in part.
pub(crate) struct Transfer {
    /// The file.
    pub(crate) file: Arc<File>,
    /// The memory.
    pub(crate) buf: CoreBuf,
    /// Where in the file the buffer begins.
    pub(crate) position: u64,
    /// How many bytes have been moved.
    pub(crate) done: usize,
}

impl Transfer {
    /// Where in the file it goes on.
    pub(crate) fn at(&self) -> u64 {
        self.position + self.done as u64
    }

    /// What the next call moves.
    pub(crate) fn next(&mut self) -> &mut [u8] {
        let rest = &mut self.buf.bytes_mut()[self.done..];
        let len = rest.len().min(BYTES_PER_CALL);
        &mut rest[..len]
    }

    /// Whether all of it was moved.
    pub(crate) fn is_done(&self) -> bool {
        self.done == self.buf.bytes().len()
    }
}
