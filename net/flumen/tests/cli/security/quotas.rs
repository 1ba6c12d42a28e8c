//! Quotas on real nodes.

use super::admin::words;
use crate::common::security::SecuredNode;
use crate::common::{Node, node, until};
use flumen_client::blocking::Client;
use flumen_client::{NewRecord, ProducerSettings, Security, Settings};
use std::time::Duration;

/// Sends eight seconds' worth of the quota with a timeout of three, and returns the number of failed records.
fn failures(node: &Node, security: Security, waits: bool) -> usize {
    let settings = Settings {
        client_id: "bulk".into(),
        delivery_timeout: Duration::from_secs(3),
        request_timeout: Duration::from_secs(3),
        ..Settings::default()
    };
    let client = Client::with_bootstrap_servers(node.addr.into(), settings).with_security(security);
    let mut producer =
        client.producer(ProducerSettings { batch_bytes: 20_000, ..ProducerSettings::default() }).unwrap();
    if waits {
        producer.time_out_only_without_progress();
    }
    for _ in 0..80 {
        producer.send(&NewRecord { value: Some(vec![7; 1000].into()), ..NewRecord::to("t") }).unwrap();
    }
    producer.flush();
    std::iter::from_fn(|| producer.next_completed()).filter(|(_, result)| result.is_err()).count()
}

#[test]
fn a_quota_without_security_applies_after_a_backup_and_after_security_is_added() {
    let (directory, node) = node();
    let backup = directory.path().join("backup");
    for line in [
        "topic create t",
        "quota set --client-id bulk --produce 10KB",
        &format!("backup {}", backup.display()),
    ] {
        node.ok(&words(line));
    }
    let quotas = node.ok(&["quota", "list"]);
    let restored = Node::start(&backup);
    assert!(failures(&restored, Security::plaintext(), false) > 0);
    restored.terminate();
    let files = crate::common::security::SecurityFiles::init();
    assert_eq!(files.start_node(&backup, &[]).ok(&["quota", "list"]), quotas);
}

#[test]
fn a_throttled_bulk_load_outlasts_its_timeout_and_its_session() {
    let SecuredNode { node, files } = SecuredNode::start_with(&["session_lifetime_ms=3s"]);
    node.ok(&words("topic create t"));
    node.ok(&words("quota set --client-id bulk --produce 10KB"));
    assert_eq!(failures(&node, Security::from_file(files.admin()).unwrap(), true), 0);
}

#[test]
fn a_producer_without_acks_does_not_exit_during_a_delayed_reauthentication() {
    let SecuredNode { node, files } = &SecuredNode::start_with(&["session_lifetime_ms=2s"]);
    node.ok(&words("topic create t --partitions 2"));
    node.ok(&words("quota set --user admin --produce 100KB"));
    let client = Client::with_bootstrap_servers(node.addr.into(), Settings::default())
        .with_security(Security::from_file(files.admin()).unwrap());
    let settings =
        ProducerSettings { acks: flumen_wire::Acks::None, idempotence: false, ..ProducerSettings::default() };
    let mut producer = client.producer(settings).unwrap();
    // The second half follows the re-authentication.
    for pause in [0, 2] {
        std::thread::sleep(Duration::from_secs(pause));
        for _ in 0..500 {
            let partition = Some(flumen_model::PartitionNumber(1));
            producer
                .send(&NewRecord { partition, value: Some(vec![7; 1000].into()), ..NewRecord::to("t") })
                .unwrap();
        }
        producer.flush();
    }
    drop(producer);
    until("all records have arrived", || node.json(&["topic", "list"])["topics"][0]["records"] == 1000);
}
