//! Partition leaders, tracked by polling every node for metadata. A client that follows them notices a new
//! leader even while the old one neither responds nor closes its connection.

use super::context::{Phase, RunContext};
use super::link::Links;
use flumen_kafka::messages::metadata_request::MetadataRequestTopic;
use flumen_kafka::messages::{MetadataRequest, MetadataResponse, TopicName};
use flumen_kafka::{Api, StrBytes};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How often each node is polled.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The leader of each partition, and the number of brokers that each node lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Routes {
    leaders: Vec<Option<Leader>>,
    named: Vec<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Leader {
    node: usize,
    epoch: i32,
}

impl Routes {
    pub(super) fn new(partitions: usize, nodes: usize) -> Routes {
        Routes { leaders: vec![None; partitions], named: vec![0; nodes] }
    }

    pub(super) fn leader(&self, partition: usize) -> Option<usize> {
        self.leaders[partition].map(|led| led.node)
    }

    /// Whether all partitions have a leader.
    pub(super) fn all_have_leaders(&self) -> bool {
        self.leaders.iter().all(Option::is_some)
    }

    /// A running node whose metadata does not list all running nodes.
    pub(super) fn node_with_stale_brokers(&self, running: &[usize]) -> Option<usize> {
        running.iter().copied().find(|node| self.named[*node] < running.len())
    }

    /// Applies a node's metadata, ignoring leaders with an older epoch. Returns whether anything changed.
    fn update(&mut self, context: &RunContext, node: usize, response: &MetadataResponse) -> bool {
        let address = |id| {
            let broker = response.brokers.iter().find(|broker| broker.node_id == id)?;
            Some(SocketAddr::new(broker.host.parse().ok()?, u16::try_from(broker.port).ok()?))
        };
        let named = std::mem::replace(&mut self.named[node], response.brokers.len());
        let mut is_new = named != response.brokers.len();
        for topic in &response.topics {
            let named = topic.name.as_ref().map(|name| name.as_str());
            for partition in &topic.partitions {
                let is_it = |place: &super::context::TopicPartition| {
                    Some(place.topic) == named && place.number == partition.partition_index
                };
                let Some(at) = context.partitions.iter().position(is_it) else { continue };
                let leader = address(partition.leader_id);
                let Some(node) = context.nodes.iter().position(|node| Some(*node) == leader) else {
                    continue;
                };
                let led = Some(Leader { node, epoch: partition.leader_epoch });
                if self.leaders[at].is_none_or(|known| known.epoch < partition.leader_epoch) {
                    self.leaders[at] = led;
                    is_new = true;
                }
            }
        }
        is_new
    }
}

/// Builds the Metadata request for these topics.
fn metadata_request(topics: impl Iterator<Item = &'static str>) -> MetadataRequest {
    let named =
        |topic| MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(topic))));
    let request = MetadataRequest::default().with_topics(Some(topics.map(named).collect()));
    request.with_allow_auto_topic_creation(false)
}

/// The leader of a topic's first partition according to the first node, if it has one.
pub(super) async fn leader_of(links: &mut Links, topic: &'static str) -> io::Result<Option<usize>> {
    let request = metadata_request(std::iter::once(topic));
    let response: MetadataResponse = links.call(0, Api::Metadata, &request).await?;
    let first = response.topics.first().and_then(|topic| topic.partitions.first());
    // A node's broker id is its node id.
    Ok(first.and_then(|first| usize::try_from(first.leader_id.0 - 1).ok()))
}

/// Polls one node until the run is over.
pub(super) async fn follow(context: Arc<RunContext>, node: usize) {
    let request = metadata_request(context.workload.topics.iter().map(|(topic, _)| *topic));
    let mut links = Links::new(&context.nodes);
    while !context.is(Phase::Over) {
        match links.call::<MetadataResponse>(node, Api::Metadata, &request).await {
            Ok(response) => {
                context.routes.send_if_modified(|routes| routes.update(&context, node, &response));
            }
            Err(error) => context.check_io_error(node, &error),
        }
        sleep(REFRESH_INTERVAL).await;
    }
}
