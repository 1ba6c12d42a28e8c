//! Tests of the key check on produce, on both protocols.

use crate::common::kafka::{KAFKA, KafkaClient, listening, produce_of};
use crate::common::{NativeClient, config, run_node};
use bytes::Bytes;
use flumen_io::mem::MemWorld;
use flumen_kafka::{Api, codes};
use flumen_model::batch::{BatchBuilder, BatchView, Compression};
use flumen_model::{Code, RaftGroupId, Result, UnixMillis};
use flumen_node::NodeConfig;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use std::rc::Rc;

const TOPIC: &str = "table";

struct Producers {
    native: Rc<NativeClient>,
    kafka: KafkaClient,
    partition: RaftGroupId,
}

impl Producers {
    async fn set(&self, key: &str, value: &str) {
        self.native.alter_settings(TOPIC, &[(key, value)]).await;
    }

    async fn native(&self, batch: &Bytes) -> Result<u64> {
        self.native.produce_batch(self.partition, batch.clone()).await.map(|offset| offset.0)
    }

    /// Sends one request that holds the batch so many times.
    async fn kafka_copies(
        &self,
        version: i16,
        batch: &Bytes,
        copies: usize,
    ) -> Vec<PartitionProduceResponse> {
        let mut request = produce_of(TOPIC, 0, -1, batch.clone());
        let partitions = &mut request.topic_data[0].partition_data;
        partitions.resize(copies, partitions[0].clone());
        let mut response: ProduceResponse = self.kafka.call_version(Api::Produce, version, &request).await;
        response.responses.remove(0).partition_responses
    }

    /// The error code and the indexes of the per-record errors.
    async fn kafka(&self, version: i16, batch: &Bytes) -> (i16, Vec<i32>) {
        let result = self.kafka_copies(version, batch, 1).await.remove(0);
        (result.error_code, result.record_errors.iter().map(|error| error.batch_index).collect())
    }
}

fn with_compacted_topic(seed: u64, test: impl AsyncFnOnce(Producers) + Send + 'static) {
    let config = NodeConfig { kafka: Some(listening(KAFKA.parse().unwrap(), 1)), ..config(1) };
    let client = |backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        let kafka = KafkaClient::connect(&backend).await;
        let partition = native.create(TOPIC, 1).await[0];
        let producers = Producers { native, kafka, partition };
        producers.set("cleanup.policy", "compact").await;
        test(producers).await;
    };
    run_node(&MemWorld::new(), seed, 1, config, |machine| machine, client);
}

fn batch_with(codec: Compression, keys: &[Option<&str>], value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new(1 << 20, codec).unwrap();
    for key in keys {
        builder.append(UnixMillis(1_000), key.map(str::as_bytes), value, &[]).unwrap();
    }
    let batch = builder.finish();
    assert_eq!(BatchView::parse(&batch).unwrap().compression(), codec);
    batch
}

fn keyless_batch(codec: Compression) -> Bytes {
    batch_with(codec, &[Some("a"), None, Some(""), None], Some(&[b'v'; 200]))
}

#[test]
fn a_batch_with_a_missing_key_is_refused_as_a_whole_in_every_codec() {
    with_compacted_topic(1, async |producers| {
        producers.set("compression.validation.enable", "false").await;
        for codec in Compression::ALL {
            let batch = keyless_batch(codec);
            let error = producers.native(&batch).await.unwrap_err();
            assert_eq!(error.code, Code::InvalidBatch, "{codec:?}");
            assert!(error.message.starts_with("partition table/0: a compacted topic needs a key"), "{error}");
            for version in [8, 12] {
                assert_eq!(
                    producers.kafka(version, &batch).await,
                    (codes::INVALID_RECORD, vec![1, 3]),
                    "{codec:?}"
                );
            }
            assert_eq!(producers.kafka(7, &batch).await, (codes::INVALID_RECORD, vec![]));
        }
        let valid = batch_with(Compression::None, &[Some("a")], None);
        assert_eq!(producers.native(&valid).await, Ok(0), "nothing else was stored");
    });
}

#[test]
fn empty_keys_and_tombstones_are_accepted_and_the_check_follows_the_policy() {
    with_compacted_topic(2, async |producers| {
        for codec in Compression::ALL {
            let batch = batch_with(codec, &[Some(""), Some(&"k".repeat(200))], None);
            producers.native(&batch).await.unwrap();
            assert_eq!(producers.kafka(12, &batch).await, (codes::NONE, vec![]));
        }
        for (policy, expected) in [("delete", codes::NONE), ("compact,delete", codes::INVALID_RECORD)] {
            producers.set("cleanup.policy", policy).await;
            for batch in [Compression::None, Compression::Lz4].map(keyless_batch) {
                assert_eq!(producers.native(&batch).await.is_ok(), expected == codes::NONE, "{policy}");
                assert_eq!(producers.kafka(12, &batch).await.0, expected, "{policy}");
            }
        }
    });
}

#[test]
fn corruption_in_transit_stays_a_checksum_error() {
    with_compacted_topic(3, async |producers| {
        for codec in [Compression::None, Compression::Lz4] {
            let mut corrupt = keyless_batch(codec).to_vec();
            corrupt[17] ^= 1;
            let corrupt = Bytes::from(corrupt);
            assert_eq!(producers.native(&corrupt).await.unwrap_err().code, Code::BatchChecksum);
            assert_eq!(producers.kafka(12, &corrupt).await, (Code::BatchChecksum.kafka(), vec![]));
        }
    });
}

#[test]
fn the_per_record_errors_of_one_request_are_bounded() {
    with_compacted_topic(4, async |producers| {
        let results =
            producers.kafka_copies(12, &batch_with(Compression::Zstd, &[None; 6_000], None), 3).await;
        let results: Vec<_> =
            results.iter().map(|result| (result.error_code, result.record_errors.len())).collect();
        assert_eq!(results, [6_000, 4_000, 0].map(|errors| (codes::INVALID_RECORD, errors)));
    });
}
