//! Tests of the rates across the events that reset counters.

use super::*;
use flumen_engine::activity::{ClientIdentity, Traffic};

/// A node with one topic and one client, which are as old as the node.
fn sample(
    seconds: u64,
    bytes_in: u64,
    change: impl FnOnce(&mut ShardActivity, &mut TopicActivity, &mut ClientActivity),
) -> Sample {
    let traffic = Traffic { bytes_in, ..Traffic::default() };
    let age_us = seconds * 1_000_000;
    let text = String::new;
    let mut load = ShardActivity { uptime_us: age_us, traffic, ..ShardActivity::default() };
    let mut topic = TopicActivity { traffic, disk_bytes: bytes_in, ..TopicActivity::default() };
    let identity =
        ClientIdentity { client_id: text(), principal: text(), protocol: text(), software: text() };
    let mut client = ClientActivity {
        identity,
        address: ([127, 0, 0, 1], 7).into(),
        age_us,
        traffic,
        produces: vec![],
        consumes: vec![],
    };
    change(&mut load, &mut topic, &mut client);
    let node = NodeSample {
        shards: vec![ShardSample { load, topics: [(text(), topic)].into() }],
        clients: [((client.address, text()), client)].into(),
    };
    Sample {
        time_ms: 0,
        cluster: crate::health::standalone_node(vec![Value::Null]),
        nodes: [(1, node)].into(),
    }
}

#[test]
fn restarts_recreated_topics_and_new_connections_cause_no_false_rates() {
    let rates = |now| {
        let Overview { topics, clients, .. } = Overview::between(&sample(10, 1_000, |_, _, _| {}), &now);
        (topics[0].per_second.bytes_in, topics[0].growth_bytes_per_second, clients[0].per_second.bytes_in)
    };
    assert_eq!(rates(sample(12, 1_200, |_, _, _| {})), (100, 100, 100));
    assert_eq!(rates(sample(12, 1_200, |_, topic, _| topic.disk_bytes = 0)), (100, -500, 100));
    assert_eq!(rates(sample(12, 5_000, |load, _, _| load.started_ms = 9)), (0, 0, 0));
    assert_eq!(
        rates(sample(12, 60, |_, topic, client| (topic.created_ms, client.age_us) = (9, 5))),
        (30, 30, 30)
    );
    assert_eq!(rates(sample(12, 1_200, |_, _, client| client.address.set_port(8))).2, 0, "it was migrating");
}

#[test]
fn the_slowest_stage_is_that_of_the_intervals_tail() {
    let earlier =
        |load: &mut ShardActivity| (0..100).for_each(|_| load.latencies.disk.count(Duration::from_secs(1)));
    let now = sample(2, 0, |load, _, _| {
        earlier(load);
        for ack in 0..100 {
            load.latencies.disk.count(Duration::from_millis(2));
            load.latencies.followers.count(Duration::from_millis(if ack < 2 { 30 } else { 0 }));
        }
    });
    let latency = Overview::between(&sample(1, 0, |load, _, _| earlier(load)), &now).latency;
    assert_eq!((latency.slowest, latency.followers.unwrap().p99_us), (Some("followers"), 28_672));
}

#[test]
fn partitions_without_a_reported_status_are_not_healthy() {
    let status = |json: &str| {
        let now = sample(1, 0, |_, topic, _| *topic = serde_json::from_str(json).unwrap());
        Overview::between(&now, &now).topics[0].status.name()
    };
    assert_eq!(status(r#"{"partitions":2,"available":2,"statuses":{"healthy":2}}"#), "healthy");
    assert_eq!(
        status(r#"{"partitions":1,"available":1,"statuses":{"new":1}}"#),
        "unknown",
        "a later release"
    );
    assert_eq!(status(r#"{"partitions":2,"available":1,"statuses":{"healthy":1}}"#), "unavailable");
}
