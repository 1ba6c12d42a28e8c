//! Tests of a real node that runs out of file descriptors. On each I/O backend it keeps running, loses
//! nothing, and logs the problem once.

use crate::common::{BACKENDS, Node, assert_checks};
use flumen_client::blocking::{Client, Producer};
use flumen_client::{NewRecord, ProducerSettings, Settings};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

const VALUE_BYTES: usize = 30_000;
/// An ApiVersions request, version 0: length, API key 18, correlation id 7, no client id.
const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0xff, 0xff];

/// Allows a node `more` additional descriptors. The limit applies to descriptor numbers, and the kernel
/// assigns the lowest free one.
fn allow_more(node: &Node, more: usize) {
    let open = std::fs::read_dir(format!("/proc/{}/fd", node.pid())).unwrap();
    let open: BTreeSet<u64> =
        open.map(|entry| entry.unwrap().file_name().to_str().unwrap().parse().unwrap()).collect();
    set_limit(node, (0..).filter(|number| !open.contains(number)).nth(more));
}

/// Restores the hard limit, which the node inherited from this test.
fn allow_all(node: &Node) {
    set_limit(node, getrlimit(Resource::Nofile).maximum);
}

fn set_limit(node: &Node, current: Option<u64>) {
    let limit = Rlimit { current, maximum: getrlimit(Resource::Nofile).maximum };
    prlimit(Pid::from_raw(node.pid() as i32), Resource::Nofile, limit).unwrap();
}

fn producer(node: &Node) -> Producer {
    Client::new(&node.addr.to_string(), Settings::default()).producer(ProducerSettings::default()).unwrap()
}

/// Sends one record to each partition of a topic and waits for all acks.
fn one_each(producer: &mut Producer, topic: &str, partitions: u32) {
    for number in 0..partitions {
        let value = format!("{number}:").repeat(VALUE_BYTES / 4);
        producer.send(&NewRecord::to(topic).partition(number).value(value)).unwrap();
    }
    producer.flush();
    let mut acked = 0;
    while let Some((_, result)) = producer.next_completed() {
        result.unwrap();
        acked += 1;
    }
    assert_eq!(acked, partitions);
}

/// Consumes all records, with retries. On the glommio backend a new connection briefly needs a second
/// descriptor, and is closed if there is none.
fn consume_all(node: &Node) -> String {
    for _ in 0..600 {
        let output = node.run(&["consume", "orders", "--from", "start", "--to-end"]);
        if output.status.success() {
            return String::from_utf8(output.stdout).unwrap();
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("the node no longer serves clients");
}

fn start(data: &std::path::Path, backend: &str) -> Node {
    Node::start_with(data, 1, &[&format!("io_backend={backend}")])
}

/// Stops the node, and asserts how often it logged a failed open.
fn end(node: Node, times: usize) {
    let (status, _, printed) = node.terminate();
    assert_eq!(status.code(), Some(0), "{printed}");
    assert_eq!(printed.matches("failed to open a file for lack of resources").count(), times, "{printed}");
}

#[test]
fn idle_connections_that_use_all_descriptors_lose_no_record_and_do_not_stop_the_node() {
    const PARTITIONS: u32 = 20;
    for backend in BACKENDS {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let node = start(&data, backend);
        node.ok(&["topic", "create", "orders", "--partitions", &PARTITIONS.to_string()]);
        let mut old = producer(&node);
        one_each(&mut old, "orders", PARTITIONS);
        allow_more(&node, 50);
        let idle: Vec<_> = (0..100)
            .map(|number| match number % 2 {
                0 => TcpStream::connect(node.addr).unwrap(),
                _ => TcpStream::connect(node.kafka()).unwrap(),
            })
            .collect();
        // More than the cache holds, so it must be flushed to files that the node cannot open.
        for _ in 0..40 {
            one_each(&mut old, "orders", PARTITIONS);
        }
        drop(idle);
        allow_all(&node);
        let all = consume_all(&node);
        assert_eq!(all.lines().count(), 41 * PARTITIONS as usize, "{backend}");
        end(node, 1);
        assert_checks(&data, backend);
    }
}

#[test]
fn more_partitions_than_descriptors_are_written_and_read() {
    const PARTITIONS: u32 = 60;
    for backend in BACKENDS {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let node = start(&data, backend);
        node.ok(&["topic", "create", "orders", "--partitions", &PARTITIONS.to_string()]);
        let mut producer = producer(&node);
        // Before the first record, or a slow node could open all its segments in time.
        allow_more(&node, 20);
        for _ in 0..11 {
            one_each(&mut producer, "orders", PARTITIONS);
        }
        let all = consume_all(&node);
        assert_eq!(all.lines().count(), 11 * PARTITIONS as usize, "{backend}");
        end(node, 1);
        assert_checks(&data, backend);
    }
}

#[test]
fn connections_of_both_protocols_wait_for_a_descriptor_and_are_then_served() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(&directory.path().join("data"), "ring");
    node.ok(&["topic", "create", "orders"]);
    allow_more(&node, 10);
    let idle: Vec<_> = (0..50).map(|_| TcpStream::connect(node.addr).unwrap()).collect();
    let mut status = node.command(&["status"]).stdout(Stdio::null()).spawn().unwrap();
    let mut kafka = TcpStream::connect(node.kafka()).unwrap();
    kafka.write_all(&API_VERSIONS).unwrap();
    std::thread::sleep(Duration::from_millis(300));
    assert!(status.try_wait().unwrap().is_none(), "it waits, and is not refused");
    drop(idle);
    allow_all(&node);
    assert!(status.wait().unwrap().success());
    let mut answer = [0; 8];
    kafka.read_exact(&mut answer).unwrap();
    assert_eq!(answer[4..], API_VERSIONS[8..12], "the correlation id of that request");
}

#[test]
fn the_descriptor_table_has_its_size_before_the_first_client_connects() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start_with(directory.path(), 1, &["limits.connections_max=700"]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let slots = status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap();
    assert!((700..20_000).contains(&slots.trim().parse::<u32>().unwrap()), "{slots}");
}
