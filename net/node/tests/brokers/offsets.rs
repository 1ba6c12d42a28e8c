//! Tests of ListOffsets across leader changes, and the request builders that other tests share.

use crate::common::kafka::{KafkaClient, name, produce_of};
use bytes::Bytes;
use flumen_kafka::Api;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::*;

pub const LATEST: i64 = -1;

/// Appends a batch to partition 0 with `acks=all`, and returns the error code.
pub async fn append(client: &KafkaClient, topic: &str, batch: Bytes) -> i16 {
    let response: ProduceResponse = client.ask_in(Api::Produce, 12, &produce_of(topic, 0, -1, batch)).await;
    response.responses[0].partition_responses[0].error_code
}

/// Looks up times in partition 0 with one request. Returns the error code, offset and leader epoch for each.
pub async fn list_offsets(client: &KafkaClient, topic: &str, times: &[i64]) -> Vec<(i16, i64, i32)> {
    let parts = times.iter().map(|time| ListOffsetsPartition::default().with_timestamp(*time));
    let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(parts.collect());
    let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response: ListOffsetsResponse = client.ask(Api::ListOffsets, &request).await;
    response.topics[0]
        .partitions
        .iter()
        .map(|part| (part.error_code, part.offset, part.leader_epoch))
        .collect()
}
