//! AlterPartitionReassignments, ListPartitionReassignments and ElectLeaders. They use the same mechanisms as
//! the cluster's own balancer.

use super::placement::StaticError;
use crate::context::RequestContext;
use crate::handlers::{name_of, outcome, partition};
use bytes::Bytes;
use flumen_engine::metadata::{
    LeaderPolicy, MetadataView, Node, NodeState, Partition, ReplicationFactor, ShardAddress, Topic,
    TopologyChange,
};
use flumen_io::IoBackend;
use flumen_kafka::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use flumen_kafka::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use flumen_kafka::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use flumen_kafka::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use flumen_kafka::{Api, EncodedList, Header, StrBytes, codes};
use flumen_model::cluster::Target;
use flumen_model::node::limits::{FAILOVER_REPLICAS, REPLICAS_MAX};
use flumen_model::{Code, Kind, NodeId, RaftGroupId, Result};
use flumen_rpc::{ChangeMetadata, ElectPreferred, Reassign};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// `ElectionType`.
pub(super) const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// On this error, admin clients look up the controller again and retry.
const NOT_CONTROLLER: i16 = 41;

const NOT_AUTHORIZED: StaticError =
    (codes::CLUSTER_AUTHORIZATION_FAILED, "the ACLs do not allow this client to alter the cluster");
const UNKNOWN: StaticError = (codes::UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist");
const NOT_PREFERRED: StaticError =
    (80, "the preferred replica is offline or out of sync; see `flumen cluster status`");
const NOT_UNCLEAN: StaticError = (
    83,
    "a majority of the replicas is offline; restart them, or discard them with `flumen cluster recover`",
);
const NOT_NEEDED: StaticError = (84, "the partition already has the requested leader");
const NO_REASSIGNMENT: StaticError = (85, "no reassignment is in progress for the partition");
const NO_BROKERS: StaticError =
    (codes::INVALID_REPLICA_ASSIGNMENT, "name one to five brokers of the cluster");
const ALONE: StaticError = (
    codes::INVALID_REPLICA_ASSIGNMENT,
    "this node is standalone; restart it with --peer, and add nodes with --join",
);
const OTHER_FACTOR: StaticError = (
    codes::INVALID_REPLICATION_FACTOR,
    "this would change the replication factor, which the request forbids",
);

type Checked<T> = std::result::Result<T, StaticError>;

fn find<'a>(view: &'a MetadataView, topic: &TopicName, number: i32) -> Checked<&'a Partition> {
    view.topic(topic.as_str()).and_then(|topic| partition(topic, number).ok()).ok_or(UNKNOWN)
}

/// The number of replicas that Kafka clients see for a partition that is not being reassigned.
pub(super) fn listed_count(topic: &Topic, partition: &Partition) -> usize {
    partition.target_replicas().len().min(topic.replication.even().unwrap_or(REPLICAS_MAX))
}

/// The target nodes for a client's broker list. A list of two gets a third node if there is one, because two
/// voters lose their quorum when either fails. A list of four gets a fifth.
/// A node that already has a replica is preferred.
fn targets(view: &MetadataView, raft_group: RaftGroupId, brokers: &[BrokerId]) -> Vec<Target> {
    let mut nodes: Vec<NodeId> = brokers.iter().map(|broker| NodeId(broker.0 as u32)).collect();
    if let ([_, _] | [_, _, _, _], Some((_, partition))) = (brokers, view.partition(raft_group)) {
        let rank = |node: &&Node| {
            let is_in_one_rack =
                nodes.iter().all(|id| view.node(*id).is_some_and(|named| named.shares_rack(node)));
            let copy = partition.target_replicas().iter().position(|replica| replica.node == node.id);
            let turn = (raft_group.0 + u64::from(node.id.0)) % view.nodes().len() as u64;
            (node.offline, node.state == NodeState::Draining, is_in_one_rack, Reverse(copy), turn)
        };
        let extra = view
            .nodes()
            .iter()
            .filter(|node| node.is_eligible() && !nodes.contains(&node.id))
            .min_by_key(rank);
        nodes.extend(extra.map(|node| node.id));
    }
    nodes.into_iter().map(|node| (node, None)).collect()
}

/// The topics whose replication factor changes to or from 2 or 4, given each reassigned partition's broker
/// count. The factor belongs to the topic and setting it replicates every partition, so the change is
/// deferred until no partition has a single replica, or would lose replicas.
fn factor_changes(view: &MetadataView, counts: &BTreeMap<RaftGroupId, usize>) -> Vec<TopologyChange> {
    let replicated = counts.iter().filter(|(_, count)| **count > 1 && view.size() >= FAILOVER_REPLICAS);
    let by_topic: BTreeMap<_, _> = replicated
        .filter_map(|(raft_group, count)| Some((view.partition_ref(*raft_group)?.topic, *count)))
        .collect();
    let is_single = |partition: &Partition| {
        counts.get(&partition.raft_group).map_or(partition.is_single, |count| *count == 1)
    };
    let changes = by_topic.into_iter().filter_map(|(id, count)| {
        let topic = view.topic_by_id(id)?;
        let loses_replicas = |partition: &Partition| {
            count <= FAILOVER_REPLICAS
                && counts.get(&partition.raft_group).copied().unwrap_or(partition.target_replicas().len())
                    > FAILOVER_REPLICAS
        };
        let is_due = topic.replication.even() != ReplicationFactor::Fixed(count as u16).even()
            && !topic.partitions.iter().any(|partition| is_single(partition) || loses_replicas(partition));
        is_due.then_some(TopologyChange::SetReplication(id, ReplicationFactor::Fixed(count as u16)))
    });
    changes.collect()
}

pub(super) async fn alter_reassignments<B: IoBackend>(
    context: &RequestContext<B>,
    request: AlterPartitionReassignmentsRequest,
    _version: i16,
) -> AlterPartitionReassignmentsResponse {
    let view = context.view();
    let may_resize = request.allow_replication_factor_change;
    let mut response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(may_resize)
        .with_error_message(None);
    let authorized = context.authorize_cluster(Api::AlterPartitionReassignments);
    (response.error_code, response.error_message) = outcome(Api::AlterPartitionReassignments, &authorized);
    let authorized = authorized.map_err(|_| NOT_AUTHORIZED);
    // If a partition is listed twice, the last entry wins.
    let mut planned = BTreeMap::new();
    let mut response_indexes = Vec::new();
    for topic in &request.topics {
        let mut responses = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let mut entry = ReassignablePartitionResponse::default()
                .with_partition_index(requested.partition_index)
                .with_error_message(None);
            let found = authorized.and_then(|()| find(&view, &topic.name, requested.partition_index));
            match found.and_then(|one| {
                plan_reassignment(context, &view, one, requested.replicas.as_deref(), may_resize)
            }) {
                Ok(Some((raft_group, brokers))) => {
                    planned.insert(raft_group, brokers);
                    response_indexes.push((raft_group, response.responses.len(), responses.len()));
                }
                Ok(None) => {}
                Err((code, message)) => {
                    entry.error_code = code;
                    entry.error_message = Some(StrBytes::from_static_str(message));
                }
            }
            responses.push(entry);
            context.pace(responses.len()).await;
        }
        response.responses.push(
            ReassignableTopicResponse::default().with_name(topic.name.clone()).with_partitions(responses),
        );
    }
    if planned.is_empty() {
        return response;
    }
    let done = reassign(context, &view, &planned).await;
    (response.error_code, response.error_message) = outcome(Api::AlterPartitionReassignments, &done);
    if done.as_ref().is_err_and(|error| matches!(error.kind(), Kind::Retry | Kind::NotLeader)) {
        return response.with_error_code(NOT_CONTROLLER);
    }
    let done = done.unwrap_or_default();
    audit_partitions(
        context,
        "reassign partition",
        &view,
        done.iter().filter(|(_, result)| result.is_ok()).map(|(raft_group, _)| *raft_group),
    );
    for (raft_group, topic, part) in response_indexes {
        let (Some(result), entry) = (done.get(&raft_group), &mut response.responses[topic].partitions[part])
        else {
            continue;
        };
        (entry.error_code, entry.error_message) = outcome(Api::AlterPartitionReassignments, result);
        if result.as_ref().is_err_and(|error| error.code == Code::InvalidReplication) {
            entry.error_code = codes::INVALID_REPLICA_ASSIGNMENT;
        }
    }
    response
}

fn audit_partitions<B: IoBackend>(
    context: &RequestContext<B>,
    action: &str,
    view: &MetadataView,
    raft_groups: impl Iterator<Item = RaftGroupId>,
) {
    for (topic, partition) in raft_groups.filter_map(|raft_group| view.partition(raft_group)) {
        context.access.audit(action, &format!("{}/{}", topic.name.as_str(), partition.number.0));
    }
}

/// Starts reassigning partitions to the given brokers; an empty list cancels a reassignment. Returns once
/// this core has applied the change.
pub(super) async fn reassign<B: IoBackend>(
    context: &RequestContext<B>,
    view: &MetadataView,
    planned: &BTreeMap<RaftGroupId, &[BrokerId]>,
) -> Result<BTreeMap<RaftGroupId, Result<()>>> {
    let reassignments =
        planned.iter().map(|(raft_group, brokers)| (*raft_group, targets(view, *raft_group, brokers)));
    let results = context.router().call_controller(Reassign(reassignments.collect())).await?;
    let started =
        planned.iter().zip(&results).filter(|((_, brokers), result)| result.is_ok() && !brokers.is_empty());
    let counts = started.map(|((raft_group, brokers), _)| (*raft_group, brokers.len())).collect();
    for change in factor_changes(view, &counts) {
        context.router().call_controller(ChangeMetadata(Box::new(change.into()))).await?;
    }
    // Otherwise a client that lists reassignments next would see none and consider them complete.
    context.router().catch_up(context.shard()).await;
    Ok(planned.keys().copied().zip(results).collect())
}

/// Validates one partition's reassignment. Returns what to send to the controller, if anything.
fn plan_reassignment<'a, B: IoBackend>(
    context: &RequestContext<B>,
    view: &MetadataView,
    partition: &Partition,
    to: Option<&'a [BrokerId]>,
    may_resize: bool,
) -> Checked<Option<(RaftGroupId, &'a [BrokerId])>> {
    let listed = view.partition(partition.raft_group).map(|(topic, _)| listed_count(topic, partition));
    let to = match to {
        None if partition.reassignment.is_none() => return Err(NO_REASSIGNMENT),
        None => &[],
        Some(to) if to.is_empty() || to.iter().any(|broker| broker.0 < 0) => return Err(NO_BROKERS),
        Some(to) if !may_resize && Some(to.len()) != listed => return Err(OTHER_FACTOR),
        Some(to) if context.router().is_alone() => {
            return (context.brokers().placement(partition).replicas == to).then_some(None).ok_or(ALONE);
        }
        Some(to) if to.len() > REPLICAS_MAX => return Err(NO_BROKERS),
        Some(to) => to,
    };
    Ok(Some((partition.raft_group, to)))
}

pub(super) fn list_reassignments<B: IoBackend>(
    context: &RequestContext<B>,
    request: ListPartitionReassignmentsRequest,
    _version: i16,
) -> ListPartitionReassignmentsResponse {
    if let denied @ Err(_) = context.authorize_cluster(Api::ListPartitionReassignments) {
        let (code, message) = outcome(Api::ListPartitionReassignments, &denied);
        return ListPartitionReassignmentsResponse::default()
            .with_error_code(code)
            .with_error_message(message);
    }
    let view = context.view();
    let brokers = context.brokers();
    let requested: Option<BTreeSet<RaftGroupId>> = request.topics.map(|topics| {
        let named = topics
            .iter()
            .flat_map(|topic| topic.partition_indexes.iter().map(|number| find(&view, &topic.name, *number)));
        named.flatten().map(|partition| partition.raft_group).collect()
    });
    let ongoing = |partition: &Partition| {
        let moving = partition.reassignment.as_ref().filter(|_| {
            requested.as_ref().is_none_or(|requested| requested.contains(&partition.raft_group))
        })?;
        let all = brokers.placement(partition).replicas;
        let without = |brokers: &[BrokerId], places: &[ShardAddress]| {
            brokers
                .iter()
                .copied()
                .filter(|broker| places.iter().all(|(node, _)| node.0 as i32 != broker.0))
                .collect()
        };
        let ongoing = OngoingPartitionReassignment::default()
            .with_partition_index(partition.number.0 as i32)
            .with_adding_replicas(without(&all[..moving.target_len], &moving.original))
            .with_removing_replicas(without(&all, &partition.places()));
        Some(ongoing.with_replicas(all))
    };
    let topics = view.topics().filter_map(|topic| {
        let partitions: Vec<_> = topic.partitions.iter().filter_map(ongoing).collect();
        (!partitions.is_empty()).then(|| {
            OngoingTopicReassignment::default().with_name(name_of(topic)).with_partitions(partitions)
        })
    });
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics.collect())
}

pub(super) async fn elect_leaders<B: IoBackend>(
    context: &RequestContext<B>,
    request: ElectLeadersRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let view = context.view();
    let is_for_all = request.topic_partitions.is_none();
    let authorized = context.authorize_cluster(Api::ElectLeaders).map_err(|_| NOT_AUTHORIZED);
    let find = |topic: &TopicName, number| authorized.and_then(|()| find(&view, topic, number));
    let whole = |topic: &Topic| (name_of(topic), (0..topic.partitions.len() as i32).collect());
    let requested: Vec<(TopicName, Vec<i32>)> = match request.topic_partitions {
        None if authorized.is_err() => Vec::new(),
        None => view.topics().map(|topic| whole(topic)).collect(),
        Some(topics) => topics.into_iter().map(|topic| (topic.topic, topic.partitions)).collect(),
    };
    let named =
        requested.iter().flat_map(|(topic, numbers)| numbers.iter().map(move |number| (topic, *number)));
    let mut distinct = BTreeMap::new();
    for (done, (topic, number)) in named.enumerate() {
        distinct.extend(find(topic, number).map(|partition| (partition.raft_group, partition)));
        context.pace(done).await;
    }
    let refused = elect(context, distinct.values().copied(), request.election_type).await;
    let elected = distinct.into_keys().filter(|raft_group| !refused.contains_key(raft_group));
    audit_partitions(context, "elect preferred leader", &view, elected);
    let mut topics = EncodedList::new(header);
    for (topic, numbers) in requested {
        let mut results = EncodedList::new(header);
        for number in numbers {
            let refusal = find(&topic, number).map_or_else(Some, |one| refused.get(&one.raft_group).copied());
            let result = PartitionResult::default()
                .with_partition_id(number)
                .with_error_code(refusal.map_or(codes::NONE, |(code, _)| code))
                .with_error_message(refusal.map(|(_, message)| StrBytes::from_static_str(message)));
            // A request for all partitions reports only those that needed an election.
            if !is_for_all || refusal != Some(NOT_NEEDED) {
                context.push(&mut results, result).await;
            }
        }
        let entry = ReplicaElectionResult::default().with_topic(topic);
        topics.push_nested(results, |results| entry.clone().with_partition_result(results));
        context.pace(topics.count()).await;
    }
    // Version 0 has no top-level error code.
    let code = authorized.err().filter(|_| header.version >= 1).map_or(codes::NONE, |(code, _)| code);
    topics.finish(|topics| {
        ElectLeadersResponse::default().with_error_code(code).with_replica_election_results(topics)
    })
}

/// Runs leader elections. Returns the partitions whose leader did not change, with the reason.
pub(super) async fn elect<B: IoBackend>(
    context: &RequestContext<B>,
    partitions: impl Iterator<Item = &Partition>,
    kind: i8,
) -> BTreeMap<RaftGroupId, StaticError> {
    let mut refused = BTreeMap::new();
    let mut by_leader = BTreeMap::<ShardAddress, Vec<RaftGroupId>>::new();
    let view = context.view();
    let policy = LeaderPolicy::of(&view);
    for partition @ Partition { raft_group, replicas, .. } in partitions {
        let only = || context.view().first_place(*raft_group)?.filter(|_| replicas.len() == 1);
        let leader = context.router().leaders().of(*raft_group).and_then(|known| known.leader).or_else(only);
        let refusal = match (kind, leader) {
            (PREFERRED, Some(leader)) if leader.0 != policy.preferred(partition).node => {
                by_leader.entry(leader).or_default().push(*raft_group);
                NOT_PREFERRED
            }
            (PREFERRED | UNCLEAN, Some(_)) => NOT_NEEDED,
            (PREFERRED, None) => NOT_PREFERRED,
            (UNCLEAN, None) => NOT_UNCLEAN,
            _ => (codes::INVALID_REQUEST, "the election type must be preferred (0) or unclean (1)"),
        };
        refused.insert(*raft_group, refusal);
    }
    let requested = by_leader.into_iter().map(|((node, shard), raft_groups)| {
        (context.router().call_node(node, shard, ElectPreferred(raft_groups.clone())), raft_groups)
    });
    for (response, raft_groups) in requested.collect::<Vec<_>>() {
        for (raft_group, _) in
            raft_groups.iter().zip(response.await.unwrap_or_default()).filter(|(_, result)| result.is_ok())
        {
            refused.remove(raft_group);
        }
    }
    refused
}
