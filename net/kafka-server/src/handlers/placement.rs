//! Manual replica assignments for new partitions. They are validated first. The controller then creates the
//! partitions with its usual placement, and the empty partitions are reassigned before the client gets its
//! response.

use super::reassignments::{PREFERRED, elect, listed_count, reassign};
use crate::context::RequestContext;
use crate::setup::Setup;
use flumen_engine::metadata::{MetadataView, Node, Partition, Topic};
use flumen_io::IoBackend;
use flumen_kafka::codes;
use flumen_kafka::messages::BrokerId;
use flumen_kafka::messages::create_partitions_request::CreatePartitionsTopic;
use flumen_kafka::messages::create_topics_request::CreatableTopic;
use flumen_model::node::limits::REPLICAS_MAX;
use flumen_model::{Error, NodeId, RaftGroupId, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A Kafka error code and a constant message.
pub(super) type StaticError = (i16, &'static str);

/// The response waits at most this long for replicas and leaders to be in place. The reassignment continues
/// afterwards.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(10);

const SINGLE_NODE: StaticError = (
    codes::INVALID_REPLICA_ASSIGNMENT,
    "a standalone node places partitions on its cores itself; name no other broker, or give a \
     partition count",
);
const MISPLACED: StaticError = (
    codes::INVALID_REPLICA_ASSIGNMENT,
    "assign every partition of the topic to the same number of distinct brokers, from 1 to 5, that are \
     in the cluster and not leaving it",
);
const GAPS: StaticError =
    (codes::INVALID_REPLICA_ASSIGNMENT, "partitions must be numbered from 0, without gaps");
const MISCOUNTED: StaticError =
    (codes::INVALID_REPLICA_ASSIGNMENT, "the number of assignments must equal the number of new partitions");
const BOTH: StaticError = (
    codes::INVALID_REQUEST,
    "with a replica assignment, the number of partitions and the replication factor must be -1",
);

/// The partition count and replication factor of a new topic. A factor of -1 selects the cluster's default.
pub(super) fn size_of(
    requested: &CreatableTopic,
    setup: &Setup,
    view: &MetadataView,
) -> std::result::Result<(u32, i16), StaticError> {
    if requested.assignments.is_empty() {
        let partitions = match requested.num_partitions {
            -1 => setup.config.default_partitions,
            wanted => u32::try_from(wanted).unwrap_or(0),
        };
        return Ok((partitions, requested.replication_factor));
    }
    if (requested.num_partitions, requested.replication_factor) != (-1, -1) {
        return Err(BOTH);
    }
    let mut numbers: Vec<_> = requested.assignments.iter().map(|one| one.partition_index).collect();
    numbers.sort_unstable();
    if !(0..).zip(&numbers).all(|(number, found)| number == *found) {
        return Err(GAPS);
    }
    let replicas = requested.assignments[0].broker_ids.len();
    let is_valid = (1..=REPLICAS_MAX).contains(&replicas)
        && requested
            .assignments
            .iter()
            .all(|one| is_valid_assignment(&one.broker_ids, replicas, setup, view));
    if is_valid { Ok((numbers.len() as u32, replicas as i16)) } else { Err(misplaced(setup)) }
}

/// Validates the assignments of a CreatePartitions request.
pub(super) fn check_new_assignments(
    requested: &CreatePartitionsTopic,
    topic: &Topic,
    setup: &Setup,
    view: &MetadataView,
) -> Option<StaticError> {
    let assignments = requested.assignments.as_ref()?;
    if usize::try_from(requested.count).ok() != Some(topic.partitions.len() + assignments.len()) {
        return Some(MISCOUNTED);
    }
    // With replication factor 2 a client may name the listed replicas, or all three.
    let counts = [listed_count(topic, &topic.partitions[0]), topic.partitions[0].target_replicas().len()];
    let fits = |count| assignments.iter().all(|one| is_valid_assignment(&one.broker_ids, count, setup, view));
    (!counts.into_iter().any(fits)).then(|| misplaced(setup))
}

/// Whether `brokers` are `replicas` distinct brokers. A per-core broker cannot be chosen.
fn is_valid_assignment(brokers: &[BrokerId], replicas: usize, setup: &Setup, view: &MetadataView) -> bool {
    if setup.listener.is_none() {
        return matches!((brokers, &setup.brokers[..]), ([replica], [node]) if replica.0 == node.id);
    }
    let is_node =
        |id: &i32| u32::try_from(*id).is_ok_and(|id| view.node(NodeId(id)).is_some_and(Node::is_eligible));
    brokers.len() == replicas
        && brokers.iter().map(|broker| broker.0).filter(is_node).collect::<BTreeSet<_>>().len() == replicas
}

fn misplaced(setup: &Setup) -> StaticError {
    if setup.listener.is_none() { SINGLE_NODE } else { MISPLACED }
}

/// Reassigns newly created partitions to their requested brokers, with the first as the leader.
pub(super) async fn follow_assignments<'a, B: IoBackend>(
    context: &RequestContext<B>,
    topic: &str,
    assignments: impl Iterator<Item = (i32, &'a [BrokerId])>,
) -> Result<()> {
    let mut assignments = assignments.peekable();
    if assignments.peek().is_none() || context.router().is_alone() {
        return Ok(());
    }
    context.router().catch_up(context.shard()).await;
    let view = context.view();
    let differing = assignments.filter_map(|(number, brokers)| {
        let partition = super::partition(view.topic(topic)?, number).ok()?;
        let is_there =
            partition.target_replicas().iter().zip(brokers).all(|(has, named)| has.node.0 as i32 == named.0);
        // In a cluster of two only one node votes, and it leads regardless of the order.
        let is_fixed = brokers.len() == 2 && view.size() == 2;
        (!is_there && !is_fixed).then_some((partition.raft_group, brokers))
    });
    let differing: BTreeMap<RaftGroupId, &[BrokerId]> = differing.collect();
    if differing.is_empty() {
        return Ok(());
    }
    let moved = reassign(context, &view, &differing).await;
    moved.and_then(|results| results.into_values().collect::<Result<()>>()).map_err(|error| {
        let message = format!(
            "created the partitions of topic {topic}, but failed to reassign them to the requested \
             brokers: {}; reassign them manually",
            error.message
        );
        Error::new(error.code, message)
    })?;
    await_arrival(context, &Vec::from_iter(differing.into_keys())).await;
    Ok(())
}

/// Waits until the reassignments are complete and the preferred replicas lead, unless a replica is
/// offline.
async fn await_arrival<B: IoBackend>(context: &RequestContext<B>, raft_groups: &[RaftGroupId]) {
    let backend = context.server.backend();
    let deadline = backend.now().plus(ARRIVAL_TIMEOUT);
    let is_pending = |view: &MetadataView, partition: &Partition| {
        let leader = context.router().leader_of(view, partition.raft_group).map(|(node, _)| node);
        let has_arrived = partition.reassignment.is_none() && leader == Some(partition.replicas[0].node);
        !has_arrived && !view.is_any_offline(&partition.places())
    };
    while backend.now() < deadline {
        let view = context.view();
        let partitions = raft_groups.iter().filter_map(|raft_group| Some(view.partition(*raft_group)?.1));
        let pending: Vec<_> = partitions.filter(|partition| is_pending(&view, partition)).collect();
        if pending.is_empty() {
            return;
        }
        elect(context, pending.into_iter().filter(|partition| partition.reassignment.is_none()), PREFERRED)
            .await;
        backend.sleep(POLL_EVERY).await;
    }
}
