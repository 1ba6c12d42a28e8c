//! The isolation of an ordered queue's suspect jobs: those from their third delivery on whose previous one ended without
//! an acknowledgement. A crash costs every job in the worker a delivery, and the key of a dead letter continues. So no
//! job starts while a suspect one runs, and a suspect job's last delivery waits until the worker has no other.

use super::AcquiredRecord;
use crate::core::acknowledger::Acknowledger;
use crate::core::moment::Moment;
use flumen_model::{Offset, RaftGroupId};
use std::time::Duration;

/// The application may need more records before it acknowledges any, so it gets them after this time.
const WITHHOLD_MAX: Duration = Duration::from_secs(30);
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
}

#[derive(Debug, Default)]
pub(super) struct Isolation {
    state: State,
    /// `queue.deliveries.max`; `None` unless the queue is ordered.
    deliveries_max: Option<u8>,
    /// The worker holds the running suspect job, or without one any job.
    is_busy: bool,
    now: Moment,
}

impl Isolation {
    /// Notes the queue's settings and the jobs that the worker holds.
    pub(super) fn observe(&mut self, acknowledger: &Acknowledger) {
        let lock = acknowledger.queue_lock();
        self.deliveries_max = lock.is_ordered().then(|| lock.deliveries_max());
        let mut held = acknowledger.unfinished();
        self.is_busy = match self.state {
            State::Running { raft_group, offset, .. } => held.any(|job| job == (raft_group, offset)),
            _ => held.next().is_some(),
        };
    }

    pub(super) fn advance(&mut self, now: Moment) {
        self.now = now;
        self.state = match self.state {
            State::Draining { raft_group, until } if !self.is_busy || now >= until => {
                State::Reacquiring { raft_group, until: now.plus(REACQUIRE_TIMEOUT) }
            }
            State::Reacquiring { until, .. } if now >= until => State::Off,
            State::Running { until, .. } if !self.is_busy || now >= until => State::Off,
            state => state,
        };
    }

    pub(super) fn is_active(&self) -> bool {
        !matches!(self.state, State::Off)
    }

    /// Whether the application must get no record.
    pub(super) fn withholds(&self) -> bool {
        matches!(self.state, State::Draining { .. } | State::Running { .. })
    }

    /// Whether the worker may request records from a partition.
    pub(super) fn allows(&self, partition: RaftGroupId) -> bool {
        !matches!(self.state, State::Reacquiring { raft_group, .. } if raft_group != partition)
    }

    /// Whether a job may start beside those that the worker holds. Otherwise the worker finishes those first.
    pub(super) fn admit(&mut self, job: &AcquiredRecord) -> bool {
        let is_last = job.is_suspect && self.deliveries_max.is_some_and(|max| job.deliveries >= max);
        if is_last && self.is_busy && !self.is_active() {
            self.state = State::Draining { raft_group: job.raft_group, until: self.now.plus(WITHHOLD_MAX) };
        }
        !self.withholds()
    }

    /// Notes that the application has got a job.
    pub(super) fn note_start(&mut self, job: &AcquiredRecord) {
        self.is_busy = true;
        self.state = if job.is_suspect && self.deliveries_max.is_some() {
            let until = self.now.plus(WITHHOLD_MAX);
            State::Running { raft_group: job.raft_group, offset: job.record.offset, until }
        } else {
            State::Off
        };
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        self.is_active().then(|| self.now.plus(CHECK_INTERVAL))
    }
}
