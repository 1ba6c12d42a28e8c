//! Dispatch of all Kafka APIs except Produce, and helpers that the handlers share. Topic and partition
//! metadata comes from the core's own copy. Partition state is requested from the shard that owns the
//! partition.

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

pub(crate) use produce::ProduceState;

use crate::connection::Connection;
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
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for a metadata change to reach this core. Changes reach all cores within milliseconds,
/// and new partitions have a leader within a second.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl<B: IoBackend> Connection<B> {
    /// Handles any request except Produce.
    pub(crate) async fn dispatch(self: &Rc<Self>, header: Header, body: Bytes) -> Result<Vec<Bytes>> {
        /// Decodes the request, calls the handler, and encodes the response.
        macro_rules! cold {
            ($handler:ident) => {
                encode_reply(header, &self.$handler(decode(header, body)?, header.version))?
            };
            ($handler:ident, await) => {
                encode_reply(header, &self.$handler(decode(header, body)?, header.version).await)?
            };
            // The handler encodes the response itself, incrementally.
            ($handler:ident, in pieces) => {
                return Box::pin(self.$handler(decode(header, body)?, header)).await
            };
        }
        if is_for_coordinator(header.api) {
            // The coordinators run on shard 0.
            self.record_owners([ShardId(0)], body.len());
        }
        let response = match header.api {
            Api::Produce => unreachable!("the reader handles Produce"),
            Api::Fetch => return self.fetch(header, &body).await,
            Api::ApiVersions => cold!(versions),
            Api::Metadata => cold!(metadata, await),
            Api::ListOffsets => cold!(list_offsets, await),
            Api::OffsetForLeaderEpoch => cold!(epoch_ends, await),
            Api::FindCoordinator => cold!(find_coordinator, in pieces),
            Api::OffsetCommit => cold!(commit_offsets, await),
            Api::OffsetFetch => cold!(fetch_offsets, in pieces),
            Api::JoinGroup => cold!(join_group, await),
            Api::Heartbeat => cold!(heartbeat, await),
            Api::LeaveGroup => cold!(leave_group, await),
            Api::SyncGroup => cold!(sync_group, await),
            Api::ConsumerGroupHeartbeat => cold!(consumer_heartbeat, await),
            Api::ConsumerGroupDescribe => cold!(describe_consumer_groups, in pieces),
            Api::DescribeGroups => cold!(describe_groups, in pieces),
            Api::ListGroups => cold!(list_groups, await),
            Api::DeleteGroups => cold!(delete_groups, in pieces),
            Api::OffsetDelete => cold!(delete_offsets, await),
            Api::InitProducerId
            | Api::AddPartitionsToTxn
            | Api::AddOffsetsToTxn
            | Api::TxnOffsetCommit
            | Api::EndTxn => Box::pin(self.dispatch_producer(header, body)).await?,
            Api::WriteTxnMarkers => cold!(abort_transactions, in pieces),
            Api::DescribeTransactions => cold!(describe_transactions, in pieces),
            Api::ListTransactions => cold!(list_transactions, in pieces),
            Api::CreateTopics => cold!(create_topics, in pieces),
            Api::DeleteTopics => cold!(delete_topics, in pieces),
            Api::CreatePartitions => cold!(create_partitions, in pieces),
            Api::ElectLeaders => cold!(elect_leaders, in pieces),
            Api::AlterPartitionReassignments => cold!(alter_reassignments, await),
            Api::ListPartitionReassignments => cold!(list_reassignments),
            Api::DeleteRecords => cold!(delete_records, await),
            Api::DescribeConfigs => cold!(describe_configs, in pieces),
            Api::AlterConfigs => cold!(alter_configs, in pieces),
            Api::IncrementalAlterConfigs => cold!(alter_configs_incrementally, in pieces),
            Api::DescribeLogDirs => cold!(describe_disk, await),
            Api::DescribeCluster => cold!(describe_cluster),
            Api::DescribeProducers => cold!(describe_producers, in pieces),
            Api::DescribeTopicPartitions => cold!(describe_topic_partitions, await),
            Api::DescribeAcls => cold!(describe_acls, in pieces),
            Api::CreateAcls => cold!(create_acls, in pieces),
            Api::DeleteAcls => cold!(delete_acls, in pieces),
            Api::DescribeClientQuotas => cold!(describe_quotas, in pieces),
            Api::AlterClientQuotas => cold!(alter_quotas, in pieces),
            Api::DescribeUserScramCredentials => cold!(describe_users, in pieces),
            Api::AlterUserScramCredentials => cold!(alter_users, in pieces),
            Api::SaslHandshake => cold!(refuse_handshake),
            Api::SaslAuthenticate => cold!(refuse_authenticate),
            Api::DescribeQuorum => cold!(describe_quorum, await),
            Api::ListConfigResources => cold!(list_config_resources, await),
            Api::ShareFetch | Api::ShareAcknowledge => return self.share(header, &body).await,
            Api::ShareGroupHeartbeat => cold!(share_heartbeat, await),
            Api::ShareGroupDescribe => cold!(describe_share_groups, in pieces),
            Api::DescribeShareGroupOffsets => self.describe_share_offsets(header, body).await?,
            Api::AlterShareGroupOffsets => cold!(alter_share_offsets, await),
            Api::DeleteShareGroupOffsets => cold!(delete_share_offsets, in pieces),
        };
        Ok(vec![response])
    }

    /// Looks up a topic by name or id.
    ///
    /// # Errors
    /// Kafka's error code for an unknown name or id.
    fn topic(&self, topic: &TopicRef) -> KafkaResult<Arc<Topic>> {
        let view = self.view();
        match topic {
            TopicRef::Name(name) => view.topic(name).cloned().ok_or(codes::UNKNOWN_TOPIC_OR_PARTITION),
            TopicRef::Id(id) => view.topic_by_id(*id).cloned().ok_or(codes::UNKNOWN_TOPIC_ID),
        }
    }
}

impl<B: IoBackend> Connection<B> {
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
        log_topic_change(
            topic,
            change,
            principal.as_deref(),
            &self.client_id.borrow(),
            self.transport.peer_addr(),
        );
    }

    /// Waits until this core knows the topic, at least `partitions` of its partitions, and their leaders,
    /// because the client that created them may use them here next. Returns after a timeout, since the
    /// metadata arrives eventually anyway.
    async fn wait_for_topic(&self, topic: &str, partitions: usize) {
        let (backend, leaders, node) = (self.server.backend(), self.router().leaders(), self.setup.node);
        let is_led = |partition: &Partition| {
            // A node may receive no leadership updates for a partition without a local replica.
            let known = leaders.of(partition.raft_group);
            known.is_some_and(|known| known.leader.is_some()) || partition.on(node).is_none()
        };
        let is_known = || {
            let view = self.view();
            let made = view.topic(topic).filter(|topic| topic.partitions.len() >= partitions);
            made.is_some_and(|topic| topic.partitions.iter().all(is_led))
        };
        let until = backend.now().plus(PROPAGATION_TIMEOUT);
        while !is_known() && backend.now() < until {
            let _ = timeout(backend, POLL_INTERVAL, leaders.changed()).await;
        }
    }

    /// Waits until this core knows that a topic is deleted, because the client may recreate it here next.
    async fn wait_for_topic_deletion(&self, topic: TopicId) {
        let backend = self.server.backend();
        let until = backend.now().plus(PROPAGATION_TIMEOUT);
        while self.view().topic_by_id(topic).is_some() && backend.now() < until {
            backend.sleep(POLL_INTERVAL).await;
        }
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

/// Whether a member of a consumer group, or a transactional producer, sends this request regularly.
fn is_for_coordinator(api: Api) -> bool {
    matches!(
        api,
        Api::JoinGroup
            | Api::SyncGroup
            | Api::Heartbeat
            | Api::ConsumerGroupHeartbeat
            | Api::OffsetCommit
            | Api::EndTxn
            | Api::TxnOffsetCommit
    )
}

/// Looks up a partition by an untrusted number.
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
