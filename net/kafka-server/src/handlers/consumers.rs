//! ConsumerGroupHeartbeat and ConsumerGroupDescribe (KIP-848). The group coordinator computes the
//! assignments.

use super::groups::{describe_each, group_operations};
use crate::context::RequestContext;
use crate::handlers::groups::{owned, owned_option, shared};
use crate::handlers::{name_of, text};
use crate::kafka_code;
use bytes::Bytes;
use flumen_engine::groups::{self, Assigned, ConsumerDescription, ConsumerGroupDescription};
use flumen_io::IoBackend;
use flumen_kafka::messages::consumer_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member, TopicPartitions as DescribedPartitions,
};
use flumen_kafka::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use flumen_kafka::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, GroupId, TopicName,
};
use flumen_kafka::{Api, Header, StrBytes, codes};
use flumen_model::{PartitionNumber, Result, TopicId};

/// The `MemberType` of the classic protocol and of the consumer protocol.
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

/// Responds once the member's changes are durable.
pub(super) async fn consumer_heartbeat<B: IoBackend>(
    context: &RequestContext<B>,
    request: ConsumerGroupHeartbeatRequest,
    version: i16,
) -> ConsumerGroupHeartbeatResponse {
    let refused = |code: i16, message: &str| {
        ConsumerGroupHeartbeatResponse::default()
            .with_error_code(code)
            .with_error_message(Some(text(message)))
    };
    let topics = request.subscribed_topic_names.as_deref();
    if let Err(error) = context.authorize_member(Api::ConsumerGroupHeartbeat, &request.group_id, topics) {
        return refused(error.code.kafka(), &error.message);
    }
    if version >= 1 && request.member_id.is_empty() {
        return refused(codes::INVALID_REQUEST, "the member id must not be empty; the client generates it");
    }
    if request.rack_id.as_ref().is_some_and(|rack| rack.is_empty()) {
        return refused(codes::INVALID_REQUEST, "the rack id must not be empty");
    }
    let has = request.topic_partitions.map(|topics| {
        let numbers = |numbers: Vec<i32>| {
            numbers.into_iter().filter_map(|number| u32::try_from(number).ok()).map(PartitionNumber)
        };
        let topics = topics.into_iter();
        topics.map(|topic| (TopicId(topic.topic_id), numbers(topic.partitions).collect())).collect()
    });
    let names = |topics: Vec<TopicName>| topics.iter().map(|topic| owned(topic)).collect();
    let coordinator_request = groups::ConsumerHeartbeat {
        group: owned(&request.group_id),
        member: owned(&request.member_id),
        epoch: request.member_epoch,
        instance: owned_option(&request.instance_id),
        client_id: context.client_id.borrow().clone(),
        client_host: format!("/{}", context.peer.ip()),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms >= 0),
        topics: request.subscribed_topic_names.map(names),
        pattern: owned_option(&request.subscribed_topic_regex),
        assignor: owned_option(&request.server_assignor),
        owned: has,
    };
    let result = match send_heartbeat(context, coordinator_request).await {
        Ok(result) => result,
        Err(error) => return refused(kafka_code(Api::ConsumerGroupHeartbeat, &error), &error.message),
    };
    let assignment = result.assigned.map(|assigned| {
        let topics = assigned.into_iter().map(|(topic, partitions)| {
            TopicPartitions::default().with_topic_id(topic.0).with_partitions(numbers(partitions))
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(result.member)))
        .with_member_epoch(result.epoch)
        .with_heartbeat_interval_ms(result.heartbeat_interval_ms)
        .with_assignment(assignment)
}

/// With security, the coordinator needs the principal: a pattern finds only topics that the member may
/// describe.
async fn send_heartbeat<B: IoBackend>(
    context: &RequestContext<B>,
    heartbeat: groups::ConsumerHeartbeat,
) -> Result<groups::HeartbeatResponse> {
    if !context.access.is_enabled() || context.shard().with_view(|view| view.security().mode().is_none()) {
        return context.router().call_coordinator(heartbeat).await;
    }
    let principal = context.access.principals();
    let host = context.peer.ip();
    let heartbeat = groups::AuthenticatedHeartbeat { heartbeat, principal, host };
    Box::pin(context.router().call_coordinator(heartbeat)).await
}

pub(super) async fn describe_consumer_groups<B: IoBackend>(
    context: &RequestContext<B>,
    request: ConsumerGroupDescribeRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let entry = |id: GroupId, described: Result<ConsumerGroupDescription>| {
        let described = described.and_then(|group| {
            let assigned =
                group.members.iter().flat_map(|member| member.assigned.iter().chain(&member.target));
            context.authorize_assignments(header.api, assigned.map(|(topic, _)| *topic))?;
            Ok(group)
        });
        let operations = group_operations(context, &id, &described, request.include_authorized_operations);
        describe_group(context, described).with_group_id(id).with_authorized_operations(operations)
    };
    let describe = |groups| groups::DescribeConsumerGroups { groups };
    let groups = describe_each(context, header, &request.group_ids, describe, entry).await;
    groups.finish(|groups| ConsumerGroupDescribeResponse::default().with_groups(groups))
}

fn describe_group<B: IoBackend>(
    context: &RequestContext<B>,
    described: Result<ConsumerGroupDescription>,
) -> DescribedGroup {
    match described {
        Err(error) => DescribedGroup::default()
            .with_error_code(kafka_code(Api::ConsumerGroupDescribe, &error))
            .with_error_message(Some(text(error.message))),
        Ok(group) => DescribedGroup::default()
            .with_group_state(StrBytes::from_static_str(group.status.name()))
            .with_group_epoch(group.epoch)
            .with_assignment_epoch(group.assignment_epoch)
            .with_assignor_name(text(group.assignor))
            .with_members(group.members.into_iter().map(|member| describe_member(context, member)).collect()),
    }
}

fn describe_member<B: IoBackend>(context: &RequestContext<B>, member: ConsumerDescription) -> Member {
    Member::default()
        .with_member_id(text(member.member))
        .with_instance_id(shared(&member.instance))
        .with_member_epoch(member.epoch)
        .with_client_id(text(member.client_id))
        .with_client_host(text(member.client_host))
        .with_subscribed_topic_names(member.topics.into_iter().map(|name| TopicName(text(name))).collect())
        .with_subscribed_topic_regex(shared(&member.pattern))
        .with_assignment(named(context, member.assigned))
        .with_target_assignment(named(context, member.target))
        .with_member_type(if member.is_classic { CLASSIC } else { CONSUMER })
}

/// Adds topic names to an assignment, omitting deleted topics.
fn named<B: IoBackend>(context: &RequestContext<B>, assigned: Assigned) -> DescribedAssignment {
    let view = context.view();
    let topics = assigned.into_iter().filter_map(|(id, partitions)| {
        let topic = DescribedPartitions::default().with_topic_name(name_of(view.topic_by_id(id)?));
        Some(topic.with_topic_id(id.0).with_partitions(numbers(partitions)))
    });
    DescribedAssignment::default().with_topic_partitions(topics.collect())
}

pub(super) fn numbers(partitions: Vec<PartitionNumber>) -> Vec<i32> {
    partitions.into_iter().map(|number| number.0 as i32).collect()
}
