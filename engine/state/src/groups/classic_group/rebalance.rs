//! The rebalance state machine of a classic group: waiting for members, removing late ones, choosing the
//! leader, and making the assignment durable before members receive it.

use super::{ClassicGroup, Context, InitialDelay, NEW_MEMBER_TIMEOUT, Phase, rebalancing, unknown_member};
use crate::groups::coordinator::{Effect, StoreReason};
use crate::groups::events::RebalanceReason;
use crate::groups::member::{CallId, Member, millis};
use crate::groups::requests::{JoinGroup, JoinResponse};
use crate::offsets::Generation;
use bytes::Bytes;
use flumen_model::node::limits::GROUP_STORED_WHOLE_BYTES_MAX;
use flumen_model::{Code, Error, Mono, Result, UnixMillis};
use std::collections::BTreeMap;
use std::time::Duration;

/// The minimum delay before a retry, when no member has rejoined or the empty generation could not be stored.
const RETRY_MIN: Duration = Duration::from_secs(1);

impl ClassicGroup {
    /// Starts a rebalance, or completes the current one if all members have now joined.
    pub(super) fn rebalance(&mut self, context: &mut Context<'_>) {
        match self.phase {
            Phase::Preparing { .. } => self.complete_if_all_joined(context),
            _ => self.prepare(context),
        }
    }

    /// Adds a new member, whose join waits for the rebalance.
    pub(super) fn add(&mut self, context: &mut Context<'_>, call: CallId, id: Box<str>, request: JoinGroup) {
        if let Phase::Preparing { initial_delay: Some(first), .. } = &mut self.phase {
            first.grew = true;
        }
        if self.members.is_empty() {
            self.protocol_type = request.protocol_type.as_str().into();
        }
        if self.leader.is_empty() {
            self.leader = id.clone();
        }
        let member = Member::new(id.clone(), request, call, context.now.plus(NEW_MEMBER_TIMEOUT));
        if let Some(instance) = &member.durable.instance {
            self.static_members.insert(instance.clone(), id.clone());
        }
        context.note_rebalance(RebalanceReason::MemberJoined, &id);
        self.members.insert(id, member);
        self.rebalance(context);
    }

    /// Handles a static member that rejoins without its member id. It gets a new id and the old one is
    /// fenced. If the group is stable and its protocol does not change, the member keeps its assignment
    /// without a rebalance.
    pub(super) fn replace(
        &mut self,
        context: &mut Context<'_>,
        call: CallId,
        old: &str,
        id: Box<str>,
        request: JoinGroup,
    ) {
        let mut member = self.members.remove(old).expect("an instance id maps to a member");
        let fenced = || {
            Error::new(Code::FencedInstance, "fenced: another member has joined with the same instance id")
        };
        if let Some(call) = member.joining.replace(call) {
            context.joined(call, Err(fenced()));
        }
        if let Some(call) = member.syncing.take() {
            context.synced(call, Err(fenced()));
        }
        let leader = self.leader.clone();
        if *leader == *old {
            self.leader = id.clone();
        }
        let may_skip = request.may_skip_assignment;
        member.update(request);
        member.renew(context.now);
        member.durable.id = id.clone();
        let instance = member.durable.instance.clone().expect("only static members are replaced");
        self.static_members.insert(instance, id.clone());
        self.members.insert(id.clone(), member);
        if self.phase == Phase::Stable && self.choose_protocol() == self.protocol {
            self.store(context, StoreReason::Replaced { member: id, leader, may_skip });
        } else {
            context.note_rebalance(RebalanceReason::MetadataChanged, &id);
            self.rebalance(context);
        }
    }

    /// Removes a member and fails its pending requests.
    pub(super) fn remove(&mut self, context: &mut Context<'_>, id: &str) {
        let Some(member) = self.members.remove(id) else { return };
        if let Some(call) = member.joining {
            context.joined(call, Err(unknown_member()));
        }
        if let Some(call) = member.syncing {
            context.synced(call, Err(unknown_member()));
        }
        if let Some(instance) = &member.durable.instance {
            self.static_members.remove(instance);
        }
        if *self.leader == *id {
            self.leader = self.members.keys().next().cloned().unwrap_or_default();
        }
    }

    /// Starts a rebalance: all members must rejoin.
    fn prepare(&mut self, context: &mut Context<'_>) {
        if matches!(self.phase, Phase::Completing { .. }) {
            self.respond_to_syncs(context, Err(rebalancing()));
        }
        self.sync_until = None;
        self.members.values_mut().for_each(|member| member.owes_sync = false);
        if self.is_empty() {
            let delay = context.settings.initial_rebalance_delay;
            let left = self.rebalance_timeout().saturating_sub(delay);
            let first = Some(InitialDelay { delay, left, grew: false });
            self.phase = Phase::Preparing { until: context.now.plus(delay), initial_delay: first };
            return;
        }
        self.phase =
            Phase::Preparing { until: context.now.plus(self.rebalance_timeout()), initial_delay: None };
        self.complete_if_all_joined(context);
    }

    pub(super) fn complete_if_all_joined(&mut self, context: &mut Context<'_>) {
        let is_all =
            self.pending_members.is_empty() && self.members.values().all(|member| member.joining.is_some());
        if is_all && matches!(self.phase, Phase::Preparing { initial_delay: None, .. }) {
            self.complete(context);
        }
    }

    /// Starts the next generation with the members that have joined. Static members remain until their
    /// sessions expire.
    fn complete(&mut self, context: &mut Context<'_>) {
        let is_late = |member: &&Member| member.joining.is_none() && !member.is_static();
        let late: Vec<_> =
            self.members.values().filter(is_late).map(|member| member.durable.id.clone()).collect();
        late.iter().for_each(|id| self.remove(context, id));
        if self.members.is_empty() {
            self.become_empty(context);
            return;
        }
        let has_joined = |member: &Member| member.joining.is_some();
        if !self.members.get(&self.leader).is_some_and(has_joined) {
            let Some(leader) = self.members.values().find(|member| has_joined(member)) else {
                let until = context.now.plus(self.rebalance_timeout().max(RETRY_MIN));
                self.phase = Phase::Preparing { until, initial_delay: None };
                return;
            };
            self.leader = leader.durable.id.clone();
        }
        self.generation = next(self.generation);
        self.protocol = self.choose_protocol();
        self.phase = Phase::Completing { assigned: false };
        self.sync_until = Some(context.now.plus(self.rebalance_timeout()));
        let mut calls = Vec::new();
        for member in self.members.values_mut() {
            member.is_new = false;
            member.owes_sync = true;
            member.durable.assignment = Bytes::new();
            member.renew(context.now);
            calls.extend(member.joining.take().map(|call| (call, member.durable.id.clone())));
        }
        for (call, id) in calls {
            context.joined(call, Ok(JoinResponse::Joined(self.joined(&id, &self.leader, false))));
        }
    }

    /// Moves to the empty state after the last member has left.
    fn become_empty(&mut self, context: &mut Context<'_>) {
        self.generation = next(self.generation);
        self.phase = Phase::Empty;
        self.protocol = Box::default();
        self.leader = Box::default();
        // A group that never stored an assignment leaves no durable state.
        if self.is_stored {
            self.store(context, StoreReason::Emptied);
        }
    }

    /// Stores the leader's assignment. Members receive it once it is durable.
    pub(super) fn assign(&mut self, context: &mut Context<'_>, assignments: Vec<(String, Bytes)>) {
        let mut assignments: BTreeMap<String, Bytes> = assignments.into_iter().collect();
        for member in self.members.values_mut() {
            let assignment = assignments.remove(&*member.durable.id).unwrap_or_default();
            member.durable.assignment = Bytes::copy_from_slice(&assignment);
        }
        self.phase = Phase::Completing { assigned: true };
        let bytes = self.bytes();
        let max = context.settings.group_bytes_max;
        if bytes > max {
            let message = format!(
                "the group's metadata and assignments take {bytes} bytes, which exceeds the limit of {max}"
            );
            self.fail(context, &Error::new(Code::GroupFull, message));
            return;
        }
        self.store(context, StoreReason::Assigned { generation: self.generation });
    }

    fn store(&mut self, context: &mut Context<'_>, reason: StoreReason) {
        (self.is_stored, self.storing) = (true, self.storing + 1);
        let generation = self.to_store(context.wall);
        context.out.push(Effect::Store { group: context.name.clone(), generation, reason });
    }

    fn to_store(&self, since: UnixMillis) -> Generation {
        let mut generation = Generation {
            number: self.generation,
            since,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.members.values().map(|member| member.durable.clone()).collect(),
        };
        if generation.bytes() > GROUP_STORED_WHOLE_BYTES_MAX {
            let chosen = &generation.protocol;
            for member in &mut generation.members {
                member.protocols.retain(|protocol| protocol.name == *chosen);
            }
        }
        generation
    }

    /// The newest generation, without members that joined since. Those join again, and may not know their ids
    /// yet.
    pub(crate) fn last_generation(&self, since: UnixMillis) -> Generation {
        let mut generation = self.to_store(since);
        generation.members.retain(|durable| !self.members[&durable.id].is_new);
        generation
    }

    /// Makes all members with a pending request rejoin, because the group is being upgraded to the consumer
    /// protocol.
    pub(crate) fn reject_waiting(&mut self, context: &mut Context<'_>) {
        for member in self.members.values_mut() {
            member.joining.take().into_iter().for_each(|call| context.joined(call, Err(rebalancing())));
            member.syncing.take().into_iter().for_each(|call| context.synced(call, Err(rebalancing())));
        }
    }

    /// Creates a classic group from a downgraded consumer-protocol group, and starts a rebalance.
    pub(crate) fn downgraded(context: &mut Context<'_>, generation: &Generation) -> ClassicGroup {
        let mut group = ClassicGroup::restored(generation, context.now);
        group.prepare(context);
        group
    }

    /// Handles the result of storing a generation.
    pub(crate) fn stored(&mut self, context: &mut Context<'_>, reason: StoreReason, result: Result<()>) {
        // A downgraded group has not counted stores that began before the upgrade.
        self.storing = self.storing.saturating_sub(1);
        match (reason, self.phase) {
            (StoreReason::Assigned { generation }, Phase::Completing { .. })
                if generation == self.generation =>
            {
                match result {
                    Ok(()) => {
                        self.phase = Phase::Stable;
                        self.respond_to_syncs(context, Ok(()));
                    }
                    Err(error) => self.fail(context, &error),
                }
            }
            (StoreReason::Replaced { member, leader, may_skip }, Phase::Stable) => {
                let Some(replaced) = self.members.get_mut(&member) else { return };
                let Some(call) = replaced.joining.take() else { return };
                replaced.renew(context.now);
                let response = result.map(|()| {
                    // Older clients receive the old leader's id, so that the member does not act as leader
                    // and compute a new assignment.
                    let leader = if may_skip { &self.leader } else { &leader };
                    let skip = may_skip && *self.leader == *member;
                    JoinResponse::Joined(self.joined(&member, leader, skip))
                });
                context.joined(call, response);
            }
            // Without a retry, a restart would restore the departed members.
            (StoreReason::Emptied, Phase::Empty) if result.is_err() => {
                self.retry_store_empty_at = Some(context.now.plus(RETRY_MIN));
            }
            // A rebalance has started in the meantime, and responds to all members.
            _ => {}
        }
    }

    /// Handles an assignment that cannot be stored: all syncs fail, and all members must rejoin.
    fn fail(&mut self, context: &mut Context<'_>, error: &Error) {
        self.respond_to_syncs(context, Err(error.clone()));
        self.prepare(context);
    }

    fn respond_to_syncs(&mut self, context: &mut Context<'_>, result: Result<()>) {
        let mut calls = Vec::new();
        for member in self.members.values_mut() {
            if result.is_err() {
                member.durable.assignment = Bytes::new();
            }
            if let Some(call) = member.syncing.take() {
                member.renew(context.now);
                calls.push((call, member.durable.assignment.clone()));
            }
        }
        for (call, assignment) in calls {
            context.synced(call, result.clone().map(|()| self.synced(assignment)));
        }
    }

    /// Handles expired session, sync and rebalance deadlines.
    pub(crate) fn tick(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let pending_count = self.pending_members.len();
        self.pending_members.retain(|_, until| *until > now);
        let late = self.members.iter_mut().filter_map(|(id, member)| member.expires(now).then(|| id.clone()));
        let late: Vec<_> = late.collect();
        late.iter().for_each(|id| self.remove(context, id));
        if let Some(id) = late.first() {
            context.note_rebalance(RebalanceReason::SessionTimeout, id);
            self.rebalance(context);
        } else if pending_count > self.pending_members.len() {
            self.complete_if_all_joined(context);
        }
        if self.sync_until.is_some_and(|until| until <= now) {
            let owing = self.members.values().filter(|member| member.owes_sync);
            let owing: Vec<_> = owing.map(|member| member.durable.id.clone()).collect();
            context.rebalance.trigger(now, RebalanceReason::RebalanceTimeout, owing.first().map(|id| &**id));
            owing.iter().for_each(|id| self.remove(context, id));
            self.prepare(context);
        }
        if self.retry_store_empty_at.take_if(|at| *at <= now).is_some() && self.is_empty() {
            self.store(context, StoreReason::Emptied);
        }
        if let Phase::Preparing { until, initial_delay: first } = self.phase
            && until <= now
        {
            match first {
                Some(InitialDelay { delay, left, grew: true }) if !left.is_zero() => {
                    let next = context.settings.initial_rebalance_delay.min(left);
                    let first =
                        Some(InitialDelay { delay: next, left: left.saturating_sub(delay), grew: false });
                    self.phase = Phase::Preparing { until: now.plus(next), initial_delay: first };
                }
                _ => self.complete(context),
            }
        }
    }

    /// The next deadline for [`ClassicGroup::tick`].
    pub(crate) fn next_wake(&self) -> Option<Mono> {
        let join_deadline = match self.phase {
            Phase::Preparing { until, .. } => Some(until),
            _ => None,
        };
        let members = self.members.values().filter_map(|member| member.session_deadline);
        members
            .chain(self.pending_members.values().copied())
            .chain(join_deadline)
            .chain(self.sync_until)
            .chain(self.retry_store_empty_at)
            .min()
    }

    /// The longest rebalance timeout of any member.
    fn rebalance_timeout(&self) -> Duration {
        let longest = self.members.values().map(|member| member.durable.rebalance_timeout_ms).max();
        millis(longest.unwrap_or(0))
    }

    /// The protocol that most members prefer among those that all support.
    fn choose_protocol(&self) -> Box<str> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        let first = self.members.values().next().expect("the group has a member");
        let known_to_all = |name: &str| self.members.values().all(|member| member.supports(name));
        let common: Vec<&str> = first
            .durable
            .protocols
            .iter()
            .map(|protocol| &*protocol.name)
            .filter(|name| known_to_all(name))
            .collect();
        for member in self.members.values() {
            let names = member.durable.protocols.iter().map(|protocol| &*protocol.name);
            let vote = names.into_iter().find(|name| common.contains(name));
            *votes.entry(vote.expect("a join without a common protocol is rejected")).or_default() += 1;
        }
        let most = votes.values().copied().max();
        let chosen = common.into_iter().find(|name| votes.get(name).copied() == most);
        chosen.expect("every member has voted").into()
    }
}

/// The next generation number; wraps around to 1.
fn next(generation: i32) -> i32 {
    generation.checked_add(1).unwrap_or(1)
}
