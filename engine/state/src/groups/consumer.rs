//! Groups of the consumer protocol (KIP-848), in which the coordinator assigns the partitions. A member
//! reports its identity, subscription and owned partitions in a heartbeat, and receives its assignment in the
//! response. There is no group-wide barrier: only partitions that move are paused, and a partition is
//! assigned to its new owner only after the old owner has confirmed the revocation.
//!
//! A new target assignment is made durable, in the format of a classic generation (`durable`), before any
//! member receives it. Reconciliation progress is not stored: after a failover the new coordinator assumes
//! that each member owns all partitions that it might own, until the member reports them. The group may also
//! contain classic members (`classic`), which allows online migration between the two protocols.

mod assignor;
mod classic;
mod describe;
mod durable;
mod embedded;
mod member;
mod partition_set;
mod patterns;
mod re2;
mod reconcile;
mod subscriber;
mod subscription;
mod target;

use super::classic_group::{Context, unknown_member};
use super::coordinator::Effect;
use super::events::RebalanceReason;
use super::member::CallId;
use super::requests::{ConsumerHeartbeat, HeartbeatResponse, LeavingMember};
use crate::offsets::Entry;
use assignor::Assignor;
use flumen_model::{Code, Error, Mono, PartitionNumber, Result, TopicId};
use member::{Member, OwnedPartitions, PendingRequest};
use partition_set::{PartitionCounts, PartitionSet, TopicPartition, Topics, to_partition_set};
use patterns::Patterns;
use std::collections::BTreeMap;
use std::rc::Rc;
use subscription::TopicSubscription;
use target::PendingTarget;

pub(super) use describe::describe_empty;
pub use durable::assigned_topics;
pub(super) use durable::is_consumer_protocol;
pub use embedded::assigned_partitions;
pub use partition_set::Assigned;
pub(super) use patterns::MatchBudget;
pub use patterns::compile as compile_pattern;
pub(super) use subscriber::Subscriber;

/// The epochs with which a member leaves permanently or temporarily.
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A group of the consumer protocol.
#[derive(Debug)]
pub(super) struct ConsumerGroup {
    /// The group epoch, which grows with each change that needs a new target assignment.
    epoch: i32,
    /// The epoch of the newest durable target assignment.
    assignment_epoch: i32,
    assignor: Assignor,
    members: BTreeMap<Box<str>, Member>,
    /// Member ids by instance id.
    static_members: BTreeMap<Box<str>, Box<str>>,
    /// How many members own, or may own, each partition. A partition without an entry is free.
    holders: BTreeMap<TopicPartition, u32>,
    /// Partitions of removed members. They stay reserved until the removal is durable, because a failover
    /// would restore those members.
    orphaned: Vec<TopicPartition>,
    /// The distinct subscriptions, each with the existing topics that it resolves to.
    subscriptions: BTreeMap<Rc<TopicSubscription>, Rc<Topics>>,
    patterns: Patterns,
    partitions: PartitionCounts,
    /// The metadata version that the subscriptions were resolved against, and the earliest time to resolve
    /// them again.
    metadata_version: u64,
    refresh_not_before: Mono,
    /// The target assignment that is being stored.
    pending_target: Option<PendingTarget>,
    /// The earliest time for the next target assignment.
    assign_not_before: Mono,
    /// Whether a generation of the group is durable or being stored.
    is_stored: bool,
}

/// Refuses an invalid heartbeat. A pattern that the group already has is not compiled again.
///
/// # Errors
/// [`Code::InvalidRequest`], [`Code::UnsupportedAssignor`], [`Code::InvalidPattern`].
pub(super) fn check_heartbeat(
    request: &ConsumerHeartbeat,
    group: Option<&ConsumerGroup>,
    matching: &mut MatchBudget,
) -> Result<()> {
    let is_join = request.epoch == 0;
    let owns_nothing = request.owned.as_ref().is_some_and(Vec::is_empty);
    let checks = [
        (request.member.is_empty() && !is_join, "the member id is empty"),
        (request.instance.as_ref().is_some_and(String::is_empty), "the instance id is empty"),
        (request.epoch < STATIC_LEAVE_EPOCH, "the member epoch is less than -2"),
        (
            is_join && request.rebalance_timeout_ms.is_none(),
            "a joining member must send its rebalance timeout",
        ),
        (is_join && !owns_nothing, "a joining member must send an empty list of owned partitions"),
        (
            is_join && request.topics.is_none() && request.pattern.is_none(),
            "a joining member must subscribe to topics or a pattern",
        ),
        (
            request.epoch == STATIC_LEAVE_EPOCH && request.instance.is_none(),
            "only a static member can leave temporarily (epoch -2)",
        ),
    ];
    if let Some((_, message)) = checks.into_iter().find(|(is_wrong, _)| *is_wrong) {
        return Err(Error::new(Code::InvalidRequest, message));
    }
    if let Some(name) = request.assignor.as_deref().filter(|name| Assignor::of_name(name).is_none()) {
        let message = format!("unsupported assignor {name:?}; use uniform or range, or leave it unset");
        return Err(Error::new(Code::UnsupportedAssignor, message.chars().take(200).collect::<String>()));
    }
    let is_new =
        |pattern: &&str| !pattern.is_empty() && group.is_none_or(|group| !group.patterns.contains(pattern));
    request.pattern.as_deref().filter(is_new).map_or(Ok(()), |pattern| matching.validate(pattern))
}

impl ConsumerGroup {
    /// Creates an empty group whose epochs continue from `number`, that of its last generation.
    pub(super) fn new(number: i32, is_stored: bool) -> ConsumerGroup {
        ConsumerGroup {
            epoch: number,
            assignment_epoch: number,
            assignor: Assignor::default(),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            holders: BTreeMap::new(),
            orphaned: Vec::new(),
            subscriptions: BTreeMap::new(),
            patterns: Patterns::default(),
            partitions: PartitionCounts::new(),
            metadata_version: 0,
            refresh_not_before: Mono(0),
            pending_target: None,
            assign_not_before: Mono(0),
            is_stored,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// All members in id order.
    fn members_by_id(&self) -> impl Iterator<Item = (&str, &Member)> {
        self.members.iter().map(|(id, member)| (&**id, member))
    }

    /// Whether the group has no state beyond what is durable.
    pub(super) fn is_idle(&self) -> bool {
        let is_settled = !self.is_stored || self.assignment_epoch == self.epoch;
        self.members.is_empty() && self.pending_target.is_none() && is_settled
    }

    /// The approximate memory use of the members.
    pub(super) fn bytes(&self) -> u64 {
        self.members.iter().map(|(id, member)| id.len() as u64 + member.bytes()).sum()
    }

    /// How many bytes the group would grow by if a member sent a subscription of this size.
    pub(super) fn growth(&self, id: &str, subscription_bytes: u64) -> u64 {
        subscription_bytes.saturating_sub(self.members.get(id).map_or(0, Member::subscription_bytes))
    }

    /// How many members send consumer-protocol heartbeats.
    pub(super) fn heartbeating(&self) -> usize {
        self.members.values().filter(|member| member.classic.is_none()).count()
    }

    /// Restarts the sessions of restored members with the group's timeout, which may have changed since they
    /// were stored.
    pub(super) fn restart_sessions(&mut self, now: Mono, session_ms: i32) {
        for member in self.members.values_mut().filter(|member| member.classic.is_none()) {
            member.session_ms = session_ms;
            member.renew(now);
        }
    }

    /// Handles a heartbeat. The response is an effect.
    pub(super) fn consumer_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        call: CallId,
        request: ConsumerHeartbeat,
        subscriber: Option<Subscriber>,
        random_bits: u128,
    ) -> Result<()> {
        let id: Box<str> = match request.member.as_str() {
            "" => super::classic_group::uuid(random_bits).to_string().into(),
            id => id.into(),
        };
        let is_new = match request.epoch {
            0 => self.join(context, &id, &request)?,
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => {
                self.check_member(&id, request.instance.as_deref())?;
                let is_temporary = request.epoch == STATIC_LEAVE_EPOCH;
                if is_temporary {
                    self.leave_temporarily(context, &id)
                } else {
                    context.note_rebalance(RebalanceReason::MemberLeft, &id);
                    self.remove(context, &id)
                }
                let response = HeartbeatResponse {
                    member: id,
                    epoch: request.epoch,
                    heartbeat_interval_ms: context.heartbeat_ms,
                    assigned: None,
                };
                context.out.push(Effect::HeartbeatResponse(call, Ok(response)));
                self.compute_target(context);
                return Ok(());
            }
            epoch => {
                self.check_epoch(&id, epoch, &request)?;
                false
            }
        };
        // A member must be part of a durable target assignment before it gets a response.
        let mut epoch = if request.epoch == 0 { self.epoch } else { self.assignment_epoch };
        let is_full = request.rebalance_timeout_ms.is_some()
            && (request.topics.is_some() || request.pattern.is_some())
            && request.owned.is_some();
        if self.update(context, &id, &request, subscriber) || is_new {
            self.require_target(context, &id, is_new);
            epoch = self.epoch;
        }
        let waiting = PendingRequest {
            call,
            epoch,
            owned: request.owned.map(to_partition_set),
            sends_assignment: is_full,
        };
        self.wait(context, &id, waiting);
        Ok(())
    }

    /// Increments the group epoch because a member has joined or changed its subscription.
    fn require_target(&mut self, context: &mut Context<'_>, id: &str, is_new: bool) {
        let reason =
            if is_new { RebalanceReason::MemberJoined } else { RebalanceReason::SubscriptionChanged };
        context.note_rebalance(reason, id);
        self.epoch = next(self.epoch);
    }

    /// Holds a member's request until the target assignment that it needs is durable, then responds.
    fn wait(&mut self, context: &mut Context<'_>, id: &str, mut waiting: PendingRequest) {
        if self.check_metadata(context) {
            waiting.epoch = self.epoch;
        }
        let member = self.members.get_mut(id).expect("the member was checked");
        member.renew(context.now);
        if let Some(older) = member.waiting.replace(waiting) {
            context.reject(older.call, member.classic.is_some(), replaced());
        }
        self.compute_target(context);
        self.respond(context, id);
    }

    /// Handles the join of a new member, a fenced one, or one whose response was lost. Returns whether the
    /// member id is new.
    fn join(&mut self, context: &mut Context<'_>, id: &str, request: &ConsumerHeartbeat) -> Result<bool> {
        let is_new = !self.members.contains_key(id);
        let holder =
            request.instance.as_ref().and_then(|instance| self.static_members.get(&**instance)).cloned();
        if let Some(holder) = holder.filter(|holder| **holder != *id) {
            let old = &self.members[&holder];
            if old.classic.is_none()
                && old.is_unconfirmed
                && context.now < old.first_heartbeat_deadline(context.heartbeat_ms)
            {
                let message = "the member with this instance id may still be alive after a coordinator \
                    failover; retry shortly";
                return Err(Error::new(Code::NotReady, message));
            }
            if old.classic.is_none() && !(old.has_left_temporarily || old.is_unconfirmed) {
                let message =
                    "another member is using this instance id; stop it, or wait for its session to expire";
                return Err(Error::new(Code::UnreleasedInstance, message));
            }
            self.replace_static_member(context, &holder, id);
        }
        if !self.members.contains_key(id) {
            self.check_capacity(context)?;
            self.add(context, id, request.instance.as_deref(), context.session_ms);
        }
        let member = self.members.get_mut(id).expect("the member exists or was just added");
        member.has_left_temporarily = false;
        member.classic = None;
        member.client_id = request.client_id.as_str().into();
        member.client_host = request.client_host.as_str().into();
        Ok(is_new)
    }

    /// Applies the changes in a heartbeat. Returns whether they need a new target assignment.
    fn update(
        &mut self,
        context: &Context<'_>,
        id: &str,
        request: &ConsumerHeartbeat,
        subscriber: Option<Subscriber>,
    ) -> bool {
        let member = self.members.get_mut(id).expect("the member was checked");
        member.session_ms = context.session_ms;
        member.rebalance_ms = request.rebalance_timeout_ms.unwrap_or(member.rebalance_ms);
        // A change of the preferred assignor alone triggers no rebalance; it counts in the next one.
        member.assignor = request.assignor.as_deref().map_or(member.assignor, Assignor::of_name);
        let has_same_rights =
            member.subscription.pattern.is_none() || member.subscription.subscriber == subscriber;
        if request.topics.is_none() && request.pattern.is_none() && has_same_rights {
            return false;
        }
        let names = match &request.topics {
            Some(topics) => topics.iter().map(|name| name.as_str().into()).collect(),
            None => member.subscription.names.clone(),
        };
        let pattern = request.pattern.as_deref().or(member.subscription.pattern.as_deref());
        let subscription = TopicSubscription::new(names, pattern, subscriber);
        self.subscribe(context.topics, id, subscription)
    }

    /// Rejects a new member if the group is full.
    pub(super) fn check_join(&self, context: &Context<'_>, request: &ConsumerHeartbeat) -> Result<()> {
        let is_replacement = |instance: &String| self.static_members.contains_key(&**instance);
        match request.instance.as_ref().is_some_and(is_replacement)
            || self.members.contains_key(&*request.member)
        {
            true => Ok(()),
            false => self.check_capacity(context),
        }
    }

    fn check_capacity(&self, context: &Context<'_>) -> Result<()> {
        let max = context.settings.members_max;
        if self.members.len() < max {
            return Ok(());
        }
        Err(Error::new(Code::GroupFull, format!("the group has reached its limit of {max} members")))
    }

    fn add(&mut self, context: &Context<'_>, id: &str, instance: Option<&str>, session_ms: i32) {
        let member = Member {
            instance: instance.map(Into::into),
            client_id: Box::default(),
            client_host: Box::default(),
            session_ms,
            rebalance_ms: 0,
            subscription: Rc::default(),
            assignor: None,
            epoch: 0,
            previous_epoch: 0,
            target: PartitionSet::new(),
            assigned: OwnedPartitions::new(),
            revoking: OwnedPartitions::new(),
            is_unconfirmed: false,
            has_left_temporarily: false,
            session_deadline: context.now,
            rebalance_deadline: None,
            waiting: None,
            classic: None,
        };
        self.put(id.into(), member);
    }

    /// Moves a static member's state, including its assignment, to its new member id.
    fn replace_static_member(&mut self, context: &mut Context<'_>, old: &str, id: &str) {
        let mut member = self.members.remove(old).expect("an instance id maps to a member");
        if let Some(waiting) = member.waiting.take() {
            let error = Error::new(
                Code::FencedInstance,
                "fenced: another member has joined with the same instance id",
            );
            context.reject(waiting.call, member.classic.is_some(), error);
        }
        (member.epoch, member.previous_epoch) = (0, 0);
        self.put(id.into(), member);
    }

    fn put(&mut self, id: Box<str>, member: Member) {
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        self.members.insert(id, member);
    }

    /// Handles a static member that leaves and expects to return within its session timeout. Its replacement
    /// needs no new target assignment.
    fn leave_temporarily(&mut self, context: &Context<'_>, id: &str) {
        let member = self.members.get_mut(id).expect("the member was checked");
        member.has_left_temporarily = true;
        member.rebalance_deadline = None;
        member.renew(context.now);
        let revoked = std::mem::take(&mut member.revoking);
        self.release(revoked.keys());
    }

    /// Removes a member and fails its pending request.
    fn remove(&mut self, context: &mut Context<'_>, id: &str) {
        let Some(member) = self.members.remove(id) else { return };
        self.orphaned.extend(member.holds());
        if let Some(waiting) = member.waiting {
            context.reject(waiting.call, member.classic.is_some(), unknown_member());
        }
        if let Some(instance) = &member.instance {
            self.static_members.remove(instance);
        }
        self.epoch = next(self.epoch);
    }

    /// Handles the classic LeaveGroup request, which admin clients also send.
    pub(super) fn leave(
        &mut self,
        context: &mut Context<'_>,
        leaving: Vec<LeavingMember>,
    ) -> Vec<Result<()>> {
        let leave = |one: LeavingMember| -> Result<()> {
            let instance = one.instance.as_deref();
            let holder = instance
                .filter(|_| one.member.is_empty())
                .and_then(|instance| self.static_members.get(instance));
            let id = holder.cloned().unwrap_or_else(|| one.member.as_str().into());
            self.check_member(&id, instance)?;
            context.note_rebalance(RebalanceReason::MemberLeft, &id);
            self.remove(context, &id);
            Ok(())
        };
        let responses = leaving.into_iter().map(leave).collect();
        self.compute_target(context);
        responses
    }

    fn check_member(&self, id: &str, instance: Option<&str>) -> Result<()> {
        let holder = instance.map(|instance| self.static_members.get(instance));
        match holder {
            Some(None) => Err(unknown_member()),
            Some(Some(holder)) if **holder != *id => Err(Error::new(
                Code::FencedInstance,
                "fenced: another member has joined with the same instance id",
            )),
            _ if self.members.contains_key(id) => Ok(()),
            _ => Err(unknown_member()),
        }
    }

    /// Checks that a heartbeat has the member's epoch, or is the retry of one whose response was lost.
    fn check_epoch(&mut self, id: &str, epoch: i32, request: &ConsumerHeartbeat) -> Result<()> {
        self.check_member(id, request.instance.as_deref())?;
        let member = self.members.get_mut(id).expect("the member was checked");
        if member.classic.is_some() {
            return Err(unknown_member());
        }
        if member.is_unconfirmed && epoch <= member.epoch {
            if request.owned.is_none() {
                let message = "the group has a new coordinator; retry with the list of owned partitions";
                return Err(Error::new(Code::NotReady, message));
            }
            member.epoch = epoch;
            member.previous_epoch = epoch;
        }
        let is_assigned = |(topic, numbers): &(TopicId, Vec<PartitionNumber>)| {
            numbers.iter().all(|number| member.assigned.contains_key(&(*topic, *number)))
        };
        let is_retry = || {
            epoch == member.previous_epoch
                && request.owned.as_ref().is_some_and(|owned| owned.iter().all(is_assigned))
        };
        if epoch == member.epoch || is_retry() {
            return Ok(());
        }
        let message = format!("the member epoch is {}, not {epoch}; rejoin the group", member.epoch);
        Err(Error::new(Code::FencedMemberEpoch, message))
    }

    /// Checks whether a member may commit these offsets. An older epoch is accepted if the member has owned
    /// all the partitions since that epoch, because no other member can have consumed them.
    pub(super) fn check_commit(&mut self, now: Mono, epoch: i32, id: &str, offsets: &[Entry]) -> Result<()> {
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        if epoch < 0 && id.is_empty() {
            let message =
                "the group has active members, and only they can commit offsets; stop them or join the group";
            return Err(Error::new(Code::UnknownMember, message));
        }
        let member = self.members.get_mut(id).ok_or_else(unknown_member)?;
        let may = |entry: &Entry| member.has_since(&(entry.topic, entry.partition), epoch);
        let is_current =
            epoch == member.epoch || (0 < epoch && epoch < member.epoch && offsets.iter().all(may));
        let code = if member.classic.is_some() { Code::IllegalGeneration } else { Code::StaleMemberEpoch };
        if !is_current {
            let message = format!(
                "the member epoch is {}, and the member has not owned all of these partitions \
                     since epoch {epoch}",
                member.epoch
            );
            return Err(Error::new(code, message));
        }
        if member.classic.is_some() {
            member.renew(now);
        }
        Ok(())
    }

    /// Removes members that timed out, continues pattern matching, and computes a target assignment that is
    /// due.
    pub(super) fn tick(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let timeout = |member: &Member| {
            if member.waiting.is_none() && member.session_deadline <= now {
                return Some(RebalanceReason::SessionTimeout);
            }
            member.rebalance_deadline.filter(|until| *until <= now).map(|_| RebalanceReason::RebalanceTimeout)
        };
        let late = self.members.iter().filter_map(|(id, member)| Some((id.clone(), timeout(member)?)));
        for (id, reason) in late.collect::<Vec<_>>() {
            context.note_rebalance(reason, &id);
            self.remove(context, &id);
        }
        self.match_patterns(context.topics, context.matching, now);
        self.compute_target(context);
    }

    /// The next deadline for [`ConsumerGroup::tick`].
    pub(super) fn next_wake(&self) -> Option<Mono> {
        let idle = self.members.values().filter(|member| member.waiting.is_none());
        let rebalance_deadlines = self.members.values().filter_map(|member| member.rebalance_deadline);
        let next_target =
            (self.pending_target.is_none() && self.needs_target()).then_some(self.assign_not_before);
        idle.map(|member| member.session_deadline)
            .chain(rebalance_deadlines)
            .chain(next_target)
            .chain(self.patterns.next_wake())
            .min()
    }
}

fn replaced() -> Error {
    Error::new(Code::NotReady, "superseded by a newer request from the same member")
}

/// The next epoch; wraps around to 1.
fn next(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Embedded subscriptions and assignments of classic members, for tests.
#[cfg(test)]
pub(super) mod tests_of_classic {
    use super::embedded::EmbeddedAssignment;
    use bytes::{BufMut, Bytes, BytesMut};
    use flumen_model::PartitionNumber;

    pub(in crate::groups) fn encode_assignment(topic: &str, numbers: &[u32]) -> Bytes {
        let numbers: Vec<_> = numbers.iter().copied().map(PartitionNumber).collect();
        let partitions = if numbers.is_empty() { Vec::new() } else { vec![(topic.into(), numbers)] };
        EmbeddedAssignment::write(&partitions, &[])
    }

    /// A version 1 subscription: the topics, no user data, and owned partitions of the first topic.
    pub(in crate::groups) fn encode_subscription(topics: &[&str], has: &[u32]) -> Bytes {
        let names: Vec<Box<str>> = topics.iter().copied().map(Into::into).collect();
        let mut out = BytesMut::from(&super::embedded::EmbeddedSubscription::write(names.iter(), &[])[..]);
        out[1] = 1;
        out.put_slice(&encode_assignment(topics[0], has)[2..]);
        out.truncate(out.len() - 4);
        out.freeze()
    }
}
