//! Tests of the node's log: its filter and its JSON format.

use crate::common::Node;
use serde_json::Value;

#[test]
fn a_directive_selects_the_events_of_a_module_whose_path_is_their_target() {
    let directory = tempfile::tempdir().unwrap();
    let settings = ["log_format=json", "log_level=off,flumen_config::sizing=info"];
    let log = Node::start_with(directory.path(), 1, &settings).terminate().2;
    assert!(log.lines().count() >= 2, "{log}");
    for event in log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        assert!(event["target"] == "flumen_config::sizing" && event["message"].is_string(), "{event}");
    }
}
