//! Tests of `flumen consume` and `flumen group` on a compacted topic.

use crate::common::{Node, assert_output, node};
use flumen_client::Settings;
use flumen_client::blocking::Client;
use flumen_model::Offset;

/// The offsets that remain in the topic of [`compacted_node`]. The record at 404 is a tombstone.
const REMAINING: [u64; 6] = [101, 102, 303, 404, 405, 406];

fn compacted_node() -> (tempfile::TempDir, Node) {
    let (directory, node) = node();
    node.ok(&["topic", "create", "t", "--compact"]);
    let overwritten = |count| "x:old\n".repeat(count);
    let batches = [
        ("none", format!("d:old\n{}", overwritten(99))),
        ("zstd", format!("x:old\na:1\nb:2\n{}c:3\n{}", overwritten(200), overwritten(50))),
        ("none", overwritten(50)),
        ("gzip", "d:NULL\ne:\nx:new\n".to_owned()),
    ];
    for (codec, lines) in batches {
        node.produce(&["t", "-K", ":", "--null=NULL", "-z", codec], &lines);
    }
    node.ok(&["topic", "compact", "t"]);
    (directory, node)
}

/// The offsets that `flumen consume` prints. It must print no note.
fn consumed(node: &Node, args: &[&str]) -> Vec<u64> {
    let output = node.run(&[&["consume", "t", "--format", "%o"], args].concat());
    assert_eq!((output.status.code(), &*String::from_utf8_lossy(&output.stderr)), (Some(0), ""), "{args:?}");
    String::from_utf8(output.stdout).unwrap().lines().map(|line| line.parse().unwrap()).collect()
}

#[test]
fn consume_crosses_gaps_without_notes_and_reports_only_trimmed_offsets() {
    let (_directory, node) = compacted_node();
    for from in [0, 100, 102, 103, 304, 360, 407] {
        let expected: Vec<u64> = REMAINING.into_iter().filter(|offset| *offset >= from).collect();
        assert_eq!(consumed(&node, &["--from", &from.to_string(), "--to-end"]), expected);
    }
    assert_eq!(consumed(&node, &["--until", "200"]), REMAINING[..2]);
    assert_eq!(consumed(&node, &["--group", "g", "--from", "start", "--to-end"]), REMAINING);
    assert_eq!(consumed(&node, &["--subscription", "s", "--from", "start", "--count", "2"]), REMAINING[..2]);
    assert!(node.ok(&["group", "describe", "s"]).contains("lag 304 offsets"));

    node.ok(&["topic", "alter", "t", "--set", "cleanup.policy=delete"]);
    assert_eq!(consumed(&node, &["--from", "start", "--to-end"]), REMAINING);
    node.ok(&["topic", "trim", "t", "--partition", "0", "--before", "200"]);
    let resumed = node.run(&["consume", "t", "--subscription", "s", "--to-end"]);
    assert_output(&resumed, 0, "offsets 103 to 199 are gone");
}

#[test]
fn last_counts_records_and_null_marks_tombstones() {
    let (_directory, node) = compacted_node();
    for count in 0..=REMAINING.len() + 1 {
        let last = count.to_string();
        let expected = &REMAINING[REMAINING.len().saturating_sub(count)..];
        assert_eq!(consumed(&node, &["--last", &last]), expected);
        assert_eq!(consumed(&node, &["--last", &last, "--per-partition"]), expected);
    }
    assert_eq!(consumed(&node, &["--last", "2", "--until", "380", "--per-partition"]), [102, 303]);

    let printed = |args: &[&str]| node.ok(&[&["consume", "t", "--last", "3"], args].concat());
    assert_eq!(printed(&[]), "\n\nnew\n");
    assert_eq!(printed(&["--null"]), "NULL\n\nnew\n");
    assert_eq!(printed(&["--null=-", "--format", "%k=%v"]), "d=-\ne=\nx=new\n");
    assert!(printed(&["--null", "--format", "json"]).contains(r#""key":"d","value":null"#));
}

#[test]
fn the_current_values_of_a_compacted_topic_are_trimmed_only_with_accept_loss() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t", "--compact"]);
    node.produce(&["t", "-K", ":"], "a:1\nb:2\nc:3\n");
    let mut admin = Client::new(&node.addr.to_string(), Settings::default()).admin().unwrap();
    assert!(admin.delete_records("t", 0, Offset(1)).unwrap_err().message.contains("only compacted"));
    let trim = ["topic", "trim", "t", "--partition", "0", "--before", "1", "--accept-loss"];
    assert_output(&node.run(&trim[..7]), 64, "--accept-loss");
    assert_eq!(consumed(&node, &["--from", "start", "--to-end"]), [0, 1, 2]);
    assert_output(&node.run(&trim), 0, "begins at offset 1");
    node.ok(&["topic", "alter", "t", "--set", "cleanup.policy=compact,delete"]);
    node.ok(&trim[..7]);
    assert_eq!(admin.delete_records("t", 0, Offset(2)), Ok(Offset(2)));
}
