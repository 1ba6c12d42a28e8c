//! The counters through which the shards of one device share the pace of their background I/O, and its
//! health.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The state that the shards of one device share. Times are in nanoseconds.
#[derive(Debug, Default)]
pub struct DeviceLoad {
    /// The bytes of records that the shards appended in the last second.
    pub(crate) append_rate: AtomicU64,
    /// The time from which the next step of a deletion may run.
    pub(crate) next_deletion: AtomicU64,
    /// Until when acks count as waiting, and the background bytes that may be in flight until then.
    pub(crate) acks_wait_until: AtomicU64,
    pub(crate) background_bytes_max: AtomicU64,
    /// Until when only the shard that has set this limit may raise it.
    pub(crate) limit_holds_until: AtomicU64,
    /// How far reads back off, and when a journal write was last slow.
    pub(crate) read_backoff: AtomicU64,
    pub(crate) slow_write_at: AtomicU64,
    /// The bytes of all background transfers that were ever queued, and of those that have ended.
    pub(crate) queued: AtomicU64,
    pub(crate) ended: AtomicU64,
    pub(crate) slow_reports: AtomicU64,
}

impl DeviceLoad {
    /// Adds or withdraws one shard's report that the device is slower than its peers.
    pub fn report_slow(&self, is_slow: bool) {
        match is_slow {
            true => self.slow_reports.fetch_add(1, Relaxed),
            false => self.slow_reports.fetch_sub(1, Relaxed),
        };
    }

    /// Whether any shard reports that.
    pub fn is_slow(&self) -> bool {
        self.slow_reports.load(Relaxed) > 0
    }
}
