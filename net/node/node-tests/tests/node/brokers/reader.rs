//! A consumer at the end of a partition that follows leader changes. Its offset must never be out of range,
//! and the log end must never go backwards.

use crate::brokers::fixture::{SECOND, Three};
use crate::common::kafka::{KafkaClient, name};
use crate::common::values_of;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::Api;
use flumen_kafka::messages::*;
use std::cell::Cell;

/// The errors that a consumer retries: UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE,
/// NOT_LEADER_OR_FOLLOWER and OFFSET_NOT_AVAILABLE.
const REPEATED: [i16; 4] = [3, 5, 6, 78];

pub struct Reader {
    topic: &'static str,
    /// Records read so far; the value of each is its offset.
    pub read: Cell<usize>,
}

impl Reader {
    pub fn new(topic: &'static str) -> Reader {
        Reader { topic, read: Cell::new(0) }
    }

    /// Consumes through all failures, until it has all records.
    pub async fn run(&self, three: &Three, has_all: impl Fn(usize) -> bool) {
        while !has_all(self.read.get()) {
            let leader = three.leader(self.topic).await;
            if let Some(client) = three.connect(leader).await {
                let reading =
                    async { while !has_all(self.read.get()) && self.step(&client).await.is_some() {} };
                // A dead leader never responds.
                let _ = timeout(&three.backend, 2 * SECOND, reading).await;
            }
            three.backend.sleep(SECOND / 50).await;
        }
    }

    /// Requests the log end and the next records; `None` if the node is not the leader.
    async fn step(&self, client: &KafkaClient) -> Option<()> {
        let part = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
        let topic = list_offsets_request::ListOffsetsTopic::default().with_name(name(self.topic));
        let topic = topic.with_partitions(vec![part.with_current_leader_epoch(-1)]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
        let ends: ListOffsetsResponse = client.try_call(Api::ListOffsets, 10, &request).await?;
        let end = &ends.topics[0].partitions[0];
        self.go_on(end.error_code)?;
        assert!(
            end.offset >= self.read.get() as i64,
            "{} records were read, and the end is {}",
            self.read.get(),
            end.offset
        );

        let part = fetch_request::FetchPartition::default()
            .with_fetch_offset(self.read.get() as i64)
            .with_partition_max_bytes(1 << 20);
        let topic =
            fetch_request::FetchTopic::default().with_topic(name(self.topic)).with_partitions(vec![part]);
        let request = FetchRequest::default()
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_topics(vec![topic]);
        let fetched: FetchResponse = client.try_call(Api::Fetch, 12, &request).await?;
        let part = &fetched.responses[0].partitions[0];
        self.go_on(part.error_code)?;
        for (offset, value) in values_of(&part.records.clone().unwrap_or_default()) {
            let next = self.read.get();
            assert_eq!((offset, value), (next as u64, next.to_string()), "each record once and in order");
            self.read.set(next + 1);
        }
        Some(())
    }

    fn go_on(&self, error: i16) -> Option<()> {
        assert!(
            error == 0 || REPEATED.contains(&error),
            "at offset {} the consumer got error {error}",
            self.read.get()
        );
        (error == 0).then_some(())
    }
}
