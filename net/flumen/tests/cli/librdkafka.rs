//! Tests with librdkafka, on which most Kafka clients are built, in the version that its Rust crate bundles.
//! `net/kafka-server/clients/run` tests more clients and more of their behaviour.

pub(crate) mod clients;

use crate::common::{Node, start_command_with};
use clients::{Admin, Record, TIMEOUT, config, offset_of_time, produce, read};
use rdkafka::admin::{AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A partition of an auto-created topic.
const FIRST: (&str, i32) = ("t", 0);

fn node(directory: &tempfile::TempDir) -> Node {
    Node::start(&directory.path().join("data"))
}

fn numbers(count: usize) -> Vec<Record> {
    (0..count).map(Record::of).collect()
}

#[test]
fn records_round_trip_with_every_codec_and_ack_level() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(&directory);
    let header = |key: &str, value: Option<&[u8]>| (key.to_owned(), value.map(<[u8]>::to_vec));
    let headers = vec![header("trace", Some(b"on")), header("trace", None), header("empty", Some(b""))];
    let records = [
        Record { key: Some(b"key".to_vec()), headers, ..Record::of("value") },
        Record { key: Some(Vec::new()), ..Record::of("") },
        Record { key: Some(b"gone".to_vec()), ..Record::default() },
        Record::of("compresses ".repeat(1000)),
    ];
    let mut end = 0;
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        for acks in ["1", "all"] {
            let settings = [("compression.codec", codec), ("acks", acks)];
            let offsets = produce(node.kafka(), FIRST, &settings, &records, || ());
            assert_eq!(offsets, Vec::from_iter(end..end + 4), "{codec}, acks {acks}");
            assert_eq!(read(node.kafka(), FIRST, end, 4), records, "{codec}, acks {acks}");
            end += 4;
        }
    }
    // With acks=0 the producer gets no offsets.
    produce(node.kafka(), FIRST, &[("acks", "0")], &records, || ());
    assert_eq!(read(node.kafka(), FIRST, end, 4), records);
}

#[test]
fn an_idempotent_producer_writes_each_record_once_while_its_node_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let node = Node::start(&data);
    let native = node.addr.to_string();
    let kafka = node.kafka().to_owned();
    let same_ports = || start_command_with(&data, &native, 2, &[&format!("kafka={kafka}")]);
    let records = numbers(50_000);
    let mut back = None;
    let offsets = produce(&kafka, FIRST, &[("enable.idempotence", "true")], &records, || {
        std::thread::sleep(Duration::from_millis(30));
        node.kill();
        back = Some(Node::restart(same_ports, &data));
    });
    assert_eq!(offsets, Vec::from_iter(0..50_000));
    assert_eq!(read(&kafka, FIRST, 0, 50_000), records);
    assert_eq!(back.unwrap().json(&["topic", "describe", "t"])["partitions"][0]["high_watermark"], 50_000);
}

#[test]
fn a_record_is_found_by_its_time() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(&directory);
    let now = || std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    produce(node.kafka(), FIRST, &[], &numbers(10), || ());
    std::thread::sleep(Duration::from_millis(5));
    let between = now();
    produce(node.kafka(), FIRST, &[], &numbers(10), || ());
    assert_eq!(offset_of_time(node.kafka(), FIRST, 0), Offset::Offset(0));
    assert_eq!(offset_of_time(node.kafka(), FIRST, between), Offset::Offset(10));
    assert_eq!(offset_of_time(node.kafka(), FIRST, now() + 60_000), Offset::End);
}

/// A group member that starts at the beginning if nothing is committed.
fn member(node: &Node) -> BaseConsumer {
    let settings = [
        ("group.id", "team"),
        ("auto.offset.reset", "earliest"),
        ("enable.auto.commit", "false"),
        ("partition.assignment.strategy", "cooperative-sticky"),
        ("heartbeat.interval.ms", "200"),
    ];
    let member: BaseConsumer = config(node.kafka(), &settings).create().unwrap();
    member.subscribe(&["shared"]).unwrap();
    member
}

fn owned(member: &BaseConsumer) -> BTreeSet<i32> {
    member.assignment().unwrap().elements().iter().map(|element| element.partition()).collect()
}

/// Polls the members until a condition holds. Returns the partition and offset of every record received.
fn until(
    members: &[&BaseConsumer],
    mut holds: impl FnMut(&BTreeSet<(i32, i64)>) -> bool,
) -> BTreeSet<(i32, i64)> {
    let began = Instant::now();
    let mut seen = BTreeSet::new();
    while !holds(&seen) {
        assert!(began.elapsed() < TIMEOUT, "not in time: {} records came", seen.len());
        for member in members {
            if let Some(message) = member.poll(Duration::from_millis(10)) {
                let message = message.unwrap();
                seen.insert((message.partition(), message.offset()));
            }
        }
    }
    seen
}

#[test]
fn group_members_share_partitions_and_take_over_from_the_committed_offset() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(&directory);
    node.ok(&["topic", "create", "shared", "--partitions", "4"]);
    for partition in 0..4 {
        produce(node.kafka(), ("shared", partition), &[], &numbers(10), || ());
    }
    let (one, two) = (member(&node), member(&node));
    let mut seen = until(&[&one, &two], |_| owned(&one).len() == 2 && owned(&two).len() == 2);
    assert_eq!(&owned(&one) | &owned(&two), BTreeSet::from([0, 1, 2, 3]));
    seen.extend(until(&[&one, &two], |more| (&seen | more).len() == 40));
    one.commit_consumer_state(CommitMode::Sync).unwrap();
    two.commit_consumer_state(CommitMode::Sync).unwrap();
    drop(two);
    until(&[&one], |_| owned(&one).len() == 4);
    for partition in 0..4 {
        produce(node.kafka(), ("shared", partition), &[], &numbers(1), || ());
    }
    let new = until(&[&one], |new| new.len() == 4);
    assert_eq!(new, BTreeSet::from([0, 1, 2, 3].map(|partition| (partition, 10))), "and nothing twice");
}

#[test]
fn an_admin_client_creates_alters_trims_and_deletes_topics() {
    let directory = tempfile::tempdir().unwrap();
    let node = node(&directory);
    let admin = Admin::of(node.kafka());
    let Admin { client, options } = &admin;
    let topic = NewTopic::new("t", 1, TopicReplication::Fixed(1)).set("retention.ms", "3600000");
    assert_eq!(admin.wait(client.create_topics([&topic], options)), [Ok("t".to_owned())]);
    let again = admin.wait(client.create_topics([&topic], options));
    assert!(format!("{again:?}").contains("TopicAlreadyExists"), "{again:?}");

    let name = ResourceSpecifier::Topic("t");
    let retention = || {
        let described = admin.wait(client.describe_configs([&name], options)).remove(0).unwrap();
        described.get("retention.ms").unwrap().value.clone()
    };
    assert_eq!(retention().as_deref(), Some("3600000"));
    let longer = AlterConfig::new(ResourceSpecifier::Topic("t")).set("retention.ms", "7200000");
    admin.wait(client.alter_configs([&longer], options)).remove(0).unwrap();
    assert_eq!(retention().as_deref(), Some("7200000"));

    admin.wait(client.create_partitions([&NewPartitions::new("t", 3)], options)).remove(0).unwrap();
    produce(node.kafka(), ("t", 2), &[], &numbers(10), || ());
    let mut before = TopicPartitionList::new();
    before.add_partition_offset("t", 2, Offset::Offset(4)).unwrap();
    let trimmed = admin.wait(client.delete_records(&before, options));
    assert_eq!(trimmed.elements()[0].offset(), Offset::Offset(4));
    let reader: BaseConsumer = config(node.kafka(), &[("group.id", "nobody")]).create().unwrap();
    assert_eq!(reader.fetch_watermarks("t", 2, TIMEOUT).unwrap(), (4, 10));

    node.ok(&["topic", "alter", "t", "--set", "cleanup.policy=compact"]);
    before.set_partition_offset("t", 2, Offset::Offset(6)).unwrap();
    let refused = admin.wait(client.delete_records(&before, options)).elements()[0].error();
    assert!(format!("{refused:?}").contains("Policy"), "{refused:?}");
    assert_eq!(reader.fetch_watermarks("t", 2, TIMEOUT).unwrap(), (4, 10));

    admin.wait(client.delete_topics(&["t"], options)).remove(0).unwrap();
    assert_eq!(node.json(&["topic", "list"])["topics"].as_array().unwrap().len(), 0);
}
