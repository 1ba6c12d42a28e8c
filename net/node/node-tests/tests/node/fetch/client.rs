//! A Kafka client with full control over its fetch requests.

use crate::common::kafka::{KafkaClient, name, produce_of};
use crate::common::{MemHost, batch, values_of};
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use flumen_kafka::messages::{FetchRequest, FetchResponse, ProduceResponse};
use flumen_kafka::{Api, Header, client};

/// All partitions are of this topic.
const TOPIC: &str = "orders";

pub struct Client(KafkaClient);

/// The options of a fetch.
#[derive(Clone, Copy)]
pub struct FetchOptions {
    pub bytes_max: i32,
    pub part_bytes_max: i32,
    pub bytes_min: i32,
    pub wait_ms: i32,
    /// Id and epoch.
    pub session: (i32, i32),
}

impl Default for FetchOptions {
    fn default() -> FetchOptions {
        FetchOptions {
            bytes_max: 1 << 20,
            part_bytes_max: 1 << 20,
            bytes_min: 1,
            wait_ms: 0,
            session: (0, -1),
        }
    }
}

/// The result for one partition.
#[derive(Debug)]
pub struct Part {
    pub number: i32,
    pub error: i16,
    pub values: Vec<(u64, String)>,
}

/// A fetch response and its size.
pub struct Fetched {
    pub bytes: usize,
    pub session: i32,
    pub parts: Vec<Part>,
}

impl Fetched {
    /// The partitions that returned records, each with its next offset.
    pub fn served(&self) -> Vec<(i32, i64)> {
        let next = |part: &Part| part.values.last().map(|last| (part.number, last.0 as i64 + 1));
        self.parts.iter().filter_map(next).collect()
    }
}

impl Client {
    /// A connection to a node that has the topic with so many partitions.
    pub async fn connect(backend: &MemHost, partitions: usize) -> Client {
        let client = KafkaClient::connect(backend).await;
        assert_eq!(client.partitions(TOPIC).await, partitions);
        Client(client)
    }

    /// Appends a batch of one record.
    pub async fn produce(&self, partition: i32, value: &str) {
        let request = produce_of(TOPIC, partition, -1, batch(&[value]));
        let response: ProduceResponse = self.0.call_version(Api::Produce, 12, &request).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    /// Fetches partitions from offsets on; in a session it also forgets some.
    pub async fn fetch(&self, options: FetchOptions, wanted: &[(i32, i64)], forgotten: &[i32]) -> Fetched {
        let parts = wanted.iter().map(|&(number, offset)| {
            let part = FetchPartition::default().with_partition(number).with_fetch_offset(offset);
            part.with_partition_max_bytes(options.part_bytes_max)
        });
        let named = |is_empty| if is_empty { 0 } else { 1 };
        let topic = FetchTopic::default().with_topic(name(TOPIC)).with_partitions(parts.collect());
        let gone = ForgottenTopic::default().with_topic(name(TOPIC)).with_partitions(forgotten.to_vec());
        let request = FetchRequest::default()
            .with_max_wait_ms(options.wait_ms)
            .with_min_bytes(options.bytes_min)
            .with_max_bytes(options.bytes_max)
            .with_session_id(options.session.0)
            .with_session_epoch(options.session.1)
            .with_topics(vec![topic; named(wanted.is_empty())])
            .with_forgotten_topics_data(vec![gone; named(forgotten.is_empty())]);
        let header = Header { api: Api::Fetch, version: 11, correlation: 7 };
        self.0.send(client::request(header, "test", &request)).await;
        let response = self.0.response().await.expect("the connection is open");
        let bytes = response.len();
        let response: FetchResponse = client::read_response(header, response).unwrap();
        assert_eq!(response.error_code, 0);
        let parts = response.responses.into_iter().flat_map(|topic| topic.partitions).map(|part| Part {
            number: part.partition_index,
            error: part.error_code,
            values: part.records.as_ref().map(values_of).unwrap_or_default(),
        });
        Fetched { bytes, session: response.session_id, parts: parts.collect() }
    }
}
