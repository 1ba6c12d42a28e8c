//! Memory limits that the shards of a node share, so that one busy shard can use all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The bytes in use.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryPool(Arc<AtomicUsize>);

/// Bytes that return to their pool when this is dropped.
pub(super) struct Reservation(MemoryPool, usize);

impl MemoryPool {
    /// Takes `bytes` if they fit within `limit`, or if the pool is unused.
    pub(super) fn reserve(&self, bytes: usize, limit: usize) -> Option<Reservation> {
        self.0
            .fetch_update(Relaxed, Relaxed, |used| {
                (used == 0 || used + bytes <= limit).then_some(used + bytes)
            })
            .ok()?;
        Some(Reservation(self.clone(), bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.0.fetch_sub(self.1, Relaxed);
    }
}
