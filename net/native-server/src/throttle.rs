//! Quota throttling. The native protocol has no throttle time for the client to honour, so the node pauses:
//! the reader before an append, a fetch or acquire before its read, and the pusher after a push. Other
//! requests are not delayed, unless they follow a paused one on the same connection.

use crate::connection::Connection;
use crate::context::RequestContext;
use bytes::Bytes;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::security::QuotaKind;
use flumen_wire::node::{FEATURE_SECURITY, encode_keepalive};
use std::time::Duration;

/// How often a pause checks whether its quota has changed, and tells the client that the node is alive.
const SLICE: Duration = Duration::from_secs(1);
/// One read takes at most this fraction of a second's quota, so that a throttled client gets an even flow.
const READS_PER_SECOND: u64 = 8;

impl<B: IoBackend> Connection<B> {
    /// Waits until `until`, unless the quota changes or the connection closes. Sharers of the quota cannot
    /// extend the wait, so they take turns. With `is_awaited`, the client is kept from timing out.
    pub(crate) async fn pause(&self, kind: QuotaKind, until: Mono, is_awaited: bool) {
        let backend = self.context.shard.backend();
        let slice = SLICE.as_nanos() as u64;
        self.context.shard.flush();
        while backend.now() < until && !self.is_closed() && !self.context.access.throttle_time(kind).is_zero()
        {
            // Slices are aligned to the clock, so that a series of short pauses sends keepalives too.
            let now = backend.now();
            let slice_end = Mono((now.0 / slice + 1) * slice);
            let _ = timeout(backend, until.min(slice_end).since(now), self.ended.notified()).await;
            if is_awaited && backend.now() >= slice_end {
                self.send_keepalive();
            }
        }
    }

    fn send_keepalive(&self) {
        let is_understood = self.context.follows_leaders() || self.context.features & FEATURE_SECURITY != 0;
        if is_understood && !self.is_closed() {
            self.send(|out| out.pack(encode_keepalive));
        }
    }

    /// Waits for the fetch quota, and returns the milliseconds that this took.
    pub(crate) async fn wait_for_fetch_quota(&self) -> u32 {
        let throttle_time = self.context.access.throttle_time(QuotaKind::Fetch);
        if throttle_time.is_zero() {
            return 0;
        }
        let started = self.context.shard.backend().now();
        self.context.access.note_pause(started.plus(throttle_time));
        Box::pin(self.pause(QuotaKind::Fetch, started.plus(throttle_time), true)).await;
        u32::try_from(self.context.shard.backend().now().since(started).as_millis()).unwrap_or(u32::MAX)
    }
}

impl<B: IoBackend> RequestContext<B> {
    /// Limits the size of one read by the fetch quota. A read still returns at least one batch.
    #[inline]
    pub(crate) fn limit_to_fetch_quota(&self, bytes_max: usize) -> usize {
        let rate = self.access.quota_rate(QuotaKind::Fetch);
        rate.map_or(bytes_max, |rate| (bytes_max as u64).min(rate.div_ceil(READS_PER_SECOND)) as usize)
    }

    /// Counts records that are about to be sent, and returns the throttle time.
    #[inline]
    pub(crate) fn charge_fetch(&self, records: &[Bytes]) -> Duration {
        self.access.charge(QuotaKind::Fetch, records.iter().map(Bytes::len).sum())
    }
}
