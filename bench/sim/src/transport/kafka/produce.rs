//! What the Kafka producers of the single-node and the cluster workload share.

use crate::payload::RecordId;
use bytes::Bytes;
use flumen_kafka::codes;
use flumen_kafka::messages::InitProducerIdRequest;
use flumen_kafka::messages::produce_response::PartitionProduceResponse;
use flumen_model::UnixMillis;
use flumen_model::batch::{BatchBuilder, Compression, Sequence};

/// The batch is a duplicate whose offset the node no longer knows.
pub(crate) const DUPLICATE_SEQUENCE: i16 = 46;

/// The request for the id of an idempotent producer.
pub(crate) fn init_request() -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(60_000)
        .with_producer_id((-1).into())
        .with_producer_epoch(-1)
}

/// Builds a batch of values, and returns it with their ids.
pub(crate) fn batch_of(
    records: impl Iterator<Item = (RecordId, impl AsRef<[u8]>)>,
    codec: Compression,
    sequence: Option<Sequence>,
    time: UnixMillis,
) -> (Vec<RecordId>, Bytes) {
    let mut builder = BatchBuilder::new(1 << 20, codec).expect("the codecs are there");
    if let Some(sequence) = sequence {
        builder.set_sequence(sequence);
    }
    let ids = records.map(|(id, value)| {
        builder.append(time, None, Some(value.as_ref()), &[]).expect("small records fit");
        id
    });
    (ids.collect(), builder.finish())
}

/// The offset of an acked batch, if the node knows it.
pub(crate) fn base_offset(response: &PartitionProduceResponse) -> Option<u64> {
    (response.error_code == codes::NONE).then_some(response.base_offset as u64)
}
