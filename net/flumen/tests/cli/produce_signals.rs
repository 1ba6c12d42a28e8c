//! Tests that `flumen produce` loses no line silently when a signal ends it.

use crate::common::{Node, assert_output, node, numbers, send_signal, until};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::{Output, Stdio};

fn stored(node: &Node) -> String {
    node.ok(&["consume", "t", "--from", "start", "--to-end"])
}

/// Produces the line `0`, and `input` while the node is frozen. Then it sends SIGTERM, with the pipe still open.
fn terminate(node: &Node, input: &str, node_returns: bool) -> Output {
    node.ok(&["topic", "create", "t", "--partitions", "1"]);
    let mut producing =
        node.command(&["produce", "t"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = producing.stdin.take().unwrap();
    stdin.write_all(b"0\n").unwrap();
    until("the first line is stored", || stored(node) == "0\n");
    send_signal(node.pid(), "STOP");
    for line in input.split_inclusive('\n') {
        stdin.write_all(line.as_bytes()).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    send_signal(producing.id(), "TERM");
    if node_returns {
        send_signal(node.pid(), "CONT");
    }
    producing.wait_with_output().unwrap()
}

#[test]
fn the_lines_that_have_arrived_are_stored() {
    let (_directory, node) = node();
    let output = terminate(&node, &numbers(1, 50), true);
    assert_eq!(output.status.signal(), Some(15), "{output:?}");
    assert_eq!(stored(&node), numbers(0, 50));
}

#[test]
fn an_unfinished_line_is_reported_and_not_stored() {
    let (_directory, node) = node();
    assert_output(&terminate(&node, "1\n2", true), 75, "1 unfinished line");
    assert_eq!(stored(&node), numbers(0, 1));
}

#[test]
fn the_lines_without_an_ack_are_counted() {
    let (_directory, node) = node();
    assert_output(&terminate(&node, &numbers(1, 50), false), 75, "up to 50 of the 51 lines");
}
