//! A single-connection Kafka client that sends requests in any version, or arbitrary bytes, and waits for the
//! response.

use super::{MemHost, batch};
use bytes::{Bytes, BytesMut};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::client::{self, Decodable, Encodable};
use flumen_kafka::messages::metadata_request::MetadataRequestTopic;
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{MetadataRequest, MetadataResponse, ProduceRequest, TopicName};
use flumen_kafka::{Api, Header, StrBytes};
use flumen_node::{KafkaConfig, KafkaListener};
use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;

/// The Kafka address of a standalone node.
pub const KAFKA: &str = "127.0.0.1:9092";

/// A Kafka configuration with one listener.
pub fn listening(at: SocketAddr, default_partitions: u32) -> KafkaConfig {
    KafkaConfig {
        listeners: vec![KafkaListener { listen: at, advertised: None }],
        broker_per_core: false,
        auto_create_topics: true,
        default_partitions,
    }
}

pub struct KafkaClient {
    pub stream: <MemHost as IoBackend>::Stream,
    received: RefCell<BytesMut>,
}

impl KafkaClient {
    pub async fn connect(backend: &MemHost) -> KafkaClient {
        KafkaClient::connect_to(backend, KAFKA.parse().unwrap()).await.unwrap()
    }

    pub async fn connect_to(backend: &MemHost, address: SocketAddr) -> io::Result<KafkaClient> {
        Ok(KafkaClient { stream: backend.connect(address).await?, received: RefCell::default() })
    }

    pub async fn send(&self, bytes: Vec<u8>) {
        let _ = self.stream.write(vec![bytes.into()]).await;
    }

    /// The next response without its length prefix; `None` if the connection is closed.
    pub async fn response(&self) -> Option<Bytes> {
        loop {
            let mut received = self.received.take();
            let response = client::next_response(&mut received);
            if response.is_some() {
                self.received.replace(received);
                return response;
            }
            received.reserve(64 * 1024);
            let (read, buf) = self.stream.read(received).await;
            self.received.replace(buf);
            if !matches!(read, Ok(Read::Bytes(_))) {
                return None;
            }
        }
    }

    /// Sends a request in a given version; `None` if the connection is closed.
    pub async fn try_call<A: Decodable>(
        &self,
        api: Api,
        version: i16,
        request: &impl Encodable,
    ) -> Option<A> {
        let header = Header { api, version, correlation: 7 };
        self.send(client::request(header, "test", request)).await;
        Some(client::read_response(header, self.response().await?).unwrap())
    }

    pub async fn call_version<A: Decodable>(&self, api: Api, version: i16, request: &impl Encodable) -> A {
        self.try_call(api, version, request).await.expect("the connection is open")
    }

    /// Sends a request in the newest version.
    pub async fn call<A: Decodable>(&self, api: Api, request: &impl Encodable) -> A {
        self.call_version(api, newest(api), request).await
    }

    /// The metadata of a topic, which may be auto-created.
    pub async fn topic(&self, topic: &str) -> MetadataResponse {
        let wanted = MetadataRequestTopic::default().with_name(Some(name(topic)));
        self.call(Api::Metadata, &MetadataRequest::default().with_topics(Some(vec![wanted]))).await
    }

    /// A topic's partition count.
    pub async fn partitions(&self, topic: &str) -> usize {
        self.topic(topic).await.topics[0].partitions.len()
    }
}

pub fn newest(api: Api) -> i16 {
    *api.row().versions.end()
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// A request to append a batch.
pub fn produce_of(topic: &str, partition: i32, acks: i16, batch: Bytes) -> ProduceRequest {
    let part = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![part]);
    ProduceRequest::default().with_acks(acks).with_topic_data(vec![topic])
}

/// The bytes of a request to append one value, in the last version that names topics.
pub fn produce(topic: &str, partition: i32, acks: i16, correlation: i32, value: &str) -> Vec<u8> {
    let header = Header { api: Api::Produce, version: 12, correlation };
    client::request(header, "test", &produce_of(topic, partition, acks, batch(&[value])))
}
