//! Tests of status, metrics and the health check on three real nodes, through outages and catch-up.

use super::{http_request, request_until, value};
use crate::common::cluster::Cluster;
use crate::common::{Node, output_text, send_signal, until};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;
use std::time::Duration;

fn check(node: &Node, args: &[&str]) -> i32 {
    node.run(&[&["cluster", "check"], args].concat()).status.code().unwrap()
}

fn probe(cluster: &Cluster, id: usize, path: &str) -> u16 {
    http_request(&cluster.addresses(id).http, &format!("GET {path}")).0
}

fn wait_healthy(cluster: &Cluster) {
    for id in 1..=3 {
        until("the cluster is healthy", || check(cluster.node(id), &[]) == 0);
        until("the probes pass", || {
            ["/clusterz", "/restartz"].map(|path| probe(cluster, id, path)) == [200; 2]
        });
    }
}

/// The cells of the table row that starts with a word.
fn row<'a>(table: &'a str, first: &str) -> Vec<&'a str> {
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.find(|cells| cells.first() == Some(&first)).unwrap_or_else(|| panic!("no {first} in\n{table}"))
}

#[test]
fn no_other_node_may_restart_while_one_is_down_or_catching_up() {
    let mut cluster = Cluster::start(&["cache_bytes=1MiB"]);
    cluster.node(1).ok(&["topic", "create", "orders"]);
    wait_healthy(&cluster);

    cluster.take(3).kill();
    assert_eq!((check(cluster.node(1), &[]), check(cluster.node(1), &["--restart"])), (75, 75));
    assert_eq!((probe(&cluster, 2, "/clusterz"), probe(&cluster, 2, "/restartz")), (503, 503));
    cluster.node(1).produce(&["orders"], &("x".repeat(100_000) + "\n").repeat(80));

    cluster.start_nodes(&[3], &["limits.catch_up_bytes_per_second=1KiB"]);
    let third = || cluster.node(1).json(&["cluster", "status"])["nodes"][2].clone();
    until("only older records are missing", || {
        let node = third();
        node["records_missing"].as_u64() > Some(0)
            && node["entries_behind_max"] == 0
            && node["offline"] == false
    });
    assert!(third()["behind"].as_u64() > Some(0) && third()["out_of_sync"].as_u64() > Some(0));
    assert_eq!((check(cluster.node(1), &["--restart", "2"]), probe(&cluster, 1, "/restartz")), (75, 503));
    until("the node that catches up may restart", || probe(&cluster, 3, "/restartz") == 200);
    request_until(&cluster.addresses(3).http, "GET /metrics", |_, metrics| {
        metrics.contains("flumen_replicas_catching_up{shard=\"0\"} 1")
            && value(metrics, "flumen_catch_up_remaining_records{shard=\"0\"}") > 0.0
    });
    until("the leader reports the replica", || {
        let metrics = [1, 2].map(|id| http_request(&cluster.addresses(id).http, "GET /metrics").1).concat();
        metrics.contains("flumen_replicas_out_of_sync{shard=\"0\",node=\"3\"} 1")
    });

    cluster.take(3).kill();
    cluster.start_nodes(&[3], &[]);
    wait_healthy(&cluster);
}

#[test]
fn an_isolated_node_fails_the_check_and_shows_unknown_values_as_unknown() {
    let cluster = Cluster::start(&[]);
    let node = cluster.node(1);
    node.ok(&["topic", "create", "orders"]);
    node.produce(&["orders"], "one\ntwo\n");
    node.ok(&["group", "reset", "billing", "--to", "start", "--topic", "orders"]);
    wait_healthy(&cluster);
    for id in [2, 3] {
        send_signal(cluster.node(id).pid(), "STOP");
    }
    assert_eq!(probe(&cluster, 1, "/restartz"), 503);
    until("the node notices", || node.json(&["status"])["problems"].as_array().unwrap().len() == 2);
    request_until(&cluster.addresses(1).http, "GET /readyz", |status, body| {
        status == 200
            && serde_json::from_str::<Value>(body).unwrap()["reasons"].as_array().unwrap().len() == 2
    });
    request_until(&cluster.addresses(1).http, "GET /console/api/groups", |_, body| body.contains("majority"));
    let status = node.json(&["cluster", "status"]);
    assert_eq!((&status["healthy"], &status["stopped"]), (&false.into(), &1.into()));
    assert_eq!(row(&node.ok(&["topic", "list"]), "orders")[2..4], ["?"; 2]);
    assert_eq!(row(&node.ok(&["topic", "describe", "orders"]), "0")[5..], ["?"; 4]);
    let listed = &node.json(&["topic", "list"])["topics"][0];
    assert_eq!((&listed["records"], &listed["partitions_unavailable"]), (&0.into(), &1.into()));
    for id in [2, 3] {
        send_signal(cluster.node(id).pid(), "CONT");
    }
    wait_healthy(&cluster);
}

#[test]
fn the_tools_show_node_ids_all_replicas_and_topics_at_risk() {
    let mut cluster = Cluster::start(&[]);
    for id in 1..=3 {
        assert_eq!(cluster.node(id).json(&["status"])["node_id"], id);
        assert_eq!(row(&cluster.node(id).ok(&["status"]), "node")[1], id.to_string());
    }
    let node = cluster.node(1);
    node.ok(&["topic", "create", "two", "--replicas", "2", "--set", "min.insync.replicas=2"]);
    node.ok(&["topic", "create", "one", "--replicas", "1", "--set", "min.insync.replicas=2"]);
    let refused = node.run(&["topic", "create", "four", "--replicas", "4"]);
    assert_eq!(refused.status.code(), Some(64), "{}", output_text(&refused));
    assert_eq!(node.json(&["topic", "list"])["topics"].as_array().unwrap().len(), 2);
    let replicas = |topic| node.json(&["topic", "describe", topic])["partitions"][0]["replicas"].clone();
    assert_eq!(["one", "two"].map(|topic| replicas(topic).as_array().unwrap().len()), [1, 3]);
    for command in [&["status"][..], &["cluster", "status"], &["cluster", "check"]] {
        let printed = node.run(&[&["--json"], command].concat()).stdout;
        let warnings = serde_json::from_slice::<Value>(&printed).unwrap()["warnings"].clone();
        assert!(warnings[0].as_str().unwrap().ends_with(": one") && warnings[1].is_null(), "{warnings}");
    }
    wait_healthy(&cluster);
    until("the warning in the first line", || {
        node.run(&["cluster", "check"]).stdout.starts_with(b"the cluster is healthy, but has 1 warning\n")
    });

    // The only replica of a partition goes offline, so the consumer's lag is unknown.
    node.produce(&["one", "--acks", "leader"], "record\n");
    node.ok(&["group", "reset", "billing", "--to", "start", "--topic", "one"]);
    let holder = replicas("one")[0][0].as_u64().unwrap() as usize;
    let all_metrics = |cluster: &Cluster, ids: &[usize]| -> String {
        ids.iter().map(|id| http_request(&cluster.addresses(*id).http, "GET /metrics").1).collect()
    };
    until("the lag is 1", || all_metrics(&cluster, &[1, 2, 3]).contains("lag_records{group=\"billing\"} 1"));
    cluster.take(holder).kill();
    let left: Vec<usize> = (1..=3).filter(|id| *id != holder).collect();
    until("the lag is unknown", || {
        all_metrics(&cluster, &left).contains("unknown_partitions{group=\"billing\"} 1")
    });
    let node = cluster.node(left[0]);
    assert_eq!(row(&node.ok(&["group", "list"]), "billing")[3], "?");
    assert_eq!(row(&node.ok(&["group", "describe", "billing"]), "one")[2..6], ["0", "?", "?", "?"]);
}

#[test]
fn mismatched_defaults_held_deletions_and_future_timestamps_are_shown() {
    let mut cluster = Cluster::start(&["limits.retention_grace_ms=0", "topic.retention.ms=-1"]);
    cluster.take(1).terminate();
    cluster.start_nodes(&[1], &["topic.retention.ms=3600000"]);
    let node = cluster.node(1);
    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", cluster.bootstrap_servers()).create().unwrap();
    const YEAR_2100_MS: i64 = 4_102_444_800_000;
    for (topic, timestamp) in [("old", 1_000), ("future", YEAR_2100_MS)] {
        node.ok(&["topic", "create", topic, "--set", "message.timestamp.after.max.ms=-1"]);
        producer.send(BaseRecord::<(), str>::to(topic).payload("record").timestamp(timestamp)).unwrap();
    }
    producer.flush(Duration::from_secs(60)).unwrap();
    // The leader's own default must be one that deletes the old record.
    until("node 1 leads", || node.run(&["cluster", "reassign", "old/0", "--to", "1,2,3"]).status.success());

    until("the status has all three", || {
        let status = node.json(&["cluster", "status"]);
        status["retention_held_bytes"]["defaults_mismatch"].as_u64() > Some(0)
            && status["mismatches"][0].as_str().is_some_and(|mismatch| mismatch.contains("retention.ms"))
            && status["nodes"][0]["clock_skew_ms"].is_i64()
            && status["warnings"].as_array().unwrap().len() == 2
    });
    request_until(&cluster.addresses(1).http, "GET /metrics", |_, metrics| {
        metrics.contains("flumen_config_mismatches 1")
            && value(metrics, "flumen_retention_held_bytes{shard=\"0\",reason=\"defaults_mismatch\"}") > 0.0
            && value(metrics, "flumen_clock_skew_seconds").abs() < 10.0
    });
    until("its leader counts the partition", || {
        let metrics =
            [1, 2, 3].map(|id| http_request(&cluster.addresses(id).http, "GET /metrics").1).concat();
        metrics.contains("flumen_partitions_with_future_timestamps{shard=\"0\"} 1")
    });
    let future =
        |topic| node.json(&["topic", "describe", topic])["partitions"][0]["future_timestamp_ms"].as_i64();
    assert_eq!((future("old"), future("future")), (None, Some(YEAR_2100_MS)));
    assert!(node.ok(&["topic", "describe", "future"]).contains("2100-01-01"));
    wait_healthy(&cluster);
}
