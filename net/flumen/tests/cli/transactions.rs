//! Tests of the client's transactions and of `flumen transaction`, on real nodes.

use crate::common::{Node, assert_output, node, numbers, sorted, until};
use flumen_client::blocking::{Client, TransactionalProducer};
use flumen_client::model::Code;
use flumen_client::{CommitError, GroupSettings, NewRecord, Settings, TransactionSettings};
use std::assert_matches;
use std::time::Duration;

const MANUAL: GroupSettings = GroupSettings {
    auto_commit: false,
    start: flumen_client::Start::Earliest,
    out_of_range: flumen_client::OutOfRange::Error,
};

fn ok(node: &Node, line: &str) -> String {
    node.ok(&line.split(' ').collect::<Vec<_>>())
}

fn client(node: &Node) -> Client {
    Client::new(&node.addr.to_string(), Settings::default())
}

/// A producer with an open transaction that has one record in the topic `t`.
pub fn open(node: &Node, id: &str, value: &'static str) -> TransactionalProducer {
    let mut producer = client(node).transactional_producer(TransactionSettings::new(id)).unwrap();
    producer.begin().unwrap();
    producer.send_record(&NewRecord::to("t").value(value)).unwrap();
    producer
}

pub fn settled(node: &Node) -> String {
    until("all markers are written", || {
        node.json(&["transaction", "list", "--open"])["transactions"][0].is_null()
    });
    ok(node, "consume t --from start --to-end")
}

#[test]
fn an_operator_finds_and_aborts_the_transaction_that_holds_back_consumers() {
    let (_directory, node) = node();
    ok(&node, "topic create t --partitions 1");
    assert_output(&node.run(&["transaction", "describe", "none"]), 64, "does not exist");
    open(&node, "done", "first").commit().unwrap();
    settled(&node);
    let id = "stuck\u{1b}[2J";
    let mut stuck = open(&node, id, "never");
    node.produce(&["t"], "second\n");
    let incomplete = node.run(&["consume", "t", "--from", "start", "--to-end"]);
    assert_output(&incomplete, 75, "an open transaction hides the records from offset 2 on");
    assert_eq!(incomplete.stdout, b"first\n");
    assert_eq!(ok(&node, "consume t --until 2"), "first\n");
    let listed = ok(&node, "transaction list --open");
    assert!(listed.contains("Ongoing") && !listed.contains("done") && !listed.contains('\u{1b}'), "{listed}");
    assert_output(&node.run(&["transaction", "describe", id]), 0, "partitions: t/0");
    assert_output(&node.run(&["transaction", "abort", "done"]), 64, "no ongoing transaction");
    assert_eq!(node.json(&["transaction", "abort", id])["state"], "CompleteAbort");
    assert_eq!(ok(&node, "consume t --last 2 --to-end"), "first\nsecond\n");

    assert_matches!(stuck.commit(), Err(CommitError::Aborted(_)));
    stuck.begin().unwrap();
    stuck.send(&NewRecord::to("t").value("third")).unwrap();
    stuck.commit().unwrap();
    assert_eq!(settled(&node), "first\nsecond\nthird\n");
}

#[test]
fn reading_to_the_end_waits_for_a_short_transaction() {
    let (_directory, node) = node();
    ok(&node, "topic create t --partitions 1");
    let mut short = open(&node, "short", "first");
    node.produce(&["t"], "second\n");
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| ok(&node, "consume t --from start --to-end"));
        std::thread::sleep(Duration::from_secs(1));
        short.commit().unwrap();
        assert_eq!(reading.join().unwrap(), "first\nsecond\n");
    });
}

#[test]
fn a_failed_record_aborts_its_transaction_and_a_new_producer_fences_the_old() {
    let (_directory, node) = node();
    ok(&node, "topic create t --partitions 1");
    let (mut old, mut new) = (open(&node, "id", "fenced"), open(&node, "id", "torn"));
    assert_matches!(old.commit(), Err(CommitError::Fatal(_)));
    assert_eq!(old.begin().unwrap_err().code, Code::ProducerFenced);
    new.send(&NewRecord::to("missing")).unwrap();
    assert_matches!(new.commit(), Err(CommitError::Aborted(cause)) if cause.code == Code::UnknownTopic);
    assert_eq!(new.send(&NewRecord::to("t")).unwrap_err().code, Code::InvalidTransactionState);
    new.begin().unwrap();
    assert_eq!((new.commit(), new.abort()), (Ok(()), Ok(())), "an empty transaction, and none");
    assert_eq!(settled(&node), "");
}

#[tokio::test]
async fn a_pipeline_copies_each_record_once_across_aborts_and_restarts() {
    let (_directory, node) = node();
    ok(&node, "topic create in --partitions 3");
    ok(&node, "topic create t --partitions 3");
    (0..3)
        .for_each(|part| node.produce(&["in", "-p", &part.to_string()], &numbers(part * 10, part * 10 + 9)));
    let client = flumen_client::Client::new(&node.addr.to_string(), Settings::default());
    for _ in 0..3 {
        let mut producer = client.transactional_producer(TransactionSettings::new("copy")).await.unwrap();
        let mut input = client.consumer_group("copy", &["in"], MANUAL).unwrap();
        for commits in [false, true, false, true] {
            producer.begin().unwrap();
            for _ in 0..5 {
                let record =
                    tokio::time::timeout(Duration::from_secs(60), input.next()).await.unwrap().unwrap();
                producer.send_record(NewRecord::to("t").value(record.value.unwrap())).await.unwrap();
            }
            match commits {
                true => producer.commit_consumed(&mut input).await.unwrap(),
                false => producer.abort_consumed(&mut input).await.unwrap(),
            }
        }
    }
    assert_eq!(sorted(&settled(&node)), Vec::from_iter(0..30));
}

#[test]
fn a_member_that_has_lost_a_partition_cannot_commit_what_it_read_there() {
    let (_directory, node) = node();
    ok(&node, "topic create in --partitions 2");
    ok(&node, "topic create t --partitions 1");
    ["0", "1"].iter().for_each(|part| node.produce(&["in", "-p", part], "x\n"));
    let join = || client(&node).consumer_group("g", &["in"], MANUAL).unwrap();
    let mut producer = open(&node, "slow", "duplicate");
    let mut slow = join();
    (0..2).for_each(|_| assert!(slow.next(None).unwrap().is_some()));
    let mut other = join();
    while other.next(Some(Duration::from_millis(50))).unwrap().is_none() {
        slow.keep_alive();
    }
    assert_matches!(producer.commit_consumed(&mut slow), Err(CommitError::Aborted(_)));
    assert!(slow.next(Some(Duration::from_secs(30))).unwrap().is_some(), "it reads its own partition again");
    assert_eq!(settled(&node), "");
}

#[test]
fn a_restored_backup_aborts_the_transaction_that_was_open() {
    let (directory, node) = node();
    ok(&node, "topic create t --partitions 1");
    let mut unfinished = open(&node, "a", "open");
    open(&node, "b", "committed").commit().unwrap();
    let copy = directory.path().join("copy");
    node.ok(&["backup", copy.to_str().unwrap()]);
    unfinished.commit().unwrap();
    assert_eq!(settled(&node), "open\ncommitted\n");
    let restored = Node::start(&copy);
    open(&restored, "a", "new").commit().unwrap();
    assert_eq!(settled(&restored), "committed\nnew\n");
}
