//! Tests of the log events for topic changes, on both protocols.

use crate::common::Node;
use bytes::BytesMut;
use flumen_kafka::client::{self, Decodable, Encodable};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, Header, StrBytes};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;

/// A client id that would forge a log line and clear a terminal if it were not escaped.
const CLIENT_ID: &str = "admin\x1b[2J\nERROR forged";

fn call<R: Decodable>(stream: &mut TcpStream, api: Api, version: i16, request: &impl Encodable) -> R {
    let header = Header { api, version, correlation: 1 };
    stream.write_all(&client::request(header, CLIENT_ID, request)).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut response = BytesMut::zeroed(u32::from_be_bytes(length) as usize);
    stream.read_exact(&mut response).unwrap();
    client::read_response(header, response.freeze()).unwrap()
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

/// Creates, alters and grows the topic `orders`, and returns the three error codes.
fn change_orders(
    stream: &mut TcpStream,
    partitions: i32,
    value: &'static str,
    validate_only: bool,
) -> [i16; 3] {
    let setting = create_topics_request::CreatableTopicConfig::default().with_name(text("retention.ms"));
    let topic = create_topics_request::CreatableTopic::default()
        .with_name(TopicName(text("orders")))
        .with_num_partitions(2)
        .with_replication_factor(1)
        .with_configs(vec![setting.with_value(Some(text("1000")))]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_validate_only(validate_only);
    let created: CreateTopicsResponse = call(stream, Api::CreateTopics, 7, &request);

    let setting =
        incremental_alter_configs_request::AlterableConfig::default().with_name(text("retention.ms"));
    let resource = incremental_alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("orders"))
        .with_configs(vec![setting.with_value(Some(text(value)))]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let altered: IncrementalAlterConfigsResponse =
        call(stream, Api::IncrementalAlterConfigs, 1, &request.with_validate_only(validate_only));

    let topic = create_partitions_request::CreatePartitionsTopic::default()
        .with_name(TopicName(text("orders")))
        .with_count(partitions)
        .with_assignments(None);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![topic]).with_validate_only(validate_only);
    let grown: CreatePartitionsResponse = call(stream, Api::CreatePartitions, 3, &request);
    [created.topics[0].error_code, altered.responses[0].error_code, grown.results[0].error_code]
        .map(i16::signum)
}

fn auto_create(stream: &mut TcpStream) -> MetadataResponse {
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(TopicName(text("auto"))));
    let request =
        MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
    call(stream, Api::Metadata, 12, &request)
}

fn delete(stream: &mut TcpStream, topic: delete_topics_request::DeleteTopicState) -> i16 {
    let request = DeleteTopicsRequest::default().with_topics(vec![topic]);
    call::<DeleteTopicsResponse>(stream, Api::DeleteTopics, 6, &request).responses[0].error_code
}

fn start(directory: &tempfile::TempDir, log_format: &str) -> Node {
    Node::start_with(&directory.path().join("data"), 2, &[log_format])
}

/// Stops the node and returns its audit events.
fn events(node: Node) -> Vec<Value> {
    let log = node.terminate().2;
    let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events.filter(|event| event["target"] == "flumen_connection::audit" && event["level"] == "INFO").collect()
}

fn summaries(events: &[Value]) -> Value {
    let summary =
        |event: &Value| json!(["message", "topic", "partitions", "settings"].map(|key| &event[key]));
    events.iter().map(summary).collect()
}

#[test]
fn committed_kafka_topic_changes_are_logged_with_their_client() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(&directory, "log_format=json");
    let stream = &mut TcpStream::connect(node.kafka()).unwrap();
    assert_eq!(change_orders(stream, 3, "2000", true), [0, 1, 1], "validated, so the topic does not exist");
    assert_eq!(change_orders(stream, 3, "2000", false), [0, 0, 0]);
    assert_eq!(change_orders(stream, 4, "3000", true), [1, 0, 0], "validated only");
    assert_eq!(change_orders(stream, 1, "never", false), [1, 1, 1], "all invalid");
    auto_create(stream);
    let id = auto_create(stream).topics[0].topic_id;
    let topic = delete_topics_request::DeleteTopicState::default;
    for expected in [0, 1] {
        assert_eq!(delete(stream, topic().with_name(Some(TopicName(text("orders"))))).signum(), expected);
        assert_eq!(delete(stream, topic().with_name(None).with_topic_id(id)).signum(), expected);
    }

    let peer = stream.local_addr().unwrap().to_string();
    let events = events(node);
    let expected = json!([
        ["created topic", "orders", 2, "retention.ms=1000"],
        ["altered topic settings", "orders", null, "retention.ms=2000"],
        ["added partitions to topic", "orders", 3, null],
        ["auto-created topic", "auto", 1, null],
        ["deleted topic", "orders", null, null],
        ["deleted topic", "auto", null, null],
    ]);
    assert_eq!(summaries(&events), expected);
    assert!(
        events.iter().all(|event| event["client_id"] == CLIENT_ID && event["peer"] == peer),
        "{events:?}"
    );
}

#[test]
fn committed_native_topic_changes_are_logged_with_their_client() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(&directory, "log_format=json");
    node.ok(&["topic", "create", "orders", "--partitions", "2", "--set", "retention.ms=1000"]);
    node.ok(&["topic", "alter", "orders", "--set", "retention.ms=2000"]);
    node.ok(&["topic", "alter", "orders", "--partitions", "3"]);
    for failing in [&["topic", "create", "orders"][..], &["topic", "alter", "orders", "--partitions", "1"]] {
        assert!(!node.run(failing).status.success(), "{failing:?}");
    }
    node.ok(&["topic", "delete", "orders"]);

    let events = events(node);
    let expected = json!([
        ["created topic", "orders", 2, "retention.ms=1000"],
        ["altered topic settings", "orders", null, "retention.ms=2000"],
        ["added partitions to topic", "orders", 3, null],
        ["deleted topic", "orders", null, null],
    ]);
    assert_eq!(summaries(&events), expected);
    for event in events {
        assert!(event["client_id"].as_str().unwrap().starts_with("flumen"), "{event}");
        assert!(event["peer"].as_str().unwrap().starts_with("127.0.0.1:"), "{event}");
    }
}

#[test]
fn a_client_id_cannot_forge_a_line_in_the_text_log() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(&directory, "log_format=text");
    auto_create(&mut TcpStream::connect(node.kafka()).unwrap());
    let log = node.terminate().2;
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("forged")).collect();
    assert!(matches!(lines[..], [line] if line.contains("auto-created topic topic=auto")), "{log}");
    assert!(!log.contains('\x1b'), "{log:?}");
}
