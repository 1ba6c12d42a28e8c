//! A consumer group client that commits the reader's offset, fetches it back, and queries the log end
//! offsets. None of these may go backward, whichever node responds.

use super::checker::{Event, Reader};
use super::context::{Phase, RunContext, TopicPartition};
use super::link::Links;
use flumen_io::rng::Rng;
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use flumen_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic;
use flumen_kafka::messages::{
    FindCoordinatorRequest, FindCoordinatorResponse, GroupId, ListOffsetsRequest, ListOffsetsResponse,
    OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use flumen_kafka::{Api, StrBytes};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const GROUP: StrBytes = StrBytes::from_static_str("readers");
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The ListOffsets timestamp that requests the log end offset.
const LATEST: i64 = -1;

struct Member {
    context: Arc<RunContext>,
    links: Links,
    coordinator: Option<usize>,
}

/// Commits and verifies offsets until the load is over.
pub(super) async fn commit_loop(context: Arc<RunContext>, mut rng: Rng) {
    let mut member =
        Member { links: Links::new(&context.nodes), context: context.clone(), coordinator: None };
    for partition in (0..context.partitions.len()).cycle() {
        let position = context.checker().position(Reader::Tail, partition);
        context.record(Event::Committing { partition, position });
        // Retry the same commit until it succeeds, because a commit with an unknown outcome could be applied
        // after a later one.
        while !member.commit(partition, position, &mut rng).await {
            if !context.is(Phase::Load) {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
        context.record(Event::Committed { partition, position });
        if let Some(returned) = member.fetch_committed(partition, &mut rng).await {
            context.record(Event::OffsetFetched { partition, reported: returned });
        }
        let known = context.checker().end(partition);
        if let Some(returned) = member.end(partition).await {
            context.record(Event::End { partition, known, reported: returned });
        }
        if !context.is(Phase::Load) {
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

impl Member {
    async fn commit(&mut self, partition: usize, position: u64, rng: &mut Rng) -> bool {
        let Some(node) = self.find_coordinator(rng).await else { return false };
        let place = self.context.partitions[partition];
        let part = OffsetCommitRequestPartition::default()
            .with_partition_index(place.number)
            .with_committed_offset(position as i64);
        let topic = OffsetCommitRequestTopic::default().with_name(name(place)).with_partitions(vec![part]);
        let request = OffsetCommitRequest::default().with_group_id(GroupId(GROUP)).with_topics(vec![topic]);
        let response = self.links.call::<OffsetCommitResponse>(node, Api::OffsetCommit, &request).await;
        let returned = self.check_response(node, response).and_then(|response| {
            response.topics.first().and_then(|topic| topic.partitions.first()).map(|part| part.error_code)
        });
        self.keep_coordinator_if(returned == Some(0))
    }

    async fn fetch_committed(&mut self, partition: usize, rng: &mut Rng) -> Option<u64> {
        let node = self.find_coordinator(rng).await?;
        let place = self.context.partitions[partition];
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name(place))
            .with_partition_indexes(vec![place.number]);
        let request =
            OffsetFetchRequest::default().with_group_id(GroupId(GROUP)).with_topics(Some(vec![topic]));
        let response = self.links.call::<OffsetFetchResponse>(node, Api::OffsetFetch, &request).await;
        let response = self.check_response(node, response).filter(|response| response.error_code == 0);
        let returned = response.and_then(|response| {
            let part = response.topics.first().and_then(|topic| topic.partitions.first());
            // A missing committed offset is -1, which counts as a reset to 0.
            part.filter(|part| part.error_code == 0).map(|part| part.committed_offset.max(0) as u64)
        });
        self.keep_coordinator_if(returned.is_some());
        returned
    }

    async fn end(&mut self, partition: usize) -> Option<u64> {
        let node = self.context.leader(partition)?;
        let place = self.context.partitions[partition];
        let part = ListOffsetsPartition::default().with_partition_index(place.number).with_timestamp(LATEST);
        let topic = ListOffsetsTopic::default().with_name(name(place)).with_partitions(vec![part]);
        let request = ListOffsetsRequest::default().with_topics(vec![topic]);
        let response = self.links.call::<ListOffsetsResponse>(node, Api::ListOffsets, &request).await;
        let response = self.check_response(node, response)?;
        let part = response.topics.first().and_then(|topic| topic.partitions.first())?;
        (part.error_code == 0).then_some(part.offset.max(0) as u64)
    }

    /// Finds the group coordinator through a random node.
    async fn find_coordinator(&mut self, rng: &mut Rng) -> Option<usize> {
        if self.coordinator.is_none() {
            let node = rng.index(self.context.nodes.len());
            let request = FindCoordinatorRequest::default().with_key(GROUP);
            let response =
                self.links.call::<FindCoordinatorResponse>(node, Api::FindCoordinator, &request).await;
            let found = self.check_response(node, response).filter(|response| response.error_code == 0)?;
            let found = SocketAddr::new(found.host.parse().ok()?, u16::try_from(found.port).ok()?);
            self.coordinator = self.context.nodes.iter().position(|node| *node == found);
        }
        self.coordinator
    }

    /// Forgets the coordinator after a failed request, so that the next request looks it up again.
    fn keep_coordinator_if(&mut self, is_served: bool) -> bool {
        if !is_served {
            self.coordinator = None;
        }
        is_served
    }

    fn check_response<A>(&self, node: usize, response: io::Result<A>) -> Option<A> {
        response.inspect_err(|error| self.context.check_io_error(node, error)).ok()
    }
}

fn name(place: TopicPartition) -> TopicName {
    TopicName(StrBytes::from_static_str(place.topic))
}
