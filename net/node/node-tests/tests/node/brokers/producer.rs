//! An idempotent producer with five batches in flight, as in Kafka's clients by default. Unacknowledged
//! batches are resent in order to the current leader.

use crate::brokers::fixture::{SECOND, Three};
use crate::common::kafka::{KafkaClient, produce_of};
use bytes::Bytes;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_kafka::messages::{InitProducerIdRequest, InitProducerIdResponse, ProduceResponse};
use flumen_kafka::{Api, Header, client};
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::{ProducerId, UnixMillis};
use std::cell::Cell;
use std::time::Duration;

const IN_FLIGHT: usize = 5;
/// The pause between two acks, which leaves time for other tasks.
const PAUSE: Duration = Duration::from_millis(10);
/// The last version that names topics.
const PRODUCE: i16 = 12;

pub struct Producer {
    topic: &'static str,
    id: ProducerId,
    /// Batches that were acked; each has one record, whose value is its number.
    pub acked: Cell<usize>,
    /// The time of the last ack, and the node that sent it.
    pub last: Cell<(Mono, i32)>,
    /// Whether to stop sending new batches.
    pub ends: Cell<bool>,
}

impl Producer {
    /// A producer with an id from a node.
    pub async fn new(three: &Three, node: i32, topic: &'static str) -> Producer {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let response: InitProducerIdResponse =
            three.client(node).await.call(Api::InitProducerId, &request).await;
        assert_eq!(response.error_code, 0);
        let id = ProducerId(response.producer_id.0);
        Producer {
            topic,
            id,
            acked: Cell::new(0),
            last: Cell::new((three.backend.now(), 0)),
            ends: Cell::new(false),
        }
    }

    fn batch(&self, number: usize) -> Bytes {
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).unwrap();
        builder.append(UnixMillis(1_000), None, Some(number.to_string().as_bytes()), &[]).unwrap();
        builder.set_sequence(Sequence {
            producer_id: self.id,
            producer_epoch: 0,
            base_sequence: number as i32,
        });
        builder.finish()
    }

    /// Produces through all failures, until it is told to stop and all batches are acked.
    pub async fn run(&self, three: &Three) {
        let mut made = 0;
        while !self.ends.get() || self.acked.get() < made {
            let leader = three.leader(self.topic).await;
            if let Some(client) = three.connect(leader).await {
                self.send(three, leader, &client, &mut made).await;
            }
            three.backend.sleep(SECOND / 50).await;
        }
    }

    /// Sends to one leader until it returns an error or times out. `made` counts the batches that were ever
    /// sent.
    async fn send(&self, three: &Three, leader: i32, client: &KafkaClient, made: &mut usize) {
        let mut sent = self.acked.get();
        loop {
            while sent < self.acked.get() + IN_FLIGHT && (sent < *made || !self.ends.get()) {
                let header = Header { api: Api::Produce, version: PRODUCE, correlation: sent as i32 };
                let request = produce_of(self.topic, 0, -1, self.batch(sent));
                client.send(client::request(header, "test", &request)).await;
                sent += 1;
                *made = sent.max(*made);
            }
            if sent == self.acked.get() {
                return;
            }
            let Ok(Some(response)) = timeout(&three.backend, SECOND, client.response()).await else { return };
            let number = self.acked.get();
            let header = Header { api: Api::Produce, version: PRODUCE, correlation: number as i32 };
            let response: ProduceResponse = client::read_response(header, response).unwrap();
            let part = &response.responses[0].partition_responses[0];
            match part.error_code {
                0 => assert_eq!(part.base_offset, number as i64, "a retried batch keeps its first offset"),
                // UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER and REQUEST_TIMED_OUT: clients send
                // again.
                3 | 6 | 7 => return,
                error => panic!("batch {number} failed permanently with {error}: {:?}", part.error_message),
            }
            self.acked.set(number + 1);
            self.last.set((three.backend.now(), leader));
            three.backend.sleep(PAUSE).await;
        }
    }
}
