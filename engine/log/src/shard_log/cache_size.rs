//! The current size limit of a shard's cache. The kernel zeroes each new page, which costs about as much CPU
//! time as the rest of an append. So the cache mostly reuses its memory, until a miss shows that more is
//! needed.

use flumen_model::node::limits::Limits;
use std::cell::Cell;

const INITIAL_BYTES_MIN: usize = 256 << 20;
/// Before the first miss, the cache grows by one byte for this many that it takes in.
const BYTES_PER_NEW_BYTE: usize = 16;

pub(super) struct CacheSize {
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl CacheSize {
    /// It has room from the start for the batches whose flushes a burst can postpone.
    pub(super) fn new(limits: &Limits, postponed_bytes_max: usize) -> CacheSize {
        let initial = if limits.prefaults_cache {
            usize::MAX
        } else {
            INITIAL_BYTES_MIN.max(postponed_bytes_max / 4 * 5)
        };
        CacheSize { bytes: Cell::new(initial.min(limits.cache_bytes)), bytes_max: limits.cache_bytes }
    }

    #[inline]
    pub(super) fn get(&self) -> usize {
        self.bytes.get()
    }

    /// Takes the size of a batch that did not fit.
    pub(super) fn on_overflow(&self, bytes: usize) {
        self.bytes.set((self.get() + bytes / BYTES_PER_NEW_BYTE).min(self.bytes_max));
    }

    pub(super) fn on_miss(&self) {
        self.bytes.set(self.bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_grows_slowly_until_a_miss_and_never_beyond_its_setting() {
        let limits = Limits { cache_bytes: 2048 << 20, ..Limits::production() };
        let size = CacheSize::new(&limits, 400 << 20);
        size.on_overflow(160 << 20);
        assert_eq!(size.get(), 510 << 20);
        size.on_miss();
        size.on_overflow(160 << 20);
        assert_eq!(size.get(), 2048 << 20);
        assert_eq!(CacheSize::new(&Limits { prefaults_cache: true, ..limits }, 0).get(), 2048 << 20);
    }
}
