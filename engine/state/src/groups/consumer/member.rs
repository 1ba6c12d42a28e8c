//! A member of a consumer-protocol group: its subscription, target assignment and owned partitions. Each
//! heartbeat moves it one step towards its target, independently of the other members.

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

/// Partitions, each with the member epoch since which the member has owned it.
pub(super) type OwnedPartitions = BTreeMap<TopicPartition, i32>;

#[derive(Clone, Debug)]
pub(super) struct Member {
    /// The instance id of a static member.
    pub(super) instance: Option<Box<str>>,
    pub(super) client_id: Box<str>,
    pub(super) client_host: Box<str>,
    pub(super) session_ms: i32,
    pub(super) rebalance_ms: i32,
    pub(super) subscription: Rc<TopicSubscription>,
    /// Its preferred assignor.
    pub(super) assignor: Option<Assignor>,
    /// The last epoch sent to it; 0 before the first.
    pub(super) epoch: i32,
    /// The epoch before that, which the member uses to retry after a lost response.
    pub(super) previous_epoch: i32,
    /// Its target assignment.
    pub(super) target: PartitionSet,
    /// The partitions that it owns or has been assigned.
    pub(super) assigned: OwnedPartitions,
    /// The partitions that it was asked to revoke and has not confirmed yet.
    pub(super) revoking: OwnedPartitions,
    /// After a failover or upgrade, `assigned` and `revoking` are a superset of what the member owns, until
    /// it reports its partitions.
    pub(super) is_unconfirmed: bool,
    /// A static member that left with epoch −2. The next member with its instance id replaces it.
    pub(super) has_left_temporarily: bool,
    /// The member is removed unless it sends a heartbeat by this time.
    pub(super) session_deadline: Mono,
    /// The member is removed unless it has revoked its partitions, or rejoined, by this time.
    pub(super) rebalance_deadline: Option<Mono>,
    /// Its request, held until the target assignment that it needs is durable.
    pub(super) waiting: Option<PendingRequest>,
    /// Its protocols, if it is a classic member.
    pub(super) classic: Option<Vec<Protocol>>,
}

/// A request that awaits its response.
#[derive(Clone, Debug)]
pub(super) struct PendingRequest {
    pub(super) call: CallId,
    /// The epoch whose target assignment it needs.
    pub(super) epoch: i32,
    /// The partitions that the member reports as owned.
    pub(super) owned: Option<PartitionSet>,
    /// Whether the response includes the assignment even if it is unchanged.
    pub(super) sends_assignment: bool,
}

impl Member {
    /// Restarts the session timeout.
    pub(super) fn renew(&mut self, now: Mono) {
        self.session_deadline = now.plus(millis(self.session_ms));
    }

    /// The time by which a restored member has sent a heartbeat if it is alive.
    pub(super) fn first_heartbeat_deadline(&self, heartbeat_ms: i32) -> Mono {
        let since = self.session_deadline.0.saturating_sub(millis(self.session_ms).as_nanos() as u64);
        Mono(since).plus(millis(heartbeat_ms))
    }

    /// Whether the member has reached its target assignment.
    pub(super) fn is_complete(&self) -> bool {
        self.revoking.is_empty() && self.assigned.len() == self.target.len()
    }

    /// Whether the member has owned the partition continuously since `epoch`, so that it may commit with that
    /// epoch.
    pub(super) fn has_since(&self, place: &TopicPartition, epoch: i32) -> bool {
        let since = self.assigned.get(place).or_else(|| self.revoking.get(place));
        since.is_some_and(|since| *since <= epoch)
    }

    /// The partitions that it owns or may own.
    pub(super) fn holds(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether a classic member supports a protocol; always true for other members.
    pub(super) fn supports(&self, protocol: &str) -> bool {
        self.classic.as_ref().is_none_or(|known| known.iter().any(|one| &*one.name == protocol))
    }

    /// The durable form of the member.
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

    /// Its approximate memory use.
    pub(super) fn bytes(&self) -> u64 {
        let names = self.client_id.len()
            + self.client_host.len()
            + self.instance.as_ref().map_or(0, |name| 2 * name.len());
        let places = 32 * (self.target.len() + 2 * (self.assigned.len() + self.revoking.len()));
        (names + places) as u64 + self.subscription_bytes()
    }

    /// The approximate memory use of its subscription and protocols.
    pub(super) fn subscription_bytes(&self) -> u64 {
        self.subscription.bytes + self.classic.iter().flatten().map(Protocol::bytes).sum::<u64>()
    }
}

/// The subscription of a classic member, which is the same in all of its protocols.
pub(super) fn embedded_subscription(protocols: &[Protocol]) -> Option<EmbeddedSubscription> {
    EmbeddedSubscription::read(&protocols.first()?.metadata)
}
