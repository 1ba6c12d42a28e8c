//! A randomized simulation of classic clients. The coordinator's writes are slow or fail, and it crashes.
//! Invariants, checked on the responses only: a generation has one assignment, no member of an old generation
//! commits, every request gets a response, and no state remains when all members are gone.

use super::node::*;
use crate::groups::*;
use bytes::Bytes;
use flumen_model::Code;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const PARTITIONS: u8 = 6;

#[derive(Clone, Debug, Default)]
enum State {
    /// Not a member, or asked to rejoin.
    #[default]
    Out,
    Joining(CallId),
    Syncing(CallId, i32),
    Reading(i32),
}

#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    instance: Option<String>,
    state: State,
    /// Its protocols, which may change between joins.
    protocols: Vec<&'static str>,
}

/// Settings with a short initial delay, so that a run has many rebalances.
fn quick() -> Settings {
    Settings { initial_rebalance_delay: Duration::from_millis(200), ..settings() }
}

struct Simulation {
    node: Node,
    clients: Vec<Client>,
    /// The partitions that each member received, by generation. Static members are keyed by instance id.
    received: BTreeMap<i32, BTreeMap<String, Vec<u8>>>,
    /// Makes each assignment differ from the previous one.
    context: u8,
}

impl Simulation {
    fn new() -> Simulation {
        let client = |number: usize| Client {
            instance: (number < 2).then(|| format!("static{number}")),
            protocols: vec!["range"],
            ..Client::default()
        };
        Simulation {
            node: Node::with(quick()),
            clients: (0..5).map(client).collect(),
            received: BTreeMap::new(),
            context: 0,
        }
    }

    /// The client handles its response, or sends its next request.
    fn step_client(&mut self, number: usize, random: u8) {
        let client = self.clients[number].clone();
        let state = match client.state {
            State::Out => self.join(number, random),
            State::Joining(call) => match self.node.joins.get(&call).cloned() {
                None => State::Joining(call),
                Some(Ok(JoinResponse::MemberIdRequired(id))) => {
                    self.clients[number].id = id;
                    self.join(number, random)
                }
                Some(Ok(JoinResponse::Joined(joined))) => {
                    self.clients[number].id = joined.member.to_string();
                    self.sync(number, &joined)
                }
                Some(Err(error)) => self.refused(number, error.code),
            },
            State::Syncing(call, generation) => match self.node.syncs.get(&call).cloned() {
                None => State::Syncing(call, generation),
                Some(Ok(synced)) => {
                    self.check_assignment(number, generation, &synced.assignment);
                    State::Reading(generation)
                }
                Some(Err(error)) => self.refused(number, error.code),
            },
            State::Reading(generation) => self.read(number, generation, random),
        };
        self.clients[number].state = state;
    }

    fn refused(&mut self, number: usize, code: Code) -> State {
        if matches!(code, Code::UnknownMember | Code::FencedInstance) {
            self.clients[number].id.clear();
        }
        State::Out
    }

    fn join(&mut self, number: usize, random: u8) -> State {
        let client = &mut self.clients[number];
        client.protocols =
            if random.is_multiple_of(4) { vec!["sticky", "range"] } else { vec!["range", "sticky"] };
        let request = JoinGroup {
            instance: client.instance.clone(),
            protocols: protocols(&client.protocols),
            requires_member_id: random.is_multiple_of(2),
            may_skip_assignment: random.is_multiple_of(3),
            // Shorter than a session, so that a static member can miss a rebalance and remain in the group.
            rebalance_timeout_ms: 4_000,
            ..consumer(&client.id)
        };
        State::Joining(self.node.join(request))
    }

    fn sync(&mut self, number: usize, joined: &Joined) -> State {
        self.context = self.context.wrapping_add(1);
        let mut shares: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        if !joined.skip_assignment && !joined.members.is_empty() {
            for partition in 0..PARTITIONS {
                let of = usize::from(partition.wrapping_add(self.context)) % joined.members.len();
                shares.entry(joined.members[of].member.to_string()).or_default().push(partition);
            }
        }
        let request = SyncGroup {
            group: "g".into(),
            generation: joined.generation,
            member: joined.member.to_string(),
            instance: self.clients[number].instance.clone(),
            protocol_type: None,
            protocol: Some(joined.protocol.to_string()),
            assignments: shares.into_iter().map(|(member, share)| (member, share.into())).collect(),
        };
        State::Syncing(self.node.sync(request), joined.generation)
    }

    /// A partition has one reader in a generation, and a member has one assignment.
    fn check_assignment(&mut self, number: usize, generation: i32, assignment: &Bytes) {
        let client = &self.clients[number];
        let actor = client.instance.clone().unwrap_or_else(|| client.id.clone());
        let received = self.received.entry(generation).or_default();
        if let Some(before) = received.insert(actor, assignment.to_vec()) {
            assert_eq!(before, assignment.to_vec(), "generation {generation} has another assignment now");
        }
        let all: Vec<u8> = received.values().flatten().copied().collect();
        let one_reader = all.iter().collect::<BTreeSet<_>>().len() == all.len();
        assert!(one_reader, "two members of generation {generation} read one partition: {received:?}");
    }

    fn read(&mut self, number: usize, generation: i32, random: u8) -> State {
        let client = self.clients[number].clone();
        let now = self.node.now;
        match random % 8 {
            0 => {
                let _ = self.node.leave(&client.id, client.instance.as_deref());
                self.clients[number].id.clear();
                return State::Out;
            }
            1 => return self.join(number, random),
            // It restarts without its member id. Only a static member is recognized.
            2 => {
                self.clients[number].id.clear();
                return State::Out;
            }
            3..=5 => {
                let request = CommitOffsets {
                    group: "g".into(),
                    generation,
                    member: client.id,
                    instance: client.instance,
                    is_native: false,
                    offsets: Vec::new(),
                };
                if self.node.coordinator.check_commit(now, &request, true).is_ok() {
                    let newest = self.received.last_key_value().map_or(0, |(newest, _)| *newest);
                    assert!(generation >= newest, "{generation} committed though {newest} reads");
                }
                return State::Reading(generation);
            }
            _ => {}
        }
        let group = "g".into();
        let member = client.id;
        let instance = client.instance;
        match self.node.coordinator.heartbeat(now, &Heartbeat { group, generation, member, instance }) {
            Ok(()) => State::Reading(generation),
            Err(error) => self.refused(number, error.code),
        }
    }

    /// Injects a coordinator fault, or advances time.
    fn inject_fault(&mut self, kind: u8, ms: u64) {
        match kind {
            0 => {
                self.node.restart(quick());
                for client in &mut self.clients {
                    if matches!(client.state, State::Joining(_) | State::Syncing(..)) {
                        client.state = State::Out;
                    }
                }
            }
            1 => self.node.is_slow = true,
            // A connection breaks, and the client's request is lost.
            5..8 => {
                let client = &mut self.clients[ms as usize % 5];
                if matches!(client.state, State::Joining(_) | State::Syncing(..)) {
                    client.state = State::Out;
                }
            }
            2 if !self.node.writes.is_empty() => self.node.write_one(Err(failed())),
            2 | 3 if !self.node.writes.is_empty() => self.node.write_one(Ok(())),
            4 => {
                self.node.is_slow = false;
                self.node.work();
            }
            _ => self.node.pass(ms),
        }
    }

    /// All clients stop permanently.
    fn end(mut self) {
        self.node.is_slow = false;
        self.node.work();
        self.node.pass(1_000_000);
        for client in &self.clients {
            match client.state {
                State::Joining(call) => {
                    assert!(self.node.joins.contains_key(&call), "a join never gets a response")
                }
                State::Syncing(call, _) => {
                    assert!(self.node.syncs.contains_key(&call), "a sync never gets a response")
                }
                _ => {}
            }
        }
        assert_eq!(self.node.coordinator.next_wake(), None, "no deadline remains");
        assert_eq!(self.node.coordinator.list().count(), 0);
        let kept = self.node.offsets.subscription("g");
        assert!(kept.is_none_or(|group| !group.has_members()), "the empty group is durable");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn assignments_are_consistent_through_any_history(
        steps in prop::collection::vec((0..8_usize, any::<u8>(), 0..8_000_u64), 1..400),
    ) {
        let mut simulation = Simulation::new();
        for (actor, random, ms) in steps {
            match actor {
                0..5 => simulation.step_client(actor, random),
                _ => simulation.inject_fault(random % 24, ms / 4),
            }
        }
        simulation.end();
    }
}
