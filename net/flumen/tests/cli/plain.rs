//! Tests in restricted environments: no io_uring, no locked memory, a filesystem without fallocate, a
//! read-only filesystem.

use crate::common::skip::skip;
use crate::common::small_disk::on_small_disk;
use crate::common::{FLUMEN, Node, flumen, output_text, start_command_with};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime};

/// `from..=to`, one per line.
fn numbers(from: u32, to: u32) -> String {
    (from..=to).map(|number| format!("{number}\n")).collect()
}

fn all_of(node: &Node, topic: &str) -> String {
    node.ok(&["consume", topic, "--from", "start", "--to-end"])
}

/// Builds the wrapper that runs a program with io_uring forbidden.
fn cage(directory: &Path) -> PathBuf {
    let tool = directory.join("without_io_uring");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/plain_without_io_uring.c");
    let built = Command::new("cc").arg("-o").args([tool.as_path(), Path::new(source)]).output().unwrap();
    assert!(built.status.success(), "{}", output_text(&built));
    tool
}

/// Everything in a directory, with sizes and modification times.
fn listing(directory: &Path) -> Vec<(PathBuf, u64, SystemTime)> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let about = path.metadata().unwrap();
        if about.is_dir() {
            all.extend(listing(&path));
        }
        all.push((path, about.len(), about.modified().unwrap()));
    }
    all.sort();
    all
}

fn assert_intact(output: &Output) {
    assert_eq!(output.status.code(), Some(0), "{}", output_text(output));
    assert!(output_text(output).contains("ok: all checksums match"), "{}", output_text(output));
}

#[test]
fn a_node_that_may_not_use_io_uring_keeps_every_acked_record() {
    let directory = tempfile::tempdir().unwrap();
    let cage = cage(directory.path());
    let data = directory.path().join("data");
    let caged = |wanted: &Command| {
        let mut command = Command::new(&cage);
        command.arg(wanted.get_program()).args(wanted.get_args());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    let start = || caged(&start_command_with(&data, "127.0.0.1:0", 2, &[]));
    let node = Node::try_run(start(), &data).unwrap();
    assert!(node.ready_line.contains(" host=plain "), "{}", node.ready_line);
    node.ok(&["topic", "create", "orders"]);
    node.produce(&["orders"], &numbers(1, 20_000));
    node.kill();

    let node = Node::restart(start, &data);
    assert_eq!(all_of(&node, "orders"), numbers(1, 20_000));
    node.produce(&["orders"], &numbers(20_001, 20_100));
    assert_eq!(all_of(&node, "orders"), numbers(1, 20_100));
    let (status, _, printed) = node.terminate();
    assert!(status.success(), "{printed}");
    let about: Vec<&str> = printed.lines().filter(|line| line.contains("plain I/O backend")).collect();
    assert!(
        about.len() == 1 && about[0].contains("io_uring_setup"),
        "one line says what to allow: {printed}"
    );

    let mut check = Command::new(FLUMEN);
    assert_intact(&caged(check.arg("check").arg(&data)).output().unwrap());
    let mut ring = start_command_with(&data, "127.0.0.1:0", 2, &[]);
    let refused = caged(ring.args(["--io-backend", "ring"])).output().unwrap();
    assert!(!refused.status.success() && crate::common::output_text(&refused).contains("io_uring_setup"));
}

#[test]
fn a_check_needs_no_locked_memory_and_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    node.ok(&["topic", "create", "orders"]);
    node.produce(&["orders"], &numbers(1, 1000));
    let data = node.data.clone();
    node.kill();
    let before = listing(&data);
    let mut check = Command::new("sh");
    check.args(["-c", "ulimit -l 0 && exec \"$0\" check \"$1\"", FLUMEN]).arg(&data);
    assert_intact(&check.output().unwrap());
    assert_eq!(listing(&data), before);
}

#[test]
fn a_filesystem_that_became_read_only_can_be_checked() {
    on_small_disk(256, |disk| {
        let data = disk.join("data");
        let node = Node::start_with(&data, 1, &[]);
        node.ok(&["topic", "create", "orders"]);
        node.produce(&["orders"], &numbers(1, 1000));
        node.kill();
        // In a user namespace, the current options name a user id that the kernel would reject.
        let flags = ["--options-mode", "ignore", "-o", "remount,ro"];
        // The kernel closes the files of a killed node's ring shortly after the process exits.
        let remount = || Command::new("mount").args(flags).arg(disk).output().unwrap();
        let is_done = || {
            remount().status.success() || {
                std::thread::sleep(Duration::from_millis(100));
                false
            }
        };
        assert!((0..200).any(|_| is_done()), "{}", output_text(&remount()));
        let data = data.to_str().unwrap();
        let check = flumen(&["check", data]);
        assert_intact(&check);
        assert!(output_text(&check).contains("failed to lock"), "{}", output_text(&check));
        let repair = flumen(&["repair", data, "--accept-loss", "orders/0"]);
        assert!(
            !repair.status.success() && output_text(&repair).contains("Read-only"),
            "{}",
            output_text(&repair)
        );
    });
}

#[test]
fn a_node_runs_where_no_space_can_be_reserved_and_says_so_once() {
    const MOUNT: &str =
        "truncate -s 300M image && mkfs.ext3 -q image && mkdir ext3 && mount -o loop image ext3";
    on_small_disk(400, |disk| {
        let mounted = Command::new("sh").args(["-c", MOUNT]).current_dir(disk).output().unwrap();
        if !mounted.status.success() {
            return skip(&format!("this machine cannot mount ext3: {}", output_text(&mounted)));
        }
        for backend in ["ring", "glommio", "plain"] {
            let data = disk.join("ext3").join(backend);
            let backend = format!("io_backend={backend}");
            let node = Node::start_with(&data, 1, &[&backend]);
            node.ok(&["topic", "create", "orders"]);
            node.produce(&["orders"], &numbers(1, 20_000));
            let (status, _, printed) = node.terminate();
            assert!(status.success(), "{backend}: {printed}");
            assert_eq!(printed.matches("does not support fallocate").count(), 1, "{backend}: {printed}");
            assert!(printed.contains("ext3"), "{backend}: {printed}");
            let node = Node::start_with(&data, 1, &[&backend]);
            node.produce(&["orders"], &numbers(20_001, 40_000));
            assert_eq!(all_of(&node, "orders"), numbers(1, 40_000), "{backend}");
            node.kill();
            std::fs::remove_dir_all(&data).unwrap();
        }
    });
}
