//! Memory limits that the shards of a node share, so that one busy shard can use all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

#[derive(Debug, Default)]
struct Usage {
    bytes: AtomicUsize,
    refusals: AtomicUsize,
}

/// The memory for one purpose.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryPool(Arc<Usage>);

/// Bytes that return to their pool when this is dropped.
pub(super) struct Reservation(MemoryPool, usize);

impl MemoryPool {
    /// How often a reservation has not fitted.
    pub(super) fn refusals(&self) -> usize {
        self.0.refusals.load(Relaxed)
    }

    /// Takes `bytes` if they fit within `limit`, or if the pool is unused.
    pub(super) fn reserve(&self, bytes: usize, limit: usize) -> Option<Reservation> {
        self.0
            .bytes
            .try_update(Relaxed, Relaxed, |used| (used == 0 || used + bytes <= limit).then_some(used + bytes))
            .inspect_err(|_| _ = self.0.refusals.fetch_add(1, Relaxed))
            .ok()?;
        Some(Reservation(self.clone(), bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let used = self.0.0.bytes.fetch_sub(self.1, Relaxed);
        debug_assert!(used >= self.1, "a pool counts each reservation until it is dropped");
    }
}
