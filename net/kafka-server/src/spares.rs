//! The vectors of a core's completed requests, which later requests reuse instead of allocating.

use std::cell::RefCell;

const SPARES_MAX: usize = 32;
/// The memory of a request with more topics and partitions is freed.
const ENTRIES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct Spares<T>(RefCell<Vec<T>>);

impl<T: Default> Spares<T> {
    pub(crate) fn take(&self) -> T {
        self.0.borrow_mut().pop().unwrap_or_default()
    }

    /// Keeps the memory of a request with this many topics and partitions.
    pub(crate) fn put(&self, spare: T, entries: usize) {
        let mut spares = self.0.borrow_mut();
        if spares.len() < SPARES_MAX && entries <= ENTRIES_MAX {
            spares.push(spare);
        }
    }
}
