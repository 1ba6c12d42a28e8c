//! A consumer group of Kafka's classic protocol: the handling of its members' requests. Time and random bits
//! are arguments; responses and commits are effects. The rebalance state machine is in `rebalance`.

mod rebalance;

use super::consumer::MatchBudget;
use super::coordinator::{Effect, Settings, in_group};
use super::events::{GroupProgress, RebalanceReason, RebalanceTracker, Stage};
use super::member::{CallId, Member, millis};
use super::requests::{
    GroupDescription, GroupStatus, Heartbeat, JoinGroup, JoinResponse, Joined, JoinedMember, LeavingMember,
    MemberDescription, SyncGroup, SyncResponse,
};
use super::subscribed::subscribes;
use crate::metadata::MetadataView;
use crate::offsets::{Generation, Protocol, SubscriptionName};
use bytes::Bytes;
use flumen_model::{Code, Error, Mono, Result, UnixMillis};
use std::collections::BTreeMap;
use std::time::Duration;

/// A member that joins for the first time is removed after this long, because its client may have
/// disconnected while it waited.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(300);

/// The context of one step of a group: the time, the settings, and the output for effects.
pub(super) struct Context<'a> {
    pub(super) now: Mono,
    pub(super) wall: UnixMillis,
    pub(super) settings: &'a Settings,
    pub(super) name: &'a SubscriptionName,
    pub(super) topics: &'a MetadataView,
    /// The heartbeat interval of consumer-protocol members in ms, and the interval for a member that waits
    /// for partitions.
    pub(super) heartbeat_ms: i32,
    pub(super) wait_ms: i32,
    /// The session timeout of consumer-protocol members.
    pub(super) session_ms: i32,
    pub(super) matching: &'a mut MatchBudget,
    pub(super) out: &'a mut Vec<Effect>,
    pub(super) rebalance: &'a mut RebalanceTracker,
}

impl Context<'_> {
    /// Records that a member has caused a change that needs a rebalance.
    pub(super) fn note_rebalance(&mut self, reason: RebalanceReason, member: &str) {
        self.rebalance.trigger(self.now, reason, Some(member));
    }

    fn joined(&mut self, call: CallId, response: Result<JoinResponse>) {
        self.out.push(Effect::Joined(call, response));
    }

    fn synced(&mut self, call: CallId, response: Result<SyncResponse>) {
        self.out.push(Effect::Synced(call, response));
    }

    /// Fails a classic member's JoinGroup or a consumer-protocol member's heartbeat.
    pub(super) fn reject(&mut self, call: CallId, is_classic: bool, error: Error) {
        match is_classic {
            true => self.joined(call, Err(error)),
            false => self.out.push(Effect::HeartbeatResponse(call, Err(in_group(self.name.as_str(), error)))),
        }
    }
}

/// The state of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Empty,
    /// Waiting for the members to join, until the deadline at most.
    Preparing {
        until: Mono,
        initial_delay: Option<InitialDelay>,
    },
    /// Waiting for the leader's assignment, or for it to become durable.
    Completing {
        assigned: bool,
    },
    Stable,
}

/// The delay of an empty group's first rebalance, which is extended as long as new members keep joining.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InitialDelay {
    /// The length of the current wait.
    delay: Duration,
    /// The remaining time for extensions, counted from the start of the current wait; the first wait is not
    /// included.
    left: Duration,
    /// Whether a member has joined during the current wait.
    grew: bool,
}

/// A classic group that has members or pending members.
#[derive(Debug)]
pub(super) struct ClassicGroup {
    phase: Phase,
    generation: i32,
    protocol_type: Box<str>,
    protocol: Box<str>,
    /// Empty without members.
    leader: Box<str>,
    members: BTreeMap<Box<str>, Member>,
    /// Member ids by instance id.
    static_members: BTreeMap<Box<str>, Box<str>>,
    /// Member ids that were issued but have not joined yet, with their deadlines.
    pending_members: BTreeMap<Box<str>, Mono>,
    /// The deadline for the members of a new generation to send SyncGroup.
    sync_until: Option<Mono>,
    /// When to retry storing the empty generation after a failure.
    retry_store_empty_at: Option<Mono>,
    /// Whether a generation of the group is durable or being stored.
    pub(super) is_stored: bool,
    /// The number of stores in flight.
    pub(super) storing: u32,
}

impl ClassicGroup {
    /// Creates an empty group, continuing from its empty durable generation if it has one.
    pub(super) fn new(stored: Option<&Generation>) -> ClassicGroup {
        ClassicGroup {
            phase: Phase::Empty,
            generation: stored.map_or(0, |stored| stored.number),
            protocol_type: stored.map(|stored| stored.protocol_type.clone()).unwrap_or_default(),
            protocol: Box::default(),
            leader: Box::default(),
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_members: BTreeMap::new(),
            sync_until: None,
            retry_store_empty_at: None,
            is_stored: stored.is_some(),
            storing: 0,
        }
    }

    /// Restores a group from its durable generation. Sessions start now, so that downtime of the coordinator
    /// does not expire any member.
    pub(super) fn restored(stored: &Generation, now: Mono) -> ClassicGroup {
        let mut group = ClassicGroup::new(Some(stored));
        for durable in &stored.members {
            if let Some(instance) = &durable.instance {
                group.static_members.insert(instance.clone(), durable.id.clone());
            }
            let member = Member::restored(durable.clone(), now.plus(millis(durable.session_timeout_ms)));
            group.members.insert(durable.id.clone(), member);
        }
        if !group.members.is_empty() {
            group.phase = Phase::Stable;
            group.protocol = stored.protocol.clone();
            group.leader = stored.leader.clone();
        }
        group
    }

    /// Whether the group has no state beyond what is durable.
    pub(super) fn is_idle(&self) -> bool {
        self.is_empty()
            && self.pending_members.is_empty()
            && self.storing == 0
            && self.retry_store_empty_at.is_none()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.phase == Phase::Empty
    }

    /// The approximate memory use of the members.
    pub(super) fn bytes(&self) -> u64 {
        let members: u64 = self.members.values().map(|member| member.durable.bytes()).sum();
        members
            + self.protocol_type.len() as u64
            + self.pending_members.keys().map(|id| id.len() as u64).sum::<u64>()
    }

    pub(super) fn join(
        &mut self,
        context: &mut Context<'_>,
        call: CallId,
        request: JoinGroup,
        random_bits: u128,
    ) -> Result<()> {
        self.check_capacity(context.settings, &request)?;
        self.check_protocols(&request)?;
        if request.member.is_empty() {
            self.join_new(context, call, request, random_bits);
            return Ok(());
        }
        if request.instance.is_none() && self.pending_members.remove(&*request.member).is_some() {
            let id = request.member.clone().into();
            self.add(context, call, id, request);
            return Ok(());
        }
        self.check_member(&request.member, request.instance.as_deref())?;
        let member = &self.members[&*request.member];
        let is_same = member.durable.protocols == request.protocols;
        let is_leader = *self.leader == *request.member;
        let is_retry = match self.phase {
            // The member's response may have been lost.
            Phase::Completing { .. } => is_same,
            // A leader rejoins to trigger a rebalance, even if its metadata is unchanged.
            Phase::Stable => is_same && !is_leader,
            _ => false,
        };
        if is_retry {
            let joined = self.joined(&request.member, &self.leader, false);
            context.joined(call, Ok(JoinResponse::Joined(joined)));
            return Ok(());
        }
        let reason = if is_same { RebalanceReason::LeaderRejoined } else { RebalanceReason::MetadataChanged };
        context.note_rebalance(reason, &request.member);
        let member = self.members.get_mut(&*request.member).expect("the member was checked");
        member.update(request);
        if let Some(older) = member.joining.replace(call) {
            context.joined(older, Err(rebalancing()));
        }
        self.rebalance(context);
        Ok(())
    }

    fn join_new(&mut self, context: &mut Context<'_>, call: CallId, request: JoinGroup, random_bits: u128) {
        let id = format!("{}-{}", request.instance.as_ref().unwrap_or(&request.client_id), uuid(random_bits));
        let holder =
            request.instance.as_deref().and_then(|instance| self.static_members.get(instance)).cloned();
        if let Some(old) = holder {
            self.replace(context, call, &old, id.into(), request);
        } else if request.instance.is_none() && request.requires_member_id {
            let until = context.now.plus(millis(request.session_timeout_ms));
            self.pending_members.insert(id.clone().into(), until);
            context.joined(call, Ok(JoinResponse::MemberIdRequired(id)));
        } else {
            self.add(context, call, id.into(), request);
        }
    }

    pub(super) fn sync(&mut self, context: &mut Context<'_>, call: CallId, request: SyncGroup) -> Result<()> {
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        let differs = |sent: &Option<String>, is: &str| sent.as_ref().is_some_and(|sent| sent != is);
        if differs(&request.protocol_type, &self.protocol_type) || differs(&request.protocol, &self.protocol)
        {
            return Err(inconsistent("the protocol or protocol type differs from the group's"));
        }
        if matches!(self.phase, Phase::Preparing { .. }) {
            return Err(rebalancing());
        }
        let member = self.members.get_mut(&*request.member).expect("the member was checked");
        member.owes_sync = false;
        if self.phase == Phase::Stable {
            let assignment = member.durable.assignment.clone();
            context.synced(call, Ok(self.synced(assignment)));
        } else if let Some(older) = member.syncing.replace(call) {
            context.synced(older, Err(rebalancing()));
        }
        if self.members.values().all(|member| !member.owes_sync) {
            self.sync_until = None;
        }
        if self.phase == (Phase::Completing { assigned: false }) && *self.leader == *request.member {
            self.assign(context, request.assignments);
        }
        Ok(())
    }

    pub(super) fn heartbeat(&mut self, now: Mono, request: &Heartbeat) -> Result<()> {
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        self.members.get_mut(&*request.member).expect("the member was checked").renew(now);
        if matches!(self.phase, Phase::Preparing { .. }) { Err(rebalancing()) } else { Ok(()) }
    }

    pub(super) fn leave(
        &mut self,
        context: &mut Context<'_>,
        leaving: Vec<LeavingMember>,
    ) -> Vec<Result<()>> {
        let members = self.members.len();
        let responses: Vec<_> = leaving.into_iter().map(|one| self.leave_one(context, &one)).collect();
        if self.members.len() < members {
            self.rebalance(context);
        } else {
            self.complete_if_all_joined(context);
        }
        responses
    }

    fn leave_one(&mut self, context: &mut Context<'_>, one: &LeavingMember) -> Result<()> {
        let instance = one.instance.as_deref();
        let id: Box<str> = match instance.and_then(|instance| self.static_members.get(instance)) {
            Some(holder) if one.member.is_empty() => holder.clone(),
            _ => one.member.as_str().into(),
        };
        if self.pending_members.remove(&id).is_some() {
            return Ok(());
        }
        self.check_member(&id, instance)?;
        context.note_rebalance(RebalanceReason::MemberLeft, &id);
        self.remove(context, &id);
        Ok(())
    }

    /// Checks whether this member may commit offsets. An accepted commit also counts as a heartbeat.
    pub(super) fn check_commit(
        &mut self,
        now: Mono,
        generation: i32,
        member: &str,
        instance: Option<&str>,
    ) -> Result<()> {
        if generation < 0 && self.is_empty() {
            return Ok(());
        }
        if generation < 0 && member.is_empty() && instance.is_none() {
            let message =
                "the group has active members, and only they can commit offsets; stop them or join the group";
            return Err(Error::new(Code::UnknownMember, message));
        }
        self.check_member(member, instance)?;
        self.check_generation(generation)?;
        if matches!(self.phase, Phase::Completing { .. }) {
            return Err(rebalancing());
        }
        self.members.get_mut(member).expect("the member was checked").renew(now);
        Ok(())
    }

    /// Checks whether the committed offsets of a topic may be deleted.
    pub(super) fn check_delete_offsets(&self, topic: &str) -> Result<()> {
        let reads =
            |member: &Member| member.metadata(&self.protocol).is_none_or(|sent| subscribes(sent, topic));
        if !self.members.values().any(reads) {
            return Ok(());
        }
        let message =
            format!("cannot delete offsets of topic {topic} while members of the group are subscribed to it");
        Err(Error::new(Code::GroupSubscribed, message))
    }

    /// Whether the group is stable, consists of consumers, and none is subscribed to the topic.
    pub(super) fn is_unsubscribed_from(&self, topic: &str) -> bool {
        self.phase == Phase::Stable
            && &*self.protocol_type == "consumer"
            && self.check_delete_offsets(topic).is_ok()
    }

    /// The members' protocol type; empty if the group never had members.
    pub(super) fn protocol_type(&self) -> &str {
        &self.protocol_type
    }

    pub(super) fn status(&self) -> GroupStatus {
        match self.phase {
            Phase::Empty => GroupStatus::Empty,
            Phase::Preparing { .. } => GroupStatus::PreparingRebalance,
            Phase::Completing { .. } => GroupStatus::CompletingRebalance,
            Phase::Stable => GroupStatus::Stable,
        }
    }

    pub(super) fn progress(&self) -> GroupProgress {
        let stage = match self.phase {
            Phase::Preparing { .. } | Phase::Completing { .. } => Stage::Assigning,
            Phase::Empty | Phase::Stable => Stage::Done,
        };
        GroupProgress { protocol: "classic", generation: self.generation, members: self.members.len(), stage }
    }

    pub(super) fn describe(&self) -> GroupDescription {
        let is_stable = self.phase == Phase::Stable;
        let only_stable = |bytes: Option<&Bytes>| bytes.filter(|_| is_stable).cloned().unwrap_or_default();
        let member = |member: &Member| MemberDescription {
            member: member.durable.id.clone(),
            instance: member.durable.instance.clone(),
            client_id: member.durable.client_id.clone(),
            client_host: member.durable.client_host.clone(),
            metadata: only_stable(member.metadata(&self.protocol)),
            assignment: only_stable(Some(&member.durable.assignment)),
        };
        GroupDescription {
            status: self.status(),
            protocol_type: self.protocol_type.clone(),
            protocol: if is_stable { self.protocol.clone() } else { Box::default() },
            members: self.members.values().map(member).collect(),
        }
    }

    fn joined(&self, id: &str, leader: &str, skip_assignment: bool) -> Joined {
        let member = |member: &Member| JoinedMember {
            member: member.durable.id.clone(),
            instance: member.durable.instance.clone(),
            metadata: member.metadata(&self.protocol).cloned().unwrap_or_default(),
        };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: leader.into(),
            member: id.into(),
            skip_assignment,
            members: if leader == id { self.members.values().map(member).collect() } else { Vec::new() },
        }
    }

    fn synced(&self, assignment: Bytes) -> SyncResponse {
        SyncResponse {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment,
        }
    }

    /// The existing member that sent this join, found by member id or instance id.
    fn rejoining_member(&self, request: &JoinGroup) -> Option<&Member> {
        let holder = request.instance.as_deref().and_then(|instance| self.static_members.get(instance));
        let id =
            holder.filter(|_| request.member.is_empty()).map_or(request.member.as_str(), |holder| holder);
        self.members.get(id)
    }

    /// How many bytes the group would grow by if the member joined.
    pub(super) fn growth(&self, request: &JoinGroup) -> u64 {
        let names = request.client_id.len()
            + request.client_host.len()
            + 2 * request.instance.as_ref().map_or(0, String::len);
        let sent: u64 = request.protocols.iter().map(Protocol::bytes).sum();
        let old: u64 = self
            .rejoining_member(request)
            .map_or(0, |member| member.durable.protocols.iter().map(Protocol::bytes).sum());
        match self.rejoining_member(request) {
            Some(_) => sent.saturating_sub(old),
            None => {
                sent + (names + request.protocol_type.len().saturating_sub(self.protocol_type.len())) as u64
            }
        }
    }

    fn check_capacity(&self, settings: &Settings, request: &JoinGroup) -> Result<()> {
        let waiting = || self.members.values().filter(|member| member.joining.is_some()).count();
        let known = self.rejoining_member(request);
        let is_full = match self.phase {
            Phase::Empty => false,
            Phase::Preparing { .. } => {
                known.is_none_or(|member| member.joining.is_none()) && waiting() >= settings.members_max
            }
            _ => known.is_none() && self.members.len() >= settings.members_max,
        };
        if is_full || (request.member.is_empty() && self.pending_members.len() >= settings.members_max) {
            let message = format!("the group has reached its limit of {} members", settings.members_max);
            return Err(Error::new(Code::GroupFull, message));
        }
        Ok(())
    }

    /// Checks that the new member supports a protocol that all members support.
    fn check_protocols(&self, request: &JoinGroup) -> Result<()> {
        if self.members.is_empty() {
            return match request.protocol_type.is_empty() || request.protocols.is_empty() {
                true => Err(inconsistent("a member must send a protocol type and at least one protocol")),
                false => Ok(()),
            };
        }
        let known_to_all = |name: &str| self.members.values().all(|member| member.supports(name));
        if *self.protocol_type != *request.protocol_type {
            let message = format!(
                "the member's protocol type differs from the group's, which is {:?}",
                self.protocol_type
            );
            return Err(inconsistent(&message));
        }
        match request.protocols.iter().any(|protocol| known_to_all(&protocol.name)) {
            true => Ok(()),
            false => {
                Err(inconsistent("the member supports none of the protocols that all other members support"))
            }
        }
    }

    fn check_member(&self, id: &str, instance: Option<&str>) -> Result<()> {
        if let Some(instance) = instance
            && let Some(holder) = self.static_members.get(instance)
            && **holder != *id
        {
            let message = format!("fenced: another member has joined with instance id {instance}");
            return Err(Error::new(Code::FencedInstance, message));
        }
        let is_known = instance.is_none_or(|instance| self.static_members.contains_key(instance));
        if is_known && self.members.contains_key(id) { Ok(()) } else { Err(unknown_member()) }
    }

    fn check_generation(&self, generation: i32) -> Result<()> {
        if generation == self.generation {
            return Ok(());
        }
        let message = format!(
            "generation {generation} is not the group's current generation {}; rejoin the group",
            self.generation
        );
        Err(Error::new(Code::IllegalGeneration, message))
    }
}

pub(super) fn unknown_member() -> Error {
    Error::new(Code::UnknownMember, "unknown member id; rejoin the group")
}

pub(super) fn rebalancing() -> Error {
    Error::new(Code::RebalanceInProgress, "the group is rebalancing; rejoin the group")
}

pub(super) fn inconsistent(why: &str) -> Error {
    Error::new(Code::InconsistentProtocol, why)
}

/// A version 4 UUID from random bits.
pub(super) fn uuid(random_bits: u128) -> uuid::Uuid {
    uuid::Builder::from_random_bytes(random_bits.to_be_bytes()).into_uuid()
}
