//! The start of a record that is delivered alone. It may be crashing its workers, or may have waited behind one that
//! does. The worker first learns how its previous delivery ended. This delivery counts only after a confirmation, which
//! the worker sends just before the application gets the record.
//!
//! An application that polls may pause before it takes a confirmed record. So its worker reports that a job runs alone
//! only as it hands the job over.

use super::{AcquiredRecord, RARE_POLL_FRACTION, WorkerEngine};
use crate::core::calls::{CallId, OnLoss, Route};
use crate::core::moment::Moment;
use crate::core::queue_rules::QueueRules;
use bytes::Bytes;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_wire::node::{ConfirmStartRequest, DescribeDeliveryReply, DescribeDeliveryRequest};
use flumen_wire::{Request, decode_reply};
use std::time::Duration;

/// A record is returned if its leader has not responded within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a worker knows of a record's earlier deliveries, and of their limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct History {
    /// The previous one has ended without an acknowledgement, or the leader has not said how it ended.
    pub(crate) was_abandoned: bool,
    pub(crate) deliveries_max: u8,
    pub(super) is_ordered: bool,
}

impl History {
    /// The assumption for a record that its leader has not described.
    pub(super) fn assumed(rules: &QueueRules) -> History {
        History {
            was_abandoned: true,
            deliveries_max: rules.deliveries_max(),
            is_ordered: rules.is_ordered(),
        }
    }
}

impl AcquiredRecord {
    /// Whether it may be crashing its workers.
    pub(super) fn is_suspect(&self) -> bool {
        self.history.is_some_and(|history| history.was_abandoned)
    }

    pub(super) fn needs_isolation(&self) -> bool {
        self.history.is_some_and(|history| history.was_abandoned && history.is_ordered)
    }

    /// For the last delivery of a job that needs isolation, how many of those it has had before.
    pub(super) fn repeats_of_last_delivery(&self) -> Option<u8> {
        self.deliveries.checked_sub(self.history.filter(|_| self.needs_isolation())?.deliveries_max)
    }
}

/// The progress of a record's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    Needed,
    Describing {
        call: CallId,
        until: Moment,
    },
    Described,
    Sent {
        call: CallId,
        until: Moment,
    },
    /// It is complete, follows at the handover, or the record needs none.
    Done,
}

impl Confirmation {
    /// Before that, its lock would count as one of the worker's other jobs.
    pub(super) fn allows_renewal(self) -> bool {
        matches!(self, Confirmation::Sent { .. } | Confirmation::Done)
    }

    pub(super) fn awaits_response(self, now: Moment) -> bool {
        matches!(self, Confirmation::Describing { until, .. } | Confirmation::Sent { until, .. } if now < until)
    }
}

/// How the application takes a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handover {
    /// It takes the record as soon as that is ready.
    Awaited,
    /// It takes the record in one of its calls.
    Polled,
    /// It has just taken this record in such a call, and the leader has yet to learn that.
    Unreported { raft_group: RaftGroupId, offset: Offset, is_alone: bool },
}

impl WorkerEngine {
    /// Notes that the application takes records only during its calls.
    pub(crate) fn expect_polls(&mut self) {
        self.handover = Handover::Polled;
    }

    pub(super) fn note_handover(&mut self, job: &AcquiredRecord) {
        if self.handover != Handover::Awaited && job.history.is_some() {
            let is_alone = self.isolation.would_run_alone(job);
            self.handover =
                Handover::Unreported { raft_group: job.raft_group, offset: job.record.offset, is_alone };
        }
        self.isolation.note_start(job);
    }

    /// Whether another step must follow before the application runs its record.
    pub(crate) fn has_unreported_handover(&self) -> bool {
        matches!(self.handover, Handover::Unreported { .. })
    }

    pub(super) fn report_handover(&mut self, now: Moment) {
        if let Handover::Unreported { raft_group, offset, is_alone } = self.handover {
            self.handover = Handover::Polled;
            self.confirm(raft_group, offset, is_alone, now);
        }
    }

    /// Such an application would starve if a record had to wait for responses.
    fn polls_rarely(&self) -> bool {
        self.poll_interval >= self.late_after / RARE_POLL_FRACTION
    }

    pub(super) fn first_confirmation_step(&self) -> Confirmation {
        if self.polls_rarely() { Confirmation::Described } else { Confirmation::Needed }
    }

    pub(super) fn confirm(
        &mut self,
        raft_group: RaftGroupId,
        offset: Offset,
        is_alone: bool,
        now: Moment,
    ) -> CallId {
        let request = ConfirmStartRequest { raft_group, worker: self.worker, offset, is_alone };
        self.request_from_leader(request, raft_group, now)
    }

    fn request_from_leader(
        &mut self,
        request: impl Request + Send + 'static,
        raft_group: RaftGroupId,
        now: Moment,
    ) -> CallId {
        let route = Route::Leader { topic: self.queue.to_string(), raft_group };
        self.session.call(request, route, OnLoss::Retry, now)
    }

    /// Ends an isolation that is over. The leader must first learn that its job no longer runs alone.
    pub(super) fn advance_isolation(&mut self, now: Moment) {
        self.isolation.advance(now, self.poll_interval);
        self.isolation.wait_for_siblings(self.is_wanted, self.lock);
        if let Some((raft_group, offset)) = self.isolation.overdue_job(self.is_wanted) {
            let call = self.confirm(raft_group, offset, false, now);
            self.isolation.end_after(call);
        }
    }

    /// Sends the next request for the record that the application waits for.
    pub(super) fn confirm_next(&mut self, now: Moment) {
        let Some(Ok(next)) = self.acquired.front().filter(|_| self.is_wanted) else { return };
        let (raft_group, offset, until) = (next.raft_group, next.record.offset, now.plus(RESPONSE_TIMEOUT));
        let confirmation = match next.confirmation {
            Confirmation::Needed => {
                let request = DescribeDeliveryRequest { raft_group, offset };
                let call = self.request_from_leader(request, raft_group, now);
                Confirmation::Describing { call, until }
            }
            Confirmation::Described if self.isolation.admit(next) => {
                if self.polls_rarely() {
                    Confirmation::Done
                } else {
                    let is_alone = self.handover == Handover::Awaited && self.isolation.would_run_alone(next);
                    Confirmation::Sent { call: self.confirm(raft_group, offset, is_alone, now), until }
                }
            }
            _ => return,
        };
        if let Some(Ok(next)) = self.acquired.front_mut() {
            next.confirmation = confirmation;
        }
    }

    pub(super) fn note_confirmation(&mut self, completed: CallId, result: &Result<Bytes>) {
        let Some(Ok(next)) = self.acquired.front_mut() else { return };
        match next.confirmation {
            Confirmation::Describing { call, .. } if call == completed => {
                let reply =
                    result.as_ref().ok().and_then(|body| decode_reply::<DescribeDeliveryRequest>(body).ok());
                if let Some(DescribeDeliveryReply { was_abandoned, deliveries_max, is_ordered }) = reply {
                    next.history = Some(History { was_abandoned, deliveries_max, is_ordered });
                }
                next.confirmation = Confirmation::Described;
            }
            Confirmation::Sent { call, .. } if call == completed => {
                next.confirmation = Confirmation::Done;
                // The lock may have expired in the buffer, and the job's successor may be running.
                if result.is_err() {
                    self.acquired.pop_front();
                }
            }
            _ => return,
        }
        // The application could not take the record before, and one that polls rarely would never get it.
        self.buffered_since = None;
    }
}
