//! One message between two replicas of one group. Opaque: what is in it is Raft's business. It must never be
//! parsed with protobuf from bytes that came over a network.

use crate::entry::{EntryKind, kind_of};
use crate::ids::{ReplicaId, Term};
use crate::log_view::snapshot_of;
use crate::state::SnapshotPoint;
use bytes::Bytes;
use raft::eraftpb::{self, MessageType};
use std::fmt;

/// No message has more entries: each takes room of its own in a journal, however small it is.
pub(crate) const ENTRIES_MAX: usize = 4096;

/// What the answer to a heartbeat carries of a replica that never leads. Raft has no use for that field here.
pub(crate) const ABSTAIN_CONTEXT: &[u8] = b"abstains";

/// What the last heartbeat before a rest carries, in the same field.
pub(crate) const QUIESCE_CONTEXT: &[u8] = b"rests";

/// One message. It names replicas, not nodes: the caller routes by [`Message::to`]. Messages may be lost,
/// repeated and reordered; a lost one that [`Message::is_snapshot`] may be reported sooner than the driver
/// notices it ([`crate::Driver::report_snapshot`]).
#[derive(Clone, PartialEq)]
pub struct Message(pub(crate) eraftpb::Message);

impl Message {
    /// The replica that sent it.
    pub fn from(&self) -> ReplicaId {
        ReplicaId(self.0.from)
    }

    /// The replica that it is for.
    pub fn to(&self) -> ReplicaId {
        ReplicaId(self.0.to)
    }

    /// Carries a log start to a replica that is too far behind.
    pub fn is_snapshot(&self) -> bool {
        self.kind() == MessageType::MsgSnapshot
    }

    /// The same snapshot with another point of the same log, at or behind its own: any that is applied somewhere, with the
    /// configuration in force **there**.
    pub fn with_point(mut self, point: &SnapshotPoint) -> Message {
        assert!(self.is_snapshot(), "nothing else has a point");
        self.0.set_snapshot(snapshot_of(point, self.0.to));
        self
    }

    /// Asks for, or gives, nothing but a sign of life.
    pub fn is_heartbeat(&self) -> bool {
        matches!(self.kind(), MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse)
    }

    /// Has the answer to a heartbeat say that its sender takes no leadership over.
    pub(crate) fn abstaining(mut self) -> Message {
        if self.kind() == MessageType::MsgHeartbeatResponse {
            self.0.context = Bytes::from_static(ABSTAIN_CONTEXT);
        }
        self
    }

    /// Has a heartbeat say that no other follows until something happens.
    pub(crate) fn quiescing(mut self) -> Message {
        if self.kind() == MessageType::MsgHeartbeat {
            self.0.context = Bytes::from_static(QUIESCE_CONTEXT);
        }
        self
    }

    /// Whether it says so.
    pub(crate) fn is_quiesce(&self) -> bool {
        self.kind() == MessageType::MsgHeartbeat && self.0.context == QUIESCE_CONTEXT
    }

    /// Whether its sender takes no leadership over, where it says so or not.
    pub(crate) fn abstains(&self) -> Option<bool> {
        (self.kind() == MessageType::MsgHeartbeatResponse).then(|| self.0.context == ABSTAIN_CONTEXT)
    }

    /// Its sender has heard the receiver a moment ago.
    pub(crate) fn is_response(&self) -> bool {
        matches!(
            self.kind(),
            MessageType::MsgAppendResponse
                | MessageType::MsgHeartbeatResponse
                | MessageType::MsgRequestVoteResponse
                | MessageType::MsgRequestPreVoteResponse
        )
    }

    /// Carries a piece of the log, or its end. Such messages of a group should arrive in their order: one that is overtaken
    /// makes its receiver refuse the next.
    pub fn carries_log(&self) -> bool {
        matches!(self.kind(), MessageType::MsgAppend | MessageType::MsgSnapshot)
    }

    /// The term that its sender speaks in, and that must be durable there. `None` for questions and answers about
    /// a term to come (pre-votes).
    pub fn durable_term(&self) -> Option<Term> {
        let to_come =
            matches!(self.kind(), MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse);
        u32::try_from(self.0.term).ok().filter(|_| !to_come).map(Term)
    }

    /// The term in which its sender leads, where it says so.
    pub fn leader_term(&self) -> Option<Term> {
        let leads = matches!(
            self.kind(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );
        self.durable_term().filter(|_| leads)
    }

    /// The term in which its sender gives its vote to the receiver, if it does: that vote must be durable there.
    pub fn vote_term(&self) -> Option<Term> {
        let grants = self.kind() == MessageType::MsgRequestVoteResponse && !self.0.reject;
        self.durable_term().filter(|_| grants)
    }

    /// The places and terms of the entries that it carries.
    pub fn entries(&self) -> impl Iterator<Item = crate::Entry> {
        self.0.entries.iter().cloned().map(crate::Entry::from_raft)
    }

    /// The payload bytes that it carries, for counting what is in flight.
    pub fn payload_bytes(&self) -> usize {
        self.0.entries.iter().map(|entry| entry.data.len()).sum()
    }

    /// The payloads of the record batches that it carries. Logs and state machines rely on their form: whoever takes a
    /// message from a network looks at them once.
    pub fn batches(&self) -> impl Iterator<Item = &Bytes> {
        let batches = self.0.entries.iter().filter(|entry| kind_of(entry) == EntryKind::Batch);
        batches.map(|entry| &entry.data)
    }

    /// Gives payloads below so many bytes memory of their own. One that is a small piece of a received buffer, and is kept,
    /// would keep all of that buffer.
    pub fn copy_small_payloads(mut self, small: usize) -> Message {
        for entry in self.0.entries.iter_mut().filter(|entry| entry.data.len() < small) {
            entry.data = Bytes::copy_from_slice(&entry.data);
        }
        self
    }

    /// Cuts a message into several that say the same, each with at most so many payload bytes or one entry. Raft puts
    /// whatever a follower lacks into one message until somebody takes it: a whole window, 64 MiB.
    pub(crate) fn split(mut self, bytes_max: u64, parts: &mut Vec<Message>) {
        loop {
            let fitting = self.fitting(bytes_max);
            if fitting == self.0.entries.len() {
                return parts.push(self);
            }
            let mut entries = self.0.take_entries().into_vec();
            let rest = entries.split_off(fitting);
            let last = entries.last().expect("one entry always fits");
            let (index, log_term) = (last.index, last.term);
            let next = eraftpb::Message { index, log_term, entries: rest.into(), ..self.0.clone() };
            self.0.entries = entries.into();
            parts.push(std::mem::replace(&mut self, Message(next)));
        }
    }

    /// How many of its entries fit into one message.
    fn fitting(&self, bytes_max: u64) -> usize {
        let mut bytes = 0;
        let fits = |entry: &&eraftpb::Entry| {
            bytes += entry.data.len() as u64;
            bytes <= bytes_max
        };
        let entries = &self.0.entries;
        entries.iter().take(ENTRIES_MAX).take_while(fits).count().max(1).min(entries.len())
    }

    pub(crate) fn kind(&self) -> MessageType {
        self.0.msg_type
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let m = &self.0;
        write!(
            f,
            "{:?} {}->{} term {} log {}.{} commit {} entries {}{}",
            m.msg_type,
            m.from,
            m.to,
            m.term,
            m.log_term,
            m.index,
            m.commit,
            m.entries.len(),
            if m.reject { " reject" } else { "" }
        )
    }
}
