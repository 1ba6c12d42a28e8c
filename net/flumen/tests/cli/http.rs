//! Tests of a real node's HTTP server: produced records show in the metrics, and the health endpoints
//! respond.

mod cluster;
mod decoding;
mod groups;
mod health;
mod records;
mod transactions;

use crate::common::{Node, output_text, start_command, start_command_with};
use std::io::{Read, Write};
use std::net::TcpStream;

/// Sends one request, and returns the status and body.
fn http_request(address: &str, request: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "{request} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// The address of a node's HTTP listener.
fn http_of(node: &Node) -> &str {
    node.ready_line.split(' ').find_map(|word| word.strip_prefix("http=")).unwrap()
}

/// The value of a sample.
fn value(metrics: &str, sample: &str) -> f64 {
    let found = metrics.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
    found.unwrap_or_else(|| panic!("no {sample} in\n{metrics}")).parse().unwrap()
}

/// Repeats a request until the response matches. A delayed core can be missing from one response.
fn request_until(http: &str, request: &str, is_wanted: impl Fn(u16, &str) -> bool) -> String {
    let mut response = (0, String::new());
    for _ in 0..600 {
        response = http_request(http, request);
        if is_wanted(response.0, &response.1) {
            return response.1;
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    panic!("{request} keeps returning {response:?}");
}

#[test]
fn a_scrape_shows_produced_records_and_consumer_lag() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = start_command(directory.path(), "127.0.0.1:0");
    command.args(["--http", "127.0.0.1:0"]);
    let node = Node::try_run(command, directory.path()).unwrap();
    let http = http_of(&node);
    // One partition is on a different shard than the groups, so the reports of several cores must be merged.
    node.ok(&["topic", "create", "orders", "--partitions", "2"]);
    node.produce(&["orders"], "one\ntwo\nthree\n");
    node.ok(&["group", "reset", "billing", "--to", "start", "--topic", "orders"]);
    let refused = node.run(&["produce", "no such topic"]);
    assert!(!refused.status.success(), "{}", output_text(&refused));

    let all = ["flumen_journal_writes_total{shard=\"0\"}", "flumen_journal_writes_total{shard=\"1\"}"];
    let metrics = request_until(http, "GET /metrics", |status, metrics| {
        status == 200
            && all.iter().all(|sample| metrics.contains(sample))
            && metrics.contains("group=\"billing\"")
    });
    assert!(value(&metrics, "flumen_append_duration_seconds_count{protocol=\"native\"}") >= 1.0);
    assert!(value(&metrics, "flumen_received_bytes_total{protocol=\"native\"}") > 0.0);
    assert_eq!(value(&metrics, "flumen_received_bytes_total{protocol=\"kafka\"}"), 0.0);
    assert_eq!(value(&metrics, "flumen_group_lag_records{group=\"billing\"}"), 3.0);
    assert!(value(&metrics, "flumen_group_lag_seconds{group=\"billing\"}") >= 0.0);
    let writes =
        [0, 1].map(|shard| value(&metrics, &format!("flumen_journal_writes_total{{shard=\"{shard}\"}}")));
    assert!(writes.iter().all(|writes| *writes > 0.0), "{writes:?}");
    let open = value(&metrics, "process_open_fds");
    assert!(open > 10.0 && open <= value(&metrics, "process_max_fds"), "{open}");
    assert!(value(&metrics, "process_cpu_seconds_total") > 0.0);

    let version = env!("CARGO_PKG_VERSION");
    let commit = flumen_cli::COMMIT;
    assert_eq!(
        value(&metrics, &format!("flumen_build_info{{version=\"{version}\",commit=\"{commit}\"}}")),
        1.0
    );
    let printed = node.ok(&["--version"]);
    assert!(printed.contains(version) && printed.contains(commit), "{printed}");

    assert_eq!((http_request(http, "GET /clusterz").0, http_request(http, "GET /restartz").0), (200, 200));
    assert_eq!(http_request(http, "GET /healthz"), (200, "ok\n".to_owned()));
    request_until(http, "GET /readyz", |status, health| {
        (status, health) == (200, "{\"ready\":true,\"reasons\":[]}\n")
    });
    assert_eq!((http_request(http, "GET /").0, http_request(http, "GET /other").0), (302, 404));
    assert_eq!(http_request(http, "POST /metrics").0, 405);
    let (status, _, err) = node.terminate();
    assert_eq!(status.code(), Some(0), "{err}");
}

#[test]
fn a_node_with_a_full_disk_stays_ready_and_says_why_it_rejects_records() {
    let directory = tempfile::tempdir().unwrap();
    // A new directory would be refused with these settings.
    let node = Node::start_with(directory.path(), 1, &[]);
    node.ok(&["topic", "create", "t"]);
    node.terminate();
    // More than any disk has free.
    let settings = ["limits.disk_warn_bytes=1000TiB", "limits.disk_refuse_bytes=1000TiB"];
    let mut command = start_command_with(directory.path(), "127.0.0.1:0", 1, &settings);
    command.args(["--http", "127.0.0.1:0"]);
    let node = Node::try_run(command, directory.path()).unwrap();
    let http = http_of(&node);
    let full = "{\"ready\":true,\"reasons\":[\"shard 0 rejects records: its disk is full\"]}\n";
    // The first free-space check runs in the background.
    request_until(http, "GET /readyz", |status, health| (status, health) == (200, full));
    assert_eq!(
        (http_request(http, "GET /clusterz").0, node.run(&["cluster", "check"]).status.code()),
        (503, Some(75))
    );
    let place = format!(" at {}", directory.path().display());
    for output in [node.run(&["status"]), node.run(&["top"]), node.feed(&["produce", "t"], b"x")] {
        let text = output_text(&output);
        assert!(text.contains(&place) && !text.contains(" 0 µs"), "{text}");
    }
    health::wait_for_status(&node, "t", "full");
}
