//! Tests of sizing on the real machine: a directory from a machine with other cores, and a memory-backed
//! disk.

use crate::common::skip::skip;
use crate::common::{FLUMEN, Node};
use std::path::Path;
use std::process::{Command, Stdio};

/// `flumen start` with nothing set but small journals.
fn plain_start(data: &Path, more: &[&str]) -> Command {
    let mut command = Command::new(FLUMEN);
    command.args([
        "start",
        "--native",
        "127.0.0.1:0",
        "--kafka",
        "127.0.0.1:0",
        "--set",
        "journal_bytes=64MiB",
    ]);
    command.arg("--data").arg(data).args(more);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn a_directory_keeps_its_shards_on_a_machine_with_more_cores_and_on_one_with_fewer() {
    let directory = tempfile::tempdir().unwrap();
    for (shards, more) in [(1, &["--shards", "2"][..]), (3, &["--cores", "0"])] {
        let data = directory.path().join(shards.to_string());
        let first = Node::try_run(plain_start(&data, &["--shards", &shards.to_string()]), &data).unwrap();
        first.ok(&["topic", "create", "orders", "--partitions", "3"]);
        first.produce(&["orders"], "one\n");
        first.kill();
        for more in [&[][..], more] {
            let node = Node::try_run(plain_start(&data, more), &data).unwrap();
            assert_eq!(node.json(&["status"])["shards"].as_array().unwrap().len(), shards, "{more:?}");
            assert_eq!(node.ok(&["consume", "orders", "--from", "start", "--to-end"]), "one\n");
            let (status, _, err) = node.terminate();
            assert_eq!(status.code(), Some(0), "{err}");
        }
    }
}

#[test]
fn a_journal_size_is_rounded_to_whole_blocks() {
    let directory = tempfile::tempdir().unwrap();
    let start = plain_start(directory.path(), &["--shards", "1", "--set", "journal_bytes=70000000"]);
    let node = Node::try_run(start, directory.path()).unwrap();
    node.ok(&["topic", "create", "orders"]);
    node.produce(&["orders"], "one\n");
}

#[test]
fn a_node_on_a_memory_backed_disk_warns_once() {
    let Ok(directory) = tempfile::tempdir_in("/dev/shm") else {
        skip("there is no /dev/shm");
        return;
    };
    let node = match Node::try_run(plain_start(directory.path(), &["--shards", "1"]), directory.path()) {
        Ok(node) => node,
        Err(printed) => {
            // Before Linux 6.6, tmpfs does not support direct I/O.
            assert!(printed.contains("is stored in memory"), "{printed}");
            return;
        }
    };
    let (_, _, printed) = node.terminate();
    assert_eq!(printed.matches("is stored in memory (tmpfs)").count(), 1, "{printed}");
    let elsewhere = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let node = Node::try_run(plain_start(elsewhere.path(), &["--shards", "1"]), elsewhere.path()).unwrap();
    assert!(!node.terminate().2.contains("is stored in memory"));
}
