//! Tests with a really full disk: a node on its own small filesystem, filled to the last block by its records
//! or by another process. New records are rejected, nothing acked is lost, and deleting frees space.

use crate::common::small_disk::on_small_disk;
use crate::common::{Node, output_text};
use flumen_client::blocking::{Client, Producer, RawConnection};
use flumen_client::core::connection::Event;
use flumen_client::{NewRecord, ProducerSettings, Settings};
use flumen_io::rng::Rng;
use flumen_model::{Code, Error, Offset, ShardId};
use flumen_wire::{CommitOffsetsRequest, OffsetCommit, decode_reply};
use rustix::fs::{FallocateFlags, fallocate};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The size of a record's value.
const VALUE_BYTES: usize = 16 * 1024;
/// Records sent before waiting for their acks: 1 MiB.
const BURST: usize = 64;
/// Bursts in the topic that is deleted to free space: 32 MiB, more than any threshold here.
const OTHER_BURSTS: usize = 32;

/// A record's value: its number, and padding that a filesystem cannot compress.
fn value(number: usize) -> String {
    let mut text = format!("{number:08}");
    let mut rng = Rng::new(number as u64);
    while text.len() < VALUE_BYTES {
        text.push_str(&format!("{:08x}", rng.next_u64() >> 32));
    }
    text
}

/// Produces numbered records to one topic, and tracks which are acked.
struct Writer {
    producer: Producer,
    topic: &'static str,
    next: usize,
    acked: Vec<usize>,
}

impl Writer {
    fn new(node: &Node, topic: &'static str) -> Writer {
        let client = Client::new(&node.addr.to_string(), Settings::default());
        let producer = client.producer(ProducerSettings::default()).unwrap();
        Writer { producer, topic, next: 0, acked: Vec::new() }
    }

    /// Writes a burst, waits for every result, and returns the errors.
    fn burst(&mut self) -> Vec<Error> {
        let first = self.next;
        let mut tickets = Vec::new();
        for number in first..first + BURST {
            tickets.push(self.producer.send(&NewRecord::to(self.topic).value(value(number))).unwrap());
        }
        self.next += BURST;
        self.producer.flush();
        let mut errors = Vec::new();
        while let Some((ticket, result)) = self.producer.next_completed() {
            let number = first + tickets.iter().position(|sent| *sent == ticket).unwrap();
            match result {
                Ok(_) => self.acked.push(number),
                Err(error) => errors.push(error),
            }
        }
        errors
    }

    /// Writes until records are rejected, and returns the errors.
    fn until_refused(&mut self) -> Vec<Error> {
        loop {
            let errors = self.burst();
            if !errors.is_empty() {
                return errors;
            }
            assert!(self.next < 1_000_000, "the disk never gets full");
        }
    }
}

/// Asserts that records are rejected, and that every status shows the full disk.
fn assert_full(node: &Node, errors: &[Error]) {
    for error in errors {
        assert_eq!(error.code, Code::DiskFull, "{error}");
    }
    // A node that has just started checks its free space in the background.
    let is_full = || node.json(&["status"])["shards"][0]["full"] == true;
    let mut looks = (0..600).inspect(|_| std::thread::sleep(std::time::Duration::from_millis(100)));
    assert!(is_full() || looks.any(|_| is_full()), "it never says that it is full");
    let refused = node.feed(&["produce", "big"], b"one more\n");
    assert_eq!(refused.status.code(), Some(74), "{}", output_text(&refused));
    let sentence = String::from_utf8(refused.stderr).unwrap();
    assert!(sentence.contains("error: ") && sentence.contains("disk is full at /"), "{sentence}");
    let topics = node.json(&["topic", "list"]);
    let states = topics["topics"].as_array().unwrap().iter().map(|topic| &topic["health"]);
    assert!(states.clone().all(|state| state == "full"), "{topics}");
}

/// Asserts that the topic has exactly the acked records from `from` on, once and in order.
fn assert_records(node: &Node, topic: &str, acked: &[usize], from: usize) {
    let text = node.ok(&["consume", topic, "--from", "start", "--to-end"]);
    let mut lines = text.lines();
    for (place, number) in acked.iter().enumerate().skip(from) {
        let got = lines.next();
        assert!(got == Some(&value(*number)), "{topic}, offset {place}: {:?}", got.map(|got| &got[..8]));
    }
    assert_eq!(lines.next().map(|line| &line[..8]), None, "no record follows the acked ones");
}

/// Consuming, committing, trimming and creating topics do not need the space that records need.
fn everything_else_works(node: &Node, acked: &[usize]) {
    assert_records(node, "big", acked, 0);
    let some = node.ok(&["consume", "big", "--subscription", "s", "--from", "start", "--count", "10"]);
    assert_eq!(some.lines().count(), 10);
    assert_eq!(node.json(&["group", "describe", "s"])["offsets"][0]["offset"], 10);
    node.ok(&["topic", "trim", "big", "--partition", "0", "--before", "5"]);
    assert_records(node, "big", acked, 5);
    node.ok(&["topic", "create", "empty", "--partitions", "3"]);
    node.ok(&["topic", "delete", "empty"]);
}

/// Retries until records are accepted. Space checks and deletions run in the background, which can be slow on
/// a busy machine.
fn wait_for_space(writer: &mut Writer) {
    for _ in 0..600 {
        if writer.burst().is_empty() {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("records are still rejected although there is free space");
}

fn assert_checks(data: &Path) {
    let check = Command::new(crate::common::FLUMEN).arg("check").arg(data).output().unwrap();
    assert_eq!(check.status.code(), Some(0), "a full disk leaves no corruption: {}", output_text(&check));
}

/// A node on a small disk, with a topic to fill and one to delete.
fn node_on(disk: &Path, settings: &[&str]) -> (Node, Writer, Writer) {
    let node = Node::start_with(&disk.join("data"), 1, settings);
    node.ok(&["topic", "create", "big"]);
    node.ok(&["topic", "create", "other"]);
    let big = Writer::new(&node, "big");
    let mut other = Writer::new(&node, "other");
    for _ in 0..OTHER_BURSTS {
        assert_eq!(other.burst(), []);
    }
    (node, big, other)
}

#[test]
#[ignore = "slow"]
fn a_disk_filled_with_records_rejects_more_serves_all_and_recovers_after_a_delete() {
    on_small_disk(192, |disk| {
        // A fast machine can use up the remaining space between two checks. Then the filesystem rejects the
        // write before the threshold does.
        let settings = ["limits.disk_refuse_bytes=16MiB"];
        let (node, mut big, other) = node_on(disk, &settings);
        let errors = big.until_refused();
        assert_full(&node, &errors);
        everything_else_works(&node, &big.acked);
        assert_records(&node, "other", &other.acked, 0);

        // The state is the same after a kill and a restart.
        let data = node.data.clone();
        node.kill();
        let node = Node::start_with(&data, 1, &settings);
        assert_full(&node, &[]);
        assert_records(&node, "big", &big.acked, 5);

        node.ok(&["topic", "delete", "other"]);
        let mut more = Writer::new(&node, "big");
        more.next = big.next;
        wait_for_space(&mut more);
        big.acked.append(&mut more.acked);
        assert_records(&node, "big", &big.acked, 5);

        node.kill();
        assert_checks(&data);
        let node = Node::start_with(&data, 1, &settings);
        assert_records(&node, "big", &big.acked, 5);
        assert_eq!(node.json(&["group", "describe", "s"])["offsets"][0]["offset"], 10);
        node.kill();
        assert_checks(&data);
    });
}

/// Allocates every remaining block on the disk.
fn fill_with_ballast(path: &Path) {
    let file = std::fs::File::create(path).unwrap();
    let mut at = 0;
    let mut piece = 64 << 20;
    while piece >= 4096 {
        match fallocate(&file, FallocateFlags::empty(), at, piece) {
            Ok(()) => at += piece,
            Err(_) => piece /= 2,
        }
    }
}

/// Commits offsets until the journal has wrapped around twice, so that each file was freed and reused.
fn commit_for_two_turns(node: &Node) {
    let mut connection = RawConnection::connect(node.addr, Some(ShardId(0))).unwrap();
    let topic =
        Client::new(&node.addr.to_string(), Settings::default()).admin().unwrap().topic("big").unwrap();
    let turns = |node: &Node| node.json(&["status"])["shards"][0]["journal"]["wraps"].as_u64().unwrap();
    let before = turns(node);
    let mut count = 0;
    while turns(node) < before + 2 {
        for _ in 0..64 {
            count += 1;
            let position = OffsetCommit {
                group: topic.partitions[0].group,
                offset: Offset(count % 100),
                leader_epoch: 0,
                metadata: "x".repeat(4000),
            };
            let commit = CommitOffsetsRequest { subscription: "often".into(), positions: vec![position] };
            connection.send(&commit).unwrap();
        }
        while connection.in_flight() > 0 {
            let Event::Reply { body, .. } = connection.recv().unwrap() else { panic!("not a reply") };
            decode_reply::<CommitOffsetsRequest>(&body).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_disk_filled_by_another_process_loses_no_acked_record_and_recovers_after_a_delete() {
    on_small_disk(192, |disk| {
        // The threshold is so low that writes fail before the node checks, so acked records cannot be flushed
        // to their segments.
        let (node, mut big, other) = node_on(disk, &["limits.disk_refuse_bytes=1MiB"]);
        assert_eq!(big.burst(), []);
        let ballast = disk.join("ballast");
        fill_with_ballast(&ballast);
        let errors = big.until_refused();
        assert_full(&node, &errors);
        everything_else_works(&node, &big.acked);
        commit_for_two_turns(&node);
        assert_records(&node, "big", &big.acked, 5);

        // A node must start even without a free block, because only it can free space.
        let data = node.data.clone();
        node.kill();
        let node = Node::start_with(&data, 1, &["limits.disk_refuse_bytes=1MiB"]);
        assert_full(&node, &[]);
        assert_records(&node, "big", &big.acked, 5);
        assert_records(&node, "other", &other.acked, 0);
        node.ok(&["topic", "delete", "other"]);
        let mut more = Writer::new(&node, "big");
        more.next = big.next;
        wait_for_space(&mut more);
        big.acked.append(&mut more.acked);

        node.kill();
        assert_checks(&data);
        std::fs::remove_file(&ballast).unwrap();
        let node = Node::start_with(&data, 1, &[]);
        assert_records(&node, "big", &big.acked, 5);
        wait_for_space(&mut Writer::new(&node, "big"));
    });
}

#[test]
fn a_deletion_that_lacked_space_finishes_once_there_is_some() {
    on_small_disk(192, |disk| {
        let (node, _, other) = node_on(disk, &[]);
        let data = node.data.clone();
        let ballast = disk.join("ballast");
        node.kill();
        let shard = data.join("shard-00");
        let _ = std::fs::remove_dir(shard.join("trash"));
        fill_with_ballast(&ballast);
        let node = Node::start_with(&data, 1, &[]);
        assert_records(&node, "other", &other.acked, 0);
        node.ok(&["topic", "delete", "other"]);
        let stored = || std::fs::read_dir(shard.join("t")).unwrap().count();
        std::fs::remove_file(&ballast).unwrap();
        for _ in 0..600 {
            if stored() == 0 {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the deletion is never retried");
    });
}

/// `flumen start` with defaults, except for what must differ between tests.
fn plain_start(data: &Path, more: &[&str]) -> Command {
    let mut command = Command::new(crate::common::FLUMEN);
    command.args(["start", "--native", "127.0.0.1:0", "--kafka", "off", "--data"]).arg(data).args(more);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn a_node_on_a_small_disk_accepts_records_with_default_settings() {
    on_small_disk(700, |disk| {
        let data = disk.join("data");
        let start = || Node::try_run(plain_start(&data, &[]), &data).unwrap();
        let node = start();
        node.ok(&["topic", "create", "big"]);
        let mut big = Writer::new(&node, "big");
        for _ in 0..OTHER_BURSTS {
            assert_eq!(big.burst(), []);
        }
        node.kill();
        // The same thresholds apply after a restart with less free space.
        let node = start();
        assert_records(&node, "big", &big.acked, 0);
        assert_eq!(Writer::new(&node, "big").burst(), []);
    });
}

#[test]
fn a_new_node_without_space_for_records_fails_before_it_is_ready_and_writes_nothing() {
    on_small_disk(256, |disk| {
        let data = disk.join("data");
        let refused = |more: &[&str], code, words: &[&str]| {
            let output = plain_start(&data, more).output().unwrap();
            let printed = output_text(&output);
            assert_eq!(output.status.code(), Some(code), "{printed}");
            assert!(output.stdout.is_empty() && !data.exists(), "{printed}");
            for word in words {
                assert!(printed.contains(word), "{word}: {printed}");
            }
        };
        // These thresholds can never be met on this disk.
        let marks = ["--set", "limits.disk_refuse_bytes=2GiB", "--set", "limits.disk_warn_bytes=8GiB"];
        refused(&marks, 78, &["2.0 GiB kept free", "lower limits.disk_refuse_bytes"]);
        // Another process has filled the disk.
        let ballast = disk.join("ballast");
        fill_with_ballast(&ballast);
        refused(&[], 74, &["64.0 MiB for the journals of 1 shard", "free some space"]);
        std::fs::remove_file(&ballast).unwrap();
        drop(Node::try_run(plain_start(&data, &[]), &data).unwrap());
    });
}
