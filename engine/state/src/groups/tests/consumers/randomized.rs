//! A randomized simulation of consumer-protocol clients. The coordinator's writes are slow or fail and it
//! crashes; responses are lost; members die, leave, return and change their subscriptions. Invariants: no two
//! members consume the same partition, no member commits in a partition that another consumes, and all
//! partitions are assigned once the faults end.

use super::fixture::*;
use crate::groups::tests::node::*;
use crate::groups::*;
use crate::offsets::Entry;
use flumen_model::{Code, Offset, PartitionNumber, TopicId};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const CLIENTS: usize = 5;

type Places = BTreeSet<(TopicId, PartitionNumber)>;

#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    instance: Option<String>,
    epoch: i32,
    reads: Places,
    /// An assignment that the client has received but not applied yet, because it commits first.
    pending_assignment: Option<Places>,
    /// Its heartbeat in flight.
    waits: Option<CallId>,
    /// Whether its next heartbeat has all fields.
    sends_all_fields: bool,
    /// Whether its next heartbeat reports its owned partitions.
    sends_owned: bool,
    choice: u8,
}

struct Simulation {
    node: Node,
    topics: Topics,
    clients: Vec<Client>,
    started: u32,
}

fn apart(assigned: Assigned) -> Places {
    assigned
        .into_iter()
        .flat_map(|(topic, numbers)| numbers.into_iter().map(move |number| (topic, number)))
        .collect()
}

fn together(places: &Places) -> Assigned {
    let mut topics: BTreeMap<TopicId, Vec<PartitionNumber>> = BTreeMap::new();
    places.iter().for_each(|(topic, number)| topics.entry(*topic).or_default().push(*number));
    topics.into_iter().collect()
}

impl Simulation {
    fn new() -> Simulation {
        let mut node = Node::with(Settings { members_max: 50, ..settings() });
        let topics = Topics::of(&mut node, &[("orders", 5), ("mail", 2)]);
        let mut simulation =
            Simulation { node, topics, clients: vec![Client::default(); CLIENTS], started: 0 };
        (0..CLIENTS).for_each(|number| simulation.begin(number));
        simulation
    }

    /// Starts a client process. Two of the clients are static members.
    fn begin(&mut self, number: usize) {
        self.started += 1;
        self.clients[number] = Client {
            id: format!("m{}", self.started),
            instance: (number < 2).then(|| format!("static{number}")),
            choice: self.clients[number].choice,
            ..Client::default()
        };
    }

    /// The client handles its response, applies an assignment, or sends a request.
    fn step_client(&mut self, number: usize, random: u8) {
        if let Some(call) = self.clients[number].waits {
            match self.node.response.remove(&call) {
                None => {}
                Some(Ok(response)) => self.receive(number, response),
                Some(Err(error)) => self.refused(number, error.code),
            }
            return;
        }
        if let Some(pending_assignment) = self.clients[number].pending_assignment.take() {
            self.commit(number);
            let client = &mut self.clients[number];
            client.reads = pending_assignment;
            client.sends_owned = true;
            self.check();
            return;
        }
        match random % 24 {
            // It dies.
            0 => self.begin(number),
            1 | 2 => self.leave(number, random),
            3 => {
                let client = &mut self.clients[number];
                client.choice = random / 24;
                client.sends_all_fields = true;
                self.send_heartbeat(number);
            }
            4..8 => self.commit(number),
            _ => self.send_heartbeat(number),
        }
    }

    fn receive(&mut self, number: usize, response: HeartbeatResponse) {
        let client = &mut self.clients[number];
        client.waits = None;
        client.epoch = response.epoch;
        client.sends_all_fields = false;
        client.sends_owned = false;
        if let Some(assigned) = response.assigned.map(apart) {
            client.pending_assignment = (assigned != client.reads).then_some(assigned);
        }
    }

    fn refused(&mut self, number: usize, code: Code) {
        let client = &mut self.clients[number];
        client.waits = None;
        client.sends_all_fields = true;
        match code {
            Code::UnknownMember | Code::FencedMemberEpoch => {
                client.epoch = 0;
                client.reads = Places::new();
                client.pending_assignment = None;
            }
            // Fatal for a client, which is then restarted.
            Code::UnreleasedInstance | Code::FencedInstance => self.begin(number),
            Code::NotReady | Code::LogFailed => {}
            code => panic!("unexpected error {code:?}"),
        }
    }

    fn send_heartbeat(&mut self, number: usize) {
        let client = &self.clients[number];
        let sends_all_fields = client.sends_all_fields || client.epoch == 0;
        let (topics, pattern) = match client.choice % 4 {
            0 => (vec!["orders".into()], ""),
            1 => (vec!["mail".into()], ""),
            2 => (vec!["orders".into(), "mail".into()], ""),
            _ => (vec![], ".*[rm].*"),
        };
        let request = ConsumerHeartbeat {
            instance: client.instance.clone(),
            rebalance_timeout_ms: sends_all_fields.then_some(20_000),
            topics: sends_all_fields.then_some(topics),
            pattern: sends_all_fields.then(|| pattern.into()),
            assignor: (sends_all_fields && client.choice > 7).then(|| "range".into()),
            owned: (sends_all_fields || client.sends_owned).then(|| together(&client.reads)),
            ..heartbeat_of(&client.id, client.epoch)
        };
        self.clients[number].waits = Some(self.node.consumer_heartbeat(request));
    }

    fn leave(&mut self, number: usize, random: u8) {
        let client = self.clients[number].clone();
        let epoch = if client.instance.is_some() && random > 100 { -2 } else { -1 };
        self.node.consumer_heartbeat(ConsumerHeartbeat {
            instance: client.instance,
            ..heartbeat_of(&client.id, epoch)
        });
        self.begin(number);
    }

    /// The ids of the group's current members.
    fn members(&self) -> BTreeSet<Box<str>> {
        let group = self.node.coordinator.describe_consumers("g", None);
        group.map_or(BTreeSet::new(), |group| group.members.into_iter().map(|member| member.member).collect())
    }

    /// No two members consume the same partition. A removed member may, until it finds out, but cannot
    /// commit.
    fn check(&self) {
        let members = self.members();
        let mut readers: BTreeMap<(TopicId, PartitionNumber), &str> = BTreeMap::new();
        for client in self.clients.iter().filter(|client| members.contains(&*client.id)) {
            for place in &client.reads {
                let other = readers.insert(*place, &client.id);
                assert_eq!(other, None, "{} reads {place:?} too", client.id);
            }
        }
    }

    fn commit(&mut self, number: usize) {
        let client = self.clients[number].clone();
        let entry = |(topic, partition): &(TopicId, PartitionNumber)| Entry {
            topic: *topic,
            partition: *partition,
            offset: Offset(1),
            leader_epoch: -1,
            metadata: "".into(),
        };
        let request = CommitOffsets {
            group: "g".into(),
            generation: client.epoch,
            member: client.id.clone(),
            instance: client.instance,
            is_native: false,
            offsets: client.reads.iter().map(entry).collect(),
        };
        if client.epoch > 0 && self.node.coordinator.check_commit(self.node.now, &request, true).is_ok() {
            let others = self.clients.iter().filter(|other| other.id != client.id);
            let members = self.members();
            for other in others.filter(|other| members.contains(&*other.id)) {
                assert!(
                    other.reads.is_disjoint(&client.reads),
                    "{} commits what {} reads",
                    client.id,
                    other.id
                );
            }
        }
    }

    /// Injects a coordinator fault, loses a response, or advances time.
    fn inject_fault(&mut self, kind: u8, ms: u64) {
        match kind {
            0 | 1 => {
                self.node.restart(Settings { members_max: 50, ..settings() });
                self.clients.iter_mut().for_each(Client::lose);
            }
            2 => self.node.is_slow = true,
            3 if !self.node.writes.is_empty() => self.node.write_one(Err(failed())),
            3 | 4 if !self.node.writes.is_empty() => self.node.write_one(Ok(())),
            5 | 6 => {
                self.node.is_slow = false;
                self.node.work();
            }
            7..10 => self.clients[ms as usize % CLIENTS].lose(),
            _ => self.node.pass(ms),
        }
        self.check();
    }

    /// Ends the faults. Within a few heartbeats all members reach their targets, which cover all partitions.
    fn end(mut self) {
        self.node.is_slow = false;
        self.node.work();
        // The partitions of dead members become free when their sessions expire.
        for _ in 0..10 {
            self.node.pass(6_000);
            self.converge();
        }
        let group = self.node.consumers();
        assert_eq!((group.status, group.members.len()), (ConsumerStatus::Stable, CLIENTS), "{group:?}");
        let read: Places = self.clients.iter().flat_map(|client| client.reads.clone()).collect();
        let choices: BTreeSet<u8> = self.clients.iter().map(|client| client.choice % 4).collect();
        let orders = choices.iter().any(|choice| *choice != 1);
        let mail = choices.iter().any(|choice| *choice != 0);
        assert_eq!(read.len(), 5 * usize::from(orders) + 2 * usize::from(mail));
        assert!(
            read.iter()
                .all(|(topic, _)| *topic == self.topics.id("orders") || *topic == self.topics.id("mail"))
        );
    }

    fn converge(&mut self) {
        for number in (0..CLIENTS).cycle().take(8 * CLIENTS) {
            if self.clients[number].waits.is_none() && self.clients[number].pending_assignment.is_none() {
                self.send_heartbeat(number);
            }
            self.node.pass(1);
            self.step_client(number, 23);
        }
    }
}

impl Client {
    /// The connection breaks, and the response is lost.
    fn lose(&mut self) {
        self.sends_all_fields |= self.waits.take().is_some();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn no_partition_has_two_readers_through_any_history(
        steps in prop::collection::vec((0..8_usize, any::<u8>(), 0..20_000_u64), 1..400),
    ) {
        let mut simulation = Simulation::new();
        for (actor, random, ms) in steps {
            match actor {
                0..CLIENTS => simulation.step_client(actor, random),
                _ => simulation.inject_fault(random % 24, ms / 4),
            }
        }
        simulation.end();
    }
}
