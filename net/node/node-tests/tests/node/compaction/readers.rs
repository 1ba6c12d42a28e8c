//! Tests that every reader gets across the gaps of a compacted partition: at the start of the log, between
//! batches and inside them.

use crate::common::NativeClient;
use crate::common::kafka::{name, produce_of};
use crate::share_groups::fixture::{ACCEPT, EARLIEST, Fixture, RELEASE, TOPIC, in_world, on_a_node};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::MemWorld;
use flumen_kafka::Api;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceResponse,
};
use flumen_model::batch::{BatchBuilder, Batches, Compression};
use flumen_model::{Offset, RaftGroupId, UnixMillis, records};
use flumen_wire::{
    AcknowledgeRequest, AcknowledgeType, Acknowledgement, AcquireRequest, Body, MetadataRequest, Push,
    SubscribeRequest,
};
use std::rc::Rc;

const CODECS: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
/// The batches that are written for each codec. A `k` is a record that stays, and a dot one that is removed.
const BATCHES: [&str; 7] = ["..", "k...", "...k", "...", "...", ".k.kk.", "kk"];
const MAX_TIMESTAMP: i64 = -3;

/// Writes one batch. The dots share one key with `x`, which must be the last record of the log.
async fn produce(fixture: &Fixture, codec: Compression, pattern: &str, time_of: impl Fn(usize) -> i64) {
    let mut batch = BatchBuilder::new(1 << 20, codec).unwrap();
    for (index, kind) in pattern.chars().enumerate() {
        let key = if kind == 'k' { fixture.backend.entropy().to_string() } else { "x".to_owned() };
        batch.append(UnixMillis(time_of(index)), Some(key.as_bytes()), Some(b"value"), &[]).unwrap();
    }
    let request = produce_of(TOPIC, 0, -1, batch.finish());
    let response: ProduceResponse = fixture.admin.call_version(Api::Produce, 12, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

async fn produce_now(fixture: &Fixture, codec: Compression, pattern: &str) {
    let now = fixture.backend.wall_ms();
    produce(fixture, codec, pattern, |_| now).await;
}

async fn compact(fixture: &Fixture) {
    fixture.set_topic(("max.compaction.lag.ms", "1000")).await;
    fixture.set_topic(("cleanup.policy", "compact")).await;
    fixture.sleep_ms(5_000).await;
}

/// The offsets that remain of these batches.
fn remaining(patterns: &str) -> Vec<u64> {
    (0..).zip(patterns.chars()).filter(|(_, kind)| *kind != '.').map(|(offset, _)| offset).collect()
}

fn remaining_of_all_codecs() -> Vec<u64> {
    remaining(&(BATCHES.concat().repeat(CODECS.len()) + "x"))
}

/// Creates a compacted topic with [`BATCHES`] in each codec. Some gaps lie at the end of a segment.
async fn create_with_all_codecs(fixture: &Fixture) {
    fixture.create(1, &[("segment.ms", "1000")]).await;
    for codec in CODECS {
        for (number, pattern) in BATCHES.into_iter().enumerate() {
            produce_now(fixture, codec, pattern).await;
            fixture.sleep_ms(if number % 3 == 1 { 2_000 } else { 1 }).await;
        }
    }
    produce_now(fixture, Compression::None, "x").await;
    compact(fixture).await;
}

/// The offsets of the records in these batches, from an offset on.
fn offsets_in(batches: &Bytes, from: u64) -> Vec<u64> {
    let mut offsets = Vec::new();
    let mut scratch = Vec::new();
    for batch in Batches::new(batches) {
        batch.check_crc().unwrap();
        let records = records::open(&batch, &mut scratch, 1 << 20).unwrap();
        offsets.extend(records.map(|record| record.unwrap().offset.0).filter(|offset| *offset >= from));
    }
    offsets
}

async fn kafka_fetch(fixture: &Fixture, from: u64, bytes_max: i32) -> Vec<u64> {
    let part = FetchPartition::default().with_fetch_offset(from as i64).with_partition_max_bytes(bytes_max);
    let topic = FetchTopic::default().with_topic(name(TOPIC)).with_partitions(vec![part]);
    let request = FetchRequest::default().with_topics(vec![topic]);
    let response: FetchResponse = fixture.admin.call_version(Api::Fetch, 11, &request).await;
    let part = &response.responses[0].partitions[0];
    assert_eq!(part.error_code, 0, "from {from}");
    offsets_in(&part.records.clone().unwrap_or_default(), from)
}

/// The offset and timestamp that ListOffsets finds.
async fn lookup(fixture: &Fixture, time: i64) -> (i64, i64) {
    let part = ListOffsetsPartition::default().with_timestamp(time);
    let topic = ListOffsetsTopic::default().with_name(name(TOPIC)).with_partitions(vec![part]);
    let response: ListOffsetsResponse =
        fixture.admin.call(Api::ListOffsets, &ListOffsetsRequest::default().with_topics(vec![topic])).await;
    let part = &response.topics[0].partitions[0];
    assert_eq!(part.error_code, 0);
    (part.offset, part.timestamp)
}

/// A connection to the partition's shard. It requests no features.
async fn native(fixture: &Fixture) -> (Rc<NativeClient>, RaftGroupId) {
    let request = MetadataRequest { topics: vec![TOPIC.to_owned()] };
    let topics = NativeClient::connect(&fixture.backend, 0).await.call(&request).await.unwrap().topics;
    let partition = &topics[0].partitions[0];
    (NativeClient::connect_newest(&fixture.backend, partition.shard.0).await, partition.group)
}

async fn assert_readable_from_every_offset(fixture: Fixture) {
    let all = remaining_of_all_codecs();
    for from in 0..=*all.last().unwrap() {
        let expected = &all[all.partition_point(|offset| *offset < from)..];
        // Some Kafka clients advance only by records, so every response must have one.
        for bytes_max in [1, 1 << 20] {
            let fetched = kafka_fetch(&fixture, from, bytes_max).await;
            assert!(!fetched.is_empty() && expected.starts_with(&fetched), "from {from}: {fetched:?}");
        }
        let (connection, group) = native(&fixture).await;
        let offset = Offset(from);
        let fetch = flumen_wire::FetchRequest { group, offset, bytes_max: 1, wait_ms: 0, bytes_min: 0 };
        let batches = connection.call(&fetch).await.unwrap().batches;
        assert!(Batches::new(&batches).next().unwrap().next_offset() > offset);
        assert!(expected.starts_with(&offsets_in(&batches, from)));

        connection
            .call(&SubscribeRequest { group, handle: 1, offset, credit_bytes: 64 << 10 })
            .await
            .unwrap();
        let mut pushed = Vec::new();
        while pushed.last() != all.last() {
            for (_, body) in connection.take_pushes().await {
                pushed.extend(offsets_in(&Push::get(&body).unwrap().batches, from));
            }
        }
        assert_eq!(pushed, expected);
    }
    assert_eq!(lookup(&fixture, -2).await.0, 0, "compaction does not move the log start offset");
}

#[test]
fn both_protocols_read_on_from_every_offset_also_after_a_restart() {
    let world = MemWorld::new();
    in_world(&world, |fixture| async move {
        create_with_all_codecs(&fixture).await;
        assert_readable_from_every_offset(fixture).await;
    });
    world.crash(1);
    in_world(&world, assert_readable_from_every_offset);
}

#[test]
fn a_record_that_was_read_ahead_is_not_served_after_its_removal() {
    let world = MemWorld::new();
    in_world(&world, |fixture| async move {
        fixture.create(1, &[("segment.ms", "1000")]).await;
        for pattern in ["k", ".", "x"] {
            produce_now(&fixture, Compression::None, pattern).await;
            fixture.sleep_ms(2_000).await;
        }
    });
    in_world(&world, |fixture| async move {
        assert_eq!(kafka_fetch(&fixture, 0, 1).await, [0]);
        compact(&fixture).await;
        assert_eq!(kafka_fetch(&fixture, 1, 1).await, [2]);
    });
}

#[test]
fn a_lookup_by_time_finds_the_first_remaining_record() {
    for codec in [Compression::None, Compression::Zstd] {
        on_a_node(move |fixture| async move {
            fixture.create(1, &[]).await;
            let start = fixture.backend.wall_ms() - 1_000;
            // The removed records have the highest timestamps, and one of them is its batch's base timestamp.
            let batches: [(&str, &[i64]); 4] =
                [("..", &[1, 90]), (".k.k.", &[99, 20, 95, 40, 97]), ("k.", &[30, 98]), ("x", &[35])];
            for (pattern, times) in batches {
                produce(&fixture, codec, pattern, |index| start + times[index]).await;
            }
            compact(&fixture).await;
            for (time, offset, found) in [(0, 3, 20), (20, 3, 20), (21, 5, 40), (40, 5, 40)] {
                assert_eq!(lookup(&fixture, start + time).await, (offset, start + found), "{time}");
            }
            assert_eq!(lookup(&fixture, start + 41).await, (-1, -1));
            assert_eq!(lookup(&fixture, MAX_TIMESTAMP).await, (5, start + 40));
        });
    }
}

#[test]
fn a_lookup_by_append_time_finds_a_record_and_not_the_start_of_its_batch() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[("message.timestamp.type", "LogAppendTime")]).await;
        produce_now(&fixture, Compression::Lz4, "..k.").await;
        fixture.sleep_ms(10).await;
        produce_now(&fixture, Compression::None, "..x").await;
        compact(&fixture).await;
        assert_eq!((lookup(&fixture, 0).await.0, lookup(&fixture, MAX_TIMESTAMP).await.0), (2, 6));
    });
}

#[test]
fn a_share_group_acquires_exactly_the_remaining_records() {
    on_a_node(|fixture| async move {
        create_with_all_codecs(&fixture).await;
        fixture.set_group("crew", EARLIEST).await;
        let mut member = fixture.member("crew").await;
        let mut acquired = Vec::new();
        while let ranges @ [_, ..] = &member.acquire(3, 0).await[..] {
            for &(_, first, last, deliveries) in ranges {
                assert_eq!((member.acknowledge(first, last, &[ACCEPT]).await, deliveries), (0, 1));
                acquired.extend(first as u64..=last as u64);
            }
        }
        assert_eq!(acquired, remaining_of_all_codecs());
    });
}

#[test]
fn one_share_fetch_crosses_gaps_that_are_longer_than_the_window() {
    on_a_node(|fixture| async move {
        fixture.create(1, &[]).await;
        let gap = ".".repeat(2_500);
        for pattern in [gap.clone(), format!("k{gap}k{gap}"), gap.clone(), "kx".to_owned()] {
            produce_now(&fixture, Compression::Zstd, &pattern).await;
        }
        compact(&fixture).await;
        fixture.set_group("crew", EARLIEST).await;
        let acquired = fixture.member("crew").await.acquire(9, 0).await;
        assert_eq!(acquired, [(0, 2_500, 2_500, 1), (0, 5_001, 5_001, 1), (0, 10_002, 10_003, 1)]);
    });
}

#[test]
fn records_that_are_removed_in_flight_can_be_acknowledged_and_are_not_redelivered() {
    let world = MemWorld::new();
    in_world(&world, |fixture| async move {
        fixture.create(1, &[]).await;
        produce_now(&fixture, Compression::None, "...kx").await;
        fixture.set_group("crew", EARLIEST).await;
        let mut member = fixture.member("crew").await;
        assert_eq!(member.acquire(9, 0).await, [(0, 0, 4, 1)]);
        assert_eq!(member.acknowledge(0, 0, &[RELEASE]).await, 0);
        compact(&fixture).await;
        assert_eq!(member.acquire(9, 0).await, []);
        assert_eq!(member.acknowledge(1, 1, &[ACCEPT]).await, 0);
    });
    world.crash(1);
    in_world(&world, |fixture| async move {
        assert_eq!(fixture.member("crew").await.acquire(9, 0).await, [(0, 3, 4, 2)]);
    });
}

#[test]
fn a_topic_that_was_compacted_can_be_emptied_as_a_queue() {
    on_a_node(|fixture| async move {
        create_with_all_codecs(&fixture).await;
        fixture.set_topic(("cleanup.policy", "delete")).await;
        fixture.set_topic(("queue", "true")).await;
        let (worker, group) = native(&fixture).await;
        let take =
            AcquireRequest { groups: vec![group], worker: 1, records_max: 1, bytes_max: 1, wait_ms: 0 };
        let all = remaining_of_all_codecs();
        for &offset in &all {
            let (first, end) = (Offset(offset), Offset(offset + 1));
            let acquired = worker.call(&take).await.unwrap().lent.remove(0);
            assert_eq!(acquired.first..acquired.end, first..end);
            let settlements = vec![Acknowledgement { first, end, verdict: AcknowledgeType::Accept }];
            worker.call(&AcknowledgeRequest { group, worker: 1, settlements }).await.unwrap();
        }
        assert_eq!(fixture.log_start().await as u64, all.last().unwrap() + 1);
    });
}
