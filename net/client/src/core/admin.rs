//! What an operator asks of a node, each question with the shard that answers it and whether it may be asked twice.
//! The engine only carries questions and answers.

use crate::core::calls::{CallId, OnLoss, Route};
use crate::core::moment::Moment;
use crate::core::session::{Engine, Notice, Session};
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result, ShardId, TopicId};
use flumen_wire::*;
use std::collections::{BTreeMap, VecDeque};

/// A question.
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

/// Of these topics; of all when there is none.
pub(crate) fn metadata(topics: &[&str]) -> AdminCall<MetadataRequest> {
    idempotent(MetadataRequest { topics: topics.iter().map(|name| name.to_string()).collect() }, FIRST)
}

pub(crate) fn trim(topic: &str, raft_group: RaftGroupId, before_offset: Offset) -> AdminCall<TrimRequest> {
    idempotent(TrimRequest { group: raft_group, before_offset }, owner(topic, raft_group))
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

pub(crate) fn fetch_offsets(name: &str) -> AdminCall<FetchPositionsRequest> {
    idempotent(FetchPositionsRequest { subscription: name.to_string() }, FIRST)
}

pub(crate) fn commit_offsets(name: &str, positions: Vec<Position>) -> AdminCall<CommitPositionsRequest> {
    idempotent(CommitPositionsRequest { subscription: name.to_string(), positions }, FIRST)
}

pub(crate) fn delete_subscription(name: &str) -> AdminCall<DeleteSubscriptionRequest> {
    AdminCall {
        request: DeleteSubscriptionRequest { subscription: name.to_string() },
        route: FIRST,
        on_loss: OnLoss::Fail,
    }
}

/// How partitions of queues stand.
pub(crate) fn describe_queues(topic: &TopicMetadata) -> AdminCall<DescribeQueuesRequest> {
    let raft_groups = topic.partitions.iter().map(|partition| partition.group).collect();
    idempotent(DescribeQueuesRequest { groups: raft_groups }, FIRST)
}

/// What a worker says of records that it has: it may be said again.
pub(crate) fn acknowledge(
    queue: &str,
    raft_group: RaftGroupId,
    worker: u64,
    settlements: Vec<Settlement>,
) -> AdminCall<SettleRequest> {
    idempotent(SettleRequest { group: raft_group, worker, settlements }, owner(queue, raft_group))
}

fn owner(topic: &str, raft_group: RaftGroupId) -> Route {
    Route::Leader { topic: topic.to_string(), raft_group }
}

fn owned(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// Carries questions and answers.
#[derive(Debug)]
pub struct AdminEngine {
    session: Session,
    responses: VecDeque<(CallId, Result<Bytes>)>,
}

impl AdminEngine {
    /// An engine that was asked nothing.
    pub fn new(settings: Settings) -> Result<AdminEngine> {
        Ok(AdminEngine { session: Session::new(settings)?, responses: VecDeque::new() })
    }

    /// How many shards the node has; 0 before the first answer.
    pub fn shards(&self) -> u16 {
        self.session.shards()
    }

    pub(crate) fn call<R: Request + Send + 'static>(&mut self, call: AdminCall<R>, now: Moment) -> CallId {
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
            // An admin has nothing else under way; fresh routes let calls go by themselves.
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

/// A topic and its partitions' state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: TopicId,
    /// What was set for it, by Kafka's key names.
    pub settings: Vec<(String, String)>,
    /// Its partitions, by number: the shard that owns each, and its state.
    pub partitions: Vec<(ShardId, GroupDescription)>,
}

/// A named subscription's positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// Its name.
    pub name: String,
    /// Its positions by topic and partition. Positions of deleted topics are not shown.
    pub positions: Vec<(String, PartitionNumber, CommittedPosition)>,
}

/// The one topic that was asked for.
pub(crate) fn one_topic(name: &str, reply: MetadataReply) -> Result<TopicMetadata> {
    let found = reply.topics.into_iter().find(|topic| topic.name == name);
    found.ok_or_else(|| Error::new(Code::UnknownTopic, format!("there is no topic {name}: create it first")))
}

/// The group of a partition.
pub(crate) fn raft_group_of(topic: &TopicMetadata, number: PartitionNumber) -> Result<RaftGroupId> {
    let found = topic.partitions.get(number.0 as usize).map(|partition| partition.group);
    found.ok_or_else(|| {
        let count = topic.partitions.len();
        let message =
            format!("topic {} has {count} partitions, numbered from 0; there is no {number}", topic.name);
        Error::new(Code::UnknownTopic, message)
    })
}

/// A topic's groups by the shard to ask.
pub(crate) fn raft_groups_by_shard(topic: &TopicMetadata) -> BTreeMap<ShardId, Vec<RaftGroupId>> {
    let mut by_shard: BTreeMap<ShardId, Vec<RaftGroupId>> = BTreeMap::new();
    for partition in &topic.partitions {
        by_shard.entry(partition.shard).or_default().push(partition.group);
    }
    by_shard
}

/// Puts a topic's description together from what the shards said.
pub(crate) fn described(
    topic: TopicMetadata,
    raft_groups: Vec<GroupDescription>,
) -> Result<TopicDescription> {
    let by_raft_group: BTreeMap<RaftGroupId, GroupDescription> =
        raft_groups.into_iter().map(|description| (description.group, description)).collect();
    let one = |partition: &PartitionMetadata| {
        let description = by_raft_group.get(&partition.group).cloned();
        description.map(|description| (partition.shard, description)).ok_or_else(|| {
            Error::new(Code::InvalidRequest, format!("the node did not describe group {}", partition.group))
        })
    };
    let partitions = topic.partitions.iter().map(one).collect::<Result<_>>()?;
    Ok(TopicDescription { name: topic.name, id: topic.id, settings: topic.settings, partitions })
}

/// A position that somebody set by hand.
pub(crate) fn reset_position(partition: &PartitionMetadata, offset: Offset) -> Position {
    Position { group: partition.group, offset, leader_epoch: partition.leader_epoch, metadata: String::new() }
}

/// Names the positions of a subscription by topic and partition.
pub(crate) fn named_offsets(
    name: &str,
    topics: &MetadataReply,
    positions: Vec<CommittedPosition>,
) -> Subscription {
    let places: BTreeMap<RaftGroupId, (&str, usize)> = topics
        .topics
        .iter()
        .flat_map(|topic| {
            topic.partitions.iter().enumerate().map(|(number, one)| (one.group, (&topic.name[..], number)))
        })
        .collect();
    let named = |position: CommittedPosition| {
        let &(topic, number) = places.get(&position.group)?;
        Some((topic.to_string(), PartitionNumber(number as u32), position))
    };
    Subscription { name: name.to_string(), positions: positions.into_iter().filter_map(named).collect() }
}
