//! A Kafka consumer of one partition. Each of its calls retries until it succeeds.

use super::{TransactionalTopic, name_of, record_id};
use crate::cluster::partition_client::PartitionClient;
use crate::cluster::reader::{EARLIEST, LATEST};
use crate::cluster::sim_node;
use crate::oracle::transactions::RecordId;
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::describe_producers_request::TopicRequest;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::fetch_response::PartitionData;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic;
use flumen_kafka::messages::*;
use flumen_kafka::{Api, StrBytes, codes};
use flumen_model::Code;
use flumen_model::batch::{BatchView, Batches};
use flumen_model::records::{Record, Records};
use std::collections::BTreeSet;
use std::rc::Rc;

pub(super) struct Reader {
    topic: Rc<TransactionalTopic>,
    client: PartitionClient,
    /// The machine with the restored backup to read, instead of the cluster.
    restored: Option<usize>,
    partition: i32,
    position: u64,
    rack: &'static str,
}

impl Reader {
    pub(super) fn new(topic: &Rc<TransactionalTopic>, partition: u32, restored: Option<usize>) -> Reader {
        let client = topic.client(partition).pinned_to(restored);
        Reader { topic: topic.clone(), client, restored, partition: partition as i32, position: 0, rack: "" }
    }

    pub(super) fn of_topic(self, name: &'static str) -> Reader {
        Reader { client: self.client.of_topic(name), ..self }
    }

    /// Moves into a node's rack, and fetches from that node next.
    pub(super) fn move_to(&mut self, node: usize) {
        self.client.connect_to(node);
        self.rack = sim_node::rack(node);
    }

    async fn call<A: Decodable, T>(
        &mut self,
        api: Api,
        request: &impl Encodable,
        accept: impl Fn(A) -> Option<T>,
    ) -> T {
        loop {
            if let Some(result) = self.client.request(api, request).await.and_then(&accept) {
                return result;
            }
            self.topic.pause(20).await;
            match (self.restored, api) {
                (Some(_), _) => {}
                (None, Api::OffsetFetch) => {
                    self.client.connect_to((self.client.node() + 1) % self.topic.context.plan.nodes)
                }
                (None, _) => self.client.find_leader().await,
            }
        }
    }

    /// The last stable offset, or the high watermark.
    pub(super) async fn end(&mut self, is_stable: bool) -> u64 {
        self.offset_at(LATEST, is_stable).await
    }

    pub(super) async fn start(&mut self) -> u64 {
        self.offset_at(EARLIEST, false).await
    }

    pub(super) async fn has_open_transaction(&mut self) -> bool {
        let topic = TopicRequest::default()
            .with_name(self.client.topic())
            .with_partition_indexes(vec![self.partition]);
        let request = DescribeProducersRequest::default().with_topics(vec![topic]);
        let accept = |mut response: DescribeProducersResponse| {
            response.topics.pop()?.partitions.pop().filter(|one| one.error_code == codes::NONE)
        };
        let producers = self.call(Api::DescribeProducers, &request, accept).await.active_producers;
        producers.iter().any(|producer| producer.current_txn_start_offset >= 0)
    }

    async fn offset_at(&mut self, timestamp: i64, is_stable: bool) -> u64 {
        let partition =
            ListOffsetsPartition::default().with_partition_index(self.partition).with_timestamp(timestamp);
        let topic =
            ListOffsetsTopic::default().with_name(self.client.topic()).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_isolation_level(is_stable.into())
            .with_topics(vec![topic]);
        let accept = |mut response: ListOffsetsResponse| {
            response.topics.pop()?.partitions.pop().filter(|one| one.error_code == codes::NONE)
        };
        self.call(Api::ListOffsets, &request, accept).await.offset as u64
    }

    async fn fetch(&mut self, offset: u64, is_stable: bool, bytes_max: i32) -> PartitionData {
        let partition = FetchPartition::default()
            .with_partition(self.partition)
            .with_fetch_offset(offset as i64)
            .with_partition_max_bytes(bytes_max);
        let topic = FetchTopic::default().with_topic(self.client.topic()).with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_isolation_level(is_stable.into())
            .with_rack_id(self.rack.into())
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_topics(vec![topic]);
        let deleted = self.topic.plan.deletes_records().then(|| Code::OffsetOutOfRange.kafka());
        let accept = |mut response: FetchResponse| {
            response
                .responses
                .pop()?
                .partitions
                .pop()
                .filter(|one| one.error_code == codes::NONE || Some(one.error_code) == deleted)
        };
        self.call(Api::Fetch, &request, accept).await
    }

    /// The transaction whose batch starts at an offset, whether or not it is committed.
    pub(super) async fn transaction_at(&mut self, offset: u64) -> Option<usize> {
        let batches = self.fetch(offset, false, 1).await.records?;
        let batch = Batches::new(&batches)
            .next()
            .filter(|batch| batch.base_offset().0 == offset && !batch.is_control())?;
        Some(record_id(records(&batch).next()?.value).0)
    }

    /// Fetches once, and drops aborted records as Kafka's clients do. Like KafkaJS, it takes at most one entry
    /// of the aborted list per batch.
    pub(super) async fn poll(&mut self, bytes_max: i32) -> Vec<RecordId> {
        let response = self.fetch(self.position, true, bytes_max).await;
        if response.error_code != codes::NONE {
            self.position = self.position.max(self.start().await);
        }
        let mut listed = response.aborted_transactions.unwrap_or_default().into_iter().peekable();
        let mut aborted = BTreeSet::new();
        let mut committed = Vec::new();
        for batch in Batches::new(&response.records.unwrap_or_default()) {
            let begun = listed.next_if(|one| one.first_offset as u64 <= batch.last_offset().0);
            aborted.extend(begun.map(|one| one.producer_id.0));
            let producer = batch.producer_id().map_or(-1, |id| id.0);
            if batch.is_control() && records(&batch).any(|record| record.key == Some(&[0; 4])) {
                aborted.remove(&producer);
            } else if aborted.contains(&producer) {
                self.topic.count("aborted batches dropped");
            } else if !batch.is_control() {
                committed.extend(records(&batch).map(|record| record_id(record.value)));
            }
            self.position = batch.next_offset().0;
        }
        committed
    }

    /// Reads up to the high watermark.
    pub(super) async fn read_all(&mut self) -> Vec<RecordId> {
        let end = self.end(false).await;
        let mut all = Vec::new();
        if self.topic.plan.deletes_records() {
            self.position = self.start().await;
        }
        while self.position < end {
            all.extend(self.poll(20_000).await);
        }
        all
    }

    /// The committed offset of a writer's group.
    pub(super) async fn group_offset(&mut self, writer: usize, is_stable: bool) -> Option<usize> {
        let topic =
            OffsetFetchRequestTopic::default().with_name(self.client.topic()).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(StrBytes::from(name_of(writer)).into())
            .with_topics(Some(vec![topic]))
            .with_require_stable(is_stable);
        let accept = |mut response: OffsetFetchResponse| {
            response
                .topics
                .pop()?
                .partitions
                .pop()
                .filter(|one| [one.error_code, response.error_code] == [codes::NONE; 2])
        };
        self.call(Api::OffsetFetch, &request, accept).await.committed_offset.try_into().ok()
    }
}

pub(super) fn records<'a>(batch: &BatchView<'a>) -> impl Iterator<Item = Record<'a>> {
    Records::new(batch, batch.payload()).map(|record| record.expect("the node serves valid records"))
}
