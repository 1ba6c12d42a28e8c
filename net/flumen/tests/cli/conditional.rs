//! Tests of conditional appends with the Rust client and `flumen produce`, on real nodes.

use crate::common::cluster::Cluster;
use crate::common::{assert_output, lines, node, numbers, until};
use flumen_client::blocking::Client;
use flumen_client::model::{Code, Offset};
use flumen_client::{NewRecord, Settings};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

fn record(value: impl ToString) -> NewRecord {
    NewRecord::to("t").partition(0).value(value.to_string())
}

#[test]
fn produce_appends_only_at_the_expected_offset_and_names_the_real_end() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t", "--partitions", "2"]);
    let produce = |offset, input: &str| {
        node.feed(
            &["produce", "t", "-p", "1", "-z", "lz4", "--json", "--expect-offset", offset],
            input.as_bytes(),
        )
    };
    assert_output(&node.feed(&["produce", "t", "--expect-offset", "0"], b""), 64, "--partition");
    assert_output(&produce("0", &numbers(1, 50_000)), 0, "50000");
    for wrong in ["0", "49999", "50001"] {
        let refused = produce(wrong, "a\nb\n");
        assert_output(&refused, 73, "ends at offset 50000");
        assert_eq!(
            serde_json::from_slice::<serde_json::Value>(&refused.stdout).unwrap()["end_offset"],
            50_000
        );
    }
    assert_output(&produce("50000", "50001\n"), 0, "1 record written");
    assert!(node.ok(&["consume", "t", "--from", "start", "--to-end"]) == numbers(1, 50_001));
}

#[test]
fn an_emptied_partition_keeps_its_end_through_restarts() {
    let mut cluster = Cluster::start(&[]);
    cluster.node(1).ok(&["topic", "create", "t", "--partitions", "1"]);
    cluster.node(1).produce(&["t"], &numbers(1, 7));
    cluster.node(1).ok(&["topic", "trim", "t", "--partition", "0", "--before", "7"]);
    for (expected, exit, text) in [("0", 73, "ends at offset 7"), ("7", 0, "1 record written")] {
        (1..=3).for_each(|id| cluster.take(id).kill());
        cluster.start_nodes(&[1, 2, 3], &[]);
        assert_output(
            &cluster.node(1).feed(&["produce", "t", "--expect-offset", expected], b"8\n"),
            exit,
            text,
        );
    }
}

#[tokio::test]
async fn records_behind_a_refusal_fail_although_their_offsets_fit() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t", "--partitions", "1"]);
    let producer = flumen_client::Client::new(&node.addr.to_string(), Settings::default())
        .producer(Default::default())
        .unwrap();
    let send_at = |offset| producer.send_at(&[record(offset)], Offset(offset)).unwrap();
    assert_eq!(producer.send_at(&[NewRecord::to("t")], Offset(0)).unwrap_err().code, Code::InvalidRequest);
    send_at(0).await.unwrap();
    node.produce(&["t"], "standby\n");
    for refused in [send_at(1), send_at(2), producer.send(record("plain"))] {
        assert_eq!(refused.await.unwrap_err().end_offset(), Some(Offset(2)));
    }
    assert_eq!(send_at(2).await.unwrap_err().code, Code::OffsetMismatch);
    producer.resume("t", 0);
    send_at(2).await.unwrap();
    assert_eq!(node.ok(&["consume", "t", "--from", "start", "--to-end"]), "0\nstandby\n2\n");
}

#[test]
fn two_writers_that_race_through_kills_know_the_one_winner_of_each_offset() {
    let mut cluster = Cluster::start(&[]);
    cluster.node(1).ok(&[
        "topic",
        "create",
        "t",
        "--partitions",
        "1",
        "--set",
        "durability=replicated-memory",
    ]);
    let servers = [1, 2, 3].map(|id| cluster.addresses(id).native.clone()).join(",");
    let is_over = Arc::new(AtomicBool::new(false));
    let losses = Arc::new(AtomicU64::new(0));
    let writers = ["a", "b"].map(|name| {
        let client = Client::with_bootstrap_servers(servers.parse().unwrap(), Settings::default());
        let is_over = is_over.clone();
        let losses = losses.clone();
        std::thread::spawn(move || {
            let mut producer = client.producer(Default::default()).unwrap();
            let mut end = Offset(0);
            let mut won = Vec::new();
            while !is_over.load(Relaxed) {
                match producer.append_at(&[record(name)], end) {
                    Ok(stored) => {
                        won.push((stored.offset.unwrap().0, name));
                        end = end.plus(1);
                    }
                    Err(error) => {
                        end = error.end_offset().expect(&error.message);
                        losses.fetch_add(1, Relaxed);
                    }
                }
            }
            won
        })
    });
    let race = || {
        let before = losses.load(Relaxed);
        until("the writers race", || losses.load(Relaxed) > before + 50);
    };
    for victims in [&[1][..], &[2], &[3], &[1, 2, 3]] {
        race();
        victims.iter().for_each(|id| cluster.take(*id).kill());
        cluster.start_nodes(victims, &[]);
    }
    race();
    is_over.store(true, Relaxed);
    let mut won = writers.map(|writer| writer.join().unwrap()).concat();
    won.sort_unstable();
    let log = cluster.node(1).ok(&["consume", "t", "--from", "start", "--to-end"]);
    assert!(won.into_iter().eq((0..).zip(lines(&log))));
}
