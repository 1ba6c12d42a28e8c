//! Tests of compacted topics as an operator sees them: `flumen topic`, `flumen produce`, and the data
//! directory.

use crate::common::cluster::Cluster;
use crate::common::security::SecuredNode;
use crate::common::small_disk::on_small_disk;
use crate::common::{Node, assert_output, node, output_text, until};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn contents(node: &Node, topic: &str) -> String {
    node.ok(&["consume", topic, "--from", "start", "--to-end", "--format", "%o:%k:%v", "--null=-"])
}

/// The segment files below a directory that contain a text.
fn segments_with(directory: &Path, text: &str) -> usize {
    let count = |path: &Path| match path.is_dir() {
        true => segments_with(path, text),
        false if path.extension().is_none_or(|extension| extension != "log") => 0,
        false => {
            let bytes = std::fs::read(path).unwrap_or_default();
            usize::from(memchr::memmem::find(&bytes, text.as_bytes()).is_some())
        }
    };
    directory.read_dir().unwrap().map(|entry| count(&entry.unwrap().path())).sum()
}

#[test]
fn compacting_now_removes_replaced_values_from_consumers_and_from_segments() {
    let (_directory, node) = node();
    node.ok(&words("topic create t --compact --partitions 3"));
    assert_eq!(node.json(&words("topic compact t"))["done"], true, "an empty topic is compacted");
    node.produce(&words("t -p 1 -K :"), "a:old\nb:secret-value\na:new\n");
    node.ok(&words("topic compact t"));
    assert_eq!(segments_with(&node.data, "secret-value"), 1);

    node.produce(&words("t -p 1 -K : --null"), "b:\n");
    let result = node.json(&words("topic compact t"));
    assert_eq!((&result["done"], &result["partitions"][1]["up_to"]), (&true.into(), &4.into()), "{result}");
    assert_eq!(contents(&node, "t"), "2:a:new\n3:b:-\n");
    assert_eq!(segments_with(&node.data, "secret-value"), 0);

    let replica = &node.json(&words("topic describe t"))["compaction"][1];
    assert_eq!((&replica["cleaned_offset"], &replica["dirty_bytes"]), (&4.into(), &0.into()), "{replica}");
    assert_output(&node.run(&words("topic describe t")), 0, "CLEANED OFFSET");
    assert_output(&node.run(&words("topic list")), 0, "<=4");

    node.ok(&words("topic alter t --set min.compaction.lag.ms=1h"));
    node.produce(&words("t -p 1 -K :"), "a:young\n");
    assert_output(&node.run(&words("topic compact t")), 0, "min.compaction.lag.ms keeps 1 record");
    assert!(contents(&node, "t").starts_with("2:a:new\n"));
    node.produce(&words("t -p 1 -K : --null"), "a:\n");
    assert_output(&node.run(&words("topic compact t")), 75, "the tombstone at offset 5");
}

#[test]
fn a_deletion_behind_an_open_transaction_is_not_reported_as_erased() {
    let (_directory, node) = node();
    let wait = Duration::from_secs(60);
    node.ok(&words("topic create t --compact --partitions 1"));
    let producer: BaseProducer = rdkafka::ClientConfig::new()
        .set("bootstrap.servers", node.kafka())
        .set("transactional.id", "a")
        .create()
        .unwrap();
    producer.init_transactions(wait).unwrap();
    let delete_behind_transaction = || {
        node.produce(&words("t -K :"), "a:secret-value\n");
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::to("t").key("b").payload("open")).unwrap();
        producer.flush(wait).unwrap();
        node.produce(&words("t -K : --null"), "a:\n");
    };
    delete_behind_transaction();
    assert_output(&node.run(&words("topic compact t --timeout 2s")), 75, "a transaction is open at offset 1");
    producer.abort_transaction(wait).unwrap();
    until("a pass follows the transaction", || !contents(&node, "t").contains("secret-value"));

    delete_behind_transaction();
    let mut command = node.command(&words("topic compact t --timeout 60s"));
    let mut waiting = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let note = BufReader::new(waiting.stderr.as_mut().unwrap()).lines().next().unwrap().unwrap();
    assert_eq!(note, "waiting for an open transaction in t/0");
    producer.commit_transaction(wait).unwrap();
    assert!(waiting.wait().unwrap().success());
    assert_eq!(segments_with(&node.data, "secret-value"), 0);
}

#[test]
fn mistakes_with_compacted_topics_get_a_warning_or_a_remedy() {
    let (_directory, node) = node();
    assert_output(
        &node.run(&words("topic create t --compact --set cleanup.policy=delete")),
        64,
        "contradicts",
    );
    node.ok(&words("topic create t --partitions 1"));
    assert_output(&node.run(&words("topic compact t")), 64, "--set cleanup.policy=compact");
    assert!(!node.ok(&words("topic describe t")).contains("compaction"));
    let alter = |change: &str| node.run(&words(&format!("topic alter t {change}")));
    assert_eq!(
        output_text(&alter("--set cleanup.policy=compact")),
        "changed t\ncleanup.policy: delete -> compact\n",
        "it has no records"
    );
    node.ok(&words("topic alter t --unset cleanup.policy"));
    node.produce(&["t"], "no key\n");
    assert_output(
        &alter("--set cleanup.policy=compact --partitions 900000"),
        64,
        "records of t that have no key",
    );

    assert_output(
        &node.feed(&words("produce t -K :"), b"a:1\nb\nc:3\n"),
        64,
        "line 2: the record has no key",
    );
    assert_output(&node.feed(&words("produce t -K :"), b"a:\n"), 0, "use --null");
    assert!(contents(&node, "t").ends_with("\n1:a:1\n2:a:\n"));
    assert_output(&alter("--partitions 2"), 0, "previous partition");
    assert_output(&alter("--unset cleanup.policy"), 0, "retention.ms and retention.bytes now apply");
}

#[test]
fn an_offline_replica_is_reported_and_cleans_when_it_returns() {
    let mut cluster = Cluster::start(&[]);
    cluster.node(1).ok(&words("topic create t --compact --partitions 1"));
    cluster.node(1).produce(&words("t -K :"), "a:secret-value\n");
    cluster.node(1).ok(&words("topic compact t"));
    cluster.take(3).kill();
    cluster.node(1).produce(&words("t -K : --null"), "a:\n");

    let output = cluster.node(2).run(&words("topic compact t --json"));
    assert_output(&output, 75, "not compacted on all replicas");
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    let states =
        result["partitions"][0]["replicas"].as_array().unwrap().iter().map(|replica| &replica["state"]);
    assert!(states.eq(["done", "done", "offline"].iter()), "{result}");
    assert_eq!([1, 2, 3].map(|id| segments_with(&cluster.data(id), "secret-value")), [0, 0, 1]);

    cluster.start_nodes(&[3], &[]);
    until("the replica has cleaned", || segments_with(&cluster.data(3), "secret-value") == 0);
}

#[test]
fn a_user_needs_only_delete_on_the_topic_to_compact_it() {
    let secured = SecuredNode::start();
    let node = &secured.node;
    node.ok(&words("topic create t --compact"));
    let user = node.json(&words("user add app --produce t"));
    let as_user = |line| node.run_as(Some(Path::new(user["directory"].as_str().unwrap())), &words(line));
    assert_output(&as_user("topic describe t"), 0, "CLEANED OFFSET");
    assert_output(&as_user("topic compact t"), 77, "");
    node.ok(&words("acl add --user app --topic t --operation Delete"));
    assert_output(&as_user("topic compact t"), 0, "compacted t");
}

#[test]
fn compaction_frees_a_full_disk() {
    on_small_disk(160, |disk| {
        let node = Node::start_with(&disk.join("data"), 1, &[]);
        node.ok(&words("topic create t --compact --set min.compaction.lag.ms=1h"));
        let lines: String = (0..10).map(|key| format!("{key}:{}\n", "x".repeat(400_000))).collect();
        until("records fill the disk", || {
            !node.feed(&words("produce t -K :"), lines.as_bytes()).status.success()
        });
        let is_full = || node.json(&["status"])["shards"][0]["full"] == true;
        assert!(is_full());

        node.ok(&words("topic alter t --unset min.compaction.lag.ms"));
        node.ok(&words("topic compact t"));
        until("the node accepts records again", || !is_full());
        assert_eq!(node.ok(&words("consume t --from start --to-end --format %k")).lines().count(), 10);
    });
}
