//! Tests of `flumen dev`.

use crate::common::{ChildGuard, FLUMEN, assert_output, output_text, send_signal, until};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

fn dev(directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(FLUMEN);
    command.arg("dev").args(args).env("TMPDIR", directory).env("FLUMEN", FLUMEN);
    // The user's own cluster must play no part.
    command.env("FLUMEN_SERVER", "not an address").env("FLUMEN_CREDENTIALS", directory.join("missing"));
    command.env("FLUMEN_CONTEXT", "missing");
    command
}

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().unwrap().next().is_none()
}

fn run(args: &[&str]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let output = dev(directory.path(), args).output().unwrap();
    assert!(is_empty(directory.path()), "{}", output_text(&output));
    output
}

/// Returns the process and its first line of output.
fn start(directory: &Path, args: &[&str]) -> (ChildGuard, String) {
    let mut process = ChildGuard(dev(directory, args).stdout(Stdio::piped()).spawn().unwrap());
    let line = BufReader::new(process.0.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    (process, line)
}

#[test]
fn a_command_gets_a_small_node_and_decides_the_output_and_the_exit_code() {
    let script = r#"echo hello | "$FLUMEN" produce orders --partition 2 >&2
        "$FLUMEN" consume orders --from start --to-end
        [ "$(du -sm "$TMPDIR" | cut -f1)" -lt 95 ]
        sleep 60 && echo left behind &
        exit 42"#;
    let output = run(&["--topic", "orders:3", "--", "sh", "-ec", script]);
    assert_output(&output, 42, "ready native=127.0.0.1:");
    assert_eq!(output.stdout, b"hello\n");
}

#[test]
fn a_new_cluster_is_healthy_at_once_and_logs_no_warning_of_its_own() {
    let script = r#""$FLUMEN" cluster check; echo "$KAFKA_BOOTSTRAP_SERVERS" | tr , '\n' | sort -u | wc -l"#;
    let output =
        run(&["--nodes", "3", "--topic", "t:3", "--set", "log_level=info", "--", "sh", "-ec", script]);
    assert_output(&output, 0, "\n3\n");
    let log = output_text(&output);
    // Other warnings can come from a busy or restricted machine.
    assert!(!log.contains("WARN flumen_log::superblock") && !log.contains("WARN flumen_peers"), "{log}");
    assert!((3..=6).contains(&log.matches("upgraded the on-disk format").count()), "{log}");
}

#[test]
fn one_node_accepts_a_replication_factor_of_three() {
    let directory = tempfile::tempdir().unwrap();
    let (mut process, ready) = start(directory.path(), &["--free-ports", "--json"]);
    let ready: serde_json::Value = serde_json::from_str(&ready).unwrap();
    let kafka = ready["kafka"].as_str().unwrap();
    let admin: AdminClient<_> = ClientConfig::new().set("bootstrap.servers", kafka).create().unwrap();
    let topic = NewTopic::new("orders", 2, TopicReplication::Fixed(3)).set("min.insync.replicas", "2");
    let created = futures_lite::future::block_on(admin.create_topics([&topic], &AdminOptions::new()));
    assert_eq!(created.unwrap(), [Ok("orders".to_owned())]);

    send_signal(process.0.id(), "INT");
    assert!(process.0.wait().unwrap().success());
    assert!(is_empty(directory.path()));
}

#[test]
fn a_signal_leaves_no_process_and_no_file() {
    for (signal, trap, code) in
        [("TERM", ":", Some(143)), ("TERM", "trap '' TERM", Some(137)), ("KILL", ":", None)]
    {
        let directory = tempfile::tempdir().unwrap();
        let script = format!("{trap}; sleep 1; sleep 600 & echo $!; wait");
        let (mut process, grandchild) = start(directory.path(), &["--", "sh", "-c", &script]);
        send_signal(process.0.id(), signal);
        assert_eq!(process.0.wait().unwrap().code(), code);
        until("the files are deleted", || is_empty(directory.path()));
        until("the command's child has exited", || {
            std::fs::read_link(format!("/proc/{grandchild}/exe")).is_err()
        });
    }
}

#[test]
fn mistakes_are_named_and_leave_no_file() {
    assert_output(&run(&["--", "no-such-program"]), 127, "failed to run no-such-program");
    assert_output(&run(&["--topic", "orders:0", "--", "true"]), 64, "as in orders:3");
    assert_output(&run(&["--set", "data=kept", "--", "true"]), 78, "use `flumen start`");
    assert_output(&run(&["--set", "listen=9092", "--", "true"]), 78, "the listen addresses are");
}

#[test]
fn a_chosen_port_is_used_and_another_address_is_advertised() {
    use rdkafka::consumer::{BaseConsumer, Consumer};
    let directory = tempfile::tempdir().unwrap();
    let address = crate::common::cluster::free_address();
    let (host, port) = address.split_once(':').unwrap();
    let args = ["--free-ports", "--listen", host, "--port", port, "--advertise", "127.0.0.9:19092"];
    let (_process, ready) = start(directory.path(), &args);
    assert!(ready.contains(&format!("kafka={address} http=127.0.0.1:")), "{ready}");
    let client: BaseConsumer = ClientConfig::new().set("bootstrap.servers", &address).create().unwrap();
    let metadata = client.fetch_metadata(None, std::time::Duration::from_secs(30)).unwrap();
    assert_eq!((metadata.brokers()[0].host(), metadata.brokers()[0].port()), ("127.0.0.9", 19092));
    assert_output(&dev(directory.path(), &args).output().unwrap(), 75, "choose another with --port");
}
