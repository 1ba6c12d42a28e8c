//! A Kafka client of one partition. Like real clients, it finds the leader from the metadata of any node that
//! responds, and tries the next node when that does not help.

use super::context::ClusterContext;
use super::{REQUEST_TIMEOUT, sim_node};
use crate::oracle::PartitionKey;
use crate::transport::{Dialect, KafkaClient};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse, TopicName};
use flumen_kafka::{Api, StrBytes, codes};
use std::rc::Rc;
use std::time::Duration;

/// The delay before the client refreshes its metadata.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// A new leader is elected within this time, if one can be.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which each node is polled for a new leader, and the timeout of such a poll.
const WATCH_INTERVAL: Duration = Duration::from_millis(1);
const WATCH_TIMEOUT: Duration = Duration::from_millis(20);

/// Waits until a node first claims to lead the topic's first partition in a new epoch, and returns it. Skips
/// `before`, the previous leader, which may be down.
pub(super) async fn next_leader(context: &Rc<ClusterContext>, before: usize) -> Option<usize> {
    let key = context.key(0);
    let newest = context.observed.terms.borrow().newest(key);
    let watcher = |node| {
        let mut partition_client =
            PartitionClient::new(context, "herald", key).with_request_timeout(WATCH_TIMEOUT);
        partition_client.connect_to(node);
        partition_client
    };
    let mut watchers: Vec<PartitionClient> =
        (0..context.plan.nodes).filter(|node| *node != before).map(watcher).collect();
    let until = context.backend.now().plus(ELECTION_TIMEOUT);
    while context.backend.now() < until && !context.observed.has_violation() {
        for watcher in &mut watchers {
            if let Some((node, epoch)) = watcher.leader_in_metadata().await
                && node == watcher.at
                && epoch > newest
            {
                return Some(node);
            }
        }
        context.backend.sleep(WATCH_INTERVAL).await;
    }
    None
}

/// A client of one partition, with its connection.
pub(super) struct PartitionClient {
    context: Rc<ClusterContext>,
    key: PartitionKey,
    topic: TopicName,
    at: usize,
    is_pinned: bool,
    rpc: KafkaClient,
    request_timeout: Duration,
}

impl PartitionClient {
    pub(super) fn new(context: &Rc<ClusterContext>, client: &str, key: PartitionKey) -> PartitionClient {
        let at = key.number as usize % context.plan.nodes;
        let rpc = context.kafka_client(client, Dialect::Librdkafka, at);
        let topic = TopicName(StrBytes::from_string(context.name_of(key)));
        PartitionClient {
            context: context.clone(),
            key,
            topic,
            at,
            is_pinned: false,
            rpc,
            request_timeout: REQUEST_TIMEOUT,
        }
    }

    /// Sets the request timeout.
    pub(super) fn with_request_timeout(self, request_timeout: Duration) -> PartitionClient {
        PartitionClient { request_timeout, ..self }
    }

    /// Targets the partition with the same number in a topic that the oracle does not track.
    pub(super) fn of_topic(self, name: &'static str) -> PartitionClient {
        PartitionClient { topic: TopicName(StrBytes::from_static_str(name)), ..self }
    }

    /// Stays on a machine outside the cluster, if one is given.
    pub(super) fn pinned_to(mut self, machine: Option<usize>) -> PartitionClient {
        machine.into_iter().for_each(|machine| self.connect_to(machine));
        PartitionClient { is_pinned: machine.is_some(), ..self }
    }

    pub(super) fn with_dialect(mut self, dialect: Dialect) -> PartitionClient {
        self.rpc.dialect = dialect;
        self
    }

    pub(super) fn disconnect(&mut self) {
        self.rpc.disconnect();
    }

    /// The client's partition.
    pub(super) fn key(&self) -> PartitionKey {
        self.key
    }

    /// The topic name for requests.
    pub(super) fn topic(&self) -> TopicName {
        self.topic.clone()
    }

    /// The 0-based index of the node that requests go to.
    pub(super) fn node(&self) -> usize {
        self.at
    }

    /// Sends further requests to this node.
    pub(super) fn connect_to(&mut self, node: usize) {
        self.at = node;
        self.rpc.connect_to(sim_node::kafka(node));
    }

    pub(super) async fn request<A: Decodable>(&mut self, api: Api, request: &impl Encodable) -> Option<A> {
        self.rpc.request(api, request, self.request_timeout).await
    }

    /// Sends a batch once with `acks=all`, and returns its base offset.
    pub(super) async fn produce(&mut self, batch: Bytes) -> Option<u64> {
        let data =
            PartitionProduceData::default().with_index(self.key.number as i32).with_records(Some(batch));
        let topic = TopicProduceData::default().with_name(self.topic()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic]);
        let mut response: ProduceResponse = self.request(Api::Produce, &request).await?;
        let partition = response.responses.pop()?.partition_responses.pop()?;
        (partition.error_code == codes::NONE).then_some(partition.base_offset as u64)
    }

    /// Sends several requests without waiting for the responses in between.
    pub(super) async fn pipeline<Q: Encodable, A: Decodable>(
        &mut self,
        api: Api,
        requests: &[Q],
    ) -> Vec<Option<A>> {
        self.rpc.pipeline(api, requests, self.request_timeout).await
    }

    /// Switches nodes after the current one has timed out or turned out not to be the leader.
    pub(super) async fn find_leader(&mut self) {
        self.context.backend.sleep(RETRY_BACKOFF).await;
        if self.is_pinned {
            return;
        }
        let named = self.leader_in_metadata().await.map(|(node, _)| node);
        self.connect_to(self.context.plan.next_node(self.at, named));
    }

    /// The leader and its epoch according to the current node's metadata.
    pub(super) async fn leader_in_metadata(&mut self) -> Option<(usize, i32)> {
        let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
        let metadata: MetadataResponse = self.request(Api::Metadata, &request).await?;
        let topic = metadata.topics.iter().find(|topic| topic.name.as_ref() == Some(&self.topic))?;
        let part = topic.partitions.iter().find(|part| part.partition_index == self.key.number as i32)?;
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == part.leader_id)?;
        let node = (0..self.context.plan.nodes)
            .find(|node| sim_node::ip(*node).to_string() == broker.host.as_str())?;
        // Metadata that lists a single broker says nothing about the real leader.
        if metadata.brokers.len() > 1 && part.leader_epoch >= 0 && self.topic == sim_node::topic() {
            self.context.leads(self.key, part.leader_epoch, node);
        }
        Some((node, part.leader_epoch))
    }
}
