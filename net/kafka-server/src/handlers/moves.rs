//! Reassignments and elections: Kafka's words for the moves that the cluster makes by itself too.

use super::placement::Refusal;
use crate::connection::Connection;
use crate::handlers::{name_of, outcome, partition, text};
use flumen_cores::{Elect, Reassign};
use flumen_engine::metadata::{MetadataView, Partition, Place, Topic};
use flumen_io::Host;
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
use flumen_kafka::{Api, codes};
use flumen_model::cluster::Target;
use flumen_model::{Code, GroupId, Kind, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// `ElectionType`.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Admin clients look for the controller anew, and ask again.
const NOT_CONTROLLER: i16 = 41;

const UNKNOWN: Refusal = (codes::UNKNOWN_TOPIC_OR_PARTITION, "there is no such partition");
const NOT_PREFERRED: Refusal =
    (80, "the replica that shall lead is away, or lacks something: see `flumen cluster status`");
const NOT_UNCLEAN: Refusal =
    (83, "most replicas are away: start them, or give them up with `flumen cluster recover`");
const NOT_NEEDED: Refusal = (84, "the partition has the leader that is asked for");
const NOT_MOVING: Refusal = (85, "the partition is not moving");
const NO_BROKERS: Refusal = (codes::INVALID_REPLICA_ASSIGNMENT, "name one broker of the cluster, or three");
const ALONE: Refusal =
    (codes::INVALID_REPLICA_ASSIGNMENT, "this node is alone: start it with --peer, and others with --join");
const OTHER_FACTOR: Refusal = (
    codes::INVALID_REPLICATION_FACTOR,
    "this would change the replication factor, which the request forbids",
);

fn find<'a>(view: &'a MetadataView, topic: &TopicName, number: i32) -> Result<&'a Partition, Refusal> {
    view.topic(topic.as_str()).and_then(|topic| partition(topic, number).ok()).ok_or(UNKNOWN)
}

impl<H: Host> Connection<H> {
    pub(super) async fn alter_reassignments(
        &self,
        request: AlterPartitionReassignmentsRequest,
        _version: i16,
    ) -> AlterPartitionReassignmentsResponse {
        let (view, may_resize) = (self.view(), request.allow_replication_factor_change);
        let mut response = AlterPartitionReassignmentsResponse::default()
            .with_allow_replication_factor_change(may_resize)
            .with_error_message(None);
        let (mut wishes, mut answered_at) = (Vec::new(), Vec::new());
        for topic in request.topics {
            let mut answers = Vec::new();
            for asked in &topic.partitions {
                let mut answer = ReassignablePartitionResponse::default()
                    .with_partition_index(asked.partition_index)
                    .with_error_message(None);
                let found = find(&view, &topic.name, asked.partition_index);
                match found.and_then(|one| self.wish(one, asked.replicas.as_deref(), may_resize)) {
                    Ok(Some(wish)) => {
                        wishes.push(wish);
                        answered_at.push((response.responses.len(), answers.len()));
                    }
                    Ok(None) => {}
                    Err((code, why)) => (answer.error_code, answer.error_message) = (code, Some(text(why))),
                }
                answers.push(answer);
            }
            response
                .responses
                .push(ReassignableTopicResponse::default().with_name(topic.name).with_partitions(answers));
        }
        if wishes.is_empty() {
            return response;
        }
        let done = self.router().ask_controller(Reassign(wishes)).await;
        (response.error_code, response.error_message) = outcome(Api::AlterPartitionReassignments, &done);
        if done.as_ref().is_err_and(|error| matches!(error.kind(), Kind::Retry | Kind::NotLeader)) {
            return response.with_error_code(NOT_CONTROLLER);
        }
        for (result, (topic, part)) in done.unwrap_or_default().iter().zip(answered_at) {
            let answer = &mut response.responses[topic].partitions[part];
            (answer.error_code, answer.error_message) = outcome(Api::AlterPartitionReassignments, result);
            if result.as_ref().is_err_and(|error| error.code == Code::InvalidReplication) {
                answer.error_code = codes::INVALID_REPLICA_ASSIGNMENT;
            }
        }
        // Whoever lists them next must not take them for done.
        self.router().catch_up(self.shard()).await;
        response
    }

    /// What the controller is asked for a partition, if anything.
    fn wish(
        &self,
        partition: &Partition,
        to: Option<&[BrokerId]>,
        may_resize: bool,
    ) -> Result<Option<(GroupId, Vec<Target>)>, Refusal> {
        let to = match to {
            None if partition.moving.is_none() => return Err(NOT_MOVING),
            None => &[],
            Some(to) if to.is_empty() || to.iter().any(|broker| broker.0 < 0) => return Err(NO_BROKERS),
            Some(to) if !may_resize && to.len() != partition.wanted().len() => return Err(OTHER_FACTOR),
            Some(to) if self.router().is_alone() => {
                return (self.brokers().placed(partition).replicas == to).then_some(None).ok_or(ALONE);
            }
            Some(to) => to,
        };
        Ok(Some((partition.group, to.iter().map(|broker| (NodeId(broker.0 as u32), None)).collect())))
    }

    pub(super) fn list_reassignments(
        &self,
        request: ListPartitionReassignmentsRequest,
        _version: i16,
    ) -> ListPartitionReassignmentsResponse {
        let (view, brokers) = (self.view(), self.brokers());
        let asked: Option<BTreeSet<GroupId>> = request.topics.map(|topics| {
            let named = topics.iter().flat_map(|topic| {
                topic.partition_indexes.iter().map(|number| find(&view, &topic.name, *number))
            });
            named.flatten().map(|partition| partition.group).collect()
        });
        let ongoing = |partition: &Partition| {
            let moving = partition
                .moving
                .as_ref()
                .filter(|_| asked.as_ref().is_none_or(|asked| asked.contains(&partition.group)))?;
            let all = brokers.placed(partition).replicas;
            let without = |brokers: &[BrokerId], places: &[Place]| {
                brokers
                    .iter()
                    .copied()
                    .filter(|broker| places.iter().all(|(node, _)| node.0 as i32 != broker.0))
                    .collect()
            };
            let ongoing = OngoingPartitionReassignment::default()
                .with_partition_index(partition.number.0 as i32)
                .with_adding_replicas(without(&all[..moving.wanted], &moving.before))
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

    pub(super) async fn elect_leaders(
        &self,
        request: ElectLeadersRequest,
        _version: i16,
    ) -> ElectLeadersResponse {
        let (view, is_of_all) = (self.view(), request.topic_partitions.is_none());
        let whole = |topic: &Topic| (name_of(topic), (0..topic.partitions.len() as i32).collect());
        let asked: Vec<(TopicName, Vec<i32>)> = match request.topic_partitions {
            None => view.topics().map(|topic| whole(topic)).collect(),
            Some(topics) => topics.into_iter().map(|topic| (topic.topic, topic.partitions)).collect(),
        };
        let named = asked
            .iter()
            .flat_map(|(topic, numbers)| numbers.iter().flat_map(|number| find(&view, topic, *number)));
        let refused = self.elect(named, request.election_type).await;
        let results = asked.into_iter().map(|(topic, numbers)| {
            let results = numbers.into_iter().filter_map(|number| {
                let refusal =
                    find(&view, &topic, number).map_or_else(Some, |one| refused.get(&one.group).copied());
                let result = PartitionResult::default()
                    .with_partition_id(number)
                    .with_error_code(refusal.map_or(codes::NONE, |(code, _)| code));
                // Whoever asks for all hears of those that needed it.
                (!is_of_all || refusal != Some(NOT_NEEDED))
                    .then(|| result.with_error_message(refusal.map(|(_, why)| text(why))))
            });
            ReplicaElectionResult::default().with_partition_result(results.collect()).with_topic(topic)
        });
        ElectLeadersResponse::default().with_replica_election_results(results.collect())
    }

    /// Gives the partitions that have got no new leader, and why.
    async fn elect(
        &self,
        partitions: impl Iterator<Item = &Partition>,
        kind: i8,
    ) -> BTreeMap<GroupId, Refusal> {
        let (mut refused, mut by_leader) = (BTreeMap::new(), BTreeMap::<Place, Vec<GroupId>>::new());
        for Partition { group, replicas, .. } in partitions {
            let only = || {
                Some(replicas[0].place())
                    .filter(|_| replicas.len() == 1)
                    .and(self.view().first_place(*group)?)
            };
            let leader = self.router().leaders().of(*group).and_then(|known| known.leader).or_else(only);
            let refusal = match (kind, leader) {
                (PREFERRED, Some(leader)) if leader.0 != replicas[0].node => {
                    by_leader.entry(leader).or_default().push(*group);
                    NOT_PREFERRED
                }
                (PREFERRED | UNCLEAN, Some(_)) => NOT_NEEDED,
                (PREFERRED, None) => NOT_PREFERRED,
                (UNCLEAN, None) => NOT_UNCLEAN,
                _ => (codes::INVALID_REQUEST, "an election is preferred (0) or unclean (1)"),
            };
            refused.insert(*group, refusal);
        }
        let asked = by_leader.into_iter().map(|((node, shard), groups)| {
            (self.router().ask_at(node, shard, Elect(groups.clone())), groups)
        });
        for (answer, groups) in asked.collect::<Vec<_>>() {
            for (group, _) in
                groups.iter().zip(answer.await.unwrap_or_default()).filter(|(_, result)| result.is_ok())
            {
                refused.remove(group);
            }
        }
        refused
    }
}
