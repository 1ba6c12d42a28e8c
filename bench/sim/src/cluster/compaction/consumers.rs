//! The consumers of the compacted topic: one follows its end, and one reads it again and again while passes
//! replace its segments.

use super::{CompactedTopic, TOPIC};
use crate::cluster::partition_client::PartitionClient;
use crate::oracle::Invariant;
use crate::oracle::compaction::Consumer;
use crate::rng;
use flumen_io::IoBackend;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::{FetchRequest, FetchResponse};
use flumen_kafka::{Api, codes};
use flumen_model::Code;
use std::rc::Rc;
use std::time::Duration;

impl CompactedTopic {
    /// Consumes until the workload ends.
    pub(super) async fn follow(self: Rc<Self>) {
        let mut client = self.client("follower");
        let mut consumer = Consumer::at(0);
        let mut rng = rng::stream(self.context.plan.seed, 0x9001);
        while !self.context.is_over() {
            self.fetch(&mut client, &mut consumer, 1 << 18).await;
            self.context.backend.sleep(Duration::from_millis(rng.skewed(20, 640))).await;
        }
    }

    /// Repeatedly reads from the start or a random offset to the end.
    pub(super) async fn rescan(self: Rc<Self>) {
        let mut client = self.client("scanner");
        let mut rng = rng::stream(self.context.plan.seed, 0x9002);
        while !self.context.is_over() {
            let end = self.acked.get();
            let mut consumer = Consumer::at(if rng.coin() { 0 } else { rng.below(end) });
            while consumer.next < end && !self.context.is_over() {
                self.fetch(&mut client, &mut consumer, rng.skewed(1 << 10, 1 << 18) as i32).await;
                self.context.backend.sleep(Duration::from_millis(rng.skewed(1, 128))).await;
            }
            self.count("scans", 1);
            self.context.backend.sleep(Duration::from_millis(100)).await;
        }
    }

    /// Fetches once and checks the response. Without a response, it looks for the leader.
    pub(super) async fn fetch(&self, client: &mut PartitionClient, consumer: &mut Consumer, bytes_max: i32) {
        consumer.next = consumer.next.max(self.history.borrow().trim_requested);
        let offset = consumer.next;
        let requested_at = self.now();
        let partition =
            FetchPartition::default().with_fetch_offset(offset as i64).with_partition_max_bytes(bytes_max);
        let topic = FetchTopic::default().with_topic(client.topic()).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_max_wait_ms(100)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_topics(vec![topic]);
        let response: Option<FetchResponse> = client.request(Api::Fetch, &request).await;
        let response = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
        let object = format!("a fetch at {offset} from node {}", client.node() + 1);
        let code = response.as_ref().map(|response| response.error_code);
        if code == Some(Code::OffsetOutOfRange.kafka()) && offset >= self.history.borrow().trim_requested {
            self.report(Invariant::NoOffsetReset, &format!("{object} is out of range"));
        }
        let Some(response) = response.filter(|response| response.error_code == codes::NONE) else {
            self.context.log_verbose(|| format!("{TOPIC}: {object} returns {code:?}"));
            return client.find_leader().await;
        };
        let batches = response.records.unwrap_or_default();
        let skipped = consumer.fetched(&self.history.borrow(), &batches, (requested_at, self.now()));
        self.count("offsets that consumers skipped", self.check(&object, skipped).unwrap_or(0));
    }
}
