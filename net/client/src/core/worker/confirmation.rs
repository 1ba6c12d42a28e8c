//! The start of a record that is delivered alone. It may be crashing its workers, or may have waited behind one that
//! does. The worker first learns how its previous delivery ended. This delivery counts only after a renewal, which the
//! worker sends just before the application gets the record.

use super::WorkerEngine;
use crate::core::calls::{CallId, OnLoss};
use crate::core::moment::Moment;
use bytes::Bytes;
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_wire::node::{DescribeDeliveryRequest, decode_reply};
use flumen_wire::{Settlement, Verdict};
use std::time::Duration;

/// A record is returned if its leader has not responded within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// It is complete, or the record needs none.
    Done,
}

impl Confirmation {
    /// Before that, any renewal would confirm the start.
    pub(super) fn allows_renewal(self) -> bool {
        matches!(self, Confirmation::Sent { .. } | Confirmation::Done)
    }

    pub(super) fn awaits_response(self, now: Moment) -> bool {
        matches!(self, Confirmation::Describing { until, .. } | Confirmation::Sent { until, .. } if now < until)
    }
}

impl WorkerEngine {
    pub(super) fn confirm(&mut self, raft_group: RaftGroupId, first: Offset, now: Moment) -> CallId {
        let renewal = Settlement { first, end: first.plus(1), verdict: Verdict::Renew };
        self.call_leader(raft_group, vec![renewal], OnLoss::Retry, now)
    }

    /// Sends the next request for the record that the application waits for.
    pub(super) fn confirm_next(&mut self, now: Moment) {
        let Some(Ok(next)) = self.acquired.front().filter(|_| self.is_wanted) else { return };
        let (raft_group, offset, until) = (next.raft_group, next.record.offset, now.plus(RESPONSE_TIMEOUT));
        let confirmation = match next.confirmation {
            Confirmation::Needed => {
                let request = DescribeDeliveryRequest { raft_group, offset };
                let call = self.session.describe_delivery(self.queue.to_string(), request, now);
                Confirmation::Describing { call, until }
            }
            Confirmation::Described if self.isolation.admit(next) => {
                Confirmation::Sent { call: self.confirm(raft_group, offset, now), until }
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
                next.is_suspect = reply.is_none_or(|reply| reply.was_abandoned);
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
