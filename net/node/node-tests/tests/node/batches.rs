//! Tests of batches from Kafka producers on a whole node: missing or out-of-range timestamps, compression,
//! and batches that only Kafka clients can read.

use crate::common::kafka::{KAFKA, KafkaClient, listening, name, produce_of, text};
use crate::common::{NativeClient, config, run_node, values_of};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_kafka::Api;
use flumen_kafka::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::produce_response::PartitionProduceResponse;
use flumen_kafka::messages::*;
use flumen_model::batch::{BatchBuilder, BatchView, Compression, correct_max_timestamp};
use flumen_model::node::limits::{Limits, ORDINARY_BATCH_BYTES_MAX};
use flumen_model::{Code, Offset, UnixMillis};
use flumen_node::NodeConfig;
use flumen_wire as wire;
use std::future::Future;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;

/// Runs a client against a node with one core. `change` adjusts the limits.
fn on_a_node<F: Future<Output = ()> + 'static>(
    world: &MemWorld,
    change: impl FnOnce(&mut Limits),
    client: impl FnOnce(MemBackend) -> F + Send + 'static,
) {
    let kafka = listening(KAFKA.parse().unwrap(), 1);
    let mut config = NodeConfig { kafka: Some(kafka), ..config(1) };
    change(&mut config.limits);
    let seen = run_node(world, 1, 1, config, |machine| machine, client);
    assert!(seen.failed.get().is_none(), "{:?}", seen.failed.get());
}

/// The Kafka requests that these tests need.
struct Client(KafkaClient);

impl Client {
    async fn connect(backend: &MemBackend) -> Client {
        Client(KafkaClient::connect(backend).await)
    }

    async fn create(&self, topic: &str, settings: &[(&str, &str)]) {
        let config = |&(key, value): &(&str, &str)| {
            CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let topic = CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(settings.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
        let response: CreateTopicsResponse = self.0.call_version(Api::CreateTopics, 5, &request).await;
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }

    async fn produce(&self, topic: &str, batch: &Bytes) -> PartitionProduceResponse {
        let request = produce_of(topic, 0, -1, batch.clone());
        let mut response: ProduceResponse = self.0.call_version(Api::Produce, 9, &request).await;
        response.responses.remove(0).partition_responses.remove(0)
    }

    /// Produces a batch, and returns the error code and base offset.
    async fn sent(&self, topic: &str, batch: &Bytes) -> (i16, i64) {
        let response = self.produce(topic, batch).await;
        (response.error_code, response.base_offset)
    }

    async fn fetch(&self, topic: &str, offset: i64) -> Bytes {
        let part = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![part]);
        let request = FetchRequest::default().with_max_bytes(1 << 20).with_topics(vec![topic]);
        let response: FetchResponse = self.0.call_version(Api::Fetch, 11, &request).await;
        let part = &response.responses[0].partitions[0];
        assert_eq!(part.error_code, 0);
        part.records.clone().unwrap_or_default()
    }

    /// Looks up a time, and returns the error code, offset and timestamp.
    async fn offset_of(&self, version: i16, topic: &str, time: i64) -> (i16, i64, i64) {
        let part = ListOffsetsPartition::default().with_timestamp(time).with_current_leader_epoch(-1);
        let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(vec![part]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
        let response: ListOffsetsResponse = self.0.call_version(Api::ListOffsets, version, &request).await;
        let part = &response.topics[0].partitions[0];
        (part.error_code, part.offset, part.timestamp)
    }
}

/// One record for each time.
fn batch(times: &[i64], value_bytes: usize, codec: Compression) -> Bytes {
    let mut builder = BatchBuilder::new(usize::MAX, codec).unwrap();
    for &time in times {
        builder.append(UnixMillis(time), None, Some(&vec![b'v'; value_bytes]), &[]).unwrap();
    }
    builder.finish()
}

/// The batch without a maximum timestamp, as sarama sent it for years.
fn without_max_timestamp(batch: &Bytes) -> Bytes {
    let mut batch = batch.to_vec();
    correct_max_timestamp(&mut batch, UnixMillis(-1));
    batch.into()
}

#[test]
fn batches_without_a_max_timestamp_are_found_by_time_and_expire_by_age() {
    on_a_node(
        &MemWorld::new(),
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend).await;
            client.create("sarama", &[("retention.ms", "60000"), ("segment.bytes", "262144")]).await;
            let began = backend.wall_ms();
            for codec in [Compression::None, Compression::Snappy] {
                for number in 0..20 {
                    let now = began + number;
                    let batch = without_max_timestamp(&batch(&[now, now + 1], 20_000, codec));
                    assert_eq!(client.sent("sarama", &batch).await.0, 0);
                }
            }
            assert_eq!(client.offset_of(7, "sarama", began + 7).await, (0, 13, began + 7));
            assert_eq!(client.offset_of(7, "sarama", -3).await, (0, 39, began + 20));
            let stored = client.fetch("sarama", 4).await;
            let stored = BatchView::parse(&stored).unwrap();
            assert_eq!(stored.max_timestamp(), UnixMillis(began + 3));
            assert_eq!(
                i64::from_be_bytes(stored.bytes()[35..43].try_into().unwrap()),
                began + 3,
                "as Kafka stores it"
            );
            stored.check_crc().unwrap();
            backend.sleep(Duration::from_secs(70)).await;
            // The node has closed the idle connection.
            let client = Client::connect(&backend).await;
            assert_eq!(client.offset_of(7, "sarama", -2).await, (0, 80, -1), "all are over a minute old");
        },
    );
}

#[test]
fn timestamps_outside_a_topics_bounds_are_rejected_with_kafkas_code_and_a_message() {
    on_a_node(
        &MemWorld::new(),
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend).await;
            client.create("plain", &[("message.timestamp.after.max.ms", "3600000")]).await;
            client.create("default", &[]).await;
            let first_release =
                [("message.timestamp.after.max.ms", "-1"), ("segment.index.bytes", "4294967296")];
            client.create("unbounded", &first_release).await;
            client.create("recent", &[("message.timestamp.before.max.ms", "3600000")]).await;
            client.create("stamped", &[("message.timestamp.type", "LogAppendTime")]).await;
            let now = backend.wall_ms();
            for codec in [Compression::None, Compression::Gzip] {
                let one = |time: i64| batch(&[time], 500, codec);
                let refused = client.produce("plain", &one(now * 1000)).await;
                assert_eq!(refused.error_code, 32, "microseconds");
                let message = refused.error_message.unwrap();
                assert!(message.contains("message.timestamp.after.max.ms"), "{}", message.as_str());
                assert_eq!(client.sent("plain", &batch(&[now, now + 2 * HOUR_MS], 500, codec)).await.0, 32);
                assert_eq!(client.sent("recent", &one(now - 2 * HOUR_MS)).await.0, 32);
                assert_eq!(client.sent("default", &one(now + HOUR_MS + 60_000)).await.0, 32);
                assert_eq!(client.sent("recent", &one(0)).await.0, 32);
                for (topic, time) in [
                    ("plain", now + HOUR_MS - 60_000),
                    ("plain", 0),
                    ("plain", -5),
                    ("recent", now - HOUR_MS + 60_000),
                    ("recent", -1),
                    ("stamped", now * 1000),
                    ("default", now + HOUR_MS - 60_000),
                    ("unbounded", now * 1000),
                ] {
                    assert_eq!(client.sent(topic, &one(time)).await.0, 0, "{topic} {time}");
                }
            }
            let connection = NativeClient::connect(&backend, 0).await;
            let raft_group = connection.groups("plain").await[0];
            let batch = batch(&[now * 1000], 1, Compression::None);
            let request = wire::ProduceRequest { group: raft_group, acks: wire::Acks::Quorum, batch };
            assert_eq!(connection.call(&request).await.unwrap_err().code, Code::InvalidTimestamp);
        },
    );
}

#[test]
fn a_lookup_by_time_names_the_record_whatever_its_batch_is_compressed_with() {
    on_a_node(
        &MemWorld::new(),
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend).await;
            client.create("packed", &[]).await;
            for (number, codec) in (0..).zip(Compression::ALL) {
                let times: Vec<i64> = (0..50).map(|record| 10_000 * number + 10 * record).collect();
                // Larger than the piece that is decompressed at once.
                assert_eq!(client.sent("packed", &batch(&times, 5_000, codec)).await, (0, 50 * number));
            }
            for number in 0..5 {
                for record in [0, 1, 23, 49] {
                    let offset = 50 * number + record;
                    let time = 10_000 * number + 10 * record;
                    assert_eq!(client.offset_of(7, "packed", time).await, (0, offset, time));
                    assert_eq!(client.offset_of(7, "packed", (time - 9).max(0)).await, (0, offset, time));
                }
            }
            assert_eq!(client.offset_of(7, "packed", -3).await, (0, 249, 40_490));
            assert_eq!(client.offset_of(7, "packed", 40_491).await, (0, -1, -1));
        },
    );
}

#[test]
fn special_times_are_known_from_the_version_that_brought_them_and_others_are_unsupported() {
    on_a_node(
        &MemWorld::new(),
        |_| {},
        |backend| async move {
            let client = Client::connect(&backend).await;
            client.create("times", &[]).await;
            client.sent("times", &batch(&[5_000], 1, Compression::None)).await;
            for version in [1, 4, 7, 8, 9, 10] {
                for (time, since, found) in [
                    (-1, 1, (1, -1)),
                    (-2, 1, (0, -1)),
                    (-3, 7, (0, 5_000)),
                    (-4, 8, (0, -1)),
                    (-5, 9, (-1, -1)),
                ] {
                    let expected = if version >= since { (0, found.0, found.1) } else { (35, -1, -1) };
                    assert_eq!(
                        client.offset_of(version, "times", time).await,
                        expected,
                        "{time} in {version}"
                    );
                }
                for unknown in [-6, -7, i64::MIN] {
                    assert_eq!(client.offset_of(version, "times", unknown).await, (35, -1, -1));
                }
            }
        },
    );
}

/// Limits with a journal that accepts batches of a little over 5 MiB.
fn large_journal(limits: &mut Limits) {
    *limits = Limits { journal_bytes: 96 << 20, ..Limits::small() };
}

#[test]
fn a_large_batch_is_accepted_once_a_topic_allows_it() {
    let world = MemWorld::new();
    let times = vec![1_000; 5];
    let large = batch(&times, 1 << 20, Compression::None);
    assert!(large.len() > ORDINARY_BATCH_BYTES_MAX);
    let sent = large.clone();
    on_a_node(&world, large_journal, |backend| async move {
        let client = Client::connect(&backend).await;
        client.create("usual", &[]).await;
        client.create("large", &[("max.message.bytes", "15728640")]).await;
        assert_eq!(client.sent("usual", &sent).await.0, 10);
        assert_eq!(client.sent("large", &batch(&[1_000], 1000, Compression::None)).await, (0, 0));
    });
    let sent = large.clone();
    on_a_node(&world, large_journal, |backend| async move {
        let client = Client::connect(&backend).await;
        for number in 0..8 {
            assert_eq!(client.sent("large", &sent).await, (0, 1 + 5 * number));
        }
        assert_eq!(client.sent("large", &batch(&[2_000], 1000, Compression::None)).await, (0, 41));
        assert_eq!(client.fetch("large", 36).await[16..], sent[16..], "one batch always comes");
    });
    world.crash(3);
    on_a_node(&world, large_journal, |backend| async move {
        let client = Client::connect(&backend).await;
        for number in 0..8 {
            assert_eq!(client.fetch("large", 1 + 5 * number).await[16..], large[16..], "batch {number}");
        }
        assert_eq!(client.sent("large", &large).await, (0, 42));
        assert_eq!(client.offset_of(7, "large", 1_500).await, (0, 41, 2_000));
    });
}

#[test]
fn a_native_reader_gets_an_error_for_an_oversized_batch_and_can_read_past_it() {
    let world = MemWorld::new();
    on_a_node(&world, large_journal, |backend| async move {
        let client = Client::connect(&backend).await;
        client.create("large", &[("max.message.bytes", "15728640")]).await;
        for (number, value_bytes) in (0..).zip([100, 5 << 20, 100]) {
            let batch = batch(&[1_000], value_bytes, Compression::None);
            assert_eq!(client.sent("large", &batch).await, (0, number));
        }
        read_around(&backend).await;
    });
    // The same from disk.
    on_a_node(&world, large_journal, |backend| async move { read_around(&backend).await });
}

#[test]
fn a_worker_gets_an_error_for_an_oversized_record_and_then_the_next_one() {
    on_a_node(&MemWorld::new(), large_journal, |backend| async move {
        let client = Client::connect(&backend).await;
        client.create("large", &[("queue", "true"), ("max.message.bytes", "15728640")]).await;
        for value_bytes in [5 << 20, 100] {
            client.sent("large", &batch(&[1_000], value_bytes, Compression::None)).await;
        }
        let worker = NativeClient::connect_newest(&backend, 0).await;
        let groups = worker.groups("large").await;
        let take = wire::AcquireRequest { groups, worker: 1, records_max: 1, bytes_max: 65536, wait_ms: 0 };
        let error = worker.call(&take).await.unwrap_err();
        assert_eq!(error.code, Code::BatchTooLarge);
        assert!(error.message.contains("offset 0 "), "{error}");
        assert_eq!(worker.call(&take).await.unwrap().lent[0].first, Offset(1));
    });
}

/// Reads batches 0 and 2, and checks the error for batch 1.
async fn read_around(backend: &MemBackend) {
    let connection = NativeClient::connect(backend, 0).await;
    let raft_group = connection.groups("large").await[0];
    let subscribe = |handle, offset| wire::SubscribeRequest {
        group: raft_group,
        handle,
        offset: Offset(offset),
        credit_bytes: 64 << 20,
    };
    connection.call(&subscribe(1, 0)).await.unwrap();
    let pushed = connection.take_pushes().await;
    assert_eq!(
        values_of(&wire::Body::get(&pushed[0].1).map(|push: wire::Push| push.batches).unwrap()).len(),
        1
    );
    while connection.ended.borrow().is_empty() {
        connection.call(&wire::PingRequest {}).await.unwrap();
    }
    let (handle, error) = connection.ended.borrow()[0].clone();
    assert_eq!((handle, error.code), (1, Code::BatchTooLarge));
    assert!(error.message.contains("offset 1 ") && error.message.contains("Kafka client"), "{error}");
    let fetch = |offset| wire::FetchRequest {
        group: raft_group,
        offset: Offset(offset),
        bytes_max: 8 << 20,
        wait_ms: 0,
        bytes_min: 0,
    };
    assert_eq!(values_of(&connection.call(&fetch(0)).await.unwrap().batches).len(), 1);
    assert_eq!(connection.call(&fetch(1)).await.unwrap_err().code, Code::BatchTooLarge);
    assert_eq!(values_of(&connection.call(&fetch(2)).await.unwrap().batches)[0].0, 2);
    connection.call(&subscribe(2, 2)).await.unwrap();
    assert_eq!(connection.take_pushes().await[0].0, 2);
}

#[test]
fn a_batch_too_large_for_the_journal_is_rejected_with_the_needed_size_and_blocks_nothing() {
    on_a_node(
        &MemWorld::new(),
        |limits| *limits = Limits::small(),
        |backend| async move {
            let client = Client::connect(&backend).await;
            client.create("large", &[("max.message.bytes", "15728640")]).await;
            for (bytes, says) in
                [(8 << 20, "journal_bytes of 137 MiB"), (40 << 20, "16777216"), (90 << 20, "16777216")]
            {
                // Only its size is checked.
                let refused = client.produce("large", &vec![0; bytes].into()).await;
                assert_eq!(refused.error_code, 10);
                let message = refused.error_message.unwrap();
                assert!(message.contains(says), "{}", message.as_str());
            }
            assert_eq!(client.sent("large", &batch(&[1_000], 1, Compression::None)).await, (0, 0));
        },
    );
}
