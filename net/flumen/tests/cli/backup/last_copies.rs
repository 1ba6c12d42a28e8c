//! Tests that neither a backup run nor a restore deletes the last copy of records unless the operator asks.

use super::back_up;
use crate::common::{Node, assert_output, node, numbers, start_command, until};
use serde_json::json;

const RELEASE: &str = "keep_restored_records=false";

fn values(node: &Node, topic: &str) -> String {
    node.ok(&["consume", topic, "-o", "start", "-e"])
}

fn produce_old(node: &Node, topic: &str) {
    node.produce(&[topic, "--format", "json"], "{\"value\": \"old\", \"timestamp\": 1000}\n");
}

fn await_expiry(node: &Node, topic: &str) {
    until("the records expire", || {
        let partition = &node.json(&["topic", "describe", topic])["partitions"][0];
        partition["log_start"] == partition["high_watermark"]
    });
}

#[test]
fn a_deleted_topic_stays_in_the_backup_until_it_is_pruned() {
    let (directory, node) = node();
    let [copy, pruned] = ["copy", "pruned"].map(|name| directory.path().join(name));
    for topic in ["gone", "reused", "live"] {
        node.ok(&["topic", "create", topic]);
        node.produce(&[topic], &numbers(1, 3));
    }
    node.ok(&["consume", "gone", "-g", "billing", "-o", "start", "-n", "2"]);
    back_up(&node, &pruned);
    back_up(&node, &copy);
    node.ok(&["topic", "delete", "gone"]);
    for value in ["second\n", "third\n"] {
        node.ok(&["topic", "delete", "reused"]);
        node.ok(&["topic", "create", "reused"]);
        node.produce(&["reused"], value);
        node.produce(&["live"], value);
        assert_eq!(back_up(&node, &copy), 2);
    }
    let run = ["backup", copy.to_str().unwrap()];
    assert_eq!(node.json(&run)["kept"], json!(["gone", "reused.deleted-1", "reused.deleted-2"]));
    assert_output(&node.run(&run), 0, "--prune");

    let restored = Node::start(&copy);
    let found = ["gone", "reused.deleted-1", "reused.deleted-2", "reused", "live"]
        .map(|topic| values(&restored, topic));
    assert_eq!(found, ["1\n2\n3\n", "1\n2\n3\n", "second\n", "third\n", "1\n2\n3\nsecond\nthird\n"]);
    assert_eq!(restored.ok(&["consume", "gone", "-g", "billing", "-e"]), "3\n");

    back_up(&node, &pruned);
    let summary = node.json(&["backup", pruned.to_str().unwrap(), "--prune"]);
    assert_eq!((&summary["topics"], &summary["kept"]), (&json!(2), &json!([])));
}

#[test]
fn restored_records_outlast_their_retention_and_a_restart_until_the_operator_allows_it() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    for topic in ["ledger", "empty"] {
        node.ok(&["topic", "create", topic, "--set", "retention.ms=1d"]);
    }
    node.ok(&["topic", "create", "table", "--set", "cleanup.policy=compact"]);
    node.produce(&["table", "--format", "json"], &"{\"key\": \"k\", \"value\": \"v\"}\n".repeat(3));
    produce_old(&node, "ledger");
    back_up(&node, &copy);
    let start = || Node::start_with(&copy, 2, &["limits.retention_grace_ms=0"]);
    let first = start();
    assert_output(&first.run(&["status"]), 0, RELEASE);
    first.kill();

    let restored = start();
    restored.ok(&["topic", "alter", "table", "--set", "max.compaction.lag.ms=1"]);
    restored.ok(&["topic", "create", "new"]);
    for topic in ["empty", "new"] {
        produce_old(&restored, topic);
        await_expiry(&restored, topic);
    }
    until("compaction is held", || restored.ok(&["topic", "describe", "table"]).contains(RELEASE));
    assert_eq!([values(&restored, "ledger"), values(&restored, "table")], ["old\n", "v\nv\nv\n"]);
    until("the status names the expired topic", || restored.ok(&["status"]).contains("B of ledger; check"));
    restored.ok(&["config", "set", RELEASE]);
    await_expiry(&restored, "ledger");
    until("the table is compacted", || values(&restored, "table") == "v\n");
    assert!(!restored.ok(&["status"]).contains(RELEASE));
}

#[test]
fn a_node_that_joins_a_restored_one_keeps_the_restored_records() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    node.ok(&["topic", "create", "ledger"]);
    produce_old(&node, "ledger");
    back_up(&node, &copy);
    let free = || std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let start = |name: &str, more: &[&str]| {
        let data = directory.path().join(name);
        let mut command = start_command(&data, "127.0.0.1:0");
        command.args(["--set", "auto_balance=false", "--set", "limits.retention_grace_ms=0"]).args(more);
        Node::try_run(command, &data).unwrap()
    };
    let peer = free();
    let (first, second) =
        (start("copy", &["--peer", &peer]), start("2", &["--peer", &free(), "--join", &peer]));
    first.ok(&["cluster", "reassign", "ledger/0", "--to", "2", "--shrink"]);
    until("the new leader holds the records back", || {
        second.json(&["status"])["shards"]
            .as_array()
            .unwrap()
            .iter()
            .any(|shard| shard["retention_held_bytes"]["restored"].as_u64() > Some(0))
    });
    assert_eq!(values(&second, "ledger"), "old\n");
    first.ok(&["config", "set", RELEASE]);
    await_expiry(&second, "ledger");
}
