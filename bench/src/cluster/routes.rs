//! Who leads which partition: what the nodes say, as soon as they say it. A client that follows this notices a new leader
//! even while the old one neither answers nor hangs up.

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

/// How often each node is asked.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The leaders, by partition, and how many nodes each node names.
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

    /// A node that does not name all nodes to its clients.
    pub(super) fn node_with_stale_brokers(&self, running: &[usize]) -> Option<usize> {
        running.iter().copied().find(|node| self.named[*node] < running.len())
    }

    /// Takes what a node says; an older epoch than what is known is old news. Tells whether anything is new.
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

/// The question who leads the partitions of topics.
fn metadata_request(topics: impl Iterator<Item = &'static str>) -> MetadataRequest {
    let named =
        |topic| MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_static_str(topic))));
    let request = MetadataRequest::default().with_topics(Some(topics.map(named).collect()));
    request.with_allow_auto_topic_creation(false)
}

/// The node that leads a topic's first partition, by the word of any; none while nobody does.
pub(super) async fn leader_of(links: &mut Links, topic: &'static str) -> io::Result<Option<usize>> {
    let request = metadata_request(std::iter::once(topic));
    let response: MetadataResponse = links.call(0, Api::Metadata, &request).await?;
    let first = response.topics.first().and_then(|topic| topic.partitions.first());
    // A node's number is its broker's.
    Ok(first.and_then(|first| usize::try_from(first.leader_id.0 - 1).ok()))
}

/// Asks a node again and again, until the run is over.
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
