//! The isolation of an ordered queue's suspect jobs: those from their third delivery on whose previous one ended without
//! an acknowledgement. A crash costs every job in the worker a delivery, and the key of a dead letter continues. So no
//! job starts while a suspect one runs, and a suspect job's last delivery waits until the worker has no other.
//!
//! Both waits are bounded. If the job then runs beside others, the leader repeats its last delivery after a crash.

use super::AcquiredRecord;
use crate::core::acknowledger::Acknowledger;
use crate::core::calls::CallId;
use crate::core::moment::Moment;
use flumen_model::{Offset, RaftGroupId};
use std::time::Duration;

/// The application may need more records before it acknowledges any, so it gets them after this time.
const WITHHOLD_MAX: Duration = Duration::from_secs(30);
/// That time doubles with each repetition of a last delivery, until it exceeds the 12 hours that a lock can last.
const DOUBLINGS_MAX: u8 = 11;
/// How long the worker waits for a suspect job that it has returned. Another worker may have it.
const REACQUIRE_TIMEOUT: Duration = Duration::from_secs(2);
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
    Running {
        raft_group: RaftGroupId,
        offset: Offset,
        until: Moment,
    },
    /// This call reports that the job no longer runs alone.
    Ending(CallId),
}

fn withhold_time(job: &AcquiredRecord) -> Duration {
    WITHHOLD_MAX * (1 << job.repeats_of_last_delivery().unwrap_or(0).min(DOUBLINGS_MAX))
}

#[derive(Debug, Default)]
pub(super) struct Isolation {
    state: State,
    /// The worker holds the running suspect job, or without one any job.
    is_busy: bool,
    now: Moment,
}

impl Isolation {
    /// Notes the jobs that the worker holds.
    pub(super) fn observe(&mut self, acknowledger: &Acknowledger) {
        let mut held = acknowledger.unfinished();
        self.is_busy = match self.state {
            State::Running { raft_group, offset, .. } => held.any(|job| job == (raft_group, offset)),
            _ => held.next().is_some(),
        };
    }

    pub(super) fn advance(&mut self, now: Moment, poll_interval: Duration) {
        self.now = now;
        self.state = match self.state {
            State::Draining { raft_group, until } if !self.is_busy || now >= until => {
                State::Reacquiring { raft_group, until: now.plus(REACQUIRE_TIMEOUT + 2 * poll_interval) }
            }
            State::Reacquiring { until, .. } if now >= until => State::Off,
            State::Running { .. } if !self.is_busy => State::Off,
            state => state,
        };
    }

    /// The running suspect job, if it has kept the others waiting for too long.
    pub(super) fn overdue_job(&self) -> Option<(RaftGroupId, Offset)> {
        match self.state {
            State::Running { raft_group, offset, until } if self.now >= until => Some((raft_group, offset)),
            _ => None,
        }
    }

    pub(super) fn end_after(&mut self, call: CallId) {
        self.state = State::Ending(call);
    }

    pub(super) fn note_completed(&mut self, completed: CallId) {
        if matches!(self.state, State::Ending(call) if call == completed) {
            self.state = State::Off;
        }
    }

    pub(super) fn is_active(&self) -> bool {
        !matches!(self.state, State::Off)
    }

    /// Whether the application must get no record.
    pub(super) fn withholds(&self) -> bool {
        matches!(self.state, State::Draining { .. } | State::Running { .. } | State::Ending(_))
    }

    /// Whether the worker may request records from a partition.
    pub(super) fn allows(&self, partition: RaftGroupId) -> bool {
        !matches!(self.state, State::Reacquiring { raft_group, .. } if raft_group != partition)
    }

    /// Whether a job may start beside those that the worker holds. Otherwise the worker finishes those first.
    pub(super) fn admit(&mut self, job: &AcquiredRecord) -> bool {
        if job.repeats_of_last_delivery().is_some() && self.is_busy && !self.is_active() {
            self.state =
                State::Draining { raft_group: job.raft_group, until: self.now.plus(withhold_time(job)) };
        }
        !self.withholds()
    }

    /// Whether a job that starts now would be the application's only one until the isolation ends.
    pub(super) fn would_run_alone(&self, job: &AcquiredRecord) -> bool {
        job.needs_isolation() && !self.is_busy
    }

    /// Notes that the application has got a job.
    pub(super) fn note_start(&mut self, job: &AcquiredRecord) {
        self.is_busy = true;
        self.state = if job.needs_isolation() {
            let until = self.now.plus(withhold_time(job));
            State::Running { raft_group: job.raft_group, offset: job.record.offset, until }
        } else {
            State::Off
        };
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        self.is_active().then(|| self.now.plus(CHECK_INTERVAL))
    }
}
