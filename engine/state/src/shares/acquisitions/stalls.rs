//! The time that does not count against an ordered queue's locks, because the leader has stalled and not the worker.

use super::{Acquisitions, DISCONNECT_GRACE, Slot};
use crate::shares::{Ledger, RecordState};
use flumen_model::Mono;
use std::time::Duration;

/// How often the leader checks for expired locks.
pub const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest time between two checks that counts against a lock.
const COUNTED_MAX: Duration = Duration::from_secs(1);

/// The time between two checks that counts against a lock. A native worker renews after a third of the lock time, so
/// another third leaves it time for one more renewal.
fn counted_time(lock: Duration) -> Duration {
    (lock / 3).clamp(EXPIRY_CHECK_INTERVAL, COUNTED_MAX)
}

impl Acquisitions {
    /// Gives the locks back the time in which the leader made no check, and so could not receive renewals either. Call
    /// it before every check for expired locks.
    pub fn discount_pause(&mut self, now: Mono) {
        let checked_at = std::mem::replace(&mut self.expiry_checked_at, now);
        let mut shifted = Vec::new();
        for (range, mut slot) in self.slots.iter().map(|(range, slot)| (range, *slot)) {
            let Slot::Acquired { since, until, lock, is_disconnected, busy_until, .. } = &mut slot else {
                continue;
            };
            // A partition without locks is not checked.
            let paused_at = checked_at.max(*since).plus(counted_time(*lock));
            if now <= paused_at {
                continue;
            }
            let pause = now.since(paused_at);
            // The worker may have renewed or disconnected since the pause.
            let latest = now.plus(if *is_disconnected { DISCONNECT_GRACE.min(*lock) } else { *lock });
            (*since, *until) = (since.plus(pause), until.plus(pause).min(latest).max(*until));
            if *busy_until > paused_at {
                *busy_until = busy_until.plus(pause);
            }
            shifted.push((range.clone(), slot));
        }
        self.slots.extend(shifted);
    }

    /// Renews the expired locks that are still being written. The leader has not sent their jobs yet.
    pub fn renew_uncommitted_locks(&mut self, ledger: &Ledger, now: Mono) {
        if !self.has_replicated_locks {
            return;
        }
        let uncommitted = self.slots.iter().filter(|(range, slot)| {
            matches!(slot, Slot::Acquired { until, .. } if *until <= now)
                && !matches!(ledger.runs().get(&range.start), Some(RecordState::Locked { .. }))
        });
        let renewed = Vec::from_iter(uncommitted.map(|(range, slot)| (range.clone(), slot.renewed(now))));
        self.slots.extend(renewed);
    }
}
