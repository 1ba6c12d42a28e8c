//! A test of a running cluster that goes from no security to enforcing it and back, under load.

use super::http::get_plain;
use crate::common::cluster::{Cluster, free_address};
use crate::common::security::SecurityFiles;
use crate::common::{
    ChildGuard, FLUMEN, Node, collect, numbers, output_text, sorted, start_command_with, until,
};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// A producer that sends consecutive numbers to the topic `orders` until it is finished.
pub(super) struct Load {
    producer: ChildGuard,
    stderr: JoinHandle<String>,
    stop: Sender<()>,
    feeder: JoinHandle<u32>,
}

impl Load {
    pub(super) fn start(servers: &str, credentials: Option<&Path>, first: u32) -> Load {
        let mut command = Command::new(FLUMEN);
        command.args(["produce", "orders", "--server", servers]);
        if let Some(credentials) = credentials {
            command.arg("--credentials").arg(credentials);
        }
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let stderr = collect(child.stderr.take().unwrap());
        let (stop, stopped) = channel();
        let feeder = std::thread::spawn(move || {
            let is_last = |number: &u32| {
                writeln!(stdin, "{number}").is_err()
                    || stopped.recv_timeout(Duration::from_millis(10)) != Err(RecvTimeoutError::Timeout)
            };
            (first..).find(is_last).unwrap()
        });
        Load { producer: ChildGuard(child), stderr, stop, feeder }
    }

    /// Asserts that every record was acknowledged, and returns the last number.
    pub(super) fn finish(mut self) -> u32 {
        drop(self.stop);
        let last = self.feeder.join().unwrap();
        assert!(self.producer.0.wait().unwrap().success(), "{}", self.stderr.join().unwrap());
        last
    }
}

fn wait_healthy(cluster: &Cluster) {
    for id in 1..=3 {
        until("the cluster is healthy", || get_plain(&cluster.addresses(id).http, "/clusterz", "").0 == 200);
    }
}

fn restart(cluster: &mut Cluster, id: usize, settings: &[&str]) {
    let (status, _, log) = cluster.take(id).terminate();
    assert!(status.success(), "{log}");
    cluster.start_nodes(&[id], settings);
    wait_healthy(cluster);
}

#[test]
fn three_nodes_go_from_no_security_to_enforce_and_back_without_a_failed_send() {
    const FIRST: [u32; 3] = [1, 1_000_000, 2_000_000];
    let mut cluster = Cluster::start(&[]);
    let files = SecurityFiles::init();
    let servers = [1, 2, 3].map(|id| cluster.addresses(id).native.clone()).join(",");
    cluster.node(1).ok(&["topic", "create", "orders", "--partitions", "3"]);
    let anonymous = Load::start(&servers, None, FIRST[0]);
    for id in 1..=3 {
        restart(
            &mut cluster,
            id,
            &[&files.setting(), ["initial_security_mode=observe", "insecure=true"][id % 2]],
        );
    }

    cluster.set_credentials(Some(&files.admin()));
    until("the status lists the producer", || {
        let status = output_text(&cluster.node(1).run(&["security", "status"]));
        status.contains("observe") && status.contains("ANONYMOUS")
    });
    assert!(!cluster.node(1).run(&["security", "enforce"]).status.success());
    cluster.node(1).ok(&["user", "add", "app", "--produce", "orders"]);
    let app = Load::start(&servers, Some(&files.client("app")), FIRST[1]);
    let mut lasts = vec![anonymous.finish()];
    until("no connected client would be refused", || {
        cluster.node(1).run(&["security", "enforce"]).status.success()
    });
    let serves_anonymous =
        |cluster: &Cluster, id| cluster.node(id).run_as(None, &["topic", "list"]).status.success();
    until("all nodes enforce", || (1..=3).all(|id| !serves_anonymous(&cluster, id)));
    restart(&mut cluster, 2, &[&files.setting()]);
    assert!(!serves_anonymous(&cluster, 2));
    for id in [1, 2] {
        let data = tempfile::tempdir().unwrap();
        let settings = [format!("peer={}", free_address()), format!("join={}", cluster.addresses(id).peer)];
        let join =
            start_command_with(data.path(), "127.0.0.1:0", 1, &settings.each_ref().map(String::as_str));
        let refusal = Node::try_run(join, data.path()).err().expect("a plaintext node cannot join");
        assert!(refusal.contains("--security"), "{refusal}");
    }

    cluster.node(1).ok(&["security", "off"]);
    until("no node enforces", || (1..=3).all(|id| serves_anonymous(&cluster, id)));
    let anonymous = Load::start(&servers, None, FIRST[2]);
    lasts.push(app.finish());
    cluster.set_credentials(None);
    restart(&mut cluster, 1, &[]);
    lasts.push(anonymous.finish());

    let sent: String = FIRST.into_iter().zip(lasts).map(|(first, last)| numbers(first, last)).collect();
    assert_eq!(
        sorted(&cluster.node(1).ok(&["consume", "orders", "--from", "start", "--to-end"])),
        sorted(&sent)
    );
}
