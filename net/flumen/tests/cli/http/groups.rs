//! Tests of consumer groups as operators see them: their lag and their names.

use super::health::page;
use super::{http_of, request_until, value};
use crate::common::{FLUMEN, Node, feed, output_text, start_command_with, until};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::process::Command;
use std::time::Duration;

#[test]
fn the_lag_metric_counts_partitions_without_a_commit_as_describe_does() {
    let directory = tempfile::tempdir().unwrap();
    let command = start_command_with(directory.path(), "127.0.0.1:0", 1, &["http=127.0.0.1:0"]);
    let node = Node::try_run(command, directory.path()).unwrap();
    node.ok(&["topic", "create", "orders"]);
    node.produce(&["orders"], "read\n");
    node.ok(&["consume", "orders", "--group", "billing", "--from", "start", "--to-end"]);
    node.ok(&["group", "reset", "chosen", "--to", "end", "--topic", "orders"]);
    node.ok(&["topic", "alter", "orders", "--partitions", "2"]);
    node.produce(&["orders", "--partition", "1"], "a\nb\nc\n");
    let metrics = request_until(http_of(&node), "GET /metrics", |_, metrics| metrics.contains("billing"));
    for (name, lag) in [("billing", 3), ("chosen", 0)] {
        assert_eq!(node.json(&["group", "describe", name])["lag_records"], lag);
        assert_eq!(value(&metrics, &format!("flumen_group_lag_records{{group=\"{name}\"}}")), f64::from(lag));
    }
}

#[test]
fn control_characters_in_a_group_name_reach_pipes_but_not_terminals() {
    const NAME: &str = "a\x1b[2Jb\u{9b}c";
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 1, &[]);
    node.ok(&["topic", "create", "orders"]);
    let mut config = ClientConfig::new();
    let client: BaseConsumer =
        config.set("bootstrap.servers", node.kafka()).set("group.id", NAME).create().unwrap();
    let mut position = TopicPartitionList::new();
    position.add_partition_offset("orders", 0, Offset::Offset(0)).unwrap();
    client.commit(&position, CommitMode::Sync).unwrap();

    assert_eq!(node.groups(), [NAME]);
    assert_eq!(node.json(&["group", "describe", NAME])["name"], NAME);
    // The last one is an error message.
    for args in ["list", "list --json", "describe \"$NAME\"", "delete \"$NAME\"", "describe \"$NAME\""] {
        let mut terminal = Command::new("script");
        terminal.env("NAME", NAME).args([
            "-qec",
            &format!("{FLUMEN} group {args} -b {}", node.addr),
            "/dev/null",
        ]);
        let shown = output_text(&feed(terminal, b""));
        assert!(shown.contains("[2Jb") && !shown.contains(['\x1b', '\u{9b}']), "{args}: {shown:?}");
    }
}

#[test]
fn a_member_that_never_commits_lags_by_the_stored_records_of_its_topics() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 2, &["http=127.0.0.1:0"]);
    node.ok(&["topic", "create", "orders", "--partitions", "2"]);
    node.produce(&["orders", "--partition", "1"], "deleted\na\nb\nc\n");
    node.ok(&["topic", "trim", "orders", "--partition", "1", "--before", "1"]);
    let members = [("classic", "orders"), ("consumer", "^ord.*")].map(|(protocol, topic)| {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", node.kafka()).set("enable.auto.commit", "false");
        let member: BaseConsumer =
            config.set("group.id", protocol).set("group.protocol", protocol).create().unwrap();
        member.subscribe(&[topic]).unwrap();
        until("the member has its partitions", || {
            member.poll(Duration::from_millis(50));
            member.assignment().unwrap().count() == 2
        });
        assert_eq!(node.json(&["group", "describe", protocol])["lag_records"], 3);
        let sample = format!("flumen_group_lag_records{{group=\"{protocol}\"}} 3");
        request_until(http_of(&node), "GET /metrics", |_, metrics| metrics.contains(&sample));
        until("the console has it", || {
            page(&node, &format!("group?name={protocol}"))["group"]["lag_records"] == 3
        });
        assert_eq!(page(&node, &format!("group?name={protocol}"))["slowest"][0]["end_offset"], 4);
        member
    });

    node.ok(&["topic", "delete", "orders"]);
    assert_eq!(node.json(&["group", "describe", "classic"])["lag_known"], false);
    request_until(http_of(&node), "GET /metrics", |status, metrics| {
        status == 200 && !metrics.contains("group=\"")
    });
    drop(members);
}
