//! Tests that `flumen consume` commits the offsets of exactly the records that it has written, however its
//! output and its node behave.

use crate::common::{ChildGuard, Node, assert_output, collect, node, numbers, send_signal, sorted, until};
use flumen_admin::node_client::NodeClient;
use flumen_model::{Code, PartitionNumber};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;
use std::time::{Duration, Instant};

const COMMIT_FLAGS: [&str; 2] = ["--group", "--subscription"];

fn spawn(node: &Node, args: &[&str]) -> ChildGuard {
    ChildGuard(node.command(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

/// The committed offset of the first partition; 0 if there is none.
fn committed_offset(node: &Node, name: &str) -> u64 {
    let described = serde_json::from_slice(&node.run(&["--json", "group", "describe", name]).stdout);
    described.ok().and_then(|it: serde_json::Value| it["offsets"][0]["offset"].as_u64()).unwrap_or(0)
}

fn lines(from: u64, to: u64) -> String {
    (from..to).map(|number| format!("{number:09}\n")).collect()
}

/// Sends SIGTERM, waits briefly for the exit, and returns standard error.
fn terminate(reading: &mut ChildGuard) -> String {
    let began = Instant::now();
    let notes = collect(reading.0.stderr.take().unwrap());
    send_signal(reading.0.id(), "TERM");
    while reading.0.try_wait().unwrap().is_none() {
        assert!(began.elapsed() < Duration::from_secs(15), "the consumer does not exit");
        std::thread::sleep(Duration::from_millis(20));
    }
    notes.join().unwrap()
}

/// Run by a test in `members`, in parallel with another long wait.
pub(crate) fn a_member_whose_output_blocks_beyond_the_session_timeout_stays_and_prints_each_record_once() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], &lines(0, 30_000));
    let mut reading = spawn(&node, &["consume", "t", "-g", "slow", "-o", "start", "-e"]);
    std::thread::sleep(Duration::from_secs(50));
    assert_eq!(node.json(&["group", "list"])["details"][0]["members"], 1);
    assert!(collect(reading.0.stdout.take().unwrap()).join().unwrap() == lines(0, 30_000));
    assert!(reading.0.wait().unwrap().success());
}

#[test]
fn with_a_full_pipe_exactly_the_written_records_are_committed_and_a_signal_truncates_none() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], &lines(0, 30_000));
    for (flag, name) in COMMIT_FLAGS.into_iter().zip(["g", "s"]) {
        let mut reading = spawn(&node, &["consume", "t", flag, name, "-o", "start"]);
        until("the records in the pipe are committed", || committed_offset(&node, name) > 1000);
        terminate(&mut reading);
        let mut printed = String::new();
        reading.0.stdout.take().unwrap().read_to_string(&mut printed).unwrap();
        assert!(printed == lines(0, committed_offset(&node, name)), "{flag}");
        assert!(printed + &node.ok(&["consume", "t", flag, name, "-e"]) == lines(0, 30_000), "{flag}");
    }
}

#[test]
fn a_signal_before_the_end_fails_the_command() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], &lines(0, 30_000));
    let mut reading = spawn(&node, &["consume", "t", "-o", "start", "-e"]);
    reading.0.stdout.as_mut().unwrap().read_exact(&mut [0; 10]).unwrap();
    assert!(terminate(&mut reading).contains("stopped by a signal"));
    assert_eq!(reading.0.wait().unwrap().code(), Some(75));
}

#[test]
fn a_record_that_could_not_be_written_is_not_committed() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    let text = format!("{}\n2\n", "x".repeat(100_000));
    node.produce(&["t"], &text);
    for (flag, name) in COMMIT_FLAGS.into_iter().zip(["g", "s"]) {
        let args = ["consume", "t", flag, name, "-o", "start", "-e"];
        let full = File::options().write(true).open("/dev/full").unwrap();
        assert_output(&node.command(&args).stdout(full).output().unwrap(), 74, "failed to write the output");
        assert!(node.ok(&args) == text, "{flag}");
    }
}

#[test]
fn a_signal_stops_a_consumer_whose_node_is_down_and_it_reports_the_failed_commit() {
    for flag in COMMIT_FLAGS {
        let (_directory, node) = node();
        node.ok(&["topic", "create", "t"]);
        node.produce(&["t"], &lines(0, 30_000));
        let mut reading = spawn(&node, &["consume", "t", flag, "r", "-o", "start"]);
        let mut out = reading.0.stdout.take().unwrap();
        out.read_exact(&mut [0; 20_000]).unwrap();
        node.kill();
        let _rest = collect(out);
        std::thread::sleep(Duration::from_secs(1));
        assert!(terminate(&mut reading).contains("error: "), "{flag}");
    }
}

#[test]
fn a_group_reads_added_partitions_from_their_start_and_they_count_as_lag() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], "1\n");
    node.ok(&["consume", "t", "-g", "g", "-o", "start", "-e"]);
    node.ok(&["topic", "alter", "t", "-p", "2"]);
    node.produce(&["t", "-p", "1"], &numbers(2, 4));
    assert_eq!(node.json(&["group", "describe", "g"])["lag_records"], 3);
    assert_eq!(node.json(&["group", "list"])["details"][0]["lag_records"], 3);
    assert_eq!(sorted(&node.ok(&["consume", "t", "-g", "g", "-e"])), [2, 3, 4]);
    node.ok(&["consume", "t", "--subscription", "s", "-p", "0", "-o", "start", "-e"]);
    assert_eq!(
        node.json(&["group", "describe", "s"])["lag_records"],
        0,
        "the subscription selected one partition"
    );
}

#[test]
fn a_group_skips_no_record_without_a_note() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], &numbers(1, 2));
    assert_output(&node.run(&["consume", "t", "-g", "g", "-e"]), 0, "has no committed offset for t");
    node.produce(&["t"], &numbers(3, 9));
    node.ok(&["topic", "trim", "t", "--partition", "0", "--before", "7"]);
    assert_output(&node.run(&["consume", "t", "-g", "g", "-e"]), 0, "t/0: offsets 2 to 6 are gone");
}

#[test]
fn a_member_that_displaces_a_subscriptions_consumer_is_warned_and_that_consumer_is_told_why() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    let mut reader = spawn(&node, &["consume", "t", "--subscription", "s"]);
    until("it reads", || node.json(&["group", "list"])["details"][0]["readers"] == 1);
    let mut member = spawn(&node, &["consume", "t", "-g", "s"]);
    until("it has joined", || node.json(&["group", "list"])["details"][0]["members"] == 1);
    node.produce(&["t"], "1\n");
    let messages = collect(reader.0.stderr.take().unwrap()).join().unwrap();
    assert!(messages.contains("only they can commit offsets"), "{messages}");
    assert!(terminate(&mut member).contains("is reading s with --subscription"));
}

#[test]
fn consuming_to_the_end_finishes_when_the_rest_of_a_queue_is_deleted_first() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "jobs", "--set", "queue=true"]);
    // More than fits in a pipe plus the consumer's prefetch.
    node.produce(&["jobs"], &format!("{}\n", "x".repeat(100_000)).repeat(400));
    let mut reading = spawn(&node, &["consume", "jobs", "-o", "start", "-e"]);
    let mut output = reading.0.stdout.take().unwrap();
    output.read_exact(&mut [0]).unwrap();
    node.ok(&["topic", "trim", "jobs", "--partition", "0", "--before", "400"]);
    let printed = collect(output);
    let messages = collect(reading.0.stderr.take().unwrap());
    until("the consumer exits", || reading.0.try_wait().unwrap().is_some());
    assert!(reading.0.wait().unwrap().success());
    let count = printed.join().unwrap().lines().count();
    let messages = messages.join().unwrap();
    assert!(
        messages.contains(&format!("jobs/0: offsets {count} to 399 are gone")),
        "{count} came: {messages}"
    );
}

#[test]
fn a_running_reader_of_any_kind_reads_an_added_partition_from_its_start() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], "0\n");
    let flags: [&[&str]; 3] = [&[], &["--subscription", "s"], &["--group", "g"]];
    let mut readings =
        flags.map(|flags| spawn(&node, &[&["consume", "t", "-o", "0", "-n", "4"], flags].concat()));
    let outputs = readings.each_mut().map(|reading| {
        let mut output = BufReader::new(reading.0.stdout.take().unwrap());
        output.read_line(&mut String::new()).unwrap();
        collect(output)
    });
    node.ok(&["topic", "alter", "t", "-p", "3"]);
    node.produce(&["t", "-p", "1"], &numbers(1, 3));
    for (reading, output) in readings.iter_mut().zip(outputs) {
        until("the added partition is read", || reading.0.try_wait().unwrap().is_some());
        assert_eq!(sorted(&output.join().unwrap()), [1, 2, 3]);
    }
    for (flag, name) in COMMIT_FLAGS.into_iter().zip(["g", "s"]) {
        assert_eq!(node.ok(&["consume", "t", flag, name, "-e"]), "", "{flag} has committed what it printed");
    }
}

#[test]
fn a_subscription_reads_a_partition_that_was_added_between_two_runs_from_its_start() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], "1\n");
    let consume = ["consume", "t", "--subscription", "s", "-e"];
    assert_eq!(node.ok(&consume), "");
    node.ok(&["topic", "alter", "t", "-p", "2"]);
    node.produce(&["t", "-p", "1"], &numbers(2, 4));
    assert_eq!(sorted(&node.ok(&consume)), [2, 3, 4]);
    assert_eq!(node.ok(&consume), "");
}

#[test]
fn a_gap_that_no_record_follows_is_reported_and_committed() {
    let (_directory, node) = node();
    for (topic, setting) in [("log", "queue=false"), ("jobs", "queue=true")] {
        node.ok(&["topic", "create", topic, "--set", setting]);
        node.produce(&[topic], &numbers(1, 2));
        let readers = COMMIT_FLAGS.map(|flag| (flag, format!("{topic}{flag}")));
        for (flag, name) in &readers {
            node.ok(&["consume", topic, flag, name, "-o", "start", "-e"]);
        }
        node.produce(&[topic], &numbers(3, 9));
        node.ok(&["topic", "trim", topic, "--partition", "0", "--before", "9"]);
        for (flag, name) in &readers {
            assert_output(&node.run(&["consume", topic, flag, name, "-e"]), 0, "offsets 2 to 8");
            assert_eq!(committed_offset(&node, name), 9, "{name}");
        }
    }
}

#[test]
fn reading_to_the_end_waits_for_an_election() {
    let mut cluster = crate::common::cluster::Cluster::start(&[]);
    let create = ["topic", "create", "orders", "--partitions", "3"];
    until("the topic is created", || cluster.node(1).run(&create).status.success());
    for partition in ["0", "1", "2"] {
        cluster.node(1).produce(&["orders", "--partition", partition], "order\n");
    }
    cluster.take(2).kill();
    assert_eq!(
        cluster.node(1).ok(&["consume", "orders", "--from", "start", "--to-end"]),
        "order\n".repeat(3)
    );
}

#[test]
fn a_deleted_partition_is_reported_instead_of_awaited() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "orders"]);
    let mut client = NodeClient::connect(&node.addr.into()).unwrap();
    let topic = client.topic("orders").unwrap();
    for (change, cause) in [("delete", "does not exist"), ("create", "recreated")] {
        node.ok(&["topic", change, "orders"]);
        let error = client.describe_leader(&topic, PartitionNumber(0)).unwrap_err();
        assert!(error.code == Code::UnknownTopic && error.message.contains(cause), "{error}");
    }
}

#[test]
fn a_time_range_has_exactly_its_records_although_their_timestamps_are_out_of_order() {
    const START_SECONDS: u64 = 1_700_000_000;
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t", "--partitions", "1", "--set", "retention.ms=-1"]);
    let line =
        |second| format!("{{\"value\":\"{second}\",\"timestamp\":{}}}\n", (START_SECONDS + second) * 1000);
    for batch in [&[1, 2, 9][..], &[3, 0, 5], &[6, 4, 7]] {
        node.produce(&["t", "--format", "json"], &String::from_iter(batch.iter().copied().map(line)));
    }
    let at = |second| format!("@{}", START_SECONDS + second);
    let read = |flags: &[&str], until| {
        node.ok(&[&["consume", "t", "--until", &at(until)], flags].concat()).replace('\n', "")
    };
    assert_eq!(read(&["--from", &at(2)], 5), "234");
    assert_eq!(read(&["--from", &at(4)], 7), "564");
    assert_eq!(read(&["--last", "3"], 5), "304");
    assert_eq!(read(&["--subscription", "s"], 5), "12304");
    assert_eq!(committed_offset(&node, "s"), 2, "the next run gets the record that this one has left out");
    assert_eq!(read(&["--subscription", "s"], 10), "9305647");
}

#[test]
fn a_command_that_commits_offsets_never_guesses_a_time_zone() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "t", "--partitions", "1", "--set", "retention.ms=-1"]);
    // One record per hour of 1 January 2025, in UTC.
    let line =
        |hour: u64| format!("{{\"value\":\"\",\"timestamp\":{}}}\n", (1_735_689_600 + hour * 3600) * 1000);
    node.produce(&["t", "--format", "json"], &String::from_iter((0..24).map(line)));
    for (zone, command, code, offset) in [
        ("PST8", "group reset g --topic t --to-datetime 2025-01-01T03:00:00.000", 0, 3),
        ("PST8", "group reset g --to-datetime 2025-01-01T03:00:00.000-01:00", 0, 4),
        ("PST8", "group reset g --to 2025-01-01T05:00", 64, 4),
        ("PST8", "group reset g --to @yesterday", 64, 4),
        ("No/Where", "group reset g --to 2025-01-01T05:00", 64, 4),
        ("PST8", "consume t -e --group g --from 2025-01-01T05:00", 64, 4),
        ("PST8", "consume t --subscription g --until 2025-01-01T05:00", 64, 4),
        ("PST8", "group reset g --to 2025-01-01T05:00Z", 0, 5),
        ("UTC", "group reset g --to 2025-01-01T06:00", 0, 6),
        ("PST8", "group reset g --to @now", 0, 24),
    ] {
        let output = node.command(&Vec::from_iter(command.split(' '))).env("TZ", zone).output().unwrap();
        assert_output(&output, code, if code == 0 { "" } else { "needs a zone" });
        assert_eq!(committed_offset(&node, "g"), offset, "{command}");
    }
}
