//! Tests of the log's warnings about topics, which must tell an operator what to do.

use crate::common::{Node, until};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY_MS: i64 = 86_400_000;

fn produce_at(node: &Node, topic: &str, days_from_now: i64) {
    let mut config = ClientConfig::new();
    let producer: BaseProducer =
        config.set("bootstrap.servers", node.kafka()).set("client.id", "sensor-7").create().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    producer
        .send(BaseRecord::<(), _>::to(topic).payload("x").timestamp(now + days_from_now * DAY_MS))
        .unwrap();
    producer.flush(Duration::from_secs(60)).unwrap();
}

fn records(node: &Node, topic: &str) -> usize {
    node.ok(&["consume", topic, "--from", "start", "--to-end"]).lines().count()
}

/// Stops a node, and returns the fields of its warnings about a topic.
fn warnings(node: Node, topic: &str) -> Vec<serde_json::Value> {
    let log = node.terminate().2;
    let events = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let fields = events
        .filter(|event| event["level"] == "WARN")
        .map(|event| event.get("fields").unwrap_or(&event).clone());
    fields.filter(|fields| fields["topic"] == topic).collect()
}

#[test]
fn retention_is_held_in_an_earlier_releases_directory_and_the_warning_has_the_command_that_keeps_its_records()
{
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let node = Node::start(&data);
    node.ok(&["topic", "create", "audit"]);
    produce_at(&node, "audit", -2);
    node.terminate();
    // Earlier releases do not write this file.
    std::fs::remove_file(data.join("retention.state")).unwrap();

    let node = Node::start_with(
        &data,
        2,
        &["topic.retention.ms=1h", "limits.retention_grace_ms=0", "log_format=json"],
    );
    // One on each shard: when both have expired, every shard has done a retention pass.
    node.ok(&["topic", "create", "new"]);
    node.ok(&["topic", "create", "newer"]);
    for topic in ["new", "newer"] {
        produce_at(&node, topic, -2);
        until("a topic created after the change expires", || {
            node.json(&["topic", "describe", topic])["partitions"][0]["log_start"] == 1
        });
    }
    assert_eq!(records(&node, "audit"), 1);
    let [warning] = &warnings(node, "audit")[..] else { panic!("one warning is expected") };
    assert!(warning["bytes"].as_u64().unwrap() > 0);
    let command = warning["message"].as_str().unwrap().split('`').nth(1).unwrap();

    let node = Node::start(&data);
    node.ok(&command.split(' ').skip(1).collect::<Vec<_>>());
    assert!(node.ok(&["topic", "describe", "audit"]).contains(&(7 * DAY_MS).to_string()));
}

#[test]
fn a_future_timestamp_is_rejected_and_its_client_is_named_once() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(&directory.path().join("data"), 1, &["log_format=json"]);
    node.ok(&["topic", "create", "readings"]);
    (0..2).for_each(|_| produce_at(&node, "readings", 30));
    assert_eq!(records(&node, "readings"), 0);
    let [warning] = &warnings(node, "readings")[..] else { panic!("one warning is expected") };
    assert!(warning["client_id"].as_str().unwrap().contains("sensor-7"), "{warning}");
}

#[test]
fn a_min_insync_replicas_above_the_replicas_is_named_once() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(&directory.path().join("data"), 2, &["log_format=json"]);
    node.ok(&["topic", "create", "orders", "--partitions", "4", "--set", "min.insync.replicas=2"]);
    node.ok(&["topic", "alter", "orders", "--set", "retention.ms=-1"]);
    let [warning] = &warnings(node, "orders")[..] else { panic!("one warning is expected") };
    assert!(warning["min_insync_replicas"] == 2 && warning["replicas"] == 1, "{warning}");
}
