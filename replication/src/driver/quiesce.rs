//! A group in which nothing happens needs no time: its leader says so with a last heartbeat, and no member counts ticks until
//! something comes. The caller must know by other means that the nodes of the others are there. It must never rest while a
//! member lacks something.

use super::Driver;
use crate::ids::{Index, ReplicaId, Term};
use crate::message::Message;
use raft::eraftpb::MessageType;

/// What was true when a rest began. It ends with the first change, whatever made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quiescence {
    term: Term,
    end: Index,
}

impl Driver {
    /// Has a group rest in which nothing is under way: this replica leads, and each member has answered lately and has
    /// everything. Says whether it rests.
    pub fn quiesce(&mut self) -> bool {
        if !self.is_quiesced() && self.is_quiet() {
            self.quiesce = Some(self.current_state());
            self.raw.ping();
        }
        self.is_quiesced()
    }

    /// Nobody needs to count ticks for this replica, as long as those who would be missed are there: the leader for a follower,
    /// everybody for a leader.
    pub fn is_quiesced(&self) -> bool {
        self.quiesce == Some(self.current_state())
            && self.leader().is_some()
            && self.raw.raft.lead_transferee.is_none()
    }

    /// Ends a rest. A leader's members hear of it at once.
    pub fn wake(&mut self) {
        if self.quiesce.take().is_some() && self.is_leader() {
            self.raw.ping();
        }
    }

    /// The leader of this resting replica is known to be there: as good as a heartbeat.
    pub fn reset_election_timer(&mut self) {
        if !self.is_leader() {
            self.raw.raft.election_elapsed = 0;
        }
    }

    /// One that abstains lacks something, or will say when it is well again.
    fn is_quiet(&self) -> bool {
        let end = self.last_index();
        let has_all = |id| {
            id == self.config.id
                || (self.responses.abstains(id) == Some(false) && self.matched(id) == Some(end))
        };
        self.is_leader()
            && (self.commit(), self.applied) == (end, end)
            && self.in_flight.is_empty()
            && self.raw.raft.lead_transferee.is_none()
            && !self.raw.raft.has_pending_conf()
            && !self.conf().is_joint()
            && self.conf().members().all(has_all)
    }

    fn current_state(&self) -> Quiescence {
        Quiescence { term: self.term(), end: self.last_index() }
    }

    /// What a message that was taken means for a rest: only its leader's last heartbeat and the answers to it do not end it.
    pub(super) fn update_quiescence(&mut self, kind: MessageType, last_of: Option<ReplicaId>) {
        match (kind, last_of) {
            (MessageType::MsgHeartbeatResponse, _) => {}
            (_, Some(from)) if !self.is_leader() && self.leader() == Some(from) => {
                self.quiesce = (self.commit() == self.last_index()).then(|| self.current_state());
            }
            _ => self.quiesce = None,
        }
    }

    /// Marks the heartbeats of a leader that rests.
    pub(super) fn mark_if_quiesced(&self, message: Message) -> Message {
        if self.is_quiesced() { message.quiescing() } else { message }
    }
}
