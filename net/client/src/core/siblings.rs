//! The state that one process's workers of a queue share. A crash ends them all, so a job runs alone only while none
//! of them holds another.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

const NO_CLAIM: u64 = 0;

/// One worker's demand that the others start no job. It has a serial number, and a timeout in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim(u64);

impl Claim {
    /// How long the other workers wait before they mark it as overdue.
    pub(crate) fn timeout(self) -> Duration {
        Duration::from_secs(self.0 & u64::from(u32::MAX))
    }
}

/// A process's workers of one queue.
#[derive(Debug, Default)]
pub struct Siblings {
    busy_workers: AtomicUsize,
    claim: AtomicU64,
    /// The latest claim that another worker has waited for until its timeout.
    overdue_claim: AtomicU64,
    next_serial: AtomicU64,
}

impl Siblings {
    pub(crate) fn is_any_busy(&self) -> bool {
        self.busy_workers.load(SeqCst) > 0
    }

    pub(crate) fn claim(&self) -> Option<Claim> {
        Some(self.claim.load(SeqCst)).filter(|claim| *claim != NO_CLAIM).map(Claim)
    }

    /// Makes a claim, or replaces the caller's own. `None` if another worker has one.
    pub(crate) fn try_claim(&self, own: Option<Claim>, timeout: Duration) -> Option<Claim> {
        let seconds = timeout.as_secs().clamp(1, u32::MAX.into());
        let new = self.next_serial.fetch_add(1, SeqCst) << u32::BITS | seconds;
        let replace = |old: u64| (old == NO_CLAIM || Some(Claim(old)) == own).then_some(new);
        self.claim.try_update(SeqCst, SeqCst, replace).ok().map(|_| Claim(new))
    }

    /// Requests that the claim's worker end it.
    pub(crate) fn mark_overdue(&self, claim: Claim) {
        self.overdue_claim.store(claim.0, SeqCst);
    }

    pub(crate) fn is_overdue(&self, claim: Claim) -> bool {
        self.overdue_claim.load(SeqCst) == claim.0
    }

    /// Does nothing if the claim has ended already.
    pub(crate) fn end(&self, claim: Claim) {
        let _ = self.claim.compare_exchange(claim.0, NO_CLAIM, SeqCst, SeqCst);
    }
}

/// Whether one worker holds a job, as its siblings see it.
#[derive(Debug, Default)]
pub(crate) struct BusyFlag {
    siblings: Arc<Siblings>,
    is_set: bool,
}

impl BusyFlag {
    pub(crate) fn new(siblings: Arc<Siblings>) -> BusyFlag {
        BusyFlag { siblings, is_set: false }
    }

    pub(crate) fn set(&mut self, is_busy: bool) {
        match (std::mem::replace(&mut self.is_set, is_busy), is_busy) {
            (false, true) => _ = self.siblings.busy_workers.fetch_add(1, SeqCst),
            (true, false) => _ = self.siblings.busy_workers.fetch_sub(1, SeqCst),
            _ => {}
        }
    }
}

impl Drop for BusyFlag {
    fn drop(&mut self) {
        self.set(false);
    }
}
