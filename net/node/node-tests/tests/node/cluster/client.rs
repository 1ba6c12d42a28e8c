//! A Kafka client that returns `None` for a dead node, and builders for the requests that the tests need.

use crate::common::batch;
use bytes::BytesMut;
use flumen_io::mem::MemBackend;
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::join_group_request::JoinGroupRequestProtocol;
use flumen_kafka::messages::metadata_request::MetadataRequestTopic;
use flumen_kafka::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use flumen_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic;
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::sync_group_request::SyncGroupRequestAssignment;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, Header, StrBytes, client};
use kafka_protocol::protocol::{Decodable, Encodable};
use std::cell::RefCell;
use std::net::SocketAddr;

pub struct Client {
    stream: <MemBackend as IoBackend>::Stream,
    received: RefCell<BytesMut>,
}

impl Client {
    pub async fn connect(backend: &MemBackend, address: SocketAddr) -> Option<Client> {
        let stream = backend.connect(address).await.ok()?;
        Some(Client { stream, received: RefCell::default() })
    }

    /// The response, unless the connection closes first.
    pub async fn call<A: Decodable>(&self, api: Api, version: i16, request: &impl Encodable) -> Option<A> {
        let header = Header { api, version, correlation: 7 };
        self.stream.write(vec![client::request(header, "test", request).into()]).await.0.ok()?;
        loop {
            let mut received = self.received.take();
            if let Some(response) = client::next_response(&mut received) {
                self.received.replace(received);
                return Some(client::read_response(header, response).unwrap());
            }
            received.reserve(64 * 1024);
            let (read, buf) = self.stream.read(received).await;
            self.received.replace(buf);
            if !matches!(read, Ok(Read::Bytes(_))) {
                return None;
            }
        }
    }
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn name(topic: &str) -> TopicName {
    TopicName(text(topic))
}

fn group(group: &str) -> GroupId {
    GroupId(text(group))
}

pub fn create(topic: &str, partitions: i32, replicas: i16) -> CreateTopicsRequest {
    // The records of these tests were always written long ago.
    let keeps = CreatableTopicConfig::default().with_name(text("retention.ms")).with_value(Some(text("-1")));
    let topic = CreatableTopic::default()
        .with_configs(vec![keeps])
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(replicas);
    CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000)
}

pub fn describe(topic: &str) -> MetadataRequest {
    let wanted = MetadataRequestTopic::default().with_name(Some(name(topic)));
    MetadataRequest::default().with_topics(Some(vec![wanted])).with_allow_auto_topic_creation(false)
}

pub fn produce(topic: &str, partition: i32, value: &str) -> ProduceRequest {
    let part = PartitionProduceData::default().with_index(partition).with_records(Some(batch(&[value])));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![part]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![topic])
}

/// A fetch of one partition from an offset.
pub fn fetch(topic: &str, partition: i32, offset: i64) -> FetchRequest {
    let part = FetchPartition::default()
        .with_partition(partition)
        .with_current_leader_epoch(-1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![part]);
    FetchRequest::default().with_max_bytes(1 << 20).with_session_epoch(-1).with_topics(vec![topic])
}

/// A commit for the topic's first partition, with or without group membership.
pub fn commit(of: &str, topic: &str, offset: i64, (member, generation): (&str, i32)) -> OffsetCommitRequest {
    let part = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(name(topic)).with_partitions(vec![part]);
    OffsetCommitRequest::default()
        .with_group_id(group(of))
        .with_member_id(text(member))
        .with_generation_id_or_member_epoch(generation)
        .with_topics(vec![topic])
}

pub fn committed(of: &str, topic: &str) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(vec![0]);
    OffsetFetchRequest::default().with_group_id(group(of)).with_topics(Some(vec![topic]))
}

pub fn join(of: &str, member: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
    JoinGroupRequest::default()
        .with_group_id(group(of))
        .with_member_id(text(member))
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(10_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol])
}

/// The sync of a leader that is the only member.
pub fn sync(of: &str, (member, generation): (&str, i32)) -> SyncGroupRequest {
    let all = SyncGroupRequestAssignment::default()
        .with_member_id(text(member))
        .with_assignment(b"everything".as_slice().into());
    SyncGroupRequest::default()
        .with_group_id(group(of))
        .with_member_id(text(member))
        .with_generation_id(generation)
        .with_assignments(vec![all])
}

pub fn heartbeat(of: &str, (member, generation): (&str, i32)) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(group(of))
        .with_member_id(text(member))
        .with_generation_id(generation)
}
