//! Backups, checks and repairs of data with transactions and queues.

use super::{back_up, wide};
use crate::common::{ChildGuard, Node, assert_checks, assert_output, flumen, node, until};
use crate::transactions::{open, settled};
use flumen_client::NewRecord;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

fn segments(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| segments(&entry.path())).collect(),
        Err(_) => path
            .extension()
            .filter(|extension| *extension == "log")
            .map(|_| path.to_owned())
            .into_iter()
            .collect(),
    }
}

/// Starts a slow backup, and waits until it has begun a segment.
fn start_backup(node: &Node, copy: &Path) -> ChildGuard {
    let mut command = node.command(&["backup", copy.to_str().unwrap(), "--rate", "1MB"]);
    let run = ChildGuard(command.stdout(Stdio::null()).spawn().unwrap());
    until("it copies", || !segments(copy).is_empty());
    run
}

#[test]
fn the_previous_backup_restores_after_both_sides_are_killed() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    ["t", "bulk"].iter().for_each(|topic| drop(node.ok(&["topic", "create", topic])));
    open(&node, "id", "first").commit().unwrap();
    back_up(&node, &copy);
    open(&node, "id", "second").commit().unwrap();
    node.produce(&["bulk"], &wide(1, 9000));
    drop((start_backup(&node, &copy), node));
    assert_checks(&copy, "of the previous run");
    let restored = Node::start(&copy);
    assert_eq!(settled(&restored), "first\n");
    restored.produce(&["bulk"], &wide(7, 2000));
    assert!(restored.ok(&["consume", "bulk", "-o", "start", "-e"]) == wide(7, 2000));
}

#[test]
fn check_rejects_a_run_of_an_earlier_release_that_a_node_would_refuse() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    back_up(&node, &copy);
    std::fs::write(copy.join("unfinished-backup"), "").unwrap();
    assert_output(&flumen(&["check", copy.to_str().unwrap()]), 65, "UNFINISHED");
    back_up(&node, &copy);
}

#[test]
fn jobs_that_leave_a_queue_during_a_run_are_restored() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    node.ok(&["topic", "create", "jobs", "--queue"]);
    node.produce(&["jobs"], &format!("{}\n", "x".repeat(100_000)).repeat(60));
    let mut run = start_backup(&node, &copy);
    node.ok(&["queue", "consume", "jobs", "-n", "60"]);
    assert!(run.0.wait().unwrap().success());
    let restored = Node::start(&copy);
    assert_eq!(restored.json(&["topic", "describe", "jobs"])["partitions"][0]["records"], 60);
    assert_eq!(restored.ok(&["queue", "consume", "jobs", "-n", "60"]).lines().count(), 60);
}

#[test]
fn the_snapshots_take_few_round_trips() {
    let (directory, node) = node();
    node.ok(&["topic", "create", "t", "-p", "100"]);
    open(&node, "id", "first").commit().unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let requests = Arc::new(AtomicUsize::new(0));
    let address = proxy.local_addr().unwrap().to_string();
    let target = node.addr;
    let counter = requests.clone();
    let relay = |mut from: TcpStream, mut to: TcpStream, count: Arc<AtomicUsize>| {
        thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(bytes @ 1..) = from.read(&mut buffer) {
                count.fetch_add(1, Ordering::Relaxed);
                drop(to.write_all(&buffer[..bytes]));
            }
            to.shutdown(Shutdown::Both)
        })
    };
    thread::spawn(move || {
        for near in proxy.incoming().map(Result::unwrap) {
            let far = TcpStream::connect(target).unwrap();
            relay(near.try_clone().unwrap(), far.try_clone().unwrap(), counter.clone());
            relay(far, near, Arc::default());
        }
    });
    let copy = directory.path().join("copy");
    assert_output(&flumen(&["backup", copy.to_str().unwrap(), "--server", &address]), 0, "1 topic");
    assert!(requests.load(Ordering::Relaxed) < 50, "{requests:?}");
}

#[test]
fn a_restart_and_a_compaction_do_not_fail_the_run() {
    let (directory, node) = node();
    let copy = directory.path().join("copy");
    node.ok(&["topic", "create", "t", "--set", "cleanup.policy=compact"]);
    let write = |node: &Node, records| {
        let client = flumen_client::blocking::Client::new(&node.addr.to_string(), Default::default());
        let mut producer =
            client.transactional_producer(flumen_client::TransactionSettings::new("id")).unwrap();
        producer.begin().unwrap();
        for number in 1..=records {
            producer.send(&NewRecord::to("t").key("key").value(wide(number, number))).unwrap();
        }
        producer.commit().unwrap();
        settled(node);
    };
    write(&node, 9000);
    let mut run = start_backup(&node, &copy);
    let data = node.data.clone();
    let address = node.addr.to_string();
    crate::common::send_signal(run.0.id(), "STOP");
    node.terminate();
    let node = Node::start_at(&data, &address);
    write(&node, 1);
    node.ok(&["topic", "compact", "t"]);
    crate::common::send_signal(run.0.id(), "CONT");
    assert!(run.0.wait().unwrap().success());
    assert!(settled(&Node::start(&copy)).ends_with(&settled(&node)));
}

#[test]
fn repair_names_the_transaction_that_has_lost_its_abort_marker() {
    let (directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    let mut exposed = open(&node, "a", "exposed");
    let mut hidden = open(&node, "b", "hidden");
    let _ongoing = open(&node, "c", "open");
    let wait_for = |open: usize| {
        until("the marker is written", || {
            node.json(&["transaction", "list", "--open"])["transactions"][open].is_null()
        })
    };
    open(&node, "d", "committed").commit().unwrap();
    wait_for(3);
    node.produce(&["t"], &wide(1, 100));
    exposed.abort().unwrap();
    wait_for(2);
    node.produce(&["t"], &wide(1, 100));
    hidden.abort().unwrap();
    wait_for(1);
    // In a backup, the records are only in segments.
    let copy = directory.path().join("copy");
    back_up(&node, &copy);
    let segment = segments(&copy).remove(0);
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[110_000] ^= 1;
    std::fs::write(segment, bytes).unwrap();
    let output = flumen(&["repair", copy.to_str().unwrap(), "--accept-loss", "t/0"]);
    assert_output(
        &output,
        0,
        "may have lost its abort marker; consumers now get its 1 record at offset 0 as",
    );
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches("abort marker").count(), 1);
}
