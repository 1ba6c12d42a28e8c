//! Kafka's throttling for byte rate quotas (KIP-219). A response is sent at once and carries the throttle
//! time, and the connection reads no further request for that long.

use crate::connection::Connection;
use crate::context::RequestContext;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::security::QuotaKind;
use std::cell::Cell;
use std::time::Duration;

/// The longest pause. A paused connection is not read, so it would not notice that its client has left.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// How often a paused connection checks whether its quota was raised or removed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A fetch response holds at most this fraction of a second's quota, or one batch. Records are charged after
/// they are read, so each connection can exceed the quota by one response.
const RESPONSES_PER_SECOND: u64 = 4;

/// The throttling state of one connection.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// The quota that the current request exceeded, and the pause in milliseconds.
    pause: Cell<Option<(QuotaKind, u32)>>,
    /// The last fetch was followed by a pause.
    has_waited_to_fetch: Cell<bool>,
}

impl Throttle {
    /// Schedules a pause after the current request, and returns it as a `throttle_time_ms`.
    #[inline]
    fn schedule(&self, kind: QuotaKind, time: Duration) -> i32 {
        if time.is_zero() {
            return 0;
        }
        let ms = time.min(PAUSE_MAX).as_nanos().div_ceil(1_000_000) as u32;
        self.pause.set(Some((kind, ms)));
        if kind == QuotaKind::Fetch {
            self.has_waited_to_fetch.set(true);
        }
        ms as i32
    }
}

impl<B: IoBackend> Connection<B> {
    /// Waits out the throttle time of the request that was just handled. The reader calls this after the
    /// request has released its memory and before the next one reserves any, so the pause delays no other
    /// client.
    pub(crate) async fn pause_if_throttled(&self) {
        if let Some((kind, ms)) = self.context.throttle.pause.take() {
            // Boxed to keep its state out of every connection's task.
            Box::pin(self.pause(kind, Duration::from_millis(ms.into()))).await;
        }
    }

    async fn pause(&self, kind: QuotaKind, time: Duration) {
        let backend = self.context.server.backend();
        let until = backend.now().plus(time);
        self.context.access.note_pause(until);
        while backend.now() < until
            && !self.transport.is_closed()
            && !self.context.access.throttle_time(kind).is_zero()
        {
            let step = until.since(backend.now()).min(RECHECK_INTERVAL);
            // Closing the connection also notifies.
            let _ = timeout(backend, step, self.transport.drained.notified()).await;
        }
    }
}

impl<B: IoBackend> RequestContext<B> {
    /// Charges bytes to the client's quota, and returns the response's `throttle_time_ms`.
    pub(crate) fn charge(&self, kind: QuotaKind, bytes: usize) -> i32 {
        if bytes == 0 { 0 } else { self.throttle.schedule(kind, self.access.charge(kind, bytes)) }
    }

    /// The `throttle_time_ms` of a fetch that must come back empty, because its quota is used up.
    ///
    /// A connection that has just paused is served anyway, and its next pause is longer. Otherwise the
    /// fastest connection could take every byte of a shared quota, and the others would never get a record.
    pub(crate) fn throttle_before_fetch(&self) -> Option<i32> {
        if self.throttle.has_waited_to_fetch.take() {
            return None;
        }
        let time = self.access.throttle_time(QuotaKind::Fetch);
        Some(self.throttle.schedule(QuotaKind::Fetch, time)).filter(|ms| *ms > 0)
    }

    /// The size limit of a fetch response for which the client has requested `bytes_max`.
    pub(crate) fn fetch_bytes_max(&self, bytes_max: i32) -> usize {
        self.large_fetch_bytes_max(bytes_max).min(self.shard().limits().reply_bytes_per_connection_max)
    }

    /// The size limit of a fetch response whose memory is reserved, and for which the client has requested
    /// `bytes_max`.
    pub(crate) fn large_fetch_bytes_max(&self, bytes_max: i32) -> usize {
        let of_quota =
            self.access.quota_rate(QuotaKind::Fetch).map(|rate| rate.div_ceil(RESPONSES_PER_SECOND));
        let of_quota = of_quota.and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX);
        let of_node = self.shard().limits().fetch_bytes_max;
        usize::try_from(bytes_max).unwrap_or(0).min(of_node).min(of_quota)
    }
}
