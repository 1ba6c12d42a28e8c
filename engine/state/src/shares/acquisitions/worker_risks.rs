//! What the extensions of Kafka workers' locks show, for the status of an ordered queue's partition.

use super::TIME_FOR_JOBS_MAX;
use flumen_model::Mono;
use std::time::Duration;

/// A risk ends this long after the last extension that has shown it.
const ENDS_AFTER: Duration = Duration::from_secs(5);
/// A restart waits for a fetch of this age. Twice this time, for one change of the leader, is still below the default
/// `max.poll.interval.ms`. With a lower limit, a large healthy fleet always has a worker to wait for.
const AWAITED_AFTER: Duration = Duration::from_secs(120);

/// The current risks of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerRisks {
    /// A worker's locks are extended beyond [`TIME_FOR_JOBS_MAX`], so it may hang.
    pub has_long_fetch: bool,
    /// A worker that has left its group holds locks. It would not reconnect after a restart.
    pub has_departed_worker: bool,
    /// A worker may leave its group during a restart. Its fetch has outlasted [`AWAITED_AFTER`], or the leader is
    /// too new to know whether the worker has left.
    pub has_awaited_worker: bool,
}

/// The end of each risk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentRisks {
    long_fetch: Mono,
    departed: Mono,
    awaited: Mono,
}

impl RecentRisks {
    pub(super) fn at(&self, now: Mono) -> WorkerRisks {
        WorkerRisks {
            has_long_fetch: now < self.long_fetch,
            has_departed_worker: now < self.departed,
            has_awaited_worker: now < self.awaited,
        }
    }

    pub(super) fn record_departed(&mut self, now: Mono) {
        self.departed = now.plus(ENDS_AFTER);
    }

    /// Notes a live worker's lock that has run since `start`.
    pub(super) fn record_late(&mut self, start: Mono, now: Mono) {
        if now.since(start) > AWAITED_AFTER {
            self.record_awaited(now);
        }
    }

    pub(super) fn record_awaited(&mut self, now: Mono) {
        self.awaited = now.plus(ENDS_AFTER);
    }

    /// Moves the `end` of a `lock` that has run since `start` to `to`, unless that is earlier.
    pub(super) fn extend(&mut self, end: &mut Mono, to: Mono, (start, lock): (Mono, Duration), now: Mono) {
        if to > now && to >= *end && now.since(start) > TIME_FOR_JOBS_MAX.max(lock) {
            self.long_fetch = now.plus(ENDS_AFTER);
        }
        *end = to.max(*end);
    }
}
