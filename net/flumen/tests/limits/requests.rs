//! Tests of Kafka requests whose responses could be far larger than the requests, against a real process with
//! a memory limit.

use crate::common::Node;
use bytes::{Bytes, BytesMut};
use flumen_kafka::client::{self, Decodable, Encodable};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, Header, StrBytes};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use std::io::{Read, Write};
use std::net::TcpStream;

/// The memory that the node may allocate beyond what it has when the test's data are in place.
const HEADROOM_BYTES: u64 = 96 << 20;
const PARTITIONS: i32 = 200;
const REPEATS: usize = 20_000;
/// The maximum size of a response to a repetitive request: every item once, plus the allowance for
/// repetitions.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const INVALID_REGULAR_EXPRESSION: i16 = 128;

struct Client(TcpStream);

impl Client {
    fn exchange(&mut self, api: Api, version: i16, request: &impl Encodable) -> (Header, Bytes) {
        let header = Header { api, version, correlation: 1 };
        self.0.write_all(&client::request(header, "test", request)).unwrap();
        let mut length = [0; 4];
        self.0.read_exact(&mut length).unwrap_or_else(|error| panic!("no response to {api:?}: {error}"));
        let mut response = BytesMut::zeroed(u32::from_be_bytes(length) as usize);
        self.0.read_exact(&mut response).unwrap();
        (header, response.freeze())
    }

    /// Sends a request whose response must be small.
    fn call<R: Decodable>(&mut self, api: Api, version: i16, request: &impl Encodable) -> R {
        let (header, response) = self.exchange(api, version, request);
        assert!(response.len() <= RESPONSE_BYTES_MAX, "{api:?}: {} bytes", response.len());
        client::read_response(header, response).unwrap()
    }
}

fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

fn topic() -> TopicName {
    TopicName(text("t"))
}

fn join(group: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_member_id(text("m"))
        .with_rebalance_timeout_ms(600_000)
        .with_topic_partitions(Some(Vec::new()))
}

/// A capped node with topic "t", where group "g" has committed 4 KiB of metadata in each partition.
fn capped_node() -> (tempfile::TempDir, Node, Client) {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(&directory.path().join("data"), 1, &[]);
    node.ok(&["topic", "create", "t", "--partitions", &PARTITIONS.to_string()]);
    let mut client = Client(TcpStream::connect(node.kafka()).unwrap());
    let partition = |number| {
        let partition = offset_commit_request::OffsetCommitRequestPartition::default();
        partition.with_partition_index(number).with_committed_metadata(Some(text("m".repeat(4096))))
    };
    let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(topic());
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(vec![topic.with_partitions((0..PARTITIONS).map(partition).collect())]);
    let committed: OffsetCommitResponse = client.call(Api::OffsetCommit, 8, &commit);
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);

    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let data = status.lines().find_map(|line| line.strip_prefix("VmData:")).unwrap();
    let cap = data.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024 + HEADROOM_BYTES;
    for (resource, limit) in [(Resource::Data, Some(cap)), (Resource::Core, Some(0))] {
        prlimit(Pid::from_raw(node.pid() as i32), resource, Rlimit { current: limit, maximum: limit })
            .unwrap();
    }
    (directory, node, client)
}

#[test]
#[ignore = "slow"]
fn repeating_a_topic_gives_a_bounded_response() {
    let (_directory, _node, mut client) = capped_node();
    let named = metadata_request::MetadataRequestTopic::default().with_name(Some(topic()));
    let request = MetadataRequest::default().with_topics(Some(vec![named; REPEATS]));
    let metadata: MetadataResponse = client.call(Api::Metadata, 9, &request);
    assert_eq!(metadata.topics[0].partitions.len(), PARTITIONS as usize);
}

#[test]
#[ignore = "slow"]
fn repeating_a_resource_gives_a_bounded_response_that_has_every_resource() {
    let (_directory, _node, mut client) = capped_node();
    let resource = |kind, name: &str| {
        let resource = describe_configs_request::DescribeConfigsResource::default();
        resource.with_resource_type(kind).with_resource_name(text(name)).with_configuration_keys(None)
    };
    let mut resources = vec![resource(2, "t"); REPEATS];
    resources.push(resource(4, "1"));
    let request = DescribeConfigsRequest::default().with_resources(resources).with_include_synonyms(true);
    let described: DescribeConfigsResponse = client.call(Api::DescribeConfigs, 4, &request);
    assert!(described.results.iter().all(|result| !result.configs.is_empty()));
    assert_eq!((described.results[1].resource_type, described.results.last().unwrap().resource_type), (2, 4));
}

#[test]
#[ignore = "slow"]
fn repeating_committed_offsets_gives_a_bounded_response() {
    let (_directory, _node, mut client) = capped_node();
    let group = offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(GroupId(text("g")));
    let first = offset_fetch_request::OffsetFetchRequestTopics::default().with_name(topic());
    let first = Some(vec![first.with_partition_indexes((0..10).collect())]);
    for (topics, partitions) in [(None, PARTITIONS as usize), (first, 10)] {
        let request =
            OffsetFetchRequest::default().with_groups(vec![group.clone().with_topics(topics); 3000]);
        let fetched: OffsetFetchResponse = client.call(Api::OffsetFetch, 8, &request);
        assert_eq!(fetched.groups[0].topics[0].partitions.len(), partitions);
    }
}

#[test]
#[ignore = "slow"]
fn repeating_a_group_gives_a_bounded_response_and_a_huge_pattern_is_refused() {
    let (_directory, _node, mut client) = capped_node();
    let names = (0..500).map(|number| TopicName(text(format!("{number:0200}"))));
    let request = join("large").with_subscribed_topic_names(Some(names.collect()));
    assert_eq!(
        client.call::<ConsumerGroupHeartbeatResponse>(Api::ConsumerGroupHeartbeat, 1, &request).error_code,
        0
    );
    let groups = vec![GroupId(text("large")); REPEATS];
    let request = DescribeGroupsRequest::default().with_groups(groups.clone());
    assert_eq!(
        client.call::<DescribeGroupsResponse>(Api::DescribeGroups, 5, &request).groups[0].members.len(),
        1
    );
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(groups);
    let described: ConsumerGroupDescribeResponse = client.call(Api::ConsumerGroupDescribe, 1, &request);
    assert_eq!(described.groups[0].members.len(), 1);

    let request = join("pattern").with_subscribed_topic_regex(Some(text(r"[\w.]|".repeat(1 << 18))));
    let refused: ConsumerGroupHeartbeatResponse = client.call(Api::ConsumerGroupHeartbeat, 1, &request);
    assert_eq!(refused.error_code, INVALID_REGULAR_EXPRESSION);
}

#[test]
#[ignore = "slow"]
fn hundreds_of_thousands_of_unknown_names_are_all_answered() {
    const COUNT: usize = 300_000;
    let (_directory, _node, mut client) = capped_node();
    let groups: Vec<_> = (0..COUNT).map(|number| GroupId(text(format!("{number:x}")))).collect();
    let request = DescribeGroupsRequest::default().with_groups(groups.clone());
    let (header, response) = client.exchange(Api::DescribeGroups, 6, &request);
    assert_eq!(
        client::read_response::<DescribeGroupsResponse>(header, response).unwrap().groups.len(),
        COUNT
    );
    let deleted: DeleteGroupsResponse =
        client.call(Api::DeleteGroups, 2, &DeleteGroupsRequest::default().with_groups_names(groups));
    assert_eq!(deleted.results.iter().filter(|result| result.error_code != 0).count(), COUNT);
}
