//! All consumer groups with members, as one deterministic state machine: questions, time and chance come in, answers
//! for waiting members and generations to commit go out. It knows no disk, clock or wire. What is durable of a group
//! lies with the positions; a group without members is nowhere else.

mod admin;

use super::classic_group::{ClassicGroup, Context, unknown_member};
use super::consumer::{ConsumerGroup, MatchBudget, check_heartbeat, is_consumer_protocol};
use super::consumer_settings::ConsumerSettings;
use super::member::CallId;
use super::requests::{
    CommitOffsets, ConsumerHeartbeat, Heartbeat, HeartbeatResponse, JoinGroup, JoinResponse, LeaveGroup,
    SyncGroup, SyncResponse,
};
use crate::metadata::MetadataView;
use crate::offsets::{AllSettings, Generation, Protocol, SubscriptionName};
use flumen_model::node::limits::{
    CONSUMER_HEARTBEAT_EVERY_MS, CONSUMER_HEARTBEAT_MS, CONSUMER_WAITING_MS_MIN, GROUP_BYTES_MAX,
    GROUP_PROTOCOLS_MAX, Limits, OFFSETS_BYTES_MAX,
};
use flumen_model::{Code, Error, Mono, Result, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The two times of a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// For sessions and rounds: only runs forward.
    pub mono: Mono,
    /// For what is kept.
    pub wall: UnixMillis,
}

/// The bounds and delays of all groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Groups with members.
    pub groups_max: usize,
    /// Members of one group.
    pub members_max: usize,
    /// What one group's members say and are assigned, in bytes.
    pub group_bytes_max: u64,
    /// The same of all groups together.
    pub bytes_max: u64,
    /// The shortest and the longest session timeout that a member may ask for, in ms.
    pub session_ms: (i32, i32),
    /// How long an empty group waits for more members before its first generation.
    pub initial_rebalance_delay: Duration,
}

impl Settings {
    /// The settings of a node.
    pub fn of(limits: &Limits) -> Settings {
        Settings {
            groups_max: limits.consumer_groups_max,
            members_max: limits.group_members_max,
            group_bytes_max: GROUP_BYTES_MAX,
            bytes_max: OFFSETS_BYTES_MAX,
            session_ms: (limits.group_session_ms_min, limits.group_session_ms_max),
            initial_rebalance_delay: Duration::from_millis(limits.group_initial_rebalance_delay_ms),
        }
    }
}

/// Why a generation is stored; comes back with [`Coordinator::stored`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReason {
    /// The leader has assigned.
    Assigned {
        /// The generation.
        generation: i32,
    },
    /// A static member came back under a new id.
    Replaced {
        /// The new id.
        member: Box<str>,
        /// The leader before that.
        leader: Box<str>,
        /// Whether the member can be told that nothing is to be assigned.
        may_skip: bool,
    },
    /// The last member is gone.
    Emptied,
    /// The coordinator has shared the partitions.
    TargetComputed {
        /// The epoch of the group.
        epoch: i32,
    },
}

/// What the coordinator wants done, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Answer a join.
    Joined(CallId, Result<JoinResponse>),
    /// Answer a sync.
    Synced(CallId, Result<SyncResponse>),
    /// Answer a [`ConsumerHeartbeat`].
    HeartbeatResponse(CallId, Result<HeartbeatResponse>),
    /// Commit the generation, then call [`Coordinator::stored`].
    Store {
        /// The group.
        group: SubscriptionName,
        /// Its generation.
        generation: Generation,
        /// To give back.
        reason: StoreReason,
    },
}

/// A group by who shares its partitions.
#[derive(Debug)]
enum GroupKind {
    /// One of its members.
    Classic(ClassicGroup),
    /// The coordinator.
    Consumer(ConsumerGroup),
}

/// The same of either kind.
macro_rules! either {
    ($kind:expr, $group:ident => $what:expr) => {
        match $kind {
            GroupKind::Classic($group) => $what,
            GroupKind::Consumer($group) => $what,
        }
    };
}

/// A group with what the coordinator counts of it.
#[derive(Debug)]
struct GroupEntry {
    group: GroupKind,
    /// When it is looked at next; never later than it must be.
    wake: Option<Mono>,
    bytes: u64,
    /// Members to whom the coordinator gives their partitions.
    heartbeating: usize,
}

impl GroupEntry {
    fn new(group: GroupKind) -> GroupEntry {
        GroupEntry { group, wake: None, bytes: 0, heartbeating: 0 }
    }

    fn is_empty(&self) -> bool {
        either!(&self.group, group => group.is_empty())
    }
}

/// The state machine of all groups with members.
#[derive(Debug)]
pub struct Coordinator {
    settings: Settings,
    groups: BTreeMap<SubscriptionName, GroupEntry>,
    wakes: BTreeSet<(Mono, SubscriptionName)>,
    /// What all members take.
    bytes: u64,
    /// Of all groups.
    heartbeating: usize,
    topics: MetadataView,
    group_settings: AllSettings,
    matching: MatchBudget,
    out: Vec<Effect>,
}

impl Coordinator {
    /// Without groups.
    pub fn new(settings: Settings) -> Coordinator {
        Coordinator {
            settings,
            groups: BTreeMap::new(),
            wakes: BTreeSet::new(),
            bytes: 0,
            heartbeating: 0,
            topics: MetadataView::default(),
            group_settings: AllSettings::default(),
            matching: MatchBudget::default(),
            out: Vec::new(),
        }
    }

    /// These are the topics from now on.
    pub fn set_metadata(&mut self, topics: MetadataView) {
        self.topics = topics;
    }

    /// These are the settings of the groups from now on. They apply from each member's next heartbeat.
    pub fn set_group_settings(&mut self, settings: AllSettings) {
        self.group_settings = settings;
    }

    /// Takes over a durable generation: its members go on as if nothing had happened if they are heard of within
    /// their session timeouts from now on.
    pub fn restore(&mut self, now: Now, name: &SubscriptionName, stored: &Generation) {
        let take_over = || ConsumerGroup::from_generation(stored, now.mono, &self.topics, &mut self.matching);
        let group = match is_consumer_protocol(stored).then(take_over).flatten() {
            Some(mut group) => {
                let session_ms = settings_of(&self.group_settings, name).session_ms();
                group.restart_sessions(now.mono, session_ms);
                GroupKind::Consumer(group)
            }
            None => GroupKind::Classic(ClassicGroup::restored(stored, now.mono)),
        };
        self.groups.insert(name.clone(), GroupEntry::new(group));
        self.update_accounting(name);
    }

    /// What is to be done since the last call.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.out)
    }

    /// When [`Coordinator::tick`] must be called at the latest.
    pub fn next_wake(&self) -> Option<Mono> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Does what time demands: rounds end, members that were not heard of are dropped.
    pub fn tick(&mut self, now: Now) {
        self.matching.refill();
        let is_due = |(at, _): &&(Mono, SubscriptionName)| *at <= now.mono;
        let due: Vec<_> = self.wakes.iter().take_while(is_due).map(|(_, name)| name.clone()).collect();
        for name in due {
            self.step(now, &name, |group, context| either!(group, group => group.tick(context)));
        }
    }

    /// Takes in a join, whose answer is an effect. `stored` is the group's durable generation.
    pub fn join(
        &mut self,
        now: Now,
        call: CallId,
        request: JoinGroup,
        chance: u128,
        stored: Option<&Generation>,
    ) {
        if let Err(error) = self.try_join(now, call, request, chance, stored) {
            self.out.push(Effect::Joined(call, Err(error)));
        }
    }

    fn try_join(
        &mut self,
        now: Now,
        call: CallId,
        request: JoinGroup,
        chance: u128,
        stored: Option<&Generation>,
    ) -> Result<()> {
        let name = group_name(&request.group)?;
        let (min, max) = self.settings.session_ms;
        if !(min..=max).contains(&request.session_timeout_ms) {
            let message =
                format!("a session timeout must be {min} to {max} ms, not {}", request.session_timeout_ms);
            return Err(Error::new(Code::InvalidSessionTimeout, message));
        }
        if !self.groups.contains_key(&name) {
            if !request.member.is_empty() {
                return Err(unknown_member());
            }
            self.check_groups()?;
            self.groups.insert(name.clone(), GroupEntry::new(GroupKind::Classic(ClassicGroup::new(stored))));
        }
        let left = self.settings.bytes_max.saturating_sub(self.bytes);
        let held = self.groups[&name].bytes;
        self.step(now, &name, |group, context| match group {
            GroupKind::Classic(group) => {
                check_size(group.growth(&request), request.protocols.len(), held, context, left)?;
                group.join(context, call, request, chance)
            }
            GroupKind::Consumer(group) => {
                let subscription_bytes = request.protocols.iter().map(Protocol::bytes).sum();
                check_size(
                    group.growth(&request.member, subscription_bytes),
                    request.protocols.len(),
                    held,
                    context,
                    left,
                )?;
                group.join_classic(context, call, request, chance)
            }
        })
        .expect("the group is there")
    }

    fn check_groups(&self) -> Result<()> {
        if self.groups.len() < self.settings.groups_max {
            return Ok(());
        }
        let message = format!("the node has {} groups with members, which is its limit", self.groups.len());
        Err(Error::new(Code::LimitReached, message))
    }

    /// Takes in what a member says of itself whose partitions the coordinator shares. The answer is an effect. `stored` is the
    /// group's durable generation.
    pub fn consumer_heartbeat(
        &mut self,
        now: Now,
        call: CallId,
        request: ConsumerHeartbeat,
        chance: u128,
        stored: Option<&Generation>,
    ) {
        if let Err(error) = self.try_heartbeat(now, call, request, chance, stored) {
            self.out.push(Effect::HeartbeatResponse(call, Err(error)));
        }
    }

    fn try_heartbeat(
        &mut self,
        now: Now,
        call: CallId,
        request: ConsumerHeartbeat,
        chance: u128,
        stored: Option<&Generation>,
    ) -> Result<()> {
        let name = group_name(&request.group)?;
        self.matching.refill();
        match self.groups.get(&name).map(|entry| &entry.group) {
            Some(GroupKind::Consumer(group)) => check_heartbeat(&request, Some(group), &mut self.matching)?,
            _ => check_heartbeat(&request, None, &mut self.matching)?,
        }
        let is_join = request.epoch == 0;
        if !self.groups.contains_key(&name) {
            if !is_join {
                return Err(unknown_member());
            }
            self.check_groups()?;
            let group = ConsumerGroup::new(stored.map_or(1, |stored| stored.number.max(1)), stored.is_some());
            self.groups.insert(name.clone(), GroupEntry::new(GroupKind::Consumer(group)));
        }
        let left = self.settings.bytes_max.saturating_sub(self.bytes);
        let held = self.groups[&name].bytes;
        self.step(now, &name, |group, context| {
            let names = request.topics.iter().flatten().chain(&request.pattern);
            let subscription_bytes = names.map(|name| 16 + name.len() as u64).sum();
            let growth = if let GroupKind::Consumer(group) = group {
                group.growth(&request.member, subscription_bytes)
            } else {
                subscription_bytes
            };
            check_size(growth, 0, held, context, left)?;
            if let GroupKind::Classic(classic) = group {
                if !is_join {
                    return Err(unknown_member());
                }
                *group = GroupKind::Consumer(upgraded(classic, context, &request)?);
            }
            match group {
                GroupKind::Consumer(group) => group.consumer_heartbeat(context, call, request, chance),
                GroupKind::Classic(_) => unreachable!("it was just made another one"),
            }
        })
        .expect("the group is there")
    }

    /// Takes in a sync, whose answer is an effect.
    pub fn sync(&mut self, now: Now, call: CallId, request: SyncGroup) {
        let result = group_name(&request.group).and_then(|name| {
            let response = self.step(now, &name, |group, context| match group {
                GroupKind::Classic(group) => group.sync(context, call, request),
                GroupKind::Consumer(group) => group.sync(context, call, &request),
            });
            response.unwrap_or_else(|| Err(unknown_member()))
        });
        if let Err(error) = result {
            self.out.push(Effect::Synced(call, Err(error)));
        }
    }

    /// A member lives.
    ///
    /// # Errors
    /// An unknown or fenced member, an old generation, or a rebalance that it must take part in.
    pub fn heartbeat(&mut self, now: Now, request: &Heartbeat) -> Result<()> {
        check_named(&request.group)?;
        let entry = self.groups.get_mut(request.group.as_str()).ok_or_else(unknown_member)?;
        // It only ever lives longer: the wake-up that is set stays, and is early.
        either!(&mut entry.group, group => group.heartbeat(now.mono, request))
    }

    /// Members leave.
    ///
    /// # Errors
    /// A group without members; what is wrong with a single one stands in its place.
    pub fn leave(&mut self, now: Now, request: LeaveGroup) -> Result<Vec<Result<()>>> {
        let name = group_name(&request.group)?;
        let leave = |group: &mut GroupKind, context: &mut Context<'_>| either!(group, group => group.leave(context, request.members));
        let responses = self.step(now, &name, leave);
        responses.ok_or_else(unknown_member)
    }

    /// Whether positions may be committed. `is_known` says whether anything is durable of the group.
    ///
    /// # Errors
    /// What Kafka refuses a commit with. [`Code::UnknownSubscription`] of a group that is not there: before
    /// OffsetCommit 9 that is shown as [`Code::IllegalGeneration`].
    pub fn check_commit(&mut self, now: Now, request: &CommitOffsets, is_known: bool) -> Result<()> {
        if let Some(entry) = self.groups.get_mut(request.group.as_str()) {
            let (instance, epoch, member) =
                (request.instance.as_deref(), request.generation, &request.member);
            return match &mut entry.group {
                GroupKind::Classic(group) => group.check_commit(now.mono, epoch, member, instance),
                GroupKind::Consumer(group) => group.check_commit(now.mono, epoch, member, &request.offsets),
            };
        }
        match request.generation {
            ..0 => Ok(()),
            _ if is_known => Err(unknown_member()),
            _ => Err(unknown_group(&request.group)),
        }
    }

    /// What was to be stored is durable, or cannot be.
    pub fn stored(&mut self, now: Now, group: &SubscriptionName, reason: StoreReason, result: Result<()>) {
        self.step(now, group, |group, context| match (group, reason) {
            // What the group was before it changed its kind counts no more.
            (GroupKind::Classic(_), StoreReason::TargetComputed { .. }) => {}
            (GroupKind::Classic(group), reason) => group.stored(context, reason, result),
            (GroupKind::Consumer(group), StoreReason::TargetComputed { epoch }) => {
                group.stored(context, epoch, result)
            }
            (GroupKind::Consumer(_), _) => {}
        });
    }

    /// One step of a group, and what follows from it here; `None` when the group has no members.
    fn step<T>(
        &mut self,
        now: Now,
        name: &SubscriptionName,
        step: impl FnOnce(&mut GroupKind, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let entry = self.groups.get_mut(name)?;
        let wanted =
            i32::try_from(self.heartbeating).unwrap_or(i32::MAX).saturating_mul(CONSUMER_HEARTBEAT_EVERY_MS);
        let (min, max) = CONSUMER_HEARTBEAT_MS;
        let own = settings_of(&self.group_settings, name);
        let heartbeat_ms = own.heartbeat_ms().unwrap_or(wanted.clamp(min, max));
        let mut context = Context {
            now: now.mono,
            wall: now.wall,
            settings: &self.settings,
            name,
            topics: &self.topics,
            heartbeat_ms,
            wait_ms: wanted.clamp(CONSUMER_WAITING_MS_MIN, max).min(heartbeat_ms),
            session_ms: own.session_ms(),
            matching: &mut self.matching,
            out: &mut self.out,
        };
        let response = step(&mut entry.group, &mut context);
        if let GroupKind::Consumer(group) = &mut entry.group
            && group.has_only_classic_members()
        {
            let generation = group.downgrade(&mut context);
            entry.group = GroupKind::Classic(ClassicGroup::downgraded(&mut context, &generation));
        }
        self.update_accounting(name);
        Some(response)
    }

    /// Counts a group anew, sets its wake-up, and lets go of it when all that is known of it is durable.
    fn update_accounting(&mut self, name: &SubscriptionName) {
        let Some(entry) = self.groups.get_mut(name) else { return };
        let (bytes, wake) = either!(&entry.group, group => (group.bytes(), group.next_wake()));
        let heartbeating =
            if let GroupKind::Consumer(group) = &entry.group { group.heartbeating() } else { 0 };
        self.bytes = self.bytes + bytes - std::mem::replace(&mut entry.bytes, bytes);
        self.heartbeating =
            self.heartbeating + heartbeating - std::mem::replace(&mut entry.heartbeating, heartbeating);
        if wake != entry.wake {
            let old = std::mem::replace(&mut entry.wake, wake);
            old.map(|at| self.wakes.remove(&(at, name.clone())));
            wake.map(|at| self.wakes.insert((at, name.clone())));
        }
        if either!(&entry.group, group => group.is_idle()) {
            self.groups.remove(name);
        }
    }
}

fn settings_of<'a>(all: &'a AllSettings, group: &SubscriptionName) -> &'a ConsumerSettings {
    static DEFAULTS: ConsumerSettings = ConsumerSettings(Vec::new());
    all.get(group).unwrap_or(&DEFAULTS)
}

/// A group of the classic protocol becomes one whose partitions the coordinator shares.
fn upgraded(
    classic: &mut ClassicGroup,
    context: &mut Context<'_>,
    request: &ConsumerHeartbeat,
) -> Result<ConsumerGroup> {
    let generation = classic.last_generation(context.wall);
    if classic.is_empty() {
        return Ok(ConsumerGroup::new(generation.number.max(1), classic.is_stored));
    }
    let consumers = Some(&generation).filter(|generation| &*generation.protocol_type == "consumer");
    let group = consumers.and_then(|generation| {
        ConsumerGroup::from_generation(generation, context.now, context.topics, context.matching)
    });
    let group = group.ok_or_else(|| {
        let message = "the group's members share its partitions in a way of their own: stop them first";
        Error::new(Code::UnknownSubscription, message)
    })?;
    // Nobody rebalances for one that is refused.
    group.check_join(context, request)?;
    classic.reject_waiting(context);
    Ok(group)
}

/// Refuses a member with which its group, or all groups, would grow by too much.
fn check_size(growth: u64, protocols: usize, held: u64, context: &Context<'_>, left: u64) -> Result<()> {
    if protocols > GROUP_PROTOCOLS_MAX {
        let message = format!("a member names at most {GROUP_PROTOCOLS_MAX} protocols");
        return Err(Error::new(Code::GroupFull, message));
    }
    if growth > 0 && (growth > left || held + growth > context.settings.group_bytes_max) {
        let message =
            "with this member the group, or all groups, would take more memory than the node gives them";
        return Err(Error::new(Code::GroupFull, message));
    }
    Ok(())
}

/// A group's name, where it must have one.
fn group_name(id: &str) -> Result<SubscriptionName> {
    check_named(id)?;
    SubscriptionName::of_group(id)
}

/// Refuses the empty id, which only old clients' commits may have.
///
/// # Errors
/// [`Code::InvalidGroup`].
pub fn check_named(id: &str) -> Result<()> {
    if id.is_empty() {
        return Err(Error::new(Code::InvalidGroup, "the group id is empty: name the group"));
    }
    Ok(())
}

/// Says that there is no such group.
pub fn unknown_group(group: &str) -> Error {
    Error::new(Code::UnknownSubscription, format!("there is no group {group}"))
}
