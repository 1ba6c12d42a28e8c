//! A per-core pool of buffers, reused by length so that their memory is cached and already faulted
//! in. The pool is bounded, and never gives one buffer to two owners.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

/// How many of the newest buffers are searched for a matching length.
const SEARCH_DEPTH_MAX: usize = 64;

/// The pooled buffers and their lengths, oldest first.
pub(crate) struct Pool<B, const BYTES_MAX: usize> {
    buffers: RefCell<VecDeque<(usize, B)>>,
    bytes: Cell<usize>,
}

impl<B, const BYTES_MAX: usize> Pool<B, BYTES_MAX> {
    /// An empty pool.
    pub(crate) const fn new() -> Self {
        Pool { buffers: RefCell::new(VecDeque::new()), bytes: Cell::new(0) }
    }

    /// Takes a pooled buffer of `len` bytes, with its previous contents.
    pub(crate) fn take(&self, len: usize) -> Option<B> {
        let mut buffers = self.buffers.borrow_mut();
        let newest = buffers.iter().rev().take(SEARCH_DEPTH_MAX);
        let back = newest.into_iter().position(|(buffers, _)| *buffers == len)?;
        self.bytes.set(self.bytes.get() - len);
        let at = buffers.len() - 1 - back;
        buffers.remove(at).map(|(_, buffer)| buffer)
    }

    /// Returns an unused buffer of `len` bytes to the pool.
    pub(crate) fn put(&self, len: usize, buffer: B) {
        if len > BYTES_MAX {
            return;
        }
        let mut buffers = self.buffers.borrow_mut();
        self.bytes.set(self.bytes.get() + len);
        buffers.push_back((len, buffer));
        while self.bytes.get() > BYTES_MAX {
            let (oldest, _) = buffers.pop_front().expect("the byte count matches the pooled buffers");
            self.bytes.set(self.bytes.get() - oldest);
        }
    }
}
