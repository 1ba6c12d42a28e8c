//! Tests of what operators see of markers, aborted records and open transactions.

use super::{http_of, request_until, value};
use crate::common::{Node, assert_output, output_text, start_command_with, until};
use crate::transactions::open;

const CONSUME: [&str; 7] = ["consume", "t", "--subscription", "t", "--from", "start", "--to-end"];

fn node_with_topic(flags: &[&str]) -> (tempfile::TempDir, Node) {
    let directory = tempfile::tempdir().unwrap();
    let command = start_command_with(directory.path(), "127.0.0.1:0", 1, &["http=127.0.0.1:0"]);
    let node = Node::try_run(command, directory.path()).unwrap();
    node.ok(&[&["topic", "create", "t"], flags].concat());
    open(&node, "a", "first").commit().unwrap();
    until("the record is committed", || node.ok(&CONSUME) == "first\n");
    open(&node, "a", "aborted").abort().unwrap();
    (directory, node)
}

#[test]
fn only_a_committed_record_gives_lag_an_age() {
    let (_directory, node) = node_with_topic(&[]);
    let sample = "flumen_group_lag_seconds{group=\"t\"}";
    let expect_age = |has_age: bool| {
        // The first scrape has no history, so its ages are 0.
        for _ in 0..2 {
            request_until(http_of(&node), "GET /metrics", |_, all| {
                all.contains(sample) && (value(all, sample) > 0.0) == has_age
            });
        }
        assert_eq!(node.json(&["group", "describe", "t"])["lag_seconds"] != 0.0, has_age);
    };
    expect_age(false);
    let mut producer = open(&node, "a", "second");
    expect_age(false);
    assert_output(&node.run(&["group", "describe", "t"]), 0, "an open transaction");
    producer.commit().unwrap();
    expect_age(true);
}

#[test]
fn a_queue_neither_ages_nor_purges_an_open_transaction_and_reports_no_loss_for_markers() {
    let (_directory, node) = node_with_topic(&["--queue"]);
    let mut producer = open(&node, "a", "second");
    let stats = || node.json(&["queue", "stats"])["queues"][0].clone();
    until("the queue is empty", || stats()["ready"] == 0);
    assert!(stats()["oldest_age_ms"].is_null());
    assert_output(&node.run(&["queue", "purge", "t"]), 0, "an open transaction keeps the records of t/0");
    producer.commit().unwrap();
    until("the job is the oldest", || stats()["oldest_offset"] == 4);
    let output = output_text(&node.run(&CONSUME));
    assert!(output.contains("second") && !output.contains("are gone"), "{output}");
}
