//! A test fixture: a coordinator with its offsets state machine, a manual clock, and the responses so far.

use crate::groups::*;
use crate::metadata::MetadataView;
use crate::offsets::{Bounds, Command, Generation, Offsets, SetGeneration, Subscription, SubscriptionName};
use bytes::Bytes;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Mono, Result, UnixMillis};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

pub(super) const SESSION_MS: u64 = 10_000;
pub(super) const REBALANCE_MS: u64 = 60_000;
pub(super) const FIRST_MS: u64 = 3_000;

/// A commit that is not durable yet.
pub(super) struct Write {
    group: SubscriptionName,
    generation: Generation,
    reason: StoreReason,
}

/// The essentials of an event.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reported {
    Started(RebalanceReason),
    Slow,
    /// The generation or epoch, and the member count.
    Completed(i32, usize),
}

pub(super) struct Node {
    pub(super) coordinator: Coordinator,
    pub(super) offsets: Offsets,
    index: u64,
    pub(super) now: Now,
    calls: u64,
    pub(super) joins: BTreeMap<CallId, Result<JoinResponse>>,
    pub(super) syncs: BTreeMap<CallId, Result<SyncResponse>>,
    pub(super) response: BTreeMap<CallId, Result<HeartbeatResponse>>,
    topics: MetadataView,
    /// The principal and address that consumer-protocol heartbeats are sent with.
    pub(super) client: Option<(&'static str, IpAddr)>,
    /// Whether writes wait in `writes` until the test completes them.
    pub(super) is_slow: bool,
    pub(super) writes: Vec<Write>,
}

pub(super) fn settings() -> Settings {
    Settings::of(&Limits { group_members_max: 4, consumer_groups_max: 3, ..Limits::production() })
}

/// A consumer's metadata that subscribes to these topics.
pub(super) fn reads(topics: &[&str]) -> Bytes {
    let mut out = vec![0, 1];
    out.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        out.extend((topic.len() as i16).to_be_bytes());
        out.extend(topic.as_bytes());
    }
    out.into()
}

pub(super) fn protocols(names: &[&str]) -> Vec<Protocol> {
    names.iter().map(|&name| Protocol { name: name.into(), metadata: reads(&["orders"]) }).collect()
}

/// A typical JoinGroup, in an old version that does not require a member id first.
pub(super) fn consumer(member: &str) -> JoinGroup {
    JoinGroup {
        group: "g".into(),
        member: member.into(),
        instance: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: SESSION_MS as i32,
        rebalance_timeout_ms: REBALANCE_MS as i32,
        protocol_type: "consumer".into(),
        protocols: protocols(&["range"]),
        requires_member_id: false,
        may_skip_assignment: true,
    }
}

pub(super) fn static_consumer(member: &str, instance: &str) -> JoinGroup {
    JoinGroup { instance: Some(instance.into()), ..consumer(member) }
}

impl Node {
    pub(super) fn new() -> Node {
        Node::with(settings())
    }

    pub(super) fn with(settings: Settings) -> Node {
        Node {
            coordinator: Coordinator::new(settings),
            offsets: Offsets::new(),
            index: 0,
            now: Now { mono: Mono(0), wall: UnixMillis(1_000_000) },
            calls: 0,
            joins: BTreeMap::new(),
            syncs: BTreeMap::new(),
            response: BTreeMap::new(),
            topics: MetadataView::default(),
            client: None,
            is_slow: false,
            writes: Vec::new(),
        }
    }

    /// Simulates a crash: all state that is not durable is lost, and so are all pending requests.
    pub(super) fn restart(&mut self, settings: Settings) {
        self.coordinator = Coordinator::new(settings);
        self.coordinator.set_metadata(self.topics.clone());
        self.offsets = Offsets::restore(&self.offsets.snapshot()).expect("its own bytes");
        (self.joins, self.syncs, self.response, self.writes) = Default::default();
        for (name, subscription) in self.offsets.subscriptions().filter(|(_, of)| of.has_members()) {
            self.coordinator.restore(self.now, name, subscription.generation().expect("it has members"));
        }
    }

    fn call(&mut self) -> CallId {
        self.calls += 1;
        CallId(self.calls)
    }

    pub(super) fn join(&mut self, request: JoinGroup) -> CallId {
        let call = self.call();
        let random_bits = 0x1234_5678 * u128::from(call.0);
        let stored = self.offsets.subscription(&request.group).and_then(Subscription::generation);
        self.coordinator.join(self.now, call, request, random_bits, stored);
        self.work();
        call
    }

    pub(super) fn sync(&mut self, request: SyncGroup) -> CallId {
        let call = self.call();
        self.coordinator.sync(self.now, call, request);
        self.work();
        call
    }

    /// Replaces the topic metadata.
    pub(super) fn set_metadata(&mut self, topics: MetadataView) {
        self.coordinator.set_metadata(topics.clone());
        self.topics = topics;
    }

    pub(super) fn consumer_heartbeat(&mut self, request: ConsumerHeartbeat) -> CallId {
        let call = self.call();
        let stored = self.offsets.subscription(&request.group).and_then(Subscription::generation);
        self.coordinator.consumer_heartbeat(self.now, call, request, self.client, u128::from(call.0), stored);
        self.work();
        call
    }

    pub(super) fn heartbeat(&mut self, member: &str, generation: i32) -> Result<()> {
        let group = "g".into();
        let member = member.into();
        self.coordinator.heartbeat(self.now, &Heartbeat { group, generation, member, instance: None })
    }

    pub(super) fn leave(&mut self, member: &str, instance: Option<&str>) -> Result<()> {
        let members = vec![LeavingMember { member: member.into(), instance: instance.map(Into::into) }];
        let responses = self.coordinator.leave(self.now, LeaveGroup { group: "g".into(), members });
        self.work();
        responses.and_then(|mut responses| responses.remove(0))
    }

    /// Collects responses and completes writes until there are no more effects.
    pub(super) fn work(&mut self) {
        loop {
            for effect in self.coordinator.take_effects() {
                let known = match effect {
                    Effect::Joined(call, response) => self.joins.insert(call, response).map(|_| ()),
                    Effect::Synced(call, response) => self.syncs.insert(call, response).map(|_| ()),
                    Effect::HeartbeatResponse(call, response) => {
                        self.response.insert(call, response).map(|_| ())
                    }
                    Effect::Store { group, generation, reason } => {
                        self.writes.push(Write { group, generation, reason });
                        None
                    }
                };
                assert_eq!(known, None, "no request gets two responses");
            }
            if self.is_slow || self.writes.is_empty() {
                return;
            }
            self.write_one(Ok(()));
        }
    }

    /// The events since the last call.
    pub(super) fn events(&mut self) -> Vec<Reported> {
        let essentials = |event| match event {
            GroupEvent::RebalanceStarted(rebalance) => Reported::Started(rebalance.reason),
            GroupEvent::RebalanceSlow(_) => Reported::Slow,
            GroupEvent::RebalanceCompleted(done) => Reported::Completed(done.generation, done.members),
            other => panic!("not an event of a consumer group: {other:?}"),
        };
        self.coordinator.take_events().into_iter().map(essentials).collect()
    }

    /// The oldest commit becomes durable, or fails.
    pub(super) fn write_one(&mut self, result: Result<()>) {
        let Write { group, generation, reason } = self.writes.remove(0);
        if result.is_ok() {
            let bounds = Bounds { subscriptions_max: 10, state_bytes_max: 1 << 20 };
            let set = SetGeneration { group: group.clone(), bounds, generation };
            self.apply(&Command::SetGeneration(set));
        }
        self.coordinator.stored(self.now, &group, reason, result);
        self.work();
    }

    pub(super) fn apply(&mut self, command: &Command) {
        self.index += 1;
        self.offsets.apply(self.index, &command.encode()).expect("the limits are wide");
    }

    /// Advances time, and ticks the coordinator at each of its deadlines.
    pub(super) fn pass(&mut self, ms: u64) {
        let end = self.now.mono.plus(Duration::from_millis(ms));
        while let Some(at) = self.coordinator.next_wake().filter(|at| *at <= end) {
            self.set_time(at.max(self.now.mono));
            self.coordinator.tick(self.now);
            self.work();
        }
        self.set_time(end);
    }

    fn set_time(&mut self, to: Mono) {
        self.now.wall = UnixMillis(self.now.wall.0 + to.since(self.now.mono).as_millis() as i64);
        self.now.mono = to;
    }

    /// The successful response to a join.
    pub(super) fn joined(&self, call: CallId) -> Joined {
        match &self.joins[&call] {
            Ok(JoinResponse::Joined(joined)) => joined.clone(),
            other => panic!("the member did not join: {other:?}"),
        }
    }

    pub(super) fn refused_join(&self, call: CallId) -> Code {
        self.joins[&call].as_ref().expect_err("it must be refused").code
    }

    /// A member's assignment, or the error code.
    pub(super) fn synced(&self, call: CallId) -> std::result::Result<&str, Code> {
        let response = self.syncs[&call].as_ref().map_err(|error| error.code)?;
        Ok(std::str::from_utf8(&response.assignment).expect("tests assign text"))
    }

    /// Syncs all members of a generation, the leader with an assignment for each: its own id.
    pub(super) fn sync_all(&mut self, calls: &[CallId]) -> Vec<CallId> {
        let joined: Vec<_> = calls.iter().map(|call| self.joined(*call)).collect();
        joined.iter().map(|joined| self.sync(sync(joined))).collect()
    }

    /// Forms a stable group. Returns its generation and the member ids in join order.
    pub(super) fn form(&mut self, members: usize) -> (i32, Vec<String>) {
        let calls: Vec<_> = (0..members).map(|_| self.join(consumer(""))).collect();
        self.pass(2 * FIRST_MS);
        self.sync_all(&calls);
        assert_eq!(self.coordinator.describe("g").expect("it is there").status, GroupStatus::Stable);
        let ids = calls.iter().map(|call| self.joined(*call).member.to_string()).collect();
        (self.joined(calls[0]).generation, ids)
    }

    pub(super) fn status(&self) -> GroupStatus {
        self.coordinator.describe("g").map_or(GroupStatus::Empty, |group| group.status)
    }

    pub(super) fn leader(&self) -> String {
        let group = self.offsets.subscription("g").and_then(Subscription::generation);
        group.expect("it was stable").leader.to_string()
    }
}

/// The sync that follows a join; a leader assigns each member its own id.
pub(super) fn sync(joined: &Joined) -> SyncGroup {
    let assign =
        |member: &JoinedMember| (member.member.to_string(), Bytes::copy_from_slice(member.member.as_bytes()));
    SyncGroup {
        group: "g".into(),
        generation: joined.generation,
        member: joined.member.to_string(),
        instance: None,
        protocol_type: Some("consumer".into()),
        protocol: Some(joined.protocol.to_string()),
        assignments: joined.members.iter().map(assign).collect(),
    }
}

pub(super) fn failed() -> Error {
    Error::new(Code::LogFailed, "the disk has failed")
}
