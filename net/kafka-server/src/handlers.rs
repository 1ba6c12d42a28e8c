//! Dispatch of all Kafka APIs except Produce and Fetch, and helpers that the handlers share. Topic and
//! partition metadata comes from the core's own copy. Partition state is requested from the shard that owns
//! the partition.

mod acls;
mod authorization;
mod bounded;
mod cluster;
mod configs;
mod consumers;
mod fetch;
mod groups;
mod list_offsets;
mod metadata;
mod not_enabled;
mod offset_commit;
mod offset_fetch;
mod placement;
mod produce;
mod quorum;
mod quotas;
mod reassignments;
mod records;
mod share_fetch;
mod share_groups;
mod topics;
mod transaction_admin;
mod transactions;
mod users;

pub(crate) use cluster::versions_unsupported;
pub(crate) use fetch::{FetchRoutes, fetch};
pub(crate) use produce::ProduceState;
pub(crate) use share_fetch::end_share_session;

use crate::connection::Connection;
use crate::context::RequestContext;
use crate::{KafkaResult, kafka_code};
use bytes::Bytes;
use flumen_connection::{TopicChange, log_topic_change};
use flumen_engine::metadata::{Partition, Topic};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::messages::TopicName;
use flumen_kafka::share::KafkaError;
use flumen_kafka::{Api, Header, StrBytes, TopicRef, codes, decode, encode_reply};
use flumen_model::{Error, PartitionNumber, RaftGroupId, Result, ShardId, TopicId};
use flumen_rpc::Request;
use share_groups::describe_share_offsets;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for a metadata change to reach this core. Changes reach all cores within milliseconds,
/// and new partitions have a leader within a second.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl<B: IoBackend> RequestContext<B> {
    /// Looks up a topic by name or id.
    ///
    /// # Errors
    /// Kafka's error code for an unknown name or id.
    fn topic(&self, topic: &TopicRef) -> KafkaResult<Arc<Topic>> {
        self.shard().with_view(|view| match topic {
            TopicRef::Id(id) => view.topic_by_id(*id).cloned().ok_or(codes::UNKNOWN_TOPIC_ID),
            TopicRef::Name(name) => {
                let (last, version) = &mut *self.last_topic.borrow_mut();
                if *version == view.version()
                    && let Some(topic) = last.upgrade().filter(|topic| topic.name.as_str() == name)
                {
                    return Ok(topic);
                }
                let topic = view.topic(name).ok_or(codes::UNKNOWN_TOPIC_OR_PARTITION)?;
                (*last, *version) = (Arc::downgrade(topic), view.version());
                Ok(topic.clone())
            }
        })
    }
}

/// Handles any request except Produce and Fetch. `cold!` decodes the request, calls the handler, and encodes
/// the response. A handler `in pieces` encodes its response itself, incrementally.
pub(crate) async fn dispatch<B: IoBackend>(
    connection: &Connection<B>,
    header: Header,
    body: Bytes,
) -> Result<Vec<Bytes>> {
    let context = &connection.context;
    macro_rules! cold {
        ($handler:path) => {
            encode_reply(header, &$handler(context, decode(header, body)?, header.version))?
        };
        ($handler:path, await) => {
            encode_reply(header, &$handler(context, decode(header, body)?, header.version).await)?
        };
        ($handler:path, in pieces) => {
            return Box::pin($handler(context, decode(header, body)?, header)).await
        };
    }
    use Api::*;
    let response = match header.api {
        Produce | Fetch => unreachable!("the reader handles Produce and Fetch"),
        ApiVersions => cold!(cluster::versions),
        Metadata => cold!(metadata::metadata, in pieces),
        ListOffsets => cold!(list_offsets::list_offsets, await),
        OffsetForLeaderEpoch => cold!(list_offsets::epoch_ends, await),
        FindCoordinator => cold!(cluster::find_coordinator, in pieces),
        OffsetCommit => cold!(offset_commit::commit_offsets, await),
        OffsetFetch => cold!(offset_fetch::fetch_offsets, in pieces),
        JoinGroup => cold!(groups::join_group, await),
        Heartbeat => cold!(groups::heartbeat, await),
        LeaveGroup => cold!(groups::leave_group, await),
        SyncGroup => cold!(groups::sync_group, await),
        ConsumerGroupHeartbeat => cold!(consumers::consumer_heartbeat, await),
        ConsumerGroupDescribe => cold!(consumers::describe_consumer_groups, in pieces),
        DescribeGroups => cold!(groups::describe_groups, in pieces),
        ListGroups => cold!(groups::list_groups, await),
        DeleteGroups => cold!(offset_commit::delete_groups, in pieces),
        OffsetDelete => cold!(offset_commit::delete_offsets, await),
        InitProducerId | AddPartitionsToTxn | AddOffsetsToTxn | TxnOffsetCommit | EndTxn => {
            Box::pin(transactions::dispatch_producer(context, header, body)).await?
        }
        WriteTxnMarkers => cold!(transaction_admin::abort_transactions, in pieces),
        DescribeTransactions => cold!(transaction_admin::describe_transactions, in pieces),
        ListTransactions => cold!(transaction_admin::list_transactions, in pieces),
        CreateTopics => cold!(topics::create_topics, in pieces),
        DeleteTopics => cold!(topics::delete_topics, in pieces),
        CreatePartitions => cold!(topics::create_partitions, in pieces),
        ElectLeaders => cold!(reassignments::elect_leaders, in pieces),
        AlterPartitionReassignments => cold!(reassignments::alter_reassignments, await),
        ListPartitionReassignments => cold!(reassignments::list_reassignments),
        DeleteRecords => cold!(records::delete_records, await),
        DescribeConfigs => cold!(configs::describe_configs, in pieces),
        AlterConfigs => cold!(configs::alter_configs, in pieces),
        IncrementalAlterConfigs => cold!(configs::alter_configs_incrementally, in pieces),
        DescribeLogDirs => cold!(cluster::describe_disk, await),
        DescribeCluster => cold!(cluster::describe_cluster),
        DescribeProducers => cold!(records::describe_producers, in pieces),
        DescribeTopicPartitions => cold!(metadata::describe_topic_partitions, await),
        DescribeAcls => cold!(acls::describe_acls, in pieces),
        CreateAcls => cold!(acls::create_acls, in pieces),
        DeleteAcls => cold!(acls::delete_acls, in pieces),
        DescribeClientQuotas => cold!(quotas::describe_quotas, in pieces),
        AlterClientQuotas => cold!(quotas::alter_quotas, in pieces),
        DescribeUserScramCredentials => cold!(users::describe_users, in pieces),
        AlterUserScramCredentials => cold!(users::alter_users, in pieces),
        SaslHandshake => cold!(not_enabled::refuse_handshake),
        SaslAuthenticate => cold!(not_enabled::refuse_authenticate),
        DescribeQuorum => cold!(quorum::describe_quorum, await),
        ListConfigResources => cold!(configs::resources::list_config_resources, await),
        ShareFetch | ShareAcknowledge => {
            return share_fetch::share(connection, header, &body).await;
        }
        ShareGroupHeartbeat => cold!(share_groups::share_heartbeat, await),
        ShareGroupDescribe => cold!(share_groups::describe_share_groups, in pieces),
        DescribeShareGroupOffsets => describe_share_offsets(context, header, body).await?,
        AlterShareGroupOffsets => cold!(share_groups::alter_share_offsets, await),
        DeleteShareGroupOffsets => cold!(share_groups::delete_share_offsets, in pieces),
    };
    Ok(vec![response])
}

impl<B: IoBackend> RequestContext<B> {
    /// The shard and Raft group of this node's replica of a partition.
    ///
    /// # Errors
    /// Kafka's error code if the partition does not exist or has no replica here.
    fn locate(&self, topic: &TopicName, number: i32) -> KafkaResult<(ShardId, RaftGroupId)> {
        let view = self.view();
        let topic = view.topic(topic.as_str()).ok_or(codes::UNKNOWN_TOPIC_OR_PARTITION)?;
        let partition = partition(topic, number)?;
        Ok((self.shard_of(partition)?, partition.raft_group))
    }

    /// The shard that holds this node's replica of a partition. That shard checks whether the replica is the
    /// leader.
    fn shard_of(&self, partition: &Partition) -> KafkaResult<ShardId> {
        // During a reassignment the node may hold two replicas.
        let leader = partition
            .reassignment
            .as_ref()
            .and_then(|_| self.router().leaders().of(partition.raft_group)?.leader);
        let leading = leader.filter(|(node, _)| *node == self.setup.node).map(|(_, shard)| shard);
        let here = leading.or_else(|| partition.on(self.setup.node).map(|replica| replica.shard));
        here.ok_or(codes::NOT_LEADER_OR_FOLLOWER)
    }

    /// Logs a committed change to a topic, with this connection's client.
    fn log_topic_change(&self, topic: &str, change: TopicChange<'_>) {
        let principal = self.access.is_enabled().then(|| self.access.principal());
        log_topic_change(topic, change, principal.as_deref(), &self.client_id.borrow(), self.peer);
    }

    /// Sends per-partition queries to their shards concurrently. `request` builds one request from the
    /// queries for one shard. Results are in query order.
    async fn call_shards<Q, A, R>(
        &self,
        queries: Vec<(ShardId, Q)>,
        request: impl Fn(Vec<Q>) -> R,
    ) -> Vec<Result<A>>
    where
        R: Request<Response = Vec<Result<A>>>,
    {
        let count = queries.len();
        let mut by_shard: BTreeMap<ShardId, (Vec<usize>, Vec<Q>)> = BTreeMap::new();
        for (index, (shard, query)) in queries.into_iter().enumerate() {
            let (indexes, queries) = by_shard.entry(shard).or_default();
            indexes.push(index);
            queries.push(query);
        }
        let pending: Vec<_> = by_shard
            .into_iter()
            .map(|(shard, (indexes, queries))| (indexes, self.router().call(shard, request(queries))))
            .collect();
        let mut responses: Vec<Option<Result<A>>> = (0..count).map(|_| None).collect();
        for (indexes, pending) in pending {
            match pending.await {
                Ok(given) => {
                    indexes.into_iter().zip(given).for_each(|(index, one)| responses[index] = Some(one))
                }
                Err(error) => {
                    indexes.into_iter().for_each(|index| responses[index] = Some(Err(error.clone())))
                }
            }
        }
        responses.into_iter().map(|response| response.expect("a shard responds to every query")).collect()
    }
}

/// Waits until this core knows the topic, at least `partitions` of its partitions, and their leaders,
/// because the client that created them may use them here next. Returns after a timeout, since the
/// metadata arrives eventually anyway.
async fn wait_for_topic<B: IoBackend>(context: &RequestContext<B>, topic: &str, partitions: usize) {
    let backend = context.server.backend();
    let leaders = context.router().leaders();
    let node = context.setup.node;
    let is_led = |partition: &Partition| {
        // A node may receive no leadership updates for a partition without a local replica.
        let known = leaders.of(partition.raft_group);
        known.is_some_and(|known| known.leader.is_some()) || partition.on(node).is_none()
    };
    let is_known = || {
        let view = context.view();
        let made = view.topic(topic).filter(|topic| topic.partitions.len() >= partitions);
        made.is_some_and(|topic| topic.partitions.iter().all(is_led))
    };
    let until = backend.now().plus(PROPAGATION_TIMEOUT);
    while !is_known() && backend.now() < until {
        let _ = timeout(backend, POLL_INTERVAL, leaders.changed()).await;
    }
}

/// Waits until this core knows that a topic is deleted, because the client may recreate it here next.
async fn wait_for_topic_deletion<B: IoBackend>(context: &RequestContext<B>, topic: TopicId) {
    let backend = context.server.backend();
    let until = backend.now().plus(PROPAGATION_TIMEOUT);
    while context.view().topic_by_id(topic).is_some() && backend.now() < until {
        backend.sleep(POLL_INTERVAL).await;
    }
}

/// Draws the connection of a group member or a transactional producer towards shard 0, where the coordinators
/// run.
pub(crate) fn count_coordinator_request<B: IoBackend>(context: &RequestContext<B>, api: Api, bytes: usize) {
    let is_regular = matches!(
        api,
        Api::JoinGroup
            | Api::SyncGroup
            | Api::Heartbeat
            | Api::ConsumerGroupHeartbeat
            | Api::OffsetCommit
            | Api::EndTxn
            | Api::TxnOffsetCommit
    );
    if is_regular {
        context.record_owners([ShardId(0)], bytes);
    }
}

/// Looks up a partition by an untrusted number.
#[inline]
fn partition(topic: &Topic, number: i32) -> KafkaResult<&Partition> {
    let number = u32::try_from(number).ok().map(PartitionNumber);
    number.and_then(|number| topic.partition(number)).ok_or(codes::UNKNOWN_TOPIC_OR_PARTITION)
}

fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

fn name_of(topic: &Topic) -> TopicName {
    TopicName(text(topic.name.as_str()))
}

/// Kafka's error code and message for a result, as the clients of `api` expect them.
fn outcome<T>(api: Api, result: &Result<T>) -> (i16, Option<StrBytes>) {
    let message = result.as_ref().err().map(|error| text(error.message.as_str()));
    (code_of(api, result), message)
}

/// Kafka's error code and message, for hand-encoded responses.
#[inline]
fn refusal(api: Api, error: &Error) -> KafkaError {
    KafkaError(kafka_code(api, error), Some(error.message.clone()))
}

/// Kafka's error code for a result.
fn code_of<T>(api: Api, result: &Result<T>) -> i16 {
    result.as_ref().map_or_else(|error| kafka_code(api, error), |_| codes::NONE)
}

/// The leader epoch that a client sent; −1 means unknown.
fn known_epoch(epoch: i32) -> Option<u32> {
    u32::try_from(epoch).ok()
}

/// Converts to one of Kafka's signed fields. Real values stay far below `i64::MAX`.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
