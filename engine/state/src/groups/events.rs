//! Events that operators want in the log: rebalances of consumer groups and membership changes of share
//! groups. The state machines return them as values, and the caller logs them. Their number does not grow
//! with the number of members or heartbeats.

use crate::offsets::SubscriptionName;
use flumen_model::Mono;
use std::time::Duration;

/// A rebalance that is still in progress after this long is reported once.
const SLOW_AFTER: Duration = Duration::from_secs(60);

/// An event of a consumer group or share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// A consumer group has started to rebalance. Changes that arrive before it completes are part of the
    /// same rebalance.
    RebalanceStarted(Rebalance),
    /// A rebalance has been in progress for a minute or more.
    RebalanceSlow(Rebalance),
    /// All members have their new assignment, or the group is empty.
    RebalanceCompleted(Rebalance),
    /// Members of a share group have joined, left or changed their subscription.
    ShareMembershipChanged(ShareMembership),
}

/// A rebalance, and the state of its group at the time of the event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    /// The consumer group.
    pub group: SubscriptionName,
    /// The group's protocol, as in the client setting `group.protocol`: `classic` or `consumer`.
    pub protocol: &'static str,
    /// The change that started the rebalance.
    pub reason: RebalanceReason,
    /// The member that caused that change, if one did.
    pub member: Option<Box<str>>,
    /// The generation of a classic group, or the group epoch in the consumer protocol.
    pub generation: i32,
    /// The number of members.
    pub members: usize,
    /// The time since the rebalance started.
    pub duration: Duration,
}

/// The change that starts a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceReason {
    /// A member joined.
    MemberJoined,
    /// A member left, or an admin removed it.
    MemberLeft,
    /// A member sent no heartbeat within its session timeout.
    SessionTimeout,
    /// A member did not sync, rejoin or revoke its partitions within its rebalance timeout.
    RebalanceTimeout,
    /// A member of a consumer-protocol group changed its subscription.
    SubscriptionChanged,
    /// A member of a classic group rejoined with different metadata: its subscription changed, or it has
    /// revoked partitions in a cooperative rebalance.
    MetadataChanged,
    /// The leader of a classic group rejoined, which it does when it sees that partitions were added.
    LeaderRejoined,
    /// A subscribed topic was created, deleted or given more partitions.
    PartitionsChanged,
    /// The group was downgraded to the classic protocol.
    ProtocolChanged,
}

impl RebalanceReason {
    /// The reason as it appears in the log.
    pub fn name(self) -> &'static str {
        match self {
            RebalanceReason::MemberJoined => "member joined",
            RebalanceReason::MemberLeft => "member left",
            RebalanceReason::SessionTimeout => "session timeout",
            RebalanceReason::RebalanceTimeout => "rebalance timeout",
            RebalanceReason::SubscriptionChanged => "subscription changed",
            RebalanceReason::MetadataChanged => "member metadata changed",
            RebalanceReason::LeaderRejoined => "leader rejoined",
            RebalanceReason::PartitionsChanged => "topics or partitions changed",
            RebalanceReason::ProtocolChanged => "protocol changed",
        }
    }
}

/// The membership changes of a share group since its previous event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareMembership {
    /// The share group.
    pub group: Box<str>,
    /// The group epoch after the changes.
    pub epoch: i32,
    /// The number of members after the changes.
    pub members: usize,
    /// The changes.
    pub changes: MembershipChanges,
}

/// Counts of membership changes, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MembershipChanges {
    /// Members that joined.
    pub joined: usize,
    /// Members that left.
    pub left: usize,
    /// Members that were removed because their session timed out.
    pub timed_out: usize,
    /// Members that changed their subscription.
    pub resubscribed: usize,
}

/// A group's state after a step, as far as events need it.
pub(super) struct GroupProgress {
    pub(super) protocol: &'static str,
    pub(super) generation: i32,
    pub(super) members: usize,
    pub(super) stage: Stage,
}

/// How far a group is in a rebalance.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The group needs a new assignment.
    Assigning,
    /// The assignment exists, and some members have not reached it. A restored group is in this stage
    /// without a rebalance, until its members have reported their partitions.
    Reconciling,
    /// The group is stable or empty.
    Done,
}

/// Follows one group's rebalances, across changes of its protocol.
#[derive(Debug, Default)]
pub(super) struct RebalanceTracker(Option<InProgress>);

#[derive(Debug)]
struct InProgress {
    reason: RebalanceReason,
    member: Option<Box<str>>,
    started: Mono,
    is_reported_slow: bool,
}

impl RebalanceTracker {
    /// Records a change that needs a rebalance. It has no effect while one is in progress.
    pub(super) fn trigger(&mut self, now: Mono, reason: RebalanceReason, member: Option<&str>) {
        self.0.get_or_insert_with(|| InProgress {
            reason,
            member: member.map(Into::into),
            started: now,
            is_reported_slow: false,
        });
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.0.is_some()
    }

    /// Reports the events of one step. `was_in_progress` is the state before that step.
    pub(super) fn report(
        &mut self,
        now: Mono,
        group: &SubscriptionName,
        was_in_progress: bool,
        progress: &GroupProgress,
        events: &mut Vec<GroupEvent>,
    ) {
        if progress.stage == Stage::Assigning {
            // Every other reason is recorded where it arises. This one also arises while restoring a group.
            self.trigger(now, RebalanceReason::PartitionsChanged, None);
        }
        let Some(current) = &mut self.0 else { return };
        let duration = now.since(current.started);
        let rebalance = || Rebalance {
            group: group.clone(),
            protocol: progress.protocol,
            reason: current.reason,
            member: current.member.clone(),
            generation: progress.generation,
            members: progress.members,
            duration,
        };
        if !was_in_progress {
            events.push(GroupEvent::RebalanceStarted(rebalance()));
        }
        if progress.stage == Stage::Done {
            events.push(GroupEvent::RebalanceCompleted(rebalance()));
            self.0 = None;
        } else if duration >= SLOW_AFTER && !current.is_reported_slow {
            events.push(GroupEvent::RebalanceSlow(rebalance()));
            current.is_reported_slow = true;
        }
    }
}
