//! The isolation of an ordered queue's suspect jobs: those from their third delivery on whose previous one ended without
//! an acknowledgement. A crash costs every job in the worker a delivery, and the key of a dead letter continues. So no
//! job starts while a suspect one runs, and a suspect job's last delivery waits until the worker has no other.
//! For that delivery, the same applies to the worker's siblings: the process's other workers of the queue.
//!
//! Both waits are bounded. If the job then runs beside others, the leader repeats its last delivery after a crash.

use super::AcquiredRecord;
use crate::core::acknowledger::Acknowledger;
use crate::core::calls::CallId;
use crate::core::moment::Moment;
use crate::core::siblings::{Claim, Siblings};
use flumen_model::{Offset, RaftGroupId};
use std::sync::Arc;
use std::time::Duration;

/// The application may need more records before it acknowledges any, so it gets them after this time.
const WITHHOLD_MAX: Duration = Duration::from_secs(30);
/// That time doubles with each repetition of a last delivery, until it exceeds the 12 hours that a lock can last.
const DOUBLINGS_MAX: u8 = 11;
/// How long the worker waits for a suspect job that it has returned. Another worker may have it.
const REACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the siblings wait for a last delivery to start.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the worker checks whether the application has finished its jobs.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Off,
    /// A last delivery from this partition waits for the application's jobs.
    Draining {
        raft_group: RaftGroupId,
        until: Moment,
    },
    /// The worker requests only from this partition, because a job from a faster leader would make it busy again.
    Reacquiring {
        raft_group: RaftGroupId,
        until: Moment,
    },
    /// A last delivery waits for its confirmation.
    Starting {
        until: Moment,
    },
    Running {
        raft_group: RaftGroupId,
        offset: Offset,
        is_last: bool,
        until: Moment,
    },
    /// This call reports that the job no longer runs alone.
    Ending(CallId),
}

fn withhold_time(job: &AcquiredRecord) -> Duration {
    WITHHOLD_MAX * (1 << job.repeats_of_last_delivery().unwrap_or(0).min(DOUBLINGS_MAX))
}

/// A sibling's claim that keeps this worker from starting jobs.
#[derive(Clone, Copy, Debug)]
struct AwaitedClaim {
    claim: Claim,
    until: Moment,
    /// The worker has marked it as overdue, and waits for the sibling to end it.
    is_marked: bool,
}

#[derive(Debug, Default)]
pub(super) struct Isolation {
    state: State,
    /// The worker holds the running suspect job, or without one any job.
    is_busy: bool,
    siblings: Arc<Siblings>,
    /// A sibling may have ended it.
    own_claim: Option<Claim>,
    awaited_claim: Option<AwaitedClaim>,
    now: Moment,
}

impl Isolation {
    pub(super) fn join(&mut self, siblings: Arc<Siblings>) {
        self.siblings = siblings;
    }

    /// Notes the jobs that the worker holds.
    pub(super) fn observe(&mut self, acknowledger: &Acknowledger) {
        let mut held = acknowledger.unfinished();
        self.is_busy = match self.state {
            State::Running { raft_group, offset, .. } => held.any(|job| job == (raft_group, offset)),
            _ => held.next().is_some(),
        };
    }

    /// Ends the isolation of a job that is finished.
    pub(super) fn end_if_finished(&mut self, acknowledger: &Acknowledger) {
        if let State::Running { raft_group, offset, .. } = self.state
            && acknowledger.unfinished().all(|job| job != (raft_group, offset))
        {
            self.end();
        }
    }

    fn is_process_busy(&self) -> bool {
        self.is_busy || self.siblings.is_any_busy()
    }

    fn has_claim(&self) -> bool {
        self.own_claim.is_some() && self.siblings.claim() == self.own_claim
    }

    fn claim_of_sibling(&self) -> Option<Claim> {
        self.siblings.claim().filter(|claim| Some(*claim) != self.own_claim)
    }

    /// Makes or restarts the worker's claim, unless a sibling has one.
    fn try_claim(&mut self, job: &AcquiredRecord) -> bool {
        self.own_claim = self.siblings.try_claim(self.own_claim, withhold_time(job));
        self.own_claim.is_some()
    }

    fn end(&mut self) {
        self.state = State::Off;
        if let Some(claim) = self.own_claim.take() {
            self.siblings.end(claim);
        }
    }

    pub(super) fn advance(&mut self, now: Moment, poll_interval: Duration) {
        self.now = now;
        match self.state {
            State::Draining { raft_group, until } if !self.is_process_busy() || now >= until => {
                self.state =
                    State::Reacquiring { raft_group, until: now.plus(REACQUIRE_TIMEOUT + 2 * poll_interval) }
            }
            State::Reacquiring { until, .. } | State::Starting { until } if now >= until => self.end(),
            State::Running { .. } if !self.is_busy => self.end(),
            _ => {}
        }
    }

    /// Notes a sibling's claim. Only that sibling can tell the leader that its job no longer runs alone, so this worker
    /// ends the claim itself only if the sibling has made no call for a lock time, and has lost the job.
    pub(super) fn wait_for_siblings(&mut self, is_wanted: bool, lock: Duration) {
        self.awaited_claim = self.claim_of_sibling().map(|claim| {
            let known = self.awaited_claim.filter(|known| known.claim == claim);
            known.unwrap_or(AwaitedClaim { claim, until: self.now.plus(claim.timeout()), is_marked: false })
        });
        let Some(awaited) = self.awaited_claim.filter(|awaited| is_wanted && self.now >= awaited.until)
        else {
            return;
        };
        if awaited.is_marked {
            self.siblings.end(awaited.claim);
            self.awaited_claim = None;
        } else {
            self.siblings.mark_overdue(awaited.claim);
            self.awaited_claim =
                Some(AwaitedClaim { until: self.now.plus(lock), is_marked: true, ..awaited });
        }
    }

    /// The running suspect job, if it has kept this worker's application or a sibling waiting for too long.
    pub(super) fn overdue_job(&self, is_wanted: bool) -> Option<(RaftGroupId, Offset)> {
        let State::Running { raft_group, offset, is_last, until } = self.state else { return None };
        let siblings_wait =
            self.has_claim() && self.own_claim.is_some_and(|own| !self.siblings.is_overdue(own));
        ((is_wanted && self.now >= until) || (is_last && !siblings_wait)).then_some((raft_group, offset))
    }

    pub(super) fn end_after(&mut self, call: CallId) {
        self.state = State::Ending(call);
    }

    pub(super) fn note_completed(&mut self, completed: CallId) {
        if matches!(self.state, State::Ending(call) if call == completed) {
            self.end();
        }
    }

    /// Whether this worker isolates a job, or waits for a sibling that does.
    pub(super) fn is_active(&self) -> bool {
        !matches!(self.state, State::Off) || self.awaited_claim.is_some()
    }

    /// Whether the application must get no record, as of the last step.
    pub(super) fn withholds(&self) -> bool {
        self.awaited_claim.is_some()
            || matches!(self.state, State::Draining { .. } | State::Running { .. } | State::Ending(_))
    }

    /// Whether the application may get a record now.
    pub(super) fn allows_start(&self) -> bool {
        !self.withholds() && self.claim_of_sibling().is_none()
    }

    /// Whether the worker may request records from a partition.
    pub(super) fn allows(&self, partition: RaftGroupId) -> bool {
        !matches!(self.state, State::Reacquiring { raft_group, .. } if raft_group != partition)
    }

    /// Whether a job may start beside those that the process holds. Otherwise the process finishes those first.
    pub(super) fn admit(&mut self, job: &AcquiredRecord) -> bool {
        if self.allows_start() && job.repeats_of_last_delivery().is_some() && self.try_claim(job) {
            let has_drained = matches!(self.state, State::Reacquiring { .. });
            self.state = if self.is_process_busy() && !has_drained {
                State::Draining { raft_group: job.raft_group, until: self.now.plus(withhold_time(job)) }
            } else {
                State::Starting { until: self.now.plus(START_TIMEOUT) }
            };
        }
        self.allows_start()
    }

    /// Whether a job that starts now would be the process's only one until the isolation ends.
    pub(super) fn would_run_alone(&self, job: &AcquiredRecord) -> bool {
        job.repeats_of_last_delivery().is_some() && self.has_claim() && !self.is_process_busy()
    }

    /// Notes that the application has got a job.
    pub(super) fn note_start(&mut self, job: &AcquiredRecord) {
        self.is_busy = true;
        // A sibling can make a claim just after this worker's check. Ending it tells the sibling that its job is not alone.
        if let Some(claim) = self.claim_of_sibling() {
            self.siblings.end(claim);
        }
        let is_last = job.repeats_of_last_delivery().is_some();
        if !is_last {
            self.end();
        }
        if job.needs_isolation() {
            let until = self.now.plus(withhold_time(job));
            self.state =
                State::Running { raft_group: job.raft_group, offset: job.record.offset, is_last, until };
        }
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        self.is_active().then(|| self.now.plus(CHECK_INTERVAL))
    }
}

impl Drop for Isolation {
    fn drop(&mut self) {
        self.end();
    }
}
