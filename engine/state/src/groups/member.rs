//! A member of a classic group: its metadata, pending requests and session deadline.

use super::requests::JoinGroup;
use crate::offsets::{GroupMember, Protocol};
use bytes::Bytes;
use flumen_model::Mono;
use std::time::Duration;

/// Identifies a request that awaits a response. The caller chooses the ids and never reuses one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

#[derive(Clone, Debug)]
pub(super) struct Member {
    /// The part that is stored with the generation.
    pub(super) durable: GroupMember,
    /// Its pending JoinGroup, until the generation starts.
    pub(super) joining: Option<CallId>,
    /// Its pending SyncGroup, until the assignment is durable.
    pub(super) syncing: Option<CallId>,
    /// When its session expires; `None` if that time passed while it had a pending request.
    pub(super) session_deadline: Option<Mono>,
    /// The member has never been part of a generation. A pending request does not keep it alive, because its
    /// client may have disconnected.
    pub(super) is_new: bool,
    /// The member has joined the generation and has not sent SyncGroup yet.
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
        member.joining = Some(call);
        member.is_new = true;
        member
    }

    /// A member of a durable generation.
    pub(super) fn restored(durable: GroupMember, session_deadline: Mono) -> Member {
        let session_deadline = Some(session_deadline);
        Member { durable, joining: None, syncing: None, session_deadline, is_new: false, owes_sync: false }
    }

    /// Applies the timeouts and protocols of a rejoin.
    pub(super) fn update(&mut self, request: JoinGroup) {
        self.durable.session_timeout_ms = request.session_timeout_ms;
        self.durable.rebalance_timeout_ms = request.rebalance_timeout_ms;
        self.durable.protocols = owned(request.protocols);
    }

    /// Restarts the session timeout.
    pub(super) fn renew(&mut self, now: Mono) {
        self.session_deadline = Some(now.plus(millis(self.durable.session_timeout_ms)));
    }

    /// Whether the session has expired. A pending request keeps it alive, unless the member is new.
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

    /// Its metadata for a protocol.
    pub(super) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        let found = self.durable.protocols.iter().find(|known| &*known.name == protocol);
        found.map(|protocol| &protocol.metadata)
    }
}

/// Converts a client's milliseconds; negative values become zero.
pub(super) fn millis(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Copies the metadata, so that a member does not keep the whole request buffer alive.
pub(super) fn owned(mut protocols: Vec<Protocol>) -> Vec<Protocol> {
    for protocol in &mut protocols {
        protocol.metadata = Bytes::copy_from_slice(&protocol.metadata);
    }
    protocols
}
