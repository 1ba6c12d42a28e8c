//! The use of the coordinator's limits, for the log, the status and the metrics. Kafka's responses have no
//! message, so a client cannot tell which limit it has met.

use super::GroupCoordinator;
use flumen_io::{IoBackend, Mono};
use flumen_model::{Code, Error};
use std::cell::Cell;
use std::time::Duration;

const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// For this long after a rejection, a limit that is 90% used counts as reached.
const REJECTION_WINDOW: Duration = Duration::from_secs(300);

/// The use of one limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitUsage {
    /// Its name in the status and the metrics.
    pub name: &'static str,
    /// The count or the bytes in use.
    pub used: u64,
    /// The limit.
    pub max: u64,
    /// Whether requests fail because of it.
    pub is_reached: bool,
}

/// When a request was last logged as rejected at a limit.
#[derive(Default)]
pub(super) struct Rejections(Cell<Option<Mono>>);

impl Rejections {
    pub(super) fn note(&self, now: Mono, error: &Error) {
        if error.code == Code::LimitReached && !self.is_within(WARNING_INTERVAL, now) {
            self.0.set(Some(now));
            tracing::warn!(
                %error,
                "rejected a request of a consumer group at a limit of the committed offsets"
            );
        }
    }

    fn is_within(&self, window: Duration, now: Mono) -> bool {
        self.0.get().is_some_and(|last| now.since(last) < window)
    }
}

impl<B: IoBackend> GroupCoordinator<B> {
    /// The use of each limit; 0 unless this node is the coordinator, since only its limits apply.
    pub fn limit_usage(&self) -> [LimitUsage; 4] {
        let bounds = self.bounds();
        let id_bounds = self.transaction_bounds();
        let is_serving = self.offsets.is_serving();
        let usage = |name, used: u64, max: u64| LimitUsage {
            name,
            used: if is_serving { used } else { 0 },
            max,
            is_reached: is_serving && used >= max.max(1),
        };
        self.offsets.with(|offsets| {
            // A commit is rejected as a whole, so the bytes stop short of their limit.
            let mut bytes = usage("offsets_bytes", offsets.state_bytes(), bounds.state_bytes_max);
            bytes.is_reached |= bytes.used >= bytes.max / 10 * 9
                && self.rejections.is_within(REJECTION_WINDOW, self.shard().backend.now());
            let ids = offsets.transactions();
            [
                bytes,
                usage("groups", offsets.len() as u64, bounds.subscriptions_max.into()),
                usage("transactional_ids", ids.count() as u64, id_bounds.ids_max.into()),
                usage("transactional_ids_bytes", ids.state_bytes(), id_bounds.id_bytes_max()),
            ]
        })
    }
}
