//! Tests that retention deletes only what was intended: not because of one node's configuration or clock, not
//! right after a default was lowered, and not right after the append.

use crate::cluster::client::{committed, create, produce, text};
use crate::cluster::each;
use crate::cluster::nodes::Nodes;
use crate::common::{NativeClient, config, run_node};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_kafka::messages::create_topics_request::CreatableTopicConfig;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};
use flumen_model::batch::{BatchBuilder, Compression};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{RaftGroupId, UnixMillis};
use flumen_node::NodeConfig;
use flumen_wire as wire;
use std::rc::Rc;
use std::time::Duration;

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;
/// Long enough for an exchange of defaults and two retention passes.
const PASSES: Duration = Duration::from_secs(16);

fn batch_at(timestamp: i64, bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(bytes + 1024, Compression::None).unwrap();
    builder.append(UnixMillis(timestamp), None, Some(&vec![7; bytes]), &[]).unwrap();
    builder.finish()
}

fn defaults(pairs: &[(&str, &str)]) -> TopicSettings {
    TopicSettings::default().altered(pairs.iter().copied()).unwrap()
}

impl Nodes {
    /// Creates a topic, and produces one record with this timestamp to each partition.
    async fn create_with_records(
        &self,
        topic: &str,
        partitions: i32,
        settings: &[(&str, &str)],
        timestamp: i64,
    ) {
        let mut request = create(topic, partitions, -1);
        let setting = |&(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        request.topics[0].configs = settings.iter().map(setting).collect();
        let created = |response: CreateTopicsResponse| {
            [codes::NONE, 36].contains(&response.topics[0].error_code).then_some(())
        };
        self.call((Api::CreateTopics, 5), &request, created).await;
        for partition in 0..partitions {
            let mut request = produce(topic, partition, "");
            request.topic_data[0].partition_data[0].records = Some(batch_at(timestamp, 10));
            let stored = |response: ProduceResponse| {
                (response.responses[0].partition_responses[0].error_code == codes::NONE).then_some(())
            };
            self.call((Api::Produce, 7), &request, stored).await;
        }
    }

    /// How many partitions of a topic have lost records.
    async fn truncated(&self, topic: &str, partitions: i32) -> usize {
        let mut truncated = 0;
        for partition in 0..partitions {
            let earliest = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(-2);
            let topic =
                ListOffsetsTopic::default().with_name(TopicName(text(topic))).with_partitions(vec![earliest]);
            let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
            let start = self.call((Api::ListOffsets, 2), &request, |response: ListOffsetsResponse| {
                let partition = &response.topics[0].partitions[0];
                (partition.error_code == codes::NONE).then_some(partition.offset)
            });
            truncated += usize::from(start.await > 0);
        }
        truncated
    }

    async fn restart_with(&self, node: usize, change: impl FnOnce(&mut NodeConfig)) {
        self.kill(node);
        self.start_with(node, change);
        self.wait_ready().await;
    }

    fn set_clock(&self, node: usize, error_ms: i64) {
        self.machine(node).world().set_wall_clock(error_ms, 0);
    }
}

#[test]
fn a_node_that_joins_without_the_retention_of_the_others_deletes_nothing() {
    each(1, |nodes| async move {
        nodes.restart_with(0, |config| config.topic_defaults = defaults(&[("retention.ms", "-1")])).await;
        let last_month = nodes.backend.wall_ms() - 30 * DAY_MS;
        nodes.create_with_records("audit", 4, &[], last_month).await;
        nodes.create_with_records("own", 4, &[("retention.ms", "60000")], last_month).await;
        // The only node that keeps everything is offline when the new one comes.
        nodes.kill(0);
        nodes.start(3);
        nodes.wait_ready().await;
        nodes.backend.sleep(PASSES).await;
        assert_eq!((nodes.truncated("audit", 4).await, nodes.truncated("own", 4).await), (0, 4));
    });
}

#[test]
fn records_expire_by_the_clocks_of_a_majority() {
    each(1, |nodes| async move {
        nodes.create_with_records("fresh", 3, &[], nodes.backend.wall_ms()).await;
        nodes.set_clock(0, 8 * DAY_MS);
        nodes.backend.sleep(PASSES).await;
        assert_eq!(nodes.truncated("fresh", 3).await, 0);
        nodes.set_clock(1, 8 * DAY_MS);
        nodes.backend.sleep(PASSES).await;
        assert_eq!(nodes.truncated("fresh", 3).await, 3);
    });
}

#[test]
fn a_coordinator_whose_clock_is_ahead_keeps_the_committed_offsets() {
    each(1, |nodes| async move {
        for node in 0..3 {
            nodes.restart_with(node, |config| config.limits.group_retention_ms = 200_000).await;
        }
        nodes.create("orders", 1, -1).await;
        nodes.commit("orders", 1, ("", -1)).await;
        nodes.set_clock(nodes.leaders().await.1.unwrap(), DAY_MS);
        nodes.backend.sleep(Duration::from_secs(65)).await;
        let request = committed("billing", "orders");
        let offset = nodes.call((Api::OffsetFetch, 5), &request, |response: OffsetFetchResponse| {
            (response.error_code == codes::NONE).then(|| response.topics[0].partitions[0].committed_offset)
        });
        assert_eq!(offset.await, 1);
    });
}

#[test]
fn a_leader_whose_clock_is_behind_does_not_stamp_records_as_expired() {
    each(1, |nodes| async move {
        nodes.set_clock(0, -8 * DAY_MS);
        nodes.backend.sleep(Duration::from_secs(6)).await;
        nodes.create_with_records("stamped", 3, &[("message.timestamp.type", "LogAppendTime")], 0).await;
        nodes.set_clock(0, 0);
        nodes.backend.sleep(PASSES).await;
        assert_eq!(nodes.truncated("stamped", 3).await, 0);
    });
}

#[test]
fn a_leader_whose_clock_is_behind_accepts_current_timestamps_while_another_node_is_offline() {
    each(1, |nodes| async move {
        nodes.create_with_records("early", 3, &[], 0).await;
        nodes.set_clock(0, -8 * DAY_MS);
        nodes.kill(2);
        nodes.backend.sleep(Duration::from_secs(30)).await;
        nodes.create_with_records("early", 3, &[], nodes.backend.wall_ms()).await;
    });
}

/// A single node with a native client.
struct Single {
    backend: crate::common::MemHost,
    client: Rc<NativeClient>,
}

impl Single {
    fn run(world: &MemWorld, config: NodeConfig, script: impl AsyncFnOnce(Single) + Send + 'static) {
        run_node(
            world,
            1,
            1,
            config,
            |machine| machine,
            async |backend| {
                let client = NativeClient::connect(&backend, 0).await;
                script(Single { backend, client }).await;
            },
        );
    }

    async fn create(&self, topic: &str, settings: &[(&str, &str)]) -> RaftGroupId {
        let settings = settings.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        self.client
            .call(&wire::CreateTopicRequest { name: topic.to_owned(), partitions: 1, settings })
            .await
            .unwrap();
        self.client.groups(topic).await[0]
    }

    async fn produce(&self, raft_group: RaftGroupId, timestamp: i64, bytes: usize) {
        let request = wire::ProduceRequest {
            group: raft_group,
            acks: wire::Acks::Quorum,
            batch: batch_at(timestamp, bytes),
        };
        self.client.call(&request).await.unwrap();
    }

    async fn log_start(&self, topic: &str) -> u64 {
        let groups = self.client.groups(topic).await;
        self.client.call(&wire::DescribeRequest { groups }).await.unwrap().groups[0].log_start.0
    }
}

#[test]
fn a_lowered_default_holds_just_the_records_that_the_previous_one_kept_for_an_hour() {
    let world = MemWorld::new();
    Single::run(&world, config(1), async |node| {
        for (topic, age_days) in [("kept", 2), ("expired", 6)] {
            node.produce(node.create(topic, &[]).await, node.backend.wall_ms() - age_days * DAY_MS, 10).await;
        }
    });
    let lowered = || NodeConfig { topic_defaults: defaults(&[("retention.ms", "60000")]), ..config(1) };
    world.set_wall_clock(2 * DAY_MS, 0);
    Single::run(&world, lowered(), async |node| {
        node.produce(node.create("new", &[]).await, node.backend.wall_ms() - DAY_MS, 10).await;
        node.backend.sleep(PASSES).await;
        assert_eq!(
            [node.log_start("kept").await, node.log_start("expired").await, node.log_start("new").await],
            [0, 1, 1]
        );
    });
    for (minutes, start) in [(55, 0), (61, 1)] {
        world.set_wall_clock(2 * DAY_MS + minutes * MINUTE_MS, 0);
        Single::run(&world, lowered(), async move |node| {
            node.backend.sleep(PASSES).await;
            assert_eq!(node.log_start("kept").await, start, "after {minutes} minutes");
        });
    }
}

#[test]
fn deletion_by_age_and_only_that_spares_records_after_their_append() {
    let mut config = config(1);
    config.limits.retention_grace_ms = 40_000;
    config.limits.idle_ms_max = 60_000;
    Single::run(&MemWorld::new(), config, async |node| {
        let last_year = node.backend.wall_ms() - 365 * DAY_MS;
        node.produce(node.create("backfill", &[]).await, last_year, 10).await;
        node.produce(node.create("short", &[("retention.ms", "1000")]).await, last_year, 10).await;
        let bounded = node.create("bounded", &[("retention.bytes", "1")]).await;
        for _ in 0..4 {
            node.produce(bounded, last_year, 300_000).await;
        }
        node.backend.sleep(Duration::from_secs(39)).await;
        assert_eq!((node.log_start("backfill").await, node.log_start("short").await), (0, 1));
        assert!(node.log_start("bounded").await > 0);
        node.backend.sleep(PASSES).await;
        assert_eq!(node.log_start("backfill").await, 1);
    });
}

#[test]
fn a_queue_enforces_its_time_to_live_while_records_trickle_in() {
    Single::run(&MemWorld::new(), config(1), async |node| {
        let settings = [("queue", "true"), ("retention.ms", "8000")];
        let jobs = node.create("jobs", &settings).await;
        let untimed = node.create("untimed", &settings).await;
        node.produce(untimed, -1, 10).await;
        for second in 0..30_u64 {
            // Large enough that most are only on disk.
            node.produce(jobs, node.backend.wall_ms(), 20_000).await;
            node.produce(untimed, node.backend.wall_ms(), 10).await;
            let start = node.log_start("jobs").await;
            assert!(
                (second.saturating_sub(14)..=second.saturating_sub(7)).contains(&start),
                "{start} after {second} s"
            );
            node.backend.sleep(Duration::from_secs(1)).await;
        }
        assert!(node.log_start("untimed").await > 15, "a record without a timestamp ages from its append");
    });
}

const ANY_TIMESTAMP: (&str, &str) = ("message.timestamp.after.max.ms", "-1");

#[test]
fn records_without_a_usable_timestamp_age_from_their_append_while_others_trickle_in() {
    Single::run(&MemWorld::new(), config(1), async |node| {
        let topics = ["future", "none", "first-without"];
        let mut groups = Vec::new();
        for topic in topics {
            groups.push(node.create(topic, &[("retention.ms", "20000"), ANY_TIMESTAMP]).await);
        }
        for second in 0..60_u64 {
            let now = node.backend.wall_ms();
            let timestamps = if second == 0 { [now * 1000, -1, -1] } else { [now, -1, now] };
            for ((topic, group), timestamp) in topics.iter().zip(&groups).zip(timestamps) {
                node.produce(*group, timestamp, 5_000).await;
                let start = node.log_start(topic).await;
                let expected = second.saturating_sub(32)..=second.saturating_sub(19);
                assert!(expected.contains(&start), "{topic} starts at {start} after {second} s");
            }
            node.backend.sleep(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn a_restart_does_not_reset_the_age_of_records_without_a_usable_timestamp() {
    let world = MemWorld::new();
    let topics = ["future", "none", "jobs"];
    Single::run(&world, config(1), async move |node| {
        for (topic, timestamp) in topics.into_iter().zip([node.backend.wall_ms() * 1000, -1, -1]) {
            let queue = if topic == "jobs" { "true" } else { "false" };
            let settings = [("retention.ms", "604800000"), ("queue", queue), ANY_TIMESTAMP];
            node.produce(node.create(topic, &settings).await, timestamp, 10).await;
        }
    });
    // The first run ended before it stored a date, as an earlier release would have.
    for (days, start) in [(30, 0), (36, 0), (38, 1)] {
        world.set_wall_clock(days * DAY_MS, 0);
        Single::run(&world, config(1), async move |node| {
            node.backend.sleep(PASSES).await;
            for topic in topics {
                assert_eq!(node.log_start(topic).await, start, "{topic} on day {days}");
            }
        });
    }
}

#[test]
fn a_start_with_a_clock_that_is_behind_does_not_age_ordinary_records() {
    let world = MemWorld::new();
    Single::run(&world, config(1), async |node| {
        node.produce(node.create("orders", &[]).await, node.backend.wall_ms(), 10).await;
    });
    for error_ms in [-365 * DAY_MS, 0] {
        world.set_wall_clock(error_ms, 0);
        Single::run(&world, config(1), async |node| {
            node.backend.sleep(PASSES).await;
            assert_eq!(node.log_start("orders").await, 0);
        });
    }
}
