//! A member as the coordinator sees it: what it said, which of its calls wait, and until when it counts as alive.

use super::requests::JoinGroup;
use crate::offsets::{GroupMember, Protocol};
use bytes::Bytes;
use flumen_model::Mono;
use std::time::Duration;

/// A call that waits for an answer. Numbers are the caller's own and never used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

#[derive(Clone, Debug)]
pub(super) struct Member {
    /// What is durable of it with its generation.
    pub(super) durable: GroupMember,
    /// Its join, until the generation begins.
    pub(super) joining: Option<CallId>,
    /// Its sync, until the assignment is durable.
    pub(super) syncing: Option<CallId>,
    /// When it is gone unless it is heard of; `None` once that has passed and it was waiting.
    pub(super) session_deadline: Option<Mono>,
    /// It never belonged to a generation: waiting does not keep it alive, for its client may be gone.
    pub(super) is_new: bool,
    /// It joined the generation and has not asked for its assignment yet.
    pub(super) owes_sync: bool,
}

impl Member {
    /// A member that never belonged to a generation.
    pub(super) fn new(id: Box<str>, request: JoinGroup, call: CallId, session_deadline: Mono) -> Member {
        let durable = GroupMember {
            id,
            instance: request.instance.map(String::into_boxed_str),
            client_id: request.client_id.into(),
            client_host: request.client_host.into(),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            assignment: Bytes::new(),
            protocols: owned(request.protocols),
        };
        let mut member = Member::restored(durable, session_deadline);
        (member.joining, member.is_new) = (Some(call), true);
        member
    }

    /// A member of a durable generation.
    pub(super) fn restored(durable: GroupMember, session_deadline: Mono) -> Member {
        let session_deadline = Some(session_deadline);
        Member { durable, joining: None, syncing: None, session_deadline, is_new: false, owes_sync: false }
    }

    /// Takes over what it says when it joins again.
    pub(super) fn update(&mut self, request: JoinGroup) {
        self.durable.session_timeout_ms = request.session_timeout_ms;
        self.durable.rebalance_timeout_ms = request.rebalance_timeout_ms;
        self.durable.protocols = owned(request.protocols);
    }

    /// It was heard of.
    pub(super) fn renew(&mut self, now: Mono) {
        self.session_deadline = Some(now.plus(millis(self.durable.session_timeout_ms)));
    }

    /// Whether its time is over; while it waits for others it is not.
    pub(super) fn expires(&mut self, now: Mono) -> bool {
        if self.session_deadline.is_none_or(|until| until > now) {
            return false;
        }
        self.session_deadline = None;
        self.is_new || (self.joining.is_none() && self.syncing.is_none())
    }

    pub(super) fn is_static(&self) -> bool {
        self.durable.instance.is_some()
    }

    pub(super) fn supports(&self, protocol: &str) -> bool {
        self.metadata(protocol).is_some()
    }

    /// What it said in a protocol.
    pub(super) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        let found = self.durable.protocols.iter().find(|known| &*known.name == protocol);
        found.map(|protocol| &protocol.metadata)
    }
}

/// A client's milliseconds; a negative time is none.
pub(super) fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Copies of their own, so that a member never keeps a whole request's buffer.
pub(super) fn owned(mut protocols: Vec<Protocol>) -> Vec<Protocol> {
    for protocol in &mut protocols {
        protocol.metadata = Bytes::copy_from_slice(&protocol.metadata);
    }
    protocols
}
