//! Tests of what `flumen topic create`, `alter` and `describe` refuse and report.

use crate::common::{FLUMEN, Node, assert_output, feed, node, output_text};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use std::process::{Command, Output};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const USAGE: i32 = 64;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn topic(node: &Node, line: &str) -> Output {
    node.run(&words(&format!("topic {line}")))
}

fn settings(node: &Node, name: &str) -> Value {
    node.json(&["topic", "describe", name])["settings"].clone()
}

/// Creates a topic with one record for each age.
fn create_with_records(node: &Node, name: &str, options: &str, ages_in_days: &[i64]) {
    assert_output(&topic(node, &format!("create {name} --partitions 1 {options}")), 0, "created");
    let producer: BaseProducer = ClientConfig::new().set("bootstrap.servers", node.kafka()).create().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    for days in ages_in_days {
        producer.send(BaseRecord::to(name).key("k").payload("x").timestamp(now - days * 86_400_000)).unwrap();
    }
    producer.flush(Duration::from_secs(60)).unwrap();
}

#[test]
fn an_empty_value_that_would_delete_records_changes_nothing() {
    let (_directory, node) = node();
    for (key, options) in [
        ("retention.ms", "--set retention.ms=-1"),
        ("cleanup.policy", "--compact"),
        ("min.compaction.lag.ms", "--compact --set min.compaction.lag.ms=1d"),
        ("delete.retention.ms", "--compact --set delete.retention.ms=30d"),
        ("queue", "--queue --set retention.bytes=1GB"),
        ("queue.order", "--queue -c queue.order=key -c queue.schedule.enable=true -c retention.ms=1h"),
    ] {
        // The topic is still empty, as in a provisioning script.
        create_with_records(&node, key, options, &[]);
        let before = settings(&node, key);
        let refused = topic(&node, &format!("alter {key} --set segment.ms=1h --set {key}="));
        assert_output(&refused, USAGE, &format!("--unset {key}"));
        assert_eq!(settings(&node, key), before);
        assert_output(&topic(&node, &format!("alter {key} --unset {key}")), 0, "changed");
    }
}

#[test]
fn a_harmless_empty_value_resets_and_both_values_go_to_standard_error() {
    let (_directory, node) = node();
    create_with_records(&node, "short", "--set retention.ms=1h --set retention.bytes=1GB", &[0]);
    create_with_records(&node, "jobs", "--queue --set retention.ms=30d", &[0]);
    create_with_records(&node, "unused", "--set retention.ms=-1", &[]);
    for (name, options, expected) in [
        ("short", "--set retention.ms=", "-> 604800000"),
        ("short", "--set retention.bytes= --set retention.ms=1d", "-> -1 (unlimited)"),
        ("short", "--partitions 2", "partitions: 1 -> 2"),
        ("jobs", "--set retention.ms=", "-> -1 (forever)"),
        ("unused", "--unset retention.ms", "retention.ms: -1 (forever) -> 604800000"),
    ] {
        let output = topic(&node, &format!("alter {name} {options}"));
        assert_output(&output, 0, expected);
        assert_eq!(output.stdout, format!("changed {name}\n").as_bytes());
    }
}

#[test]
fn a_reset_is_judged_by_the_nodes_defaults() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 1, &["topic.retention.ms=-1", "topic.retention.bytes=1MB"]);
    create_with_records(&node, "t", "--set retention.ms=90d --set retention.bytes=-1", &[30]);
    assert_output(&topic(&node, "alter t --set retention.bytes="), USAGE, "--unset retention.bytes");
    assert_output(&topic(&node, "alter t --unset retention.ms --dry-run"), 0, "delete 0 records");
    assert_output(&topic(&node, "alter t --set retention.ms="), 0, "-> -1 (forever)");
}

#[test]
fn a_dry_run_counts_the_records_and_changes_nothing() {
    let (_directory, node) = node();
    create_with_records(&node, "ledger", "--set retention.ms=-1", &[30, 30, 10, 0]);
    let before = settings(&node, "ledger");
    for (options, code, expected) in [
        ("--unset retention.ms", 0, "up to 3 records"),
        ("--set retention.ms=20d", 0, "up to 2 records"),
        ("--set retention.ms=9000w", 0, "delete 0 records"),
        // No segment is closed yet.
        ("--set retention.bytes=1", 0, "delete 0 records"),
        ("--set retention.bytes=1GB", 0, "delete 0 records"),
        ("--set cleanup.policy=compact", 0, "up to 4 records"),
        ("--partitions 3", 0, "delete 0 records"),
        ("--partitions 0", USAGE, "cannot decrease"),
        ("--set retention.sm=1", USAGE, "did you mean"),
    ] {
        assert_output(&topic(&node, &format!("alter ledger --dry-run {options}")), code, expected);
    }
    let preview = node.json(&words("topic alter ledger --dry-run --partitions 2"));
    assert_eq!(preview["changes"], json!([{ "key": "partitions", "old": "1", "new": "2" }]));
    assert_eq!(preview["records_to_delete"], 0);
    assert_eq!(settings(&node, "ledger"), before);
    assert!(!topic(&node, "alter absent --dry-run --partitions 2").status.success());
}

#[test]
fn if_not_exists_keeps_a_topic_and_names_the_differences() {
    let (_directory, node) = node();
    let create = || node.json(&words("topic create t --partitions 2 --if-not-exists"));
    let mut first = create();
    assert_eq!(first["created"], true);
    first["created"] = false.into();
    assert_eq!(create(), first);
    let other = topic(&node, "create t --partitions 3 --queue --if-not-exists");
    assert_output(&other, 0, "keeps 2 partitions, queue=false");
    assert_output(&topic(&node, "create t"), USAGE, "exists");
    assert_output(&topic(&node, "create u --if-not-exists --set durability=none"), USAGE, "durability");
}

#[test]
fn wrong_units_and_ineffective_queue_settings_are_explained() {
    let (_directory, node) = node();
    for subcommand in ["create", "alter"] {
        let set = |pair| topic(&node, &format!("{subcommand} t --set {pair}"));
        assert_output(&set("retention.ms=1y"), USAGE, "365d");
        assert_output(&set("retention.bytes=lots"), USAGE, "1GiB");
        assert_output(&set("queue.delay.ms=1s"), 0, "not a queue, so it ignores queue.delay.ms");
    }
    let converted = topic(&node, "alter t --set queue=true --set queue.delay.ms=2s");
    assert_output(&converted, 0, "-> -1 (forever)");
    assert!(!output_text(&converted).contains("not a queue"));
}

#[test]
fn describe_has_the_partitions_first_and_fits_100_columns_only_on_a_terminal() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", &"n".repeat(120), "--compact"]);
    let mut script = Command::new("script");
    script.args(["-qec", &format!("{FLUMEN} topic describe -b {}", node.addr), "/dev/null"]);
    let text = output_text(&feed(script, b""));
    assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    assert!(text.find("PARTITION  LEADER  REPLICAS  ISR").unwrap() < text.find("SETTING").unwrap());
    let piped = node.ok(&["topic", "describe"]);
    assert!(piped.starts_with(&"n".repeat(120)), "{piped}");
}
