//! Finds who leads a partition, as Kafka's clients do: by the metadata of whoever answers. Where they do not help, the next node
//! is asked.

use super::context::ClusterContext;
use super::{REQUEST_TIMEOUT, sim_node};
use crate::oracle::PartitionKey;
use crate::transport::{Dialect, KafkaClient};
use flumen_io::IoBackend;
use flumen_kafka::client::{Decodable, Encodable};
use flumen_kafka::messages::{MetadataRequest, MetadataResponse, TopicName};
use flumen_kafka::{Api, StrBytes};
use std::rc::Rc;
use std::time::Duration;

/// A client looks again after this long.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Somebody new leads after this long at the latest, where anybody does.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// Whoever looks for a new leader asks each node so often, and waits no longer for an answer.
const WATCH_INTERVAL: Duration = Duration::from_millis(1);
const WATCH_TIMEOUT: Duration = Duration::from_millis(20);

/// Waits until a node says for the first time that it leads the topic's first partition, and gives it; not `before`, which led until
/// now and may be gone.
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
    rpc: KafkaClient,
    request_timeout: Duration,
}

impl PartitionClient {
    pub(super) fn new(context: &Rc<ClusterContext>, client: &str, key: PartitionKey) -> PartitionClient {
        let at = key.number as usize % context.plan.nodes;
        let rpc = KafkaClient::at(&context.backend, client, Dialect::Librdkafka, sim_node::kafka(at));
        let topic = TopicName(StrBytes::from_string(context.name_of(key)));
        PartitionClient { context: context.clone(), key, topic, at, rpc, request_timeout: REQUEST_TIMEOUT }
    }

    /// Waits so long for an answer.
    pub(super) fn with_request_timeout(self, request_timeout: Duration) -> PartitionClient {
        PartitionClient { request_timeout, ..self }
    }

    /// Of the partition with the same number in a topic that the oracle does not know.
    pub(super) fn of_topic(self, name: &'static str) -> PartitionClient {
        PartitionClient { topic: TopicName(StrBytes::from_static_str(name)), ..self }
    }

    pub(super) fn disconnect(&mut self) {
        self.rpc.disconnect();
    }

    /// The partition that it is about.
    pub(super) fn key(&self) -> PartitionKey {
        self.key
    }

    /// Its topic, as a client says it.
    pub(super) fn topic(&self) -> TopicName {
        self.topic.clone()
    }

    /// The node that is asked now, from 0.
    pub(super) fn node(&self) -> usize {
        self.at
    }

    /// Asks one node from now on.
    pub(super) fn connect_to(&mut self, node: usize) {
        self.at = node;
        self.rpc.connect_to(sim_node::kafka(node));
    }

    pub(super) async fn request<A: Decodable>(&mut self, api: Api, request: &impl Encodable) -> Option<A> {
        self.rpc.request(api, request, self.request_timeout).await
    }

    /// Asks several times without waiting between.
    pub(super) async fn pipeline<Q: Encodable, A: Decodable>(
        &mut self,
        api: Api,
        requests: &[Q],
    ) -> Vec<Option<A>> {
        self.rpc.pipeline(api, requests, self.request_timeout).await
    }

    /// The node that was asked does not lead, or does not answer.
    pub(super) async fn find_leader(&mut self) {
        self.context.backend.sleep(RETRY_BACKOFF).await;
        let named = self.leader_in_metadata().await.map(|(node, _)| node);
        self.connect_to(self.context.plan.next_node(self.at, named));
    }

    /// The leader that the node's metadata name, and its term.
    pub(super) async fn leader_in_metadata(&mut self) -> Option<(usize, i32)> {
        let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
        let metadata: MetadataResponse = self.request(Api::Metadata, &request).await?;
        let topic = metadata.topics.iter().find(|topic| topic.name.as_ref() == Some(&self.topic))?;
        let part = topic.partitions.iter().find(|part| part.partition_index == self.key.number as i32)?;
        let broker = metadata.brokers.iter().find(|broker| broker.node_id == part.leader_id)?;
        let node = (0..self.context.plan.nodes)
            .find(|node| sim_node::ip(*node).to_string() == broker.host.as_str())?;
        // A node that shows itself alone says nothing of who leads.
        if metadata.brokers.len() > 1 && part.leader_epoch >= 0 && self.topic == sim_node::topic() {
            self.context.leads(self.key, part.leader_epoch, node);
        }
        Some((node, part.leader_epoch))
    }
}
