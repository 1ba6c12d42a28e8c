//! Quiescence. An idle Raft group needs no ticks: its leader announces that in a last heartbeat, and no
//! member counts ticks until something happens. The caller must monitor the other nodes by other means. A
//! Raft group never quiesces while a member is behind.

use super::Driver;
use crate::ids::{Index, ReplicaId, Term};
use crate::message::Message;
use raft::eraftpb::MessageType;

/// The state when quiescence began. Any change to it ends quiescence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quiescence {
    term: Term,
    end: Index,
}

impl Driver {
    /// Quiesces an idle Raft group: this replica leads, and every member has responded recently and is up to
    /// date. Returns whether it is quiesced.
    pub fn quiesce(&mut self) -> bool {
        if !self.is_quiesced() && self.is_quiet() {
            self.quiesce = Some(self.current_state());
            self.raw.ping();
        }
        self.is_quiesced()
    }

    /// Whether this replica needs no ticks, as long as the caller knows that its leader is alive or, on a
    /// leader, that all members are.
    pub fn is_quiesced(&self) -> bool {
        self.quiesce == Some(self.current_state())
            && self.leader().is_some()
            && self.raw.raft.lead_transferee.is_none()
    }

    /// Ends quiescence. A leader notifies its members at once.
    pub fn wake(&mut self) {
        if self.quiesce.take().is_some() && self.is_leader() {
            self.raw.ping();
        }
    }

    /// Reports that this quiesced replica's leader is known to be alive, which is equivalent to a heartbeat.
    pub fn reset_election_timer(&mut self) {
        if !self.is_leader() {
            self.raw.raft.election_elapsed = 0;
        }
    }

    /// A member that declines transfers is missing something, or must keep reporting until it is healthy
    /// again. So must a slow one, and one without its object store.
    fn is_quiet(&self) -> bool {
        let end = self.last_index();
        let has_all = |id| {
            id == self.config.id
                || (self.responses.abstains(id) == Some(false)
                    && !self.is_slow(id)
                    && self.matched(id) == Some(end))
        };
        self.is_leader()
            && (self.commit(), self.applied) == (end, end)
            && self.in_flight.is_empty()
            && self.raw.raft.lead_transferee.is_none()
            && !self.raw.raft.has_pending_conf()
            && !self.conf().is_joint()
            && self.conf().members().all(|id| has_all(id) && !self.lacks_store(id))
    }

    fn current_state(&self) -> Quiescence {
        Quiescence { term: self.term(), end: self.last_index() }
    }

    /// Updates quiescence after a message. Anything but the leader's last heartbeat and the responses to it
    /// ends it.
    pub(super) fn update_quiescence(&mut self, kind: MessageType, quiesced_by: Option<ReplicaId>) {
        match (kind, quiesced_by) {
            (MessageType::MsgHeartbeatResponse, _) => {}
            (_, Some(from)) if !self.is_leader() && self.leader() == Some(from) => {
                self.quiesce = (self.commit() == self.last_index()).then(|| self.current_state());
            }
            _ => self.quiesce = None,
        }
    }

    /// Marks the heartbeats of a quiesced leader.
    pub(super) fn mark_if_quiesced(&self, message: Message) -> Message {
        if self.is_quiesced() { message.quiescing() } else { message }
    }
}
