//! Tests of ListOffsets across leader changes, and the request builders that other tests share.

use crate::brokers::fixture::{on_three, topic};
use crate::common::kafka::{KafkaClient, name, produce_of};
use bytes::Bytes;
use flumen_kafka::Api;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::*;
use flumen_model::UnixMillis;
use flumen_model::batch::{BatchBuilder, Compression};

pub const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

/// Appends a batch to partition 0 with `acks=all`, and returns the error code.
pub async fn append(client: &KafkaClient, topic: &str, batch: Bytes) -> i16 {
    let response: ProduceResponse =
        client.call_version(Api::Produce, 12, &produce_of(topic, 0, -1, batch)).await;
    response.responses[0].partition_responses[0].error_code
}

/// Looks up times in partition 0 with one request. Returns the error code, offset and leader epoch for each.
pub async fn list_offsets(client: &KafkaClient, topic: &str, times: &[i64]) -> Vec<(i16, i64, i32)> {
    let parts = times.iter().map(|time| ListOffsetsPartition::default().with_timestamp(*time));
    let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(parts.collect());
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response: ListOffsetsResponse = client.call(Api::ListOffsets, &request).await;
    response.topics[0]
        .partitions
        .iter()
        .map(|part| (part.error_code, part.offset, part.leader_epoch))
        .collect()
}

fn batch_at(time: i64) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
    builder.append(UnixMillis(time), None, Some(b"value"), &[]).unwrap();
    builder.finish()
}

#[test]
fn an_offset_carries_the_epoch_of_its_batch_and_the_log_end_the_current_epoch() {
    on_three(10, |three| async move {
        three.make(topic("orders", 1, 3, &[("retention.ms", "-1")])).await;
        let mut epochs = Vec::new();
        for time in [Some(1_000), Some(2_000), None] {
            let leader = three.leader("orders").await;
            let client = three.client(leader).await;
            let serves = async || (list_offsets(&client, "orders", &[LATEST]).await[0].0 == 0).then_some(());
            three.wait("the leader serves", serves).await;
            epochs.push(three.metadata(leader, &["orders"]).await.unwrap().partitions[0].2);
            if let Some(time) = time {
                assert_eq!(append(&client, "orders", batch_at(time)).await, 0);
                three.kill(leader);
                three.leader("orders").await;
                three.start(leader);
                three.wait("it is back", async || three.metadata(leader, &[]).await).await;
            }
        }
        let [first, second, current] = epochs[..] else { unreachable!() };
        assert!(first < second && second < current, "{epochs:?}");
        let client = three.client(three.leader("orders").await).await;
        let found = list_offsets(&client, "orders", &[EARLIEST, 1_500, MAX_TIMESTAMP, LATEST, 9_000]).await;
        assert_eq!(found, [(0, 0, first), (0, 1, second), (0, 1, second), (0, 2, current), (0, -1, -1)]);
    });
}
