//! Where a client wants the partitions of a topic to lie. How many replicas they have is its to say; on which nodes and cores
//! they lie is the cluster's own business, and a node that is alone is the only one to be named.

use crate::setup::Setup;
use flumen_engine::metadata::{MetadataView, Topic};
use flumen_kafka::codes;
use flumen_kafka::messages::BrokerId;
use flumen_kafka::messages::create_partitions_request::CreatePartitionsTopic;
use flumen_kafka::messages::create_topics_request::CreatableTopic;
use flumen_model::NodeId;
use std::collections::BTreeSet;

/// Kafka's code and why.
pub(super) type Refusal = (i16, &'static str);

const ELSEWHERE: Refusal = (
    codes::INVALID_REPLICA_ASSIGNMENT,
    "there is one node, which places partitions on its cores itself: name no other broker, or ask for a number of them",
);
const MISPLACED: Refusal = (
    codes::INVALID_REPLICA_ASSIGNMENT,
    "name as many different brokers of this cluster for each partition as it can have replicas, which is 1, or 3 from three \
     nodes on: where the replicas lie is the cluster's to decide",
);
const GAPS: Refusal = (codes::INVALID_REPLICA_ASSIGNMENT, "partitions are numbered from 0, without gaps");
const MISCOUNTED: Refusal =
    (codes::INVALID_REPLICA_ASSIGNMENT, "give as many assignments as there are to be new partitions");
const BOTH: Refusal = (
    codes::INVALID_REQUEST,
    "beside an assignment, the number of partitions and the replication factor are -1",
);

/// How many partitions a new topic is to have, and how many replicas each; -1 is for the cluster to say.
pub(super) fn size_of(
    asked: &CreatableTopic,
    setup: &Setup,
    view: &MetadataView,
) -> Result<(u32, i16), Refusal> {
    if asked.assignments.is_empty() {
        let partitions = match asked.num_partitions {
            -1 => setup.config.default_partitions,
            wanted => u32::try_from(wanted).unwrap_or(0),
        };
        return Ok((partitions, asked.replication_factor));
    }
    if (asked.num_partitions, asked.replication_factor) != (-1, -1) {
        return Err(BOTH);
    }
    let mut numbers: Vec<_> = asked.assignments.iter().map(|one| one.partition_index).collect();
    numbers.sort_unstable();
    if !(0..).zip(&numbers).all(|(number, found)| number == *found) {
        return Err(GAPS);
    }
    let replicas = asked.assignments[0].broker_ids.len();
    let factor = i16::try_from(replicas).ok().and_then(|asked| view.replication_factor(asked).ok());
    let is_given = factor.is_some_and(|factor| factor.replicas(view.size()) == replicas);
    if !(is_given && asked.assignments.iter().all(|one| is_taken(&one.broker_ids, replicas, setup, view))) {
        return Err(misplaced(setup));
    }
    Ok((numbers.len() as u32, replicas as i16))
}

/// Why a topic can't grow as it is asked to.
pub(super) fn refuse_growth(
    asked: &CreatePartitionsTopic,
    topic: &Topic,
    setup: &Setup,
    view: &MetadataView,
) -> Option<Refusal> {
    let assignments = asked.assignments.as_ref()?;
    if usize::try_from(asked.count).ok() != Some(topic.partitions.len() + assignments.len()) {
        return Some(MISCOUNTED);
    }
    let replicas = topic.partitions[0].wanted().len();
    let is_taken = assignments.iter().all(|one| is_taken(&one.broker_ids, replicas, setup, view));
    (!is_taken).then(|| misplaced(setup))
}

/// Whether these are as many different brokers as a partition has replicas. A core that is shown as a broker can't be chosen.
fn is_taken(brokers: &[BrokerId], replicas: usize, setup: &Setup, view: &MetadataView) -> bool {
    if setup.listener.is_none() {
        return matches!((brokers, &setup.brokers[..]), ([replica], [node]) if replica.0 == node.id);
    }
    let is_node = |id: i32| u32::try_from(id).is_ok_and(|id| view.node(NodeId(id)).is_some());
    let different: BTreeSet<i32> = brokers.iter().map(|broker| broker.0).filter(|id| is_node(*id)).collect();
    different.len() == replicas && brokers.len() == replicas
}

fn misplaced(setup: &Setup) -> Refusal {
    if setup.listener.is_none() { ELSEWHERE } else { MISPLACED }
}
