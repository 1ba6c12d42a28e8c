//! Tests of records on a terminal and in a pipe, and of the JSON input of `flumen produce`.

use crate::common::{FLUMEN, Node, assert_output, node, output_text, until};
use serde_json::{Value, json};
use std::process::{Command, Output};

const CONTROLS: &str = "é\x1b[2J\r\u{9b}\u{202e}z";
const ESCAPED: &str = "é\\u001b[2J\\u000d\\u009b\\u202ez";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn on_terminal(node: &Node, line: &str) -> String {
    let command = format!("{FLUMEN} -b {} {line} 2>/dev/null", node.addr);
    let output = Command::new("script").args(["-qec", &command, "/dev/null"]).output().unwrap();
    assert!(output.status.success(), "{line}: {}", output_text(&output));
    String::from_utf8(output.stdout).unwrap().replace("\r\n", "\n")
}

fn produce_json(node: &Node, args: &str, input: &str) -> Output {
    node.feed(&words(&format!("produce --format json {args}")), input.as_bytes())
}

/// The records of a topic without its name, by partition and offset.
fn records(node: &Node, topic: &str) -> Vec<Value> {
    let text = node.ok(&words(&format!("consume {topic} -o start -e --json")));
    let mut records: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for record in &mut records {
        record.as_object_mut().unwrap().remove("topic");
    }
    records.sort_by_key(|record| record["partition"].as_u64());
    records
}

#[test]
fn a_record_is_text_on_a_terminal_and_exact_in_a_pipe() {
    let (_directory, node) = node();
    node.ok(&words("topic create t --partitions 1"));
    let line = [CONTROLS.as_bytes(), b"\t\x9b\n"].concat();
    assert_output(&node.feed(&["produce", "t", "-k", CONTROLS, "-H", CONTROLS], &line), 0, "");
    assert_eq!(node.run(&words("consume t --last 1")).stdout, line);
    assert_eq!(on_terminal(&node, "consume t --last 1"), format!("{ESCAPED}\t\\x9b\n"));
    let styled = on_terminal(&node, r"consume t --last 1 -f '\x1b[1m%k %h'");
    assert_eq!(styled, format!("\x1b[1m{ESCAPED} {ESCAPED}=\n"), "the user's own escape is kept");
    let shown = on_terminal(&node, "consume t --last 1 --json");
    assert!(!shown.contains(['\u{9b}', '\u{202e}']), "{shown:?}");
    assert_eq!(serde_json::from_str::<Value>(&shown).unwrap()["key"], CONTROLS);
    assert!(node.ok(&words("consume t --last 1 --json")).contains("\u{9b}\u{202e}"));
}

#[test]
fn a_job_is_text_on_a_terminal_and_exact_for_a_command() {
    let (directory, node) = node();
    node.ok(&words("topic create q --queue --partitions 1"));
    let line = format!("{CONTROLS}\n");
    node.produce(&["q", "-k", CONTROLS], &line.repeat(3));
    assert!(on_terminal(&node, "queue jobs q --state ready").contains(ESCAPED));
    assert!(!on_terminal(&node, "queue jobs q --state ready --json").contains(['\u{9b}', '\u{202e}']));
    assert_eq!(on_terminal(&node, "queue consume q -n 1"), format!("{ESCAPED}\n"));
    assert_eq!(node.ok(&words("queue consume q -n 1")), line);
    let file = directory.path().join("input");
    on_terminal(&node, &format!("queue consume q -n 1 -f %v --exec 'cat >{}; exit 100'", file.display()));
    assert_eq!(std::fs::read_to_string(file).unwrap(), line);
    until("the job is a dead letter", || node.run(&words("queue dead-letters q")).stdout == line.as_bytes());
    assert_eq!(on_terminal(&node, "queue dead-letters q"), format!("{ESCAPED}\n"));
    assert_output(&node.feed(&words("produce q -K :"), b"k\xff:v\n"), 0, "");
    assert_eq!(node.json(&words("queue jobs q --state ready"))["jobs"][0]["key_hex"], "6bff");
}

#[test]
fn produce_reads_back_what_consume_wrote() {
    let (_directory, node) = node();
    for topic in ["a", "b"] {
        node.ok(&words(&format!("topic create {topic} --partitions 4 --set retention.ms=-1")));
    }
    let headers = json!([{"key": "h", "value": null}, {"key": "h", "value": {"hex": "80"}}]);
    let record = |partition: i64, key: Value, value: Value| {
        json!({
            "partition": partition, "offset": 0, "timestamp": 1000 * partition - 1,
            "key": key, "value": value, "headers": headers,
        })
    };
    let expected = [
        record(0, json!(""), Value::Null),
        record(1, Value::Null, json!("")),
        record(2, json!({"hex": "ff00"}), json!(format!("{CONTROLS}\n"))),
        // Its line is longer than the largest record.
        record(3, json!(""), json!("\0".repeat(750_000))),
    ];
    let saved = expected.each_ref().map(Value::to_string).join("\r\n\r\n");
    assert_output(&produce_json(&node, "a", &format!("\u{feff}{saved}")), 0, "4 records");
    let written = node.ok(&words("consume a -o start -e --json"));
    assert_output(&produce_json(&node, "b", &written), 0, "4 records");
    assert!(records(&node, "b") == expected);
}

#[test]
fn flags_override_the_partition_of_a_json_record() {
    let (_directory, node) = node();
    node.ok(&words("topic create t --partitions 1"));
    let line = r#"{"partition": 1, "value": "v", "headers": [{"key": "a", "value": "1"}]}"#;
    assert_output(&produce_json(&node, "t", line), 64, "--repartition");
    for flags in ["t --repartition", "t -p 0 -k k -H b=2", "t --expect-offset 2"] {
        assert_output(&produce_json(&node, flags, line), 0, "1 record");
    }
    assert_eq!(node.ok(&words("consume t -o start -e -f %k:%h")), ":a=1\nk:a=1,b=2\n:a=1\n");
}

#[test]
fn json_that_is_not_a_record_is_refused_with_its_line() {
    let (_directory, node) = node();
    node.ok(&words("topic create t"));
    let long = format!(r#"{{"timestamp": "{}"}}"#, "x".repeat(100_000));
    for (line, cause) in [
        (r#"{"key": "k"}"#, "missing field `value`"),
        (r#"{"id": 1, "value": "v"}"#, "unknown field `id`"),
        (r#"{"value": 1}"#, "its value must be a string"),
        (r#"{"value": {"hex": "f"}}"#, "expected a string"),
        (r#"{"value": {"hex": "ff", "name": "x"}}"#, "expected a string"),
        (r#"{"value": "v"} {"value": "w"}"#, "trailing"),
        ("[]", "not a JSON object"),
        (long.as_str(), "invalid type"),
    ] {
        let output = produce_json(&node, "t", &format!("\n{line}\n{{\"value\": \"later\"}}\n"));
        assert_output(&output, 64, "standard input line 2");
        assert_output(&output, 64, cause);
        assert!(output.stderr.len() < 1000);
    }
    assert_output(&produce_json(&node, "t -K :", ""), 64, "cannot be used with");
    assert!(records(&node, "t").is_empty());
}

#[test]
fn saved_records_that_do_not_suit_the_topic_are_written_with_a_warning() {
    let (_directory, node) = node();
    node.ok(&words("topic create t --partitions 2"));
    node.ok(&words("topic create kept --partitions 2 --set retention.ms=-1"));
    let line =
        |partition| json!({"partition": partition, "timestamp": 1, "key": "k", "value": "v"}).to_string();
    let saved = [0, 1].map(line).join("\n");
    let output = produce_json(&node, "t", &saved);
    assert_output(&output, 0, "raise retention.ms");
    assert_output(&output, 0, "--repartition");
    assert!(produce_json(&node, "kept --repartition", &saved).stderr.starts_with(b"2 records written"));
    assert_output(&node.feed(&words("produce t --json"), saved.as_bytes()), 0, "use --format json");
}

#[test]
fn a_large_record_that_compresses_well_survives_the_json_round_trip() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    let value = "0123456789".repeat(600_000);
    let lines = format!("{{\"value\":\"before\"}}\n{{\"value\":\"{value}\"}}\n{{\"value\":\"after\"}}\n");
    let produce = ["produce", "t", "--format", "json"];
    assert_output(&node.feed(&produce, lines.as_bytes()), 64, "--compression zstd");
    node.produce(&["t", "--format", "json", "--compression", "zstd"], &lines);
    let stored = node.ok(&["consume", "t", "--from", "start", "--to-end"]);
    assert!(stored == format!("before\nbefore\n{value}\nafter\n"));
}

#[test]
fn advice_fits_the_mistake() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t", "--partitions", "7"]);
    let produce = |line: &str| node.feed(&["produce", "t", "--format", "json"], line.as_bytes());
    assert_output(&produce(r#"{"value": {"id": 1}}"#), 64, "jq -c '.value |= tojson'");
    // The CRC-32 of this key is 0xcbf43926, and librdkafka takes its remainder.
    let saved = format!(r#"{{"key":"123456789","value":"v","partition":{}}}"#, 0xcbf4_3926_u32 % 7);
    assert!(!output_text(&produce(&saved)).contains("--repartition"));
    assert_output(&node.run(&["consume", "__consumer_offsets"]), 64, "see `flumen group`");
    let described = node.json(&["topic", "describe", "t"]);
    let limit =
        described["settings"].as_array().unwrap().iter().find(|one| one["key"] == "max.message.bytes");
    assert!(limit.unwrap()["node_value"].as_str().unwrap().parse::<u64>().unwrap() > 1_000_000);
}
