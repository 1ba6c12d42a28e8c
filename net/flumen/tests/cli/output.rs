//! Tests that each command's `--json` output has exactly the keys in `docs/reference/json.md`.

use crate::common::security::SecuredNode;
use crate::common::{FLUMEN, Node, feed, flumen, output_text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

const DOCUMENT: &str = include_str!("../../../../docs/reference/json.md");

/// The commands in the first cell of each table row, with the second cell.
fn rows(page: &str) -> impl Iterator<Item = (String, &str)> {
    page.lines().filter(|line| line.starts_with("| `")).flat_map(|row| {
        let cells: Vec<&str> = row.split('|').collect();
        let second = cells[2];
        quoted(cells[1]).map(move |command| (command, second))
    })
}

/// The keys of each command at any depth.
fn documented() -> BTreeMap<String, BTreeSet<String>> {
    rows(DOCUMENT).map(|(command, keys)| (command, quoted(keys).collect())).collect()
}

/// The spans of `text` that are in backticks.
fn quoted(text: &str) -> impl Iterator<Item = String> {
    text.split('`').skip(1).step_by(2).map(str::to_owned)
}

/// All keys of a value, at any depth.
fn keys(value: &Value) -> BTreeSet<String> {
    match value {
        Value::Object(object) => {
            let below = object.values().flat_map(keys);
            object.keys().cloned().chain(below).collect()
        }
        Value::Array(all) => all.iter().flat_map(keys).collect(),
        _ => BTreeSet::new(),
    }
}

/// The keys that each security command prints. No list is empty.
fn security_commands() -> BTreeMap<String, BTreeSet<String>> {
    let secured = SecuredNode::start();
    let node = &secured.node;
    let mut printed = BTreeMap::<_, BTreeSet<_>>::new();
    let mut see = |line: &str, value: Value| {
        let command = line.split(' ').take(2).collect::<Vec<_>>().join(" ");
        printed.entry(command).or_default().extend(keys(&value));
    };
    let directory = secured.scratch().join("other");
    for line in ["security init --hosts a", "security cert --host b", "security cert --client c"] {
        let args: Vec<&str> = line.split(' ').chain([directory.to_str().unwrap(), "--json"]).collect();
        see(line, serde_json::from_slice(&flumen(&args).stdout).unwrap());
    }
    for line in ["security rotate-ca", "security rotate-secret"] {
        let args: Vec<&str> =
            line.split(' ').chain([directory.to_str().unwrap(), "begin", "--json"]).collect();
        see(line, serde_json::from_slice(&flumen(&args).stdout).unwrap());
    }
    node.ok(&["security", "observe"]);
    assert!(node.run_as(None, &["topic", "list"]).status.success(), "it is listed from now on");
    for line in [
        "security status",
        "security observe",
        "user add app --produce orders",
        "user list",
        "user passwd app",
        "user promote app",
        "user demote app",
        "acl add --user app --consume orders --group billing",
        "acl list",
        "acl delete --user app --topic orders --operation Read",
        "quota set --user app --produce 1MB --consume 1MB",
        "quota list",
        "quota delete --user app --produce",
        "user describe app",
        "user delete app",
    ] {
        see(line, node.json(&line.split(' ').collect::<Vec<_>>()));
    }
    let clients = node.json(&["security", "status"])["clients"].take();
    // These print the same report, but list clients only while observing.
    for line in ["security enforce --force", "security off"] {
        let mut report = node.json(&line.split(' ').collect::<Vec<_>>());
        assert!(report["clients"].is_array(), "{report}");
        report["clients"] = clients.clone();
        see(line, report);
    }
    printed
}

#[test]
fn every_command_prints_exactly_the_keys_that_are_documented() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    let mut printed = security_commands();
    node.ok(&["topic", "create", "mail", "--queue"]);
    node.produce(&["mail"], "job\n");
    let mut see = |command: &str, value: &Value| drop(printed.insert(command.to_owned(), keys(value)));
    for (command, more) in [
        ("topic create", &["orders", "--partitions", "2"][..]),
        ("topic list", &[]),
        ("topic describe", &["orders"]),
        ("topic alter", &["orders", "--set", "retention.ms=-1"]),
        ("group reset", &["billing", "--to", "start", "--topic", "orders"]),
        ("group list", &[]),
        ("topic trim", &["orders", "--partition", "0", "--before", "0"]),
        ("group delete", &["billing"]),
        ("topic create", &["prices", "--compact"]),
        ("topic compact", &["prices"]),
        ("topic create", &["jobs", "--queue"]),
        ("queue jobs", &["mail", "--state", "ready"]),
        ("queue cancel", &["mail", "--offset", "0"]),
        ("queue release", &["mail"]),
        ("queue stats", &[]),
        ("queue purge", &["jobs"]),
        ("queue redrive", &["jobs"]),
        ("backup", &[directory.path().join("copy").to_str().unwrap()]),
    ] {
        let args: Vec<&str> = command.split(' ').chain(more.iter().copied()).collect();
        see(command, &node.json(&args));
    }
    let written = node.feed(&["--json", "produce", "orders"], b"x\n");
    see("produce", &serde_json::from_slice(&written.stdout).unwrap());
    see("group describe", &crate::groups::describe_with_member(&node, "orders"));
    node.ok(&["topic", "create", "t"]);
    crate::transactions::open(&node, "id", "x");
    see("transaction list", &node.json(&["transaction", "list"]));
    let described = node.json(&["transaction", "describe", "id"]);
    see("transaction describe", &described);
    let mut aborted = node.json(&["transaction", "abort", "id"]);
    aborted["partitions"] = described["partitions"].clone();
    see("transaction abort", &aborted);
    let mut status = node.json(&["status"]);
    status["shards"] = Value::Null;
    see("status", &status);
    node.ok(&["topic", "create", "kept"]);
    see("topic delete", &node.json(&["topic", "delete", "orders"]));
    let data = node.data.clone();
    node.terminate();
    let finalize = Command::new(FLUMEN).args(["--json", "finalize"]).arg(&data).output().unwrap();
    see("finalize", &serde_json::from_slice(&finalize.stdout).unwrap());
    let check = Command::new(FLUMEN).args(["--json", "check"]).arg(data).output().unwrap();
    let mut found: Value =
        serde_json::from_slice(&check.stdout).unwrap_or_else(|_| panic!("{}", output_text(&check)));
    // An intact directory has no such entries. corruption.rs checks those of a corrupt one.
    let place =
        serde_json::json!({"file": "", "position": 0, "description": "", "topic": "", "partition": 0});
    assert!(found["corruptions"].is_array(), "{found}");
    found["corruptions"] = Value::Array(vec![place]);
    found["partitions"][0]["lost"] = serde_json::json!([{"from": 0, "to": 1}]);
    see("check", &found);

    let documented = documented();
    for (command, keys) in &printed {
        assert_eq!(documented.get(command), Some(keys), "{command}");
    }
    let unseen: Vec<&String> = documented.keys().filter(|command| !printed.contains_key(*command)).collect();
    assert_eq!(unseen, ["config", "expand", "quickstart", "repair"], "tested elsewhere");
}

#[test]
fn a_pipe_gets_the_same_text_as_a_terminal() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(directory.path());
    node.ok(&["topic", "create", "jobs", "--queue"]);
    for (command, word) in [
        ("queue stats", " acquired "),
        ("group reset g --topic jobs --to start", "OFFSET"),
        ("group list", "MEMBERS"),
        ("group describe g", "LAG TIME"),
        ("topic describe jobs", "ISR"),
        ("config", "\nio_backend = "),
    ] {
        let mut terminal = Command::new("script");
        terminal.args(["-qec", &format!("{FLUMEN} {command} -b {} 2>/dev/null", node.addr), "/dev/null"]);
        let shown = output_text(&feed(terminal, b""));
        let piped = node.ok(&Vec::from_iter(command.split(' ')));
        assert!(piped.contains(word), "{piped}");
        assert_eq!(Vec::from_iter(piped.split_whitespace()), Vec::from_iter(shown.split_whitespace()));
    }
}
