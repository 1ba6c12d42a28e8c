//! Tests that all views agree on the health of a partition.

use super::{http_of, http_request};
use crate::common::cluster::Cluster;
use crate::common::{Node, assert_output, until};
use serde_json::{Value, json};

/// The data of a console page; null while the request fails.
pub(super) fn page(node: &Node, path: &str) -> Value {
    serde_json::from_str(&http_request(http_of(node), &format!("GET /console/api/{path}")).1)
        .unwrap_or_default()
}

fn partition(node: &Node, topic: &str) -> Value {
    node.json(&["topic", "describe", topic])["partitions"][0].take()
}

/// Waits until every view gives this status to a topic with one partition.
pub(super) fn wait_for_status(node: &Node, topic: &str, status: &str) {
    let is_listed = |list: Value| {
        let mut rows = list["topics"].as_array().into_iter().flatten();
        rows.any(|row| {
            row["name"] == topic && row["status"] == status && row["partitions_by_status"][status] == 1
        })
    };
    until(&format!("{topic} is {status} in every view"), || {
        is_listed(page(node, "topics"))
            && page(node, &format!("topic?name={topic}"))["partitions"][0]["health"] == status
            && partition(node, topic)["status"] == status
            && is_listed(node.json(&["topic", "list"]))
            && is_listed(node.json(&["top", "--interval", "100ms"]))
    });
}

#[test]
fn every_view_shows_the_effects_of_a_dead_node_and_of_its_return() {
    let mut cluster = Cluster::start(&[]);
    let node = cluster.node(1);
    node.ok(&["topic", "create", "plain"]);
    node.ok(&["topic", "create", "strict", "--set", "min.insync.replicas=3"]);
    node.ok(&["topic", "create", "single", "--replicas", "1", "--set", "min.insync.replicas=2"]);
    for topic in ["plain", "strict", "single"] {
        wait_for_status(node, topic, "healthy");
    }
    assert!(page(node, "cluster")["warnings"].to_string().contains("replication factor of 1: single"));

    let dead = partition(node, "single")["replicas"][0][0].as_u64().unwrap() as usize;
    let alive = Vec::from_iter((1..=3).filter(|id| *id != dead));
    cluster.take(dead).kill();
    let node = cluster.node(alive[0]);
    wait_for_status(node, "plain", "under_replicated");
    wait_for_status(node, "strict", "under_min_isr");
    wait_for_status(node, "single", "unavailable");
    until("the replica is marked, and `health` ignores it", || {
        let row = partition(node, "strict");
        json!([row["isr"], row["offline_replicas"], row["health"]]) == json!([alive, [dead], "healthy"])
    });
    assert_eq!(partition(node, "single")["isr"], Value::Null);
    assert_output(
        &node.run(&["topic", "describe", "plain"]),
        0,
        &format!("partition 0: offline replicas {dead}"),
    );
    let top = node.ok(&["top", "--interval", "100ms"]);
    assert!(top.lines().any(|row| row.split_whitespace().take(2).eq([&dead.to_string(), "?"])), "{top}");
    assert_output(&node.run(&["cluster", "health"]), 75, "not healthy");
    assert_output(&node.run(&["cluster", "info"]), 0, "REPLICAS");
    until("the problems name the partitions", || {
        let problems = page(node, "cluster")["problems"].to_string();
        ["serves 1 partition: single/0", "fails in 1 partition: strict/0", "plain/0"]
            .iter()
            .all(|text| problems.contains(text))
    });
    until("a leader exports the status", || {
        let metrics = |id: &usize| http_request(http_of(cluster.node(*id)), "GET /metrics").1;
        alive.iter().any(|id| metrics(id).contains("by_status{status=\"under_min_isr\"} 1"))
    });

    cluster.start_nodes(&[dead], &[]);
    for topic in ["plain", "strict", "single"] {
        wait_for_status(cluster.node(alive[0]), topic, "healthy");
    }
}

#[test]
fn a_replica_that_is_being_added_is_not_missing() {
    let cluster = Cluster::start(&["cache_bytes=1MiB", "limits.catch_up_bytes_per_second=1KiB"]);
    let node = cluster.node(1);
    node.ok(&["topic", "create", "t", "--replicas", "1"]);
    node.produce(&["t"], &("x".repeat(100_000) + "\n").repeat(80));
    node.ok(&["topic", "alter", "t", "--replicas", "3", "--no-wait"]);
    wait_for_status(node, "t", "reassigning");
}

#[test]
fn a_queue_that_rejects_records_is_not_healthy() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 2, &["http=127.0.0.1:0"]);
    node.ok(&["topic", "create", "jobs", "--queue", "--set", "retention.bytes=1MiB"]);
    until("the queue is full", || !node.feed(&["produce", "jobs"], &vec![b'x'; 400_000]).status.success());
    wait_for_status(&node, "jobs", "queue_full");
    node.ok(&["queue", "purge", "jobs"]);
    wait_for_status(&node, "jobs", "healthy");
}
