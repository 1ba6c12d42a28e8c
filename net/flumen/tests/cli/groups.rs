//! Tests of `flumen group …` on Kafka consumer groups, which can have any name.

use crate::common::{Node, assert_output, node, output_text, start_command, until};
use flumen_client::blocking::Client;
use flumen_client::{GroupSettings, Settings};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(50);

#[test]
fn every_listed_group_can_be_described_reset_and_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(&directory.path().join("data"));
    node.ok(&["topic", "create", "orders"]);
    node.produce(&["orders"], "one\ntwo\nthree\n");
    for name in ["billing/eu", "a:b@c", "two words", "-", "plain"] {
        let client = ClientConfig::new()
            .set("bootstrap.servers", node.kafka())
            .set("group.id", name)
            .create::<BaseConsumer>()
            .unwrap();
        let mut position = TopicPartitionList::new();
        position.add_partition_offset("orders", 0, Offset::Offset(1)).unwrap();
        client.commit(&position, CommitMode::Sync).unwrap();

        assert_eq!(node.groups(), [name]);
        assert_eq!(node.json(&["group", "describe", "--", name])["lag_records"], 2);
        node.ok(&["group", "reset", "--to", "end", "--", name]);
        assert_eq!(node.json(&["group", "describe", "--", name])["lag_records"], 0);
        node.ok(&["group", "reset", "--to", "start", "--topic", "orders", "--", name]);
        assert_eq!(node.json(&["group", "describe", "--", name])["lag_records"], 3);
        node.ok(&["group", "delete", "--", name]);
        assert!(node.groups().is_empty());
    }
    for args in [
        &["group", "reset", "two words", "--to", "end", "--topic", "orders"][..],
        &["consume", "orders", "--subscription", "two words", "--to-end"],
    ] {
        let refused = node.run(args);
        assert_eq!(refused.status.code(), Some(64), "{}", output_text(&refused));
        assert!(
            output_text(&refused).contains("contains ' '"),
            "new names are still validated: {}",
            output_text(&refused)
        );
    }
}

/// The group's lag according to the metrics, in records and seconds.
fn lag(http: &str) -> [f64; 2] {
    let mut stream = TcpStream::connect(http).unwrap();
    write!(stream, "GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).unwrap();
    ["records", "seconds"].map(|unit| {
        let sample = format!("flumen_group_lag_{unit}{{group=\"billing\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&sample)).unwrap().parse().unwrap()
    })
}

#[test]
fn records_deleted_before_they_were_consumed_count_as_lag_nowhere() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = start_command(directory.path(), "127.0.0.1:0");
    command.args(["--http", "127.0.0.1:0"]);
    let node = Node::try_run(command, directory.path()).unwrap();
    let http = node.ready_line.split(' ').find_map(|word| word.strip_prefix("http=")).unwrap();
    node.ok(&["topic", "create", "orders"]);
    node.produce(&["orders"], "one\ntwo\nthree\n");
    node.ok(&["group", "reset", "billing", "--to", "start", "--topic", "orders"]);
    for (before, left) in [("0", 3), ("2", 1), ("3", 0)] {
        node.ok(&["topic", "trim", "orders", "--partition", "0", "--before", before]);
        assert_eq!(node.json(&["group", "describe", "billing"])["lag_records"], left);
        // A core whose report is late is shown with its previous one.
        let is_shown = (0..100).any(|_| lag(http)[0] == f64::from(left));
        assert!(is_shown, "before {before}: {} records", lag(http)[0]);
    }
    assert_eq!(lag(http)[1], 0.0, "there is no lag");
}

/// The description of a group in which no list is empty.
pub(crate) fn describe_with_member(node: &Node, topic: &str) -> serde_json::Value {
    let client = Client::new(&node.addr.to_string(), Settings::default());
    let mut member = client.consumer_group("described", &[topic], GroupSettings::default()).unwrap();
    until("the member has its partitions", || {
        member.next(Some(POLL)).unwrap();
        !member.positions().is_empty()
    });
    node.json(&["group", "describe", "described"])
}

/// Checks the description of a group whose only member is the client `app`.
fn assert_member_is_described(node: &Node, group: &str, protocol: &str) {
    let described = node.json(&["group", "describe", group]);
    assert_eq!(described["state"], "Stable");
    assert_eq!(described["protocol"], protocol);
    assert_eq!(described["members"], json!(["app@127.0.0.1"]));
    let member = &described["member_details"][0];
    assert_eq!(member["client_id"], "app");
    assert_eq!(member["host"], "127.0.0.1");
    assert_eq!(member["assignment"], json!([{ "topic": "orders", "partitions": [0, 1, 2] }]));

    let shown = node.ok(&["group", "describe", group]);
    assert!(shown.contains("state Stable") && shown.contains("orders 0-2"), "{shown}");
}

#[test]
fn describe_shows_the_state_and_the_assignments_in_each_protocol() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "orders", "--partitions", "3"]);
    for protocol in ["classic", "consumer"] {
        let member: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", node.kafka())
            .set("client.id", "app")
            .set("group.id", protocol)
            .set("group.protocol", protocol)
            .create()
            .unwrap();
        member.subscribe(&["orders"]).unwrap();
        until("the member has its partitions", || {
            member.poll(POLL);
            member.assignment().unwrap().count() == 3
        });
        assert_member_is_described(&node, protocol, protocol);
    }
    let settings = Settings { client_id: "app".to_owned(), ..Settings::default() };
    let client = Client::new(&node.addr.to_string(), settings);
    let mut member = client.consumer_group("native", &["orders"], GroupSettings::default()).unwrap();
    until("the member has its partitions", || {
        member.next(Some(POLL)).unwrap();
        member.positions().len() == 3
    });
    assert_member_is_described(&node, "native", "consumer");
}

#[test]
fn a_reset_says_when_it_creates_the_group() {
    let (_directory, node) = node();
    node.ok(&["topic", "create", "orders"]);
    let reset = ["group", "reset", "biling", "--to", "start", "--topic", "orders"];
    assert_output(&node.run(&[&reset[..], &["--dry-run"]].concat()), 0, "would be created");
    let created = node.run(&reset);
    assert_output(&created, 0, "group biling did not exist and was created");
    let repeated = node.run(&reset);
    assert!(!output_text(&repeated).contains("created"));
    assert_eq!(created.stdout, repeated.stdout);
}
