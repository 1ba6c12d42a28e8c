//! The limits that the cleaners of all shards of a node share.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// The most rounds that run on a node at a time. Each has a key map and a segment that is being written.
const ROUNDS_MAX: u64 = 2;

/// A node's slots for compaction rounds, which its shards get in the order of their requests.
#[derive(Clone, Debug, Default)]
pub struct CleanerSlots(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    requested: AtomicU64,
    released: AtomicU64,
    busy_shards: AtomicUsize,
}

/// A request for a slot. Dropping it releases the slot, so a shard drops it early only at shutdown.
pub(crate) struct SlotTicket {
    slots: CleanerSlots,
    number: u64,
}

impl CleanerSlots {
    pub(crate) fn request(&self) -> SlotTicket {
        SlotTicket { slots: self.clone(), number: self.0.requested.fetch_add(1, Relaxed) }
    }

    /// Notes that a shard has begun or ceased to take appends.
    pub(crate) fn report_busy(&self, is_busy: bool) {
        match is_busy {
            true => self.0.busy_shards.fetch_add(1, Relaxed),
            false => self.0.busy_shards.fetch_sub(1, Relaxed),
        };
    }

    /// Whether any shard takes appends. All shards share the disk.
    pub(crate) fn is_node_busy(&self) -> bool {
        self.0.busy_shards.load(Relaxed) > 0
    }
}

impl SlotTicket {
    pub(crate) fn is_granted(&self) -> bool {
        self.number < self.slots.0.released.load(Relaxed) + ROUNDS_MAX
    }
}

impl Drop for SlotTicket {
    fn drop(&mut self) {
        self.slots.0.released.fetch_add(1, Relaxed);
    }
}
