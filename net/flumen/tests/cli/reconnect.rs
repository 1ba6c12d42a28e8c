//! Tests of subcommands that wait for a node or a majority: they say why on standard error, once, and
//! continue afterwards.

use crate::common::cluster::Cluster;
use crate::common::{ChildGuard, Node, assert_output, collect, send_signal, start_command, until};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;
use std::time::Duration;

#[test]
fn consume_reports_a_lost_connection_and_the_reconnect_and_misses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let node = Node::start(&data);
    let native = node.addr.to_string();
    node.ok(&["topic", "create", "t"]);
    node.produce(&["t"], "one\n");
    let mut command = node.command(&["consume", "t", "--from", "start", "--count", "2"]);
    let mut reading = ChildGuard(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut out = BufReader::new(reading.0.stdout.take().unwrap());
    let mut notes = BufReader::new(reading.0.stderr.take().unwrap());
    let mut line = String::new();
    out.read_line(&mut line).unwrap();
    assert_eq!(line, "one\n");
    node.kill();
    let mut lost = String::new();
    notes.read_line(&mut lost).unwrap();
    assert!(lost.starts_with(&format!("note: lost the connection to {native}, retrying: ")), "{lost}");
    // It retries several times without further notes.
    std::thread::sleep(Duration::from_secs(1));
    let node = Node::restart(|| start_command(&data, &native), &data);
    node.produce(&["t"], "two\n");
    let mut rest = String::new();
    let mut messages = String::new();
    out.read_to_string(&mut rest).unwrap();
    notes.read_to_string(&mut messages).unwrap();
    assert_eq!((rest.as_str(), messages), ("two\n", format!("note: reconnected to {native}\n")));
    assert!(reading.0.wait().unwrap().success());
}

#[test]
fn without_a_majority_produce_and_consume_name_the_cause_and_continue_when_it_is_back() {
    let mut cluster = Cluster::start(&[]);
    cluster.node(1).ok(&["topic", "create", "t"]);
    cluster.node(1).produce(&["t"], "one\n");
    cluster.node(1).ok(&["topic", "create", "jobs", "--set", "queue=true"]);
    cluster.node(1).produce(&["jobs"], "job\n");
    [2, 3].into_iter().for_each(|id| cluster.take(id).kill());
    let mut waiting =
        [&["produce", "t"][..], &["consume", "t", "--from", "start", "--count", "2"]].map(|args| {
            let notes = cluster.data(1).with_file_name(args[0]);
            let mut command = cluster.node(1).command(args);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&notes).unwrap());
            (ChildGuard(command.spawn().unwrap()), notes)
        });
    waiting[0].0.0.stdin.take().unwrap().write_all(b"two\n").unwrap();
    let causes =
        |notes: &std::path::Path| std::fs::read_to_string(notes).unwrap().matches("majority").count();
    until("both name the cause", || waiting.iter().all(|(_, notes)| causes(notes) > 0));
    assert!(!cluster.node(1).run(&["queue", "purge", "jobs"]).status.success(), "nothing can be purged");
    cluster.start_nodes(&[2], &[]);
    let printed = collect(waiting[1].0.0.stdout.take().unwrap());
    for (command, notes) in &mut waiting {
        assert!(command.0.wait().unwrap().success(), "{:?}", std::fs::read_to_string(notes));
    }
    assert_eq!(printed.join().unwrap(), "one\ntwo\n");
}

#[test]
fn mirror_verify_continues_after_a_restart_of_its_node() {
    let directory = tempfile::tempdir().unwrap();
    let source = Node::start(&directory.path().join("source"));
    let data = directory.path().join("copy");
    let copy = Node::start(&data);
    let native = copy.addr.to_string();
    source.ok(&["topic", "create", "t"]);
    source.produce(&["t"], "one\ntwo\n");
    copy.ok(&["mirror", "create", "old", "--from", source.kafka(), "--topics", "t"]);
    until("the copy is equal", || copy.run(&["mirror", "verify", "old"]).status.success());

    // The comparison waits for the frozen source.
    send_signal(source.pid(), "STOP");
    let mut command = copy.command(&["mirror", "verify", "old"]);
    let verifying = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let descriptors = format!("/proc/{}/fd", verifying.id());
    until("it has opened its second connection", || {
        let targets = std::fs::read_dir(&descriptors).unwrap().flatten().flat_map(|fd| fd.path().read_link());
        targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count() >= 2
    });
    copy.kill();
    send_signal(source.pid(), "CONT");
    let _copy = Node::restart(|| start_command(&data, &native), &data);
    assert_output(&verifying.wait_with_output().unwrap(), 0, "compared 2 records");
}
