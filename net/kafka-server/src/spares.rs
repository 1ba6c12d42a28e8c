//! The vectors of a core's completed requests, which later requests reuse instead of allocating.

use std::cell::{Cell, RefCell};

/// The memory of a request with space for more topics and partitions is freed.
const ENTRIES_MAX: usize = 128;
/// The limit for all spares together: about 500 small requests, which one journal write can complete at once.
const TOTAL_ENTRIES_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Spares<T> {
    /// Each with its entries.
    spares: RefCell<Vec<(T, usize)>>,
    entries: Cell<usize>,
}

impl<T: Default> Spares<T> {
    pub(crate) fn take(&self) -> T {
        let Some((spare, entries)) = self.spares.borrow_mut().pop() else { return T::default() };
        self.entries.update(|total| total - entries);
        spare
    }

    /// Keeps the memory of a request that has space for this many topics and partitions.
    pub(crate) fn put(&self, spare: T, entries: usize) {
        let total = self.entries.get() + entries;
        if (1..=ENTRIES_MAX).contains(&entries) && total <= TOTAL_ENTRIES_MAX {
            self.entries.set(total);
            self.spares.borrow_mut().push((spare, entries));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_spares_are_kept_but_few_large_ones() {
        let spares = Spares::default();
        for (entries, kept) in [(8, 512), (ENTRIES_MAX, 32), (ENTRIES_MAX + 1, 0), (0, 0)] {
            (0..1000).for_each(|_| spares.put(true, entries));
            assert_eq!((0..1000).filter(|_| spares.take()).count(), kept, "{entries} entries");
        }
    }
}
