//! Buffers of direct files, kept for the next use of the same length: memory that is warm in the cache and whose pages
//! are there. One pool a core. It never holds more than it may, and never hands one buffer to two owners.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

/// What a core keeps at most: a few of the largest writes.
const POOL_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How many of the newest are looked through for the wanted length.
const SEARCH_DEPTH_MAX: usize = 64;

/// The kept buffers and their lengths, the oldest first.
pub(crate) struct Pool<B> {
    buffers: RefCell<VecDeque<(usize, B)>>,
    bytes: Cell<usize>,
}

impl<B> Pool<B> {
    /// Without any.
    pub(crate) const fn new() -> Pool<B> {
        Pool { buffers: RefCell::new(VecDeque::new()), bytes: Cell::new(0) }
    }

    /// A kept buffer of `len` bytes, with what was in it before.
    pub(crate) fn take(&self, len: usize) -> Option<B> {
        let mut buffers = self.buffers.borrow_mut();
        let newest = buffers.iter().rev().take(SEARCH_DEPTH_MAX);
        let back = newest.into_iter().position(|(buffers, _)| *buffers == len)?;
        self.bytes.set(self.bytes.get() - len);
        let at = buffers.len() - 1 - back;
        buffers.remove(at).map(|(_, buffer)| buffer)
    }

    /// Takes back a buffer of `len` bytes that nobody uses any more.
    pub(crate) fn put(&self, len: usize, buffer: B) {
        if len > POOL_BYTES_MAX {
            return;
        }
        let mut buffers = self.buffers.borrow_mut();
        self.bytes.set(self.bytes.get() + len);
        buffers.push_back((len, buffer));
        while self.bytes.get() > POOL_BYTES_MAX {
            let (oldest, _) = buffers.pop_front().expect("bytes are of kept buffers");
            self.bytes.set(self.bytes.get() - oldest);
        }
    }
}
