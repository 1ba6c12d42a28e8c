//! Tests of what `flumen bench capacity` does to a broker that the user names.

use crate::common::{ChildGuard, FLUMEN, Node, assert_output, node, output_text, send_signal, until};
use serde_json::Value;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

fn capacity(node: &Node, flags: &str) -> Command {
    let mut command = Command::new(FLUMEN);
    command.args(["bench", "capacity", "--json", "--server", node.kafka()]).args(flags.split(' '));
    command
}

/// The name and the number of records of each topic.
fn topics(node: &Node) -> Vec<(String, u64)> {
    let list = node.json(&["topic", "list"]);
    let topic =
        |one: &Value| (one["name"].as_str().unwrap().to_owned(), one["records"].as_u64().unwrap_or(0));
    list["topics"].as_array().unwrap().iter().map(topic).collect()
}

#[test]
fn a_run_stops_at_its_volume_and_leaves_only_the_topics_of_others() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "flumen-bench-java"]);
    node.produce(&["flumen-bench-java"], "one\ntwo\n");
    let others = [("flumen-bench-java".to_owned(), 2)];

    // Only the volume can end this run in time.
    let flags = "--only java,read --partitions 3 --seconds 3600 --max-bytes 2MB";
    let output = capacity(&node, flags).output().unwrap();
    assert_output(&output, 0, "writing at most 2.00 MB");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let written: u64 = report["configuration"]["bytes written"].as_str().unwrap().parse().unwrap();
    assert!((1_980_000..=2_000_000).contains(&written), "{written}");
    assert!(report["notes"].to_string().contains("stopped at the volume limit"), "{}", output_text(&output));
    assert_eq!(topics(&node), others);

    let output = capacity(&node, "--only tiny --partitions 2 --seconds 0.2 --rounds 1").output().unwrap();
    assert_output(&output, 0, "tiny@90%");
    assert_output(
        &capacity(&node, "--only tiny --replicas 3").output().unwrap(),
        2,
        "failed to create topic",
    );
    assert_eq!(topics(&node), others);
}

#[test]
fn an_interrupted_run_deletes_its_topics() {
    let (_directory, node) = node();
    let mut command = capacity(&node, "--only paced --seconds 3600");
    let mut bench = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until("the benchmark writes", || topics(&node).iter().any(|(_, records)| *records > 0));
    send_signal(bench.0.id(), "TERM");
    assert_eq!(bench.0.wait().unwrap().signal(), Some(15));
    assert_eq!(topics(&node), []);
}
