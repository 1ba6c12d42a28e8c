//! Tests that a partition recognizes the retries of thousands of idempotent producers.

use super::*;
use crate::common::kafka::produce_of;
use flumen_kafka::messages::ProduceResponse;
use flumen_kafka::{Api, Header, client};
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::node::limits::JOURNAL_BYTES_MIN;
use flumen_model::{ProducerId, UnixMillis};

fn limits() -> Limits {
    Limits {
        producers_per_partition_max: Limits::production().producers_per_partition_max,
        journal_bytes: JOURNAL_BYTES_MIN,
        replace_after_ms: 0,
        scrub_interval_ms: 0,
        segment_bytes: 16 << 20,
        ..Limits::simulation()
    }
}

/// Sends the first batch of each producer in turn, and returns their offsets.
async fn send_all(kafka: &KafkaClient, fleet: i64) -> Vec<i64> {
    let header = Header { api: Api::Produce, version: 12, correlation: 1 };
    let request = |id: &i64| {
        let mut builder = BatchBuilder::new(1000, Compression::None).unwrap();
        builder.append(UnixMillis(1), None, Some(b"reading"), &[]).unwrap();
        builder.set_sequence(Sequence { producer_id: ProducerId(*id), producer_epoch: 0, base_sequence: 0 });
        client::request(header, "test", &produce_of("t", 0, -1, builder.finish()))
    };
    let mut offsets = Vec::new();
    for ids in Vec::from_iter(0..fleet).chunks(30) {
        kafka.send(ids.iter().flat_map(request).collect()).await;
        for _ in ids {
            let response: ProduceResponse =
                client::read_response(header, kafka.response().await.unwrap()).unwrap();
            let part = &response.responses[0].partition_responses[0];
            assert_eq!(part.error_code, 0);
            offsets.push(part.base_offset);
        }
    }
    offsets
}

/// A node other than `old` that leads the topic and accepts records.
async fn leader(nodes: &Secured, old: u32) -> u32 {
    let find = async || {
        for id in nodes.alive().into_iter().filter(|id| *id != old && nodes.is_ready(*id)) {
            let response = call(&nodes.kafka_anonymous(id).await, 7, &list_offsets("t")).await;
            if response.topics[0].partitions[0].error_code == 0 {
                return Some(id);
            }
        }
        None
    };
    nodes.wait("a node leads the topic", find).await
}

fn retries_are_recognized_on_every_replica(fleet: i64) {
    run(
        1,
        Setup { nodes: 3, is_secured: false, limits: limits(), ..Setup::default() },
        move |nodes| async move {
            nodes.native_anonymous(1, 0).await.create_with("t", 1, &[("retention.ms", "-1")]).await;
            let first = leader(&nodes, 0).await;
            let (late, other) = (first % 3 + 1, (first + 1) % 3 + 1);
            nodes.kill(late);
            let kafka = nodes.kafka_anonymous(first).await;
            let offsets = send_all(&kafka, fleet).await;
            assert_eq!(send_all(&kafka, fleet).await, offsets);

            // Once the journal has wrapped around, only checkpoints have the producers.
            let filler = "x".repeat(90_000);
            for _ in 0..JOURNAL_BYTES_MIN as usize * 5 / 4 / filler.len() {
                let request = produce_of("t", 0, -1, crate::common::batch(&[&filler]));
                assert_eq!(
                    call(&kafka, 12, &request).await.responses[0].partition_responses[0].error_code,
                    0
                );
            }
            // This replica gets them from a snapshot. One more record makes it the only candidate.
            nodes.start(late);
            nodes.backend.sleep(Duration::from_secs(15)).await;
            nodes.kill(other);
            let kafka = nodes.kafka_anonymous(leader(&nodes, other).await).await;
            call(&kafka, 12, &produce("t")).await;
            nodes.kill(first);
            nodes.start(other);
            assert_eq!(leader(&nodes, first).await, late);
            assert_eq!(
                send_all(&nodes.kafka_anonymous(late).await, fleet).await,
                offsets,
                "after a snapshot"
            );

            nodes.start(first);
            nodes.kill(late);
            let restarted = leader(&nodes, late).await;
            assert_eq!(
                send_all(&nodes.kafka_anonymous(restarted).await, fleet).await,
                offsets,
                "after a restart"
            );
        },
    );
}

#[test]
fn the_retries_of_5000_producers_are_recognized_after_a_snapshot_a_checkpoint_and_a_failover() {
    retries_are_recognized_on_every_replica(5_000);
}

#[test]
#[ignore = "slow"]
fn the_retries_of_50000_producers_are_recognized() {
    retries_are_recognized_on_every_replica(50_000);
}

#[test]
fn past_an_operators_limit_few_retries_are_stored_twice_and_the_status_warns() {
    let limits = Limits { producers_per_partition_max: 500, idle_ms_max: 3_600_000, ..Limits::simulation() };
    with_limits(limits, &[], async |node| {
        let warns = async || {
            let mut statuses = String::new();
            for shard in 0..2 {
                let native = node.nodes.native_anonymous(1, shard).await;
                statuses += &native.call(&flumen_wire::StatusRequest {}).await.unwrap().json;
            }
            statuses.contains(r#""partition":"t/0","setting":"limits.producers_per_partition_max""#)
        };
        send_all(&node.kafka, 500).await;
        node.sleep(6).await;
        assert!(!warns().await);
        let offsets = send_all(&node.kafka, 600).await;
        let again = send_all(&node.kafka, 600).await;
        let duplicates = offsets.iter().zip(&again).filter(|(first, second)| first != second).count();
        assert!((100..=120).contains(&duplicates), "{duplicates}");
        node.sleep(6).await;
        assert!(warns().await);
        node.sleep(301).await;
        assert!(!warns().await);
    });
}
