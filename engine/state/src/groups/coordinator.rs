//! The group coordinator's deterministic state machine for all consumer groups that have members. Requests,
//! time and random bits go in; responses and generations to commit come out as effects. It has no access to
//! disk, clock or network. The durable state of a group is stored with its committed offsets, and an empty
//! group exists only there.

mod admin;

use super::classic_group::{ClassicGroup, Context, unknown_member};
use super::consumer::{ConsumerGroup, MatchBudget, Subscriber, check_heartbeat, is_consumer_protocol};
use super::consumer_settings::ConsumerSettings;
use super::events::{GroupEvent, RebalanceReason, RebalanceTracker};
use super::member::CallId;
use super::requests::{
    CommitOffsets, ConsumerHeartbeat, Heartbeat, HeartbeatResponse, JoinGroup, JoinResponse, LeaveGroup,
    SyncGroup, SyncResponse,
};
use crate::metadata::MetadataView;
use crate::offsets::{AllSettings, Generation, Protocol, SubscriptionName};
use flumen_model::node::limits::{
    CONSUMER_HEARTBEAT_EVERY_MS, CONSUMER_HEARTBEAT_MS, CONSUMER_WAITING_MS_MIN, GROUP_BYTES_MAX,
    GROUP_PROTOCOLS_MAX, Limits, NAME_BYTES_MAX, OFFSETS_BYTES_MAX,
};
use flumen_model::{Code, Error, Mono, Result, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// The current time on both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, for session and rebalance timeouts.
    pub mono: Mono,
    /// Wall-clock time, for stored timestamps.
    pub wall: UnixMillis,
}

/// The limits and delays that apply to all groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The maximum number of groups with members.
    pub groups_max: usize,
    /// The maximum number of members per group.
    pub members_max: usize,
    /// The maximum size of one group's subscriptions and assignments, in bytes.
    pub group_bytes_max: u64,
    /// The maximum size of all groups' subscriptions and assignments together, in bytes.
    pub bytes_max: u64,
    /// The minimum and maximum session timeout that a member may request, in ms.
    pub session_ms: (i32, i32),
    /// How long the first rebalance of an empty group waits for more members.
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

/// The reason for storing a generation; passed back to [`Coordinator::stored`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReason {
    /// The group leader has sent the assignment.
    Assigned {
        /// The generation.
        generation: i32,
    },
    /// A static member rejoined with a new member id.
    Replaced {
        /// The new id.
        member: Box<str>,
        /// The previous group leader.
        leader: Box<str>,
        /// Whether the member supports skipping the assignment.
        may_skip: bool,
    },
    /// The last member has left.
    Emptied,
    /// The coordinator has computed a target assignment.
    TargetComputed {
        /// The group epoch.
        epoch: i32,
    },
}

/// An action that the caller must perform. Effects are performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Respond to a [`JoinGroup`].
    Joined(CallId, Result<JoinResponse>),
    /// Respond to a [`SyncGroup`].
    Synced(CallId, Result<SyncResponse>),
    /// Respond to a [`ConsumerHeartbeat`].
    HeartbeatResponse(CallId, Result<HeartbeatResponse>),
    /// Commit the generation, then call [`Coordinator::stored`].
    Store {
        /// The group.
        group: SubscriptionName,
        /// Its generation.
        generation: Generation,
        /// The value to pass back.
        reason: StoreReason,
    },
}

/// A group of either protocol.
#[derive(Debug)]
enum GroupKind {
    /// The classic protocol: the group leader assigns partitions.
    Classic(ClassicGroup),
    /// The consumer protocol: the coordinator assigns partitions.
    Consumer(ConsumerGroup),
}

/// Evaluates the same expression for either kind of group.
macro_rules! either {
    ($kind:expr, $group:ident => $body:expr) => {
        match $kind {
            GroupKind::Classic($group) => $body,
            GroupKind::Consumer($group) => $body,
        }
    };
}

/// A group and the coordinator's accounting for it.
#[derive(Debug)]
struct GroupEntry {
    group: GroupKind,
    /// When to tick the group next; may be early, but never late.
    wake: Option<Mono>,
    bytes: u64,
    /// The number of consumer-protocol members.
    heartbeating: usize,
    rebalance: RebalanceTracker,
}

impl GroupEntry {
    fn new(group: GroupKind) -> GroupEntry {
        GroupEntry { group, wake: None, bytes: 0, heartbeating: 0, rebalance: RebalanceTracker::default() }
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
    /// The memory use of all members.
    bytes: u64,
    /// The number of consumer-protocol members in all groups.
    heartbeating: usize,
    topics: MetadataView,
    group_settings: AllSettings,
    matching: MatchBudget,
    out: Vec<Effect>,
    events: Vec<GroupEvent>,
}

impl Coordinator {
    /// Creates a coordinator without groups.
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
            events: Vec::new(),
        }
    }

    /// Replaces the topic metadata.
    pub fn set_metadata(&mut self, topics: MetadataView) {
        self.topics = topics;
    }

    /// Replaces the per-group settings. They apply from each member's next heartbeat.
    pub fn set_group_settings(&mut self, settings: AllSettings) {
        self.group_settings = settings;
    }

    /// Restores a group from its durable generation. Sessions restart now, so members that send a heartbeat
    /// in time continue without a rebalance.
    pub fn restore(&mut self, now: Now, name: &SubscriptionName, stored: &Generation) {
        let restore = || ConsumerGroup::from_generation(stored, now.mono, &self.topics, &mut self.matching);
        let group = match is_consumer_protocol(stored).then(restore).flatten() {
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

    /// Returns the effects since the last call.
    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.out)
    }

    /// Returns the events since the last call. Call it whenever [`Coordinator::take_effects`] is called.
    pub fn take_events(&mut self) -> Vec<GroupEvent> {
        std::mem::take(&mut self.events)
    }

    /// The next deadline for [`Coordinator::tick`].
    pub fn next_wake(&self) -> Option<Mono> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Handles expired deadlines: completes rebalances and removes members whose session timed out.
    pub fn tick(&mut self, now: Now) {
        self.matching.refill();
        let is_due = |(at, _): &&(Mono, SubscriptionName)| *at <= now.mono;
        let due: Vec<_> = self.wakes.iter().take_while(is_due).map(|(_, name)| name.clone()).collect();
        for name in due {
            self.step(now, &name, |group, context| either!(group, group => group.tick(context)));
        }
    }

    /// Handles a JoinGroup. The response is an effect. `stored` is the group's durable generation.
    pub fn join(
        &mut self,
        now: Now,
        call: CallId,
        request: JoinGroup,
        random_bits: u128,
        stored: Option<&Generation>,
    ) {
        if let Err(error) = self.try_join(now, call, request, random_bits, stored) {
            self.out.push(Effect::Joined(call, Err(error)));
        }
    }

    fn try_join(
        &mut self,
        now: Now,
        call: CallId,
        request: JoinGroup,
        random_bits: u128,
        stored: Option<&Generation>,
    ) -> Result<()> {
        let name = group_name(&request.group)?;
        let (min, max) = self.settings.session_ms;
        if !(min..=max).contains(&request.session_timeout_ms) {
            let message =
                format!("the session timeout must be {min} to {max} ms, not {}", request.session_timeout_ms);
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
                group.join(context, call, request, random_bits)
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
                group.join_classic(context, call, request, random_bits)
            }
        })
        .expect("the group exists")
    }

    fn check_groups(&self) -> Result<()> {
        if self.groups.len() < self.settings.groups_max {
            return Ok(());
        }
        let message =
            format!("the coordinator has reached its limit of {} groups with members", self.groups.len());
        Err(Error::new(Code::LimitReached, message))
    }

    /// Handles a consumer-protocol heartbeat. The response is an effect. `client` is the sender's principal
    /// and address, if security is initialized. `stored` is the group's durable generation.
    pub fn consumer_heartbeat(
        &mut self,
        now: Now,
        call: CallId,
        request: ConsumerHeartbeat,
        client: Option<(&str, IpAddr)>,
        random_bits: u128,
        stored: Option<&Generation>,
    ) {
        let name = match group_name(&request.group) {
            Ok(name) => name,
            Err(error) => return self.out.push(Effect::HeartbeatResponse(call, Err(error))),
        };
        let subscriber =
            client.map(|(principal, host)| Subscriber::new(principal, host, self.topics.security()));
        if let Err(error) = self.try_heartbeat(now, call, &name, (request, subscriber), random_bits, stored) {
            self.out.push(Effect::HeartbeatResponse(call, Err(in_group(name.as_str(), error))));
        }
    }

    fn try_heartbeat(
        &mut self,
        now: Now,
        call: CallId,
        name: &SubscriptionName,
        (request, subscriber): (ConsumerHeartbeat, Option<Subscriber>),
        random_bits: u128,
        stored: Option<&Generation>,
    ) -> Result<()> {
        self.matching.refill();
        match self.groups.get(name).map(|entry| &entry.group) {
            Some(GroupKind::Consumer(group)) => check_heartbeat(&request, Some(group), &mut self.matching)?,
            _ => check_heartbeat(&request, None, &mut self.matching)?,
        }
        let is_join = request.epoch == 0;
        if !self.groups.contains_key(name) {
            if !is_join {
                return Err(unknown_member());
            }
            self.check_groups()?;
            let group = ConsumerGroup::new(stored.map_or(1, |stored| stored.number.max(1)), stored.is_some());
            self.groups.insert(name.clone(), GroupEntry::new(GroupKind::Consumer(group)));
        }
        let left = self.settings.bytes_max.saturating_sub(self.bytes);
        let held = self.groups[name].bytes;
        self.step(now, name, |group, context| {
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
                GroupKind::Consumer(group) => {
                    group.consumer_heartbeat(context, call, request, subscriber, random_bits)
                }
                GroupKind::Classic(_) => unreachable!("the group was just upgraded"),
            }
        })
        .expect("the group exists")
    }

    /// Handles a SyncGroup. The response is an effect.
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

    /// Handles a classic heartbeat.
    ///
    /// # Errors
    /// An unknown or fenced member, an old generation, or a rebalance in progress.
    pub fn heartbeat(&mut self, now: Now, request: &Heartbeat) -> Result<()> {
        check_named(&request.group)?;
        let entry = self.groups.get_mut(request.group.as_str()).ok_or_else(unknown_member)?;
        // A heartbeat only extends the session, so the scheduled wake-up can stay: it is merely early.
        either!(&mut entry.group, group => group.heartbeat(now.mono, request))
    }

    /// Handles a LeaveGroup, with one result per member.
    ///
    /// # Errors
    /// The group has no members.
    pub fn leave(&mut self, now: Now, request: LeaveGroup) -> Result<Vec<Result<()>>> {
        let name = group_name(&request.group)?;
        let leave = |group: &mut GroupKind, context: &mut Context<'_>| {
            let members = request.members;
            either!(group, group => group.leave(context, members))
        };
        let responses = self.step(now, &name, leave);
        responses.ok_or_else(unknown_member)
    }

    /// Checks whether offsets may be committed. `is_known` says whether the group has any durable state.
    ///
    /// # Errors
    /// The same as Kafka's. An unknown group yields [`Code::UnknownGroup`], which OffsetCommit before
    /// v9 reports as [`Code::IllegalGeneration`].
    pub fn check_commit(&mut self, now: Now, request: &CommitOffsets, is_known: bool) -> Result<()> {
        if let Some(entry) = self.groups.get_mut(request.group.as_str()) {
            let instance = request.instance.as_deref();
            let epoch = request.generation;
            let member = &request.member;
            let result = match &mut entry.group {
                GroupKind::Classic(group) => group.check_commit(now.mono, epoch, member, instance),
                GroupKind::Consumer(group) => group.check_commit(now.mono, epoch, member, &request.offsets),
            };
            return result.map_err(|error| in_group(&request.group, error));
        }
        match request.generation {
            ..0 => Ok(()),
            _ if is_known => Err(in_group(&request.group, unknown_member())),
            _ => Err(unknown_group(&request.group)),
        }
    }

    /// Handles the result of an [`Effect::Store`].
    pub fn stored(&mut self, now: Now, group: &SubscriptionName, reason: StoreReason, result: Result<()>) {
        self.step(now, group, |group, context| match (group, reason) {
            // Ignore a store that began before the group changed its protocol.
            (GroupKind::Classic(_), StoreReason::TargetComputed { .. }) => {}
            (GroupKind::Classic(group), reason) => group.stored(context, reason, result),
            (GroupKind::Consumer(group), StoreReason::TargetComputed { epoch }) => {
                group.stored(context, epoch, result)
            }
            (GroupKind::Consumer(_), _) => {}
        });
    }

    /// Runs one step on a group, then downgrades it if needed and updates the accounting. `None` if the group
    /// has no members.
    fn step<T>(
        &mut self,
        now: Now,
        name: &SubscriptionName,
        step: impl FnOnce(&mut GroupKind, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let entry = self.groups.get_mut(name)?;
        let scaled_ms =
            i32::try_from(self.heartbeating).unwrap_or(i32::MAX).saturating_mul(CONSUMER_HEARTBEAT_EVERY_MS);
        let (min, max) = CONSUMER_HEARTBEAT_MS;
        let own = settings_of(&self.group_settings, name);
        let heartbeat_ms = own.heartbeat_ms().unwrap_or(scaled_ms.clamp(min, max));
        let was_rebalancing = entry.rebalance.is_in_progress();
        let mut context = Context {
            now: now.mono,
            wall: now.wall,
            settings: &self.settings,
            name,
            topics: &self.topics,
            heartbeat_ms,
            wait_ms: scaled_ms.clamp(CONSUMER_WAITING_MS_MIN, max).min(heartbeat_ms),
            session_ms: own.session_ms(),
            matching: &mut self.matching,
            out: &mut self.out,
            rebalance: &mut entry.rebalance,
        };
        let response = step(&mut entry.group, &mut context);
        if let GroupKind::Consumer(group) = &mut entry.group
            && group.has_only_classic_members()
        {
            context.rebalance.trigger(now.mono, RebalanceReason::ProtocolChanged, None);
            let generation = group.downgrade(&mut context);
            entry.group = GroupKind::Classic(ClassicGroup::downgraded(&mut context, &generation));
        }
        let progress = either!(&entry.group, group => group.progress());
        entry.rebalance.report(now.mono, name, was_rebalancing, &progress, &mut self.events);
        self.update_accounting(name);
        Some(response)
    }

    /// Updates a group's counters and wake-up time, and drops the group once it has no state beyond what is
    /// durable.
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

/// Upgrades a classic group to the consumer protocol.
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
        let message = "cannot upgrade the group to the consumer protocol: its members use a custom protocol \
            or assignor; stop them first";
        Error::new(Code::UnknownGroup, message)
    })?;
    // A rejected member must not trigger a rebalance.
    group.check_join(context, request)?;
    classic.reject_waiting(context);
    Ok(group)
}

/// Rejects a member that would exceed the memory limit of its group or of all groups.
fn check_size(growth: u64, protocols: usize, held: u64, context: &Context<'_>, left: u64) -> Result<()> {
    if protocols > GROUP_PROTOCOLS_MAX {
        let message = format!("a member may list at most {GROUP_PROTOCOLS_MAX} protocols");
        return Err(Error::new(Code::GroupFull, message));
    }
    if growth > 0 && (growth > left || held + growth > context.settings.group_bytes_max) {
        let message =
            "this member would exceed the coordinator's memory limit for the group or for all groups";
        return Err(Error::new(Code::GroupFull, message));
    }
    Ok(())
}

/// Parses a group id that must not be empty.
fn group_name(id: &str) -> Result<SubscriptionName> {
    check_named(id)?;
    SubscriptionName::of_group(id)
}

/// Rejects the empty group id, which is only allowed for the offsets of old clients.
///
/// # Errors
/// [`Code::InvalidGroup`].
pub fn check_named(id: &str) -> Result<()> {
    if id.is_empty() {
        return Err(Error::new(Code::InvalidGroup, "the group id is empty; set a group id"));
    }
    Ok(())
}

/// The error for a group that does not exist.
pub fn unknown_group(group: &str) -> Error {
    Error::new(Code::UnknownGroup, format!("group {group} does not exist"))
}

/// Names the group in an error whose message reaches the client. The responses of the classic protocol have
/// no message.
pub(super) fn in_group(group: &str, error: Error) -> Error {
    Error::new(error.code, format!("group {group:.NAME_BYTES_MAX$}: {}", error.message))
}
