//! The size limit of a Kafka fetch response.
//!
//! Clients keep one fetch in flight for each broker, so that size bounds their throughput over a network.
//! But a client that stops reading pins its response. So every connection gets a small limit, and one that is
//! catching up gets more from a budget of its core. No I/O.

use crate::budget::Reservation;
use crate::context::RequestContext;
use crate::fetch_session::FetchSession;
use flumen_io::IoBackend;
use std::cell::Cell;

/// The small limit while the core holds too many responses that clients have not read.
const CONGESTED_BYTES_MAX: usize = 64 * 1024;
/// A client is catching up if its last response had at least 1/n of the small limit. With several shards,
/// one partition with a backlog gets only a part of that limit.
const CATCHING_UP_DIVISOR: usize = 8;

/// What one connection's last response means for the size of its next.
#[derive(Default)]
pub(crate) struct FetchSize {
    last_bytes: Cell<usize>,
    /// The memory of the last response above the small limit, until it is written.
    unsent: Cell<Option<Reservation>>,
}

/// The limit of one response.
pub(crate) struct FetchLimit {
    pub(crate) bytes_max: usize,
    /// The part of it that needs no reservation.
    free_bytes: usize,
    extra: Option<Reservation>,
}

impl FetchSize {
    /// Reserves the memory for a response of up to `requested` bytes, as far as there is any.
    pub(crate) fn reserve<B: IoBackend>(
        &self,
        context: &RequestContext<B>,
        session: &FetchSession,
        requested: i32,
    ) -> FetchLimit {
        let limits = context.shard().limits();
        let budgets = context.server.budgets();
        // Clients that stall must not slow the others, which can still reserve more.
        let is_congested = budgets.unsent.is_exceeded();
        let free_bytes =
            if is_congested { CONGESTED_BYTES_MAX } else { limits.reply_bytes_per_connection_max };
        let small = context.fetch_bytes_max(requested).min(free_bytes);
        if self.last_bytes.get() < free_bytes / CATCHING_UP_DIVISOR || self.has_unsent() {
            return FetchLimit { bytes_max: small, free_bytes, extra: None };
        }
        let large = context.large_fetch_bytes_max(requested);
        let wanted = large.min(session.requested_bytes()).saturating_sub(small);
        let extra = budgets.large_fetches.reserve_up_to(wanted);
        // Shards get equal shares of the limit. It need not bind if the partitions' own limits are reserved.
        let bytes_max = if wanted > 0 && extra.bytes() == wanted { large } else { small + extra.bytes() };
        FetchLimit { bytes_max, free_bytes, extra: Some(extra) }
    }

    /// Records a response with `bytes` of records, and releases the memory that it does not need.
    pub(crate) fn record(&self, limit: FetchLimit, bytes: usize) {
        self.last_bytes.set(bytes);
        let above = bytes.saturating_sub(limit.free_bytes);
        if let Some(mut extra) = limit.extra.filter(|_| above > 0) {
            extra.set(above);
            self.unsent.set(Some(extra));
        }
    }

    /// Called when the connection has written all its responses.
    pub(crate) fn on_drained(&self) {
        self.unsent.take();
    }

    fn has_unsent(&self) -> bool {
        let unsent = self.unsent.take();
        let has_unsent = unsent.is_some();
        self.unsent.set(unsent);
        has_unsent
    }
}
