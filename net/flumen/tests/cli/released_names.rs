//! Tests that the wording of release 0.1.0 still reaches pipes and the JSON log, while a terminal shows the
//! documented terms.

use crate::common::{FLUMEN, Node, feed, node, output_text};
use serde_json::Value;
use std::process::Command;

#[test]
fn a_pipe_gets_the_released_headers_and_a_terminal_the_documented_ones() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "jobs", "--queue"]);
    for (command, released, documented) in [
        ("status", "JOURNAL TURNS", "JOURNAL WRAPS"),
        ("queue stats", " lent ", " acquired "),
        ("group reset g --topic jobs --to start", "POSITION", "OFFSET"),
        ("config", "\nhost = ", "\nio_backend = "),
    ] {
        let piped = node.ok(&command.split(' ').collect::<Vec<_>>());
        assert!(piped.contains(released) && !piped.contains(documented), "{piped}");
        let mut terminal = Command::new("script");
        terminal.args(["-qec", &format!("{FLUMEN} {command} -b {}", node.addr), "/dev/null"]);
        let shown = output_text(&feed(terminal, b""));
        assert!(shown.contains(documented) && !shown.contains(released), "{shown}");
    }
}

#[test]
fn a_moved_module_keeps_its_path_in_the_text_log() {
    let directory = tempfile::tempdir().unwrap();
    let log = Node::start_with(directory.path(), 1, &["log_level=info"]).terminate().2;
    assert!(log.contains(" INFO flumen::sizing: "), "{log}");
}

#[test]
fn a_moved_event_is_selected_by_either_path_and_keeps_its_released_target_in_json() {
    for path in ["flumen::fit", "flumen::sizing"] {
        let directory = tempfile::tempdir().unwrap();
        let settings = ["log_format=json", &format!("log_level=off,{path}=info")];
        let log = Node::start_with(directory.path(), 1, &settings).terminate().2;
        assert!(log.lines().count() >= 2, "{path}: {log}");
        for event in log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
            assert!(event["target"] == "flumen::fit" && event["module"] == "flumen::sizing", "{event}");
        }
    }
}
