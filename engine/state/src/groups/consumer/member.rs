//! A member of a group whose partitions the coordinator shares: what it wants, what it shall have, and what it has. It goes
//! from one to the other by itself, a step with each heartbeat.

use super::assignor::Assignor;
use super::embedded::EmbeddedSubscription;
use super::partition_set::{PartitionSet, TopicPartition};
use super::subscription::TopicSubscription;
use crate::groups::member::{CallId, millis};
use crate::offsets::{GroupMember, Protocol};
use bytes::Bytes;
use flumen_model::Mono;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Partitions, and the epoch of the member since which it has each.
pub(super) type OwnedPartitions = BTreeMap<TopicPartition, i32>;

#[derive(Clone, Debug)]
pub(super) struct Member {
    /// The name of a static member.
    pub(super) instance: Option<Box<str>>,
    pub(super) client_id: Box<str>,
    pub(super) client_host: Box<str>,
    pub(super) session_ms: i32,
    pub(super) rebalance_ms: i32,
    pub(super) subscription: Rc<TopicSubscription>,
    /// The assignor that it would like.
    pub(super) assignor: Option<Assignor>,
    /// The epoch that it was told last; 0 before the first.
    pub(super) epoch: i32,
    /// The one before that: a lost answer is asked for again with it.
    pub(super) previous_epoch: i32,
    /// What it shall have.
    pub(super) target: PartitionSet,
    /// What it has, or is told to take.
    pub(super) assigned: OwnedPartitions,
    /// What it has been told to give up and has not yet.
    pub(super) revoking: OwnedPartitions,
    /// What it has is a guess of a coordinator that took over, and more than it can have, until it says so itself.
    pub(super) is_unconfirmed: bool,
    /// A static member that said it would come back. Its successor takes over.
    pub(super) has_left_temporarily: bool,
    /// It is gone unless it is heard of until then.
    pub(super) session_deadline: Mono,
    /// It is gone unless it has given up, or joined again, what it was told to until then.
    pub(super) rebalance_deadline: Option<Mono>,
    /// Its call, until the target that it needs is durable.
    pub(super) waiting: Option<PendingRequest>,
    /// What it said as a member of the classic protocol, if it is one.
    pub(super) classic: Option<Vec<Protocol>>,
}

/// A call that waits for its answer.
#[derive(Clone, Debug)]
pub(super) struct PendingRequest {
    pub(super) call: CallId,
    /// The epoch whose target it needs.
    pub(super) epoch: i32,
    /// What the member says it has.
    pub(super) owned: Option<PartitionSet>,
    /// Whether it is told its partitions even if they are the same.
    pub(super) sends_assignment: bool,
}

impl Member {
    /// It was heard of.
    pub(super) fn renew(&mut self, now: Mono) {
        self.session_deadline = now.plus(millis(self.session_ms));
    }

    /// When a member that was taken over has been heard of, if it lives.
    pub(super) fn first_heartbeat_deadline(&self, heartbeat_ms: i32) -> Mono {
        let since = self.session_deadline.0.saturating_sub(millis(self.session_ms).as_nanos() as u64);
        Mono(since).plus(millis(heartbeat_ms))
    }

    /// Whether it has what it shall have; else it waits for others to give it up.
    pub(super) fn is_complete(&self) -> bool {
        self.revoking.is_empty() && self.assigned.len() == self.target.len()
    }

    /// Whether it may commit a position in the partition, as of an epoch of its own: it had it then, and no other since.
    pub(super) fn has_since(&self, place: &TopicPartition, epoch: i32) -> bool {
        let since = self.assigned.get(place).or_else(|| self.revoking.get(place));
        since.is_some_and(|since| *since <= epoch)
    }

    /// What it has, surely or perhaps.
    pub(super) fn holds(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether a member of the classic protocol knows a way to share.
    pub(super) fn supports(&self, protocol: &str) -> bool {
        self.classic.as_ref().is_none_or(|known| known.iter().any(|one| &*one.name == protocol))
    }

    /// What is durable of it.
    pub(super) fn stored(&self, id: &str, assignment: Bytes, protocols: Vec<Protocol>) -> GroupMember {
        GroupMember {
            id: id.into(),
            instance: self.instance.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            session_timeout_ms: self.session_ms,
            rebalance_timeout_ms: self.rebalance_ms,
            assignment,
            protocols,
        }
    }

    /// What it takes in memory, about.
    pub(super) fn bytes(&self) -> u64 {
        let names = self.client_id.len()
            + self.client_host.len()
            + self.instance.as_ref().map_or(0, |name| 2 * name.len());
        let places = 32 * (self.target.len() + 2 * (self.assigned.len() + self.revoking.len()));
        (names + places) as u64 + self.subscription_bytes()
    }

    /// The same of what it has said.
    pub(super) fn subscription_bytes(&self) -> u64 {
        self.subscription.bytes + self.classic.iter().flatten().map(Protocol::bytes).sum::<u64>()
    }
}

/// What a member of the classic protocol says; that is the same in all protocols that it names.
pub(super) fn embedded_subscription(protocols: &[Protocol]) -> Option<EmbeddedSubscription> {
    EmbeddedSubscription::read(&protocols.first()?.metadata)
}
