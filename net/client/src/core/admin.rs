//! The admin requests, each with its route and whether it is safe to retry. The engine only sends requests
//! and collects responses.

use crate::core::calls::{CallId, OnLoss, Route};
use crate::core::moment::Moment;
use crate::core::session::{Engine, Notice, Session};
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result, ShardId, TopicId};
use flumen_wire::*;
use std::collections::{BTreeMap, VecDeque};

/// An admin request with its route and retry policy.
#[derive(Clone, Debug)]
pub(crate) struct AdminCall<R> {
    request: R,
    route: Route,
    on_loss: OnLoss,
}

const FIRST: Route = Route::Shard(ShardId(0));

fn idempotent<R: Request>(request: R, route: Route) -> AdminCall<R> {
    AdminCall { request, route, on_loss: OnLoss::Retry }
}

pub(crate) fn create_topic(
    name: &str,
    partitions: u32,
    settings: &[(&str, &str)],
) -> AdminCall<CreateTopicRequest> {
    let request = CreateTopicRequest { name: name.to_string(), partitions, settings: owned(settings) };
    AdminCall { request, route: FIRST, on_loss: OnLoss::Fail }
}

pub(crate) fn delete_topic(name: &str) -> AdminCall<DeleteTopicRequest> {
    AdminCall { request: DeleteTopicRequest { name: name.to_string() }, route: FIRST, on_loss: OnLoss::Fail }
}

pub(crate) fn alter_topic(name: &str, settings: &[(&str, &str)]) -> AdminCall<AlterTopicRequest> {
    idempotent(AlterTopicRequest { name: name.to_string(), settings: owned(settings) }, FIRST)
}

/// Requests the metadata of these topics, or of all if the list is empty.
pub(crate) fn metadata(topics: &[&str]) -> AdminCall<MetadataRequest> {
    idempotent(MetadataRequest { topics: topics.iter().map(|name| name.to_string()).collect() }, FIRST)
}

/// Like Kafka's DeleteRecords, it refuses a topic that is only compacted.
pub(crate) fn trim(
    topic: &TopicMetadata,
    number: PartitionNumber,
    before_offset: Offset,
) -> Result<AdminCall<TrimRequest>> {
    let raft_group = raft_group_of(topic, number)?;
    if topic.settings.iter().any(|(key, value)| key == "cleanup.policy" && value == "compact") {
        let message = format!(
            "topic {} is only compacted, so its old records are the current values of their keys; produce \
             tombstones, or set cleanup.policy=compact,delete",
            topic.name
        );
        return Err(Error::new(Code::InvalidRequest, message));
    }
    Ok(idempotent(TrimRequest { group: raft_group, before_offset }, owner(&topic.name, raft_group)))
}

pub(crate) fn list_offsets(
    topic: &str,
    raft_group: RaftGroupId,
    of: OffsetOf,
) -> AdminCall<ListOffsetsRequest> {
    idempotent(ListOffsetsRequest { group: raft_group, of }, owner(topic, raft_group))
}

pub(crate) fn describe(shard: ShardId, raft_groups: Vec<RaftGroupId>) -> AdminCall<DescribeRequest> {
    idempotent(DescribeRequest { groups: raft_groups }, Route::Shard(shard))
}

pub(crate) fn status(shard: ShardId) -> AdminCall<StatusRequest> {
    idempotent(StatusRequest {}, Route::Shard(shard))
}

pub(crate) fn list_subscriptions() -> AdminCall<ListSubscriptionsRequest> {
    idempotent(ListSubscriptionsRequest {}, FIRST)
}

pub(crate) fn fetch_offsets(name: &str) -> AdminCall<FetchOffsetsRequest> {
    idempotent(FetchOffsetsRequest { subscription: name.to_string() }, FIRST)
}

pub(crate) fn commit_offsets(name: &str, positions: Vec<OffsetCommit>) -> AdminCall<CommitOffsetsRequest> {
    idempotent(CommitOffsetsRequest { subscription: name.to_string(), positions }, FIRST)
}

pub(crate) fn delete_subscription(name: &str) -> AdminCall<DeleteSubscriptionRequest> {
    AdminCall {
        request: DeleteSubscriptionRequest { subscription: name.to_string() },
        route: FIRST,
        on_loss: OnLoss::Fail,
    }
}

/// Requests the status of a queue's partitions.
pub(crate) fn describe_queues(topic: &TopicMetadata) -> AdminCall<DescribeQueuesRequest> {
    let raft_groups = topic.partitions.iter().map(|partition| partition.group).collect();
    idempotent(DescribeQueuesRequest { groups: raft_groups }, FIRST)
}

fn owner(topic: &str, raft_group: RaftGroupId) -> Route {
    Route::Leader { topic: topic.to_string(), raft_group }
}

fn owned(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// The sans-I/O engine of an admin client.
#[derive(Debug)]
pub struct AdminEngine {
    session: Session,
    responses: VecDeque<(CallId, Result<Bytes>)>,
}

impl AdminEngine {
    /// An engine without pending requests.
    pub fn new(settings: Settings) -> Result<AdminEngine> {
        Ok(AdminEngine { session: Session::new(settings)?, responses: VecDeque::new() })
    }

    /// The node's number of shards; 0 before the first response.
    pub fn shards(&self) -> u16 {
        self.session.shards()
    }

    pub(crate) fn call<R: Request + Send + 'static>(&mut self, call: AdminCall<R>, now: Moment) -> CallId {
        self.session.resume();
        self.session.call(call.request, call.route, call.on_loss, now)
    }

    pub(crate) fn next_response(&mut self) -> Option<(CallId, Result<Bytes>)> {
        self.responses.pop_front()
    }
}

impl Engine for AdminEngine {
    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn work(&mut self, now: Moment) {
        while let Some(notice) = self.session.next_notice(now) {
            // An admin client has nothing else in progress, and the session sends waiting calls itself after
            // a metadata refresh.
            if let Notice::CallCompleted { call, result } = notice {
                self.responses.push_back((call, result));
            }
        }
        self.session.routes().forget_absent();
    }

    fn deadline(&self, now: Moment) -> Option<Moment> {
        self.session.deadline(now)
    }
}

/// A topic and the state of its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: TopicId,
    /// The topic-level settings, by their Kafka names.
    pub settings: Vec<(String, String)>,
    /// The partitions in order, each with its shard and state.
    pub partitions: Vec<(ShardId, PartitionDescription)>,
}

/// The committed offsets of a named subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// Its name.
    pub name: String,
    /// The committed offsets by topic and partition. Deleted topics are omitted.
    pub positions: Vec<(String, PartitionNumber, CommittedOffset)>,
}

impl Subscription {
    /// The committed offsets by topic and partition: the field `positions`.
    pub fn committed_offsets(&self) -> &[(String, PartitionNumber, CommittedOffset)] {
        &self.positions
    }
}

/// Extracts the requested topic from a metadata response.
pub(crate) fn one_topic(name: &str, reply: MetadataReply) -> Result<TopicMetadata> {
    let found = reply.topics.into_iter().find(|topic| topic.name == name);
    found.ok_or_else(|| {
        Error::new(Code::UnknownTopic, format!("topic {name} does not exist; create it first"))
    })
}

/// The Raft group of a partition.
pub(crate) fn raft_group_of(topic: &TopicMetadata, number: PartitionNumber) -> Result<RaftGroupId> {
    let found = topic.partitions.get(number.0 as usize).map(|partition| partition.group);
    found.ok_or_else(|| {
        let count = topic.partitions.len();
        let message = format!(
            "topic {} has {count} partitions, numbered from 0; partition {number} does not exist",
            topic.name
        );
        Error::new(Code::UnknownTopic, message)
    })
}

/// A topic's Raft groups by shard.
pub(crate) fn raft_groups_by_shard(topic: &TopicMetadata) -> BTreeMap<ShardId, Vec<RaftGroupId>> {
    let mut by_shard: BTreeMap<ShardId, Vec<RaftGroupId>> = BTreeMap::new();
    for partition in &topic.partitions {
        by_shard.entry(partition.shard).or_default().push(partition.group);
    }
    by_shard
}

/// Assembles a topic's description from the shards' responses.
pub(crate) fn described(
    topic: TopicMetadata,
    raft_groups: Vec<PartitionDescription>,
) -> Result<TopicDescription> {
    let by_raft_group: BTreeMap<RaftGroupId, PartitionDescription> =
        raft_groups.into_iter().map(|description| (description.group, description)).collect();
    let one = |(number, partition): (usize, &PartitionMetadata)| {
        let description = by_raft_group.get(&partition.group).cloned();
        description.map(|description| (partition.shard, description)).ok_or_else(|| {
            Error::new(
                Code::InvalidRequest,
                format!("the node did not describe partition {}/{number}", topic.name),
            )
        })
    };
    let partitions = topic.partitions.iter().enumerate().map(one).collect::<Result<_>>()?;
    Ok(TopicDescription { name: topic.name, id: topic.id, settings: topic.settings, partitions })
}

/// The offset to commit for a manual reset.
pub(crate) fn reset_position(partition: &PartitionMetadata, offset: Offset) -> OffsetCommit {
    OffsetCommit {
        group: partition.group,
        offset,
        leader_epoch: partition.leader_epoch,
        metadata: String::new(),
    }
}

/// Resolves a subscription's committed offsets to topic names and partition numbers.
pub(crate) fn named_offsets(
    name: &str,
    topics: &MetadataReply,
    positions: Vec<CommittedOffset>,
) -> Subscription {
    let places: BTreeMap<RaftGroupId, (&str, usize)> = topics
        .topics
        .iter()
        .flat_map(|topic| {
            topic.partitions.iter().enumerate().map(|(number, one)| (one.group, (&topic.name[..], number)))
        })
        .collect();
    let named = |position: CommittedOffset| {
        let &(topic, number) = places.get(&position.group)?;
        Some((topic.to_string(), PartitionNumber(number as u32), position))
    };
    Subscription { name: name.to_string(), positions: positions.into_iter().filter_map(named).collect() }
}
