//! What the extensions of Kafka workers' locks show, for the status of an ordered queue's partition.

use super::{Contact, TIME_FOR_JOBS_MAX};
use flumen_model::Mono;
use std::time::Duration;

/// A risk ends this long after the last extension that has shown it.
const ENDS_AFTER: Duration = Duration::from_secs(5);

/// The current risks of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerRisks {
    /// A worker's locks are extended beyond [`TIME_FOR_JOBS_MAX`], so it may hang.
    pub has_long_fetch: bool,
    /// A worker that has left its group holds locks.
    pub has_departed_worker: bool,
    /// A worker without a connection holds locks by their reservation. It may be dead.
    pub has_unreachable_worker: bool,
}

/// The end of each risk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentRisks {
    long_fetch: Mono,
    departed: Mono,
    unreachable: Mono,
}

impl RecentRisks {
    pub(super) fn at(&self, now: Mono) -> WorkerRisks {
        WorkerRisks {
            has_long_fetch: now < self.long_fetch,
            has_departed_worker: now < self.departed,
            has_unreachable_worker: now < self.unreachable,
        }
    }

    pub(super) fn record_contact(&mut self, contact: Contact, now: Mono) {
        match contact {
            Contact::Departed => self.departed = now.plus(ENDS_AFTER),
            Contact::Unreachable => self.unreachable = now.plus(ENDS_AFTER),
            Contact::InGroup | Contact::Exited => {}
        }
    }

    /// Moves the `end` of a `lock` that has run since `start` to `to`, unless that is earlier.
    pub(super) fn extend(&mut self, end: &mut Mono, to: Mono, (start, lock): (Mono, Duration), now: Mono) {
        // An end that followed the clock would never pass, because each late check gives some time back.
        if to <= now || to < *end {
            return;
        }
        if now.since(start) > TIME_FOR_JOBS_MAX.max(lock) {
            self.long_fetch = now.plus(ENDS_AFTER);
        }
        *end = to;
    }
}
