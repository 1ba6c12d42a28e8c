//! Groups whose partitions the coordinator shares itself (KIP-848). A member says in one heartbeat who it is, what it wants and
//! what it has, and is told what it shall have. Nobody waits for all others: only partitions that move stand still, and a
//! partition is given to nobody before whoever has it says that it has it no more.
//!
//! A new target is durable before anybody is told of it, in the same form as a generation of the classic protocol (`kept`). What
//! becomes of it is not: a coordinator that takes over takes for possible what was, until each member says what it has. Members
//! of the classic protocol may be among the others (`classic`): so groups move from one protocol to the other while they run.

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
mod subscription;
mod target;

use super::classic_group::{Context, unknown_member};
use super::coordinator::Effect;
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
pub(super) use durable::is_consumer_protocol;
pub use partition_set::Assigned;
pub(super) use patterns::MatchBudget;

/// The epochs with which a member leaves, for good and for a while.
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A group whose coordinator shares its partitions.
#[derive(Debug)]
pub(super) struct ConsumerGroup {
    /// Grows with everything that asks for another target.
    epoch: i32,
    /// That of the newest durable target.
    assignment_epoch: i32,
    assignor: Assignor,
    members: BTreeMap<Box<str>, Member>,
    /// Static names and the members that hold them.
    static_members: BTreeMap<Box<str>, Box<str>>,
    /// How many members have a partition, surely or perhaps. It is free when there is none.
    holders: BTreeMap<TopicPartition, u32>,
    /// What members had that were dropped. They may come back until it is durable that they are gone.
    orphaned: Vec<TopicPartition>,
    /// What members want, and the topics that there are of it.
    subscriptions: BTreeMap<Rc<TopicSubscription>, Rc<Topics>>,
    patterns: Patterns,
    partitions: PartitionCounts,
    /// The metadata in which they were looked for, and when that may be done again.
    metadata_version: u64,
    refresh_not_before: Mono,
    /// The target that is about to be durable.
    pending_target: Option<PendingTarget>,
    /// When there may be another one.
    assign_not_before: Mono,
    /// Something of it is durable, or is about to be.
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
    let has_nothing = request.owned.as_ref().is_some_and(Vec::is_empty);
    let wrong = [
        (request.member.is_empty() && !is_join, "a member has an id"),
        (request.instance.as_ref().is_some_and(String::is_empty), "a static name is not empty"),
        (request.epoch < STATIC_LEAVE_EPOCH, "there is no such epoch"),
        (
            is_join && request.rebalance_timeout_ms.is_none(),
            "whoever joins says how long it may take to give partitions up",
        ),
        (is_join && !has_nothing, "whoever joins has no partitions yet"),
        (
            is_join && request.topics.is_none() && request.pattern.is_none(),
            "whoever joins says what it reads",
        ),
        (
            request.epoch == STATIC_LEAVE_EPOCH && request.instance.is_none(),
            "only static members leave for a while",
        ),
    ];
    if let Some((_, what)) = wrong.into_iter().find(|(is_wrong, _)| *is_wrong) {
        return Err(Error::new(Code::InvalidRequest, what));
    }
    if let Some(name) = request.assignor.as_deref().filter(|name| Assignor::of_name(name).is_none()) {
        let message = format!("there is no assignor {name:?}: name uniform or range, or none");
        return Err(Error::new(Code::UnsupportedAssignor, message.chars().take(200).collect::<String>()));
    }
    let is_new =
        |pattern: &&str| !pattern.is_empty() && group.is_none_or(|group| !group.patterns.contains(pattern));
    request.pattern.as_deref().filter(is_new).map_or(Ok(()), |pattern| matching.validate(pattern))
}

impl ConsumerGroup {
    /// Behind the number of the group's last generation.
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

    /// All members by their ids.
    fn members_by_id(&self) -> impl Iterator<Item = (&str, &Member)> {
        self.members.iter().map(|(id, member)| (&**id, member))
    }

    /// Whether nothing is known of it that is not durable.
    pub(super) fn is_idle(&self) -> bool {
        let is_settled = !self.is_stored || self.assignment_epoch == self.epoch;
        self.members.is_empty() && self.pending_target.is_none() && is_settled
    }

    /// What its members take in memory, about.
    pub(super) fn bytes(&self) -> u64 {
        self.members.iter().map(|(id, member)| id.len() as u64 + member.bytes()).sum()
    }

    /// What the group would grow by if a member said so many bytes.
    pub(super) fn growth(&self, id: &str, subscription_bytes: u64) -> u64 {
        subscription_bytes.saturating_sub(self.members.get(id).map_or(0, Member::subscription_bytes))
    }

    /// How many members are to be heard of by this protocol.
    pub(super) fn heartbeating(&self) -> usize {
        self.members.values().filter(|member| member.classic.is_none()).count()
    }

    /// Restarts the sessions of restored members with the group's timeout, which may have changed since they were stored.
    pub(super) fn restart_sessions(&mut self, now: Mono, session_ms: i32) {
        for member in self.members.values_mut().filter(|member| member.classic.is_none()) {
            member.session_ms = session_ms;
            member.renew(now);
        }
    }

    /// Takes in what a member says of itself. Its answer is an effect.
    pub(super) fn consumer_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        call: CallId,
        request: ConsumerHeartbeat,
        chance: u128,
    ) -> Result<()> {
        let id: Box<str> = match request.member.as_str() {
            "" => super::classic_group::uuid(chance).to_string().into(),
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
        // What is durable must name a member before it is told anything.
        let mut epoch = if request.epoch == 0 { self.epoch } else { self.assignment_epoch };
        let is_full = request.rebalance_timeout_ms.is_some()
            && (request.topics.is_some() || request.pattern.is_some())
            && request.owned.is_some();
        if self.update(context, &id, &request) || is_new {
            self.epoch = next(self.epoch);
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

    /// Answers a member's call, once the target that it needs is durable.
    fn wait(&mut self, context: &mut Context<'_>, id: &str, mut waiting: PendingRequest) {
        if self.check_metadata(context) {
            waiting.epoch = self.epoch;
        }
        let member = self.members.get_mut(id).expect("it was looked at");
        member.renew(context.now);
        if let Some(older) = member.waiting.replace(waiting) {
            context.reject(older.call, member.classic.is_some(), replaced());
        }
        self.compute_target(context);
        self.respond(context, id);
    }

    /// A new member, one that was fenced, or one whose answer was lost. Tells whether the group did not know its id.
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
                let message = "whoever has the static name may live: it has a moment to say so";
                return Err(Error::new(Code::NotReady, message));
            }
            if old.classic.is_none() && !(old.has_left_temporarily || old.is_unconfirmed) {
                let message =
                    "another member has the static name: stop it, or wait until its session is over";
                return Err(Error::new(Code::UnreleasedInstance, message));
            }
            self.replace_static_member(context, &holder, id);
        }
        if !self.members.contains_key(id) {
            self.check_capacity(context)?;
            self.add(context, id, request.instance.as_deref(), context.session_ms);
        }
        let member = self.members.get_mut(id).expect("it is there by now");
        (member.has_left_temporarily, member.classic) = (false, None);
        (member.client_id, member.client_host) =
            (request.client_id.as_str().into(), request.client_host.as_str().into());
        Ok(is_new)
    }

    /// Takes over what a member says anew, and tells whether that asks for another target.
    fn update(&mut self, context: &Context<'_>, id: &str, request: &ConsumerHeartbeat) -> bool {
        let member = self.members.get_mut(id).expect("it was looked at");
        member.session_ms = context.session_ms;
        member.rebalance_ms = request.rebalance_timeout_ms.unwrap_or(member.rebalance_ms);
        // A new wish alone moves nothing: it counts at the next occasion.
        member.assignor = request.assignor.as_deref().map_or(member.assignor, Assignor::of_name);
        if request.topics.is_none() && request.pattern.is_none() {
            return false;
        }
        let names = match &request.topics {
            Some(topics) => topics.iter().map(|name| name.as_str().into()).collect(),
            None => member.subscription.names.clone(),
        };
        let pattern = request.pattern.as_deref().or(member.subscription.pattern.as_deref());
        let subscription = TopicSubscription::new(names, pattern);
        self.subscribe(context.topics, id, subscription)
    }

    /// Refuses a newcomer for whom there is no place.
    pub(super) fn check_join(&self, context: &Context<'_>, request: &ConsumerHeartbeat) -> Result<()> {
        let has_place = |instance: &String| self.static_members.contains_key(&**instance);
        match request.instance.as_ref().is_some_and(has_place) || self.members.contains_key(&*request.member)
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
        Err(Error::new(Code::GroupFull, format!("the group has {max} members, which is its limit")))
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

    /// A static member is back under a new id, and has what the old one had.
    fn replace_static_member(&mut self, context: &mut Context<'_>, old: &str, id: &str) {
        let mut member = self.members.remove(old).expect("a static name belongs to a member");
        if let Some(waiting) = member.waiting.take() {
            let error = Error::new(Code::FencedInstance, "another member took over the static name");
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

    /// A static member stops, to come back within its session. Its successor needs no new target.
    fn leave_temporarily(&mut self, context: &Context<'_>, id: &str) {
        let member = self.members.get_mut(id).expect("it was checked");
        (member.has_left_temporarily, member.rebalance_deadline) = (true, None);
        member.renew(context.now);
        let revoked = std::mem::take(&mut member.revoking);
        self.release(revoked.keys());
    }

    /// Drops a member; its call is answered.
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

    /// Members leave by Kafka's older request, which admins send too.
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
            Some(Some(holder)) if **holder != *id => {
                Err(Error::new(Code::FencedInstance, "another member took over the static name"))
            }
            _ if self.members.contains_key(id) => Ok(()),
            _ => Err(unknown_member()),
        }
    }

    /// Whether a heartbeat is of the member's epoch, or repeats one whose answer was lost.
    fn check_epoch(&mut self, id: &str, epoch: i32, request: &ConsumerHeartbeat) -> Result<()> {
        self.check_member(id, request.instance.as_deref())?;
        let member = self.members.get_mut(id).expect("it was checked");
        if member.classic.is_some() {
            return Err(unknown_member());
        }
        if member.is_unconfirmed && epoch <= member.epoch {
            if request.owned.is_none() {
                let message = "the group has a new coordinator: say what you have, then go on";
                return Err(Error::new(Code::NotReady, message));
            }
            (member.epoch, member.previous_epoch) = (epoch, epoch);
        }
        let is_had = |(topic, numbers): &(TopicId, Vec<PartitionNumber>)| {
            numbers.iter().all(|number| member.assigned.contains_key(&(*topic, *number)))
        };
        let is_repeated = || {
            epoch == member.previous_epoch
                && request.owned.as_ref().is_some_and(|owned| owned.iter().all(is_had))
        };
        if epoch == member.epoch || is_repeated() {
            return Ok(());
        }
        let message = format!("the member is at epoch {}, not {epoch}: join again", member.epoch);
        Err(Error::new(Code::FencedMemberEpoch, message))
    }

    /// Whether positions may be committed in the name of a member. Of an older epoch they may while the member has the
    /// partitions since then: nobody else can have read there.
    pub(super) fn check_commit(&mut self, now: Mono, epoch: i32, id: &str, offsets: &[Entry]) -> Result<()> {
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }
        if epoch < 0 && id.is_empty() {
            let message = "the group has members, and only they commit its positions: stop them, or join";
            return Err(Error::new(Code::UnknownMember, message));
        }
        let member = self.members.get_mut(id).ok_or_else(unknown_member)?;
        let may = |entry: &Entry| member.has_since(&(entry.topic, entry.partition), epoch);
        let is_current =
            epoch == member.epoch || (0 < epoch && epoch < member.epoch && offsets.iter().all(may));
        let code = if member.classic.is_some() { Code::IllegalGeneration } else { Code::StaleMemberEpoch };
        if !is_current {
            let message =
                format!("the member is at epoch {}, and does not have all this since {epoch}", member.epoch);
            return Err(Error::new(code, message));
        }
        if member.classic.is_some() {
            member.renew(now);
        }
        Ok(())
    }

    /// Does what time demands.
    pub(super) fn tick(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let is_late = |member: &Member| {
            let is_silent = member.waiting.is_none() && member.session_deadline <= now;
            is_silent || member.rebalance_deadline.is_some_and(|until| until <= now)
        };
        let late: Vec<_> =
            self.members.iter().filter(|(_, member)| is_late(member)).map(|(id, _)| id.clone()).collect();
        late.iter().for_each(|id| self.remove(context, id));
        self.match_patterns(context.topics, context.matching, now);
        self.compute_target(context);
    }

    /// When [`ConsumerGroup::tick`] has something to do, if nothing else happens.
    pub(super) fn next_wake(&self) -> Option<Mono> {
        let silent = self.members.values().filter(|member| member.waiting.is_none());
        let moves = self.members.values().filter_map(|member| member.rebalance_deadline);
        let shares = (self.pending_target.is_none() && self.needs_target()).then_some(self.assign_not_before);
        silent
            .map(|member| member.session_deadline)
            .chain(moves)
            .chain(shares)
            .chain(self.patterns.next_wake())
            .min()
    }
}

fn replaced() -> Error {
    Error::new(Code::NotReady, "a newer call of the member takes the place of this one")
}

/// The number behind an epoch; after the last one it begins again.
fn next(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// What classic members say and get, for tests.
#[cfg(test)]
pub(super) mod tests_of_classic {
    use super::embedded::EmbeddedAssignment;
    use bytes::{BufMut, Bytes, BytesMut};
    use flumen_model::PartitionNumber;

    pub(in crate::groups) fn given(topic: &str, numbers: &[u32]) -> Bytes {
        let numbers: Vec<_> = numbers.iter().copied().map(PartitionNumber).collect();
        let partitions = if numbers.is_empty() { Vec::new() } else { vec![(topic.into(), numbers)] };
        EmbeddedAssignment::write(&partitions, &[])
    }

    /// In version 1: the topics, nothing for the assignor, and partitions of the first topic.
    pub(in crate::groups) fn subscription_bytes(topics: &[&str], has: &[u32]) -> Bytes {
        let names: Vec<Box<str>> = topics.iter().copied().map(Into::into).collect();
        let mut out = BytesMut::from(&super::embedded::EmbeddedSubscription::write(names.iter(), &[])[..]);
        out[1] = 1;
        out.put_slice(&given(topics[0], has)[2..]);
        out.truncate(out.len() - 4);
        out.freeze()
    }
}
