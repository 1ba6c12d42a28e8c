//! Tests of `flumen config set` and SIGHUP with real processes.

use crate::common::{Node, assert_output, node, send_signal, start_command, until};
use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;

/// The node applies a signal and a log level on its next checks, a second apart.
const SETTLE: Duration = Duration::from_secs(3);

fn value(node: &Node, key: &str) -> String {
    let row = &node.json(&["config", "get", key])["settings"][0];
    format!("{} {}", row["value"].as_str().unwrap(), row["source"].as_str().unwrap())
}

#[test]
fn the_log_level_follows_config_set_over_the_file_and_the_file_at_sighup() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("flumen.toml");
    let data = directory.path().join("data");
    std::fs::write(&file, "log_level = 'error'").unwrap();
    let start = || {
        let mut command = start_command(&data, "127.0.0.1:0");
        command.arg("--config").arg(&file);
        Node::try_run(command, &data).unwrap()
    };
    start().ok(&["config", "set", "log_level", "INFO"]);
    let node = start();
    let reload = |text: &str| {
        std::fs::write(&file, text).unwrap();
        send_signal(node.pid(), "HUP");
    };
    reload("\u{feff}log_level = 'warn'\r\nreplace_after_ms = '1m'\r\n[limits]\r\nidle_ms_max = '1h'\r\n");
    until("the file is reloaded", || value(&node, "idle_ms_max") == "1h local");
    assert_eq!([value(&node, "log_level"), value(&node, "replace_after_ms")], ["info cluster", "15m local"]);
    reload("log_level = 'debug'\n[limits]\nidle_ms_max = 'soon'");
    std::thread::sleep(SETTLE);
    node.ok(&["topic", "create", "logged"]);
    node.ok(&["config", "unset", "log_level"]);
    assert_eq!([value(&node, "log_level"), value(&node, "idle_ms_max")], ["warn local", "1h local"]);
    std::thread::sleep(SETTLE);
    node.ok(&["topic", "create", "silent"]);
    let log = node.terminate().2;
    assert_eq!(
        ["logged", "line 3: limits.idle_ms_max", "silent"].map(|text| log.contains(text)),
        [true, true, false],
        "{log}"
    );
}

#[test]
fn a_low_connection_limit_refuses_clients_but_can_be_undone() {
    let (_directory, node) = node();
    node.ok(&["config", "set", "max.connections=10", "--node", "1"]);
    let mut open = Vec::from_iter((0..11).map(|_| TcpStream::connect(node.kafka()).unwrap()));
    open[10].set_read_timeout(Some(Duration::from_secs(8))).unwrap();
    assert_eq!(open[10].read(&mut [0]).unwrap(), 0);
    assert_output(&node.run(&["config", "set", "connections_max=500"]), 0, "node 1 keeps its own value");
    node.ok(&["config", "unset", "connections_max", "--node", "1"]);
    assert_eq!(value(&node, "connections_max"), "500 cluster");
}
