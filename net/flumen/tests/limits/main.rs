//! Tests of a real node at its limits: ten thousand partitions on a core, ten thousand connections, and a
//! clear error for one more.
//!
//! This is a separate test binary because it raises the process's open file limit and uses ten thousand
//! descriptors and ports, which would starve other tests.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::print_stderr)]

#[path = "../common/mod.rs"]
mod common;
mod native;
mod requests;

use common::{Node, output_text, start_command_with};
use flumen_client::blocking::{Client, Producer, RawConnection};
use flumen_client::{NewRecord, ProducerSettings, Settings};
use flumen_model::Code;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

/// The memory budget per partition, with or without data.
const PARTITION_BYTES_MAX: u64 = 16 * 1024;
/// The memory budget per idle connection: its tasks and table entries, but no buffer. The kernel's socket
/// memory is not counted.
const CONNECTION_BYTES_MAX: u64 = 2 * 1024 + 128;

/// Topics that fill one shard up to `limits.partitions_per_shard_max`.
const FULL_SHARD: [(&str, u32); 3] = [("many", 6000), ("more", 3000), ("last", 1000)];

/// Writes one small record to each partition of a topic and waits for the acks.
fn one_record_each(addr: SocketAddr, topic: &str, partitions: u32) {
    let client = Client::new(&addr.to_string(), Settings::default());
    let mut producer = client.producer(ProducerSettings::default()).unwrap();
    for number in 0..partitions {
        let key = format!("key {number}");
        producer.send(&NewRecord::to(topic).partition(number).key(key).value("small")).unwrap();
    }
    producer.flush();
    let mut acked = 0;
    while let Some((_, result)) = producer.next_completed() {
        result.unwrap();
        acked += 1;
    }
    assert_eq!(acked, partitions);
}

/// Polls until a condition holds, with enough time for a background task on a busy machine.
fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..1200 {
        if holds() {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("timed out waiting until {what}");
}

fn create(node: &Node, name: &str, partitions: u32) -> Output {
    node.run(&["topic", "create", name, "--partitions", &partitions.to_string()])
}

#[test]
#[ignore = "slow"]
fn ten_thousand_partitions_on_a_core_cost_at_most_16_kib_each_and_one_more_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(&directory.path().join("data"), 1, &[]);
    let empty = node.resident_bytes();
    for (name, partitions) in FULL_SHARD {
        let output = create(&node, name, partitions);
        assert!(output.status.success(), "{}", output_text(&output));
    }
    let held: u64 = FULL_SHARD.iter().map(|(_, partitions)| u64::from(*partitions)).sum();
    let each = |now: u64| now.saturating_sub(empty) / held;
    let without_data = node.resident_bytes();
    for (name, partitions) in FULL_SHARD {
        one_record_each(node.addr, name, partitions);
    }
    let with_data = node.resident_bytes();
    eprintln!(
        "{held} partitions: {} bytes each without data, {} with a record",
        each(without_data),
        each(with_data)
    );
    assert!(each(with_data) <= PARTITION_BYTES_MAX, "{} bytes a partition", each(with_data));

    // Recovering the same partitions costs no more memory.
    let data = node.data.clone();
    node.kill();
    let node = Node::start_with(&data, 1, &[]);
    let started = each(node.resident_bytes());
    eprintln!("{held} partitions: {started} bytes each after a kill and a start");
    assert!(started <= PARTITION_BYTES_MAX, "{started} bytes a partition");

    let refused = create(&node, "straw", 1);
    assert_eq!(refused.status.code(), Some(77), "{}", output_text(&refused));
    let sentence = output_text(&refused);
    assert!(sentence.starts_with("error: ") && sentence.lines().count() == 1, "{sentence}");
    for word in ["holds 10000", "allows 10000", "delete topics"] {
        assert!(sentence.contains(word), "{word}: {sentence}");
    }

    // A full shard still serves its partitions, and freed capacity can be reused.
    let last = (FULL_SHARD[0].1 - 1).to_string();
    assert_eq!(node.ok(&["consume", "many", "--partition", &last, "--from", "start", "--to-end"]), "small\n");
    node.ok(&["topic", "delete", "last"]);
    wait_until("a deleted topic's partitions are free again", || {
        create(&node, "straw", 1000).status.success()
    });
    node.produce(&["straw"], "it carries\n");
    assert_eq!(node.ok(&["consume", "straw", "--from", "start", "--to-end"]), "it carries\n");
    assert_eq!(create(&node, "feather", 1).status.code(), Some(77), "the shard is full again");
}

/// Raises this process's open file limit to the hard limit. The nodes that it starts inherit it.
fn descriptors_max() -> usize {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).unwrap();
    limit.maximum.map_or(usize::MAX, |most| most as usize)
}

/// Opens idle connections: half of them complete the handshake, and half send nothing.
fn open_idle(addr: SocketAddr, count: usize) -> (Vec<RawConnection>, Vec<TcpStream>) {
    let patient = Settings { connect_timeout: Duration::from_secs(120), ..Settings::default() };
    let mut greeted = Vec::new();
    let mut silent = Vec::new();
    for _ in 0..count / 2 {
        silent.push(TcpStream::connect(addr).unwrap());
        // Its response also shows that the silent connection before it was accepted.
        greeted.push(RawConnection::connect_with(addr, None, &patient).unwrap());
    }
    (greeted, silent)
}

#[test]
#[ignore = "slow"]
fn ten_thousand_idle_connections_do_not_keep_others_from_being_served() {
    // Leave descriptors for the node's files and for the test itself.
    let count = descriptors_max().saturating_sub(500).min(10_000);
    assert!(count >= 1000, "a hard limit of {count} descriptors shows nothing: raise it (ulimit -Hn)");
    let directory = tempfile::tempdir().unwrap();
    // The silent connections must not time out, however slow the machine is.
    let settings = ["limits.handshake_ms_max=1h", "limits.connections_max=20000"];
    let node = Node::start_with(&directory.path().join("data"), 2, &settings);
    node.ok(&["topic", "create", "orders", "--partitions", "2"]);
    node.produce(&["orders"], "before\n");
    let memory = node.resident_bytes();
    let descriptors = node.open_descriptors();

    let idle = open_idle(node.addr, count);
    let grown = node.resident_bytes().saturating_sub(memory) / count as u64;
    eprintln!("{count} connections: {grown} bytes each");
    assert!(node.open_descriptors() >= count, "all of them are open in the node");
    assert!(grown <= CONNECTION_BYTES_MAX, "{grown} bytes a connection");
    node.produce(&["orders"], "meanwhile\n");
    let mut back: Vec<String> = read_all(&node);
    assert_eq!(back, ["before", "meanwhile"]);

    drop(idle);
    wait_until("the descriptors are closed", || node.open_descriptors() < descriptors + 100);
    node.produce(&["orders"], "thereafter\n");
    back = read_all(&node);
    assert_eq!(back, ["before", "meanwhile", "thereafter"]);
}

/// The records of a topic of two partitions, sorted.
fn read_all(node: &Node) -> Vec<String> {
    let text = node.ok(&["consume", "orders", "--from", "start", "--to-end"]);
    let mut all: Vec<String> = text.lines().map(str::to_owned).collect();
    all.sort_unstable();
    all
}

#[test]
#[ignore = "slow"]
fn a_connection_above_the_limit_gets_an_error_and_a_closed_one_frees_a_slot() {
    const MAX: usize = 8;
    let directory = tempfile::tempdir().unwrap();
    let settings = ["limits.connections_max=8", "limits.handshake_ms_max=1h"];
    let node = Node::start_with(&directory.path().join("data"), 1, &settings);
    let mut connected: Vec<_> = (0..MAX).map(|_| RawConnection::connect(node.addr, None).unwrap()).collect();
    let refused = RawConnection::connect(node.addr, None).unwrap_err();
    assert_eq!(refused.code, Code::LimitReached, "{refused}");
    for word in ["8 connections", "connections_max"] {
        assert!(refused.message.contains(word), "{refused}");
    }
    let subcommand = node.run(&["status"]);
    assert_eq!(subcommand.status.code(), Some(77), "{}", output_text(&subcommand));
    assert!(output_text(&subcommand).contains("connections_max"), "{}", output_text(&subcommand));
    connected.pop();
    wait_until("a closed connection frees a slot", || RawConnection::connect(node.addr, None).is_ok());
    drop(connected);
    wait_until("the node serves again", || node.run(&["status"]).status.success());
}

/// Starts a node with an open file limit in the notation of prlimit(1): `soft:hard`.
fn start_with_descriptors(data: &Path, limit: &str, settings: &[&str]) -> Node {
    let start = start_command_with(data, "127.0.0.1:0", 1, settings);
    let mut command = Command::new("prlimit");
    command.arg(format!("--nofile={limit}")).arg(start.get_program()).args(start.get_args());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    Node::try_run(command, data).unwrap_or_else(|printed| panic!("the node did not start: {printed}"))
}

/// Writes `records` records of 1,000 bytes to each partition, and waits for the acks.
fn write_to_each(producer: &mut Producer, partitions: u32, records: u32) {
    for _ in 0..records {
        for partition in 0..partitions {
            producer.send(&NewRecord::to("orders").partition(partition).value("x".repeat(1000))).unwrap();
        }
        producer.flush();
        while let Some((_, result)) = producer.next_completed() {
            result.unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn idle_connections_beyond_the_usual_soft_limit_do_not_block_writes() {
    descriptors_max();
    let directory = tempfile::tempdir().unwrap();
    let node = start_with_descriptors(directory.path(), "1024:4096", &["limits.handshake_ms_max=1h"]);
    node.ok(&["topic", "create", "orders"]);
    let client = Client::new(&node.addr.to_string(), Settings::default());
    let mut older = client.producer(ProducerSettings::default()).unwrap();
    write_to_each(&mut older, 1, 1);
    let idle = open_idle(node.addr, 1100);
    write_to_each(&mut older, 1, 3000);
    assert_eq!(node.ok(&["consume", "orders", "--from", "start", "--to-end"]).lines().count(), 3001);
    drop(idle);
    let (status, _, printed) = node.terminate();
    assert_eq!(status.code(), Some(0), "{printed}");
    assert!(printed.contains("4,096 open files (raised from 1,024)"), "{printed}");
}

#[test]
#[ignore = "slow"]
fn a_node_with_fewer_descriptors_than_partitions_serves_them_all() {
    const PARTITIONS: u32 = 250;
    // Enough that each partition gets a segment.
    const RECORDS: u32 = 150;
    let directory = tempfile::tempdir().unwrap();
    let node = start_with_descriptors(directory.path(), "200:200", &[]);
    node.ok(&["topic", "create", "orders", "--partitions", &PARTITIONS.to_string()]);
    let client = Client::new(&node.addr.to_string(), Settings::default());
    write_to_each(&mut client.producer(ProducerSettings::default()).unwrap(), PARTITIONS, RECORDS);
    let read = node.ok(&["consume", "orders", "--from", "start", "--to-end"]);
    assert_eq!(read.lines().count(), (RECORDS * PARTITIONS) as usize);
    assert!(node.open_descriptors() < 200);
    let (status, _, printed) = node.terminate();
    assert_eq!(status.code(), Some(0), "{printed}");
}
