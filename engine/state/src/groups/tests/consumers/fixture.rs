//! Test fixtures: topic metadata, and heartbeats as clients send them.

use crate::groups::tests::node::*;
use crate::groups::*;
use crate::metadata::{Command, CreateTopic, Init, Metadata, ReplicationFactor};
use crate::security::SecurityChange;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{Code, Error, PartitionNumber, TopicId, UnixMillis};
use uuid::Uuid;

/// Topic metadata that a test can change.
pub(super) struct Topics {
    metadata: Metadata,
    index: u64,
}

impl Topics {
    pub(super) fn of(node: &mut Node, topics: &[(&str, u32)]) -> Topics {
        let mut new = Topics { metadata: Metadata::new(), index: 0 };
        new.run(&Command::Init(Init::fresh(Uuid::from_u128(1), Uuid::from_u128(2), 1, 0, UnixMillis(1))));
        topics.iter().for_each(|(name, partitions)| new.create(node, name, *partitions));
        new
    }

    fn run(&mut self, command: &Command) {
        self.index += 1;
        self.metadata.apply(self.index, &command.encode()).expect("it is allowed");
    }

    pub(super) fn create(&mut self, node: &mut Node, name: &str, partitions: u32) {
        let create = CreateTopic {
            name: TopicName::new(name).expect("a legal name"),
            id_bits: name.bytes().fold(u128::from(self.index), |bits, byte| bits << 8 | u128::from(byte)),
            time: UnixMillis(7),
            partitions,
            partitions_per_shard_max: 10_000,
            settings: TopicSettings::default(),
            replication: ReplicationFactor::Cluster,
        };
        self.run(&Command::CreateTopic(create));
        node.set_metadata(self.metadata.view());
    }

    pub(super) fn grow(&mut self, node: &mut Node, name: &str, partitions: u32) {
        let topic = self.id(name);
        self.run(&Command::AddPartitions { topic, partitions, partitions_per_shard_max: 10_000 });
        node.set_metadata(self.metadata.view());
    }

    pub(super) fn delete(&mut self, node: &mut Node, name: &str) {
        let topic = self.id(name);
        self.run(&Command::DeleteTopic { topic });
        node.set_metadata(self.metadata.view());
    }

    pub(super) fn change_security(&mut self, node: &mut Node, change: SecurityChange) {
        self.run(&Command::Security(change));
        node.set_metadata(self.metadata.view());
    }

    pub(super) fn id(&self, name: &str) -> TopicId {
        self.metadata.view().topic(name).expect("it is there").id
    }

    /// Partitions of a topic.
    pub(super) fn places(&self, name: &str, numbers: &[u32]) -> Assigned {
        match numbers {
            [] => Vec::new(),
            _ => vec![(self.id(name), numbers.iter().copied().map(PartitionNumber).collect())],
        }
    }
}

/// A heartbeat without changes.
pub(super) fn heartbeat_of(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: "g".into(),
        member: member.into(),
        epoch,
        instance: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: None,
        topics: None,
        pattern: None,
        assignor: None,
        owned: None,
    }
}

/// The join of a new member that subscribes to `orders`.
pub(super) fn join_of(member: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: Some(REBALANCE_MS as i32),
        topics: Some(vec!["orders".into()]),
        owned: Some(Vec::new()),
        ..heartbeat_of(member, 0)
    }
}

impl Node {
    /// Advances time until the response arrives, because targets of large groups are rate-limited.
    fn response(&mut self, request: ConsumerHeartbeat) -> Result<HeartbeatResponse, Error> {
        let call = self.consumer_heartbeat(request);
        while !self.response.contains_key(&call) {
            self.pass(1);
        }
        self.response[&call].clone()
    }

    pub(super) fn durable(&mut self, request: ConsumerHeartbeat) -> HeartbeatResponse {
        self.response(request).expect("it is not refused")
    }

    pub(super) fn refused(&mut self, request: ConsumerHeartbeat) -> Code {
        self.response(request).expect_err("it must be refused").code
    }

    /// Sends a heartbeat. Returns the member's epoch, and its partitions if the response has an assignment.
    pub(super) fn step(&mut self, request: ConsumerHeartbeat) -> (i32, Option<Vec<u32>>) {
        let response = self.durable(request);
        (response.epoch, response.assigned.map(numbers))
    }

    pub(super) fn consumers(&self) -> ConsumerGroupDescription {
        self.coordinator.describe_consumers("g", None).expect("a consumer-protocol group")
    }
}

pub(super) fn numbers(assigned: Assigned) -> Vec<u32> {
    assigned.into_iter().flat_map(|(_, numbers)| numbers).map(|number| number.0).collect()
}
