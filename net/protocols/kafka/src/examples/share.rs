//! Example share group requests. The `kafka-protocol` crate encodes their first versions; fields of later
//! versions are inserted by hand.

use super::{ID, body, text, topic};
use crate::messages::*;

const GROUP: &str = "workers";
const MEMBER: &str = "me";
/// The size of the group id and member id with their lengths, and the session epoch.
const SESSION_BYTES: usize = 1 + GROUP.len() + 1 + MEMBER.len() + 4;

fn group() -> GroupId {
    GroupId(text(GROUP))
}

/// The version 1 body, or for version 2 that body with `fields` inserted at `at`.
fn with_fields(version: i16, first: Vec<u8>, at: usize, fields: &[u8]) -> Vec<u8> {
    if version < 2 { first } else { [&first[..at], fields, &first[at..]].concat() }
}

pub(super) fn heartbeat() -> Vec<u8> {
    let request = ShareGroupHeartbeatRequest::default().with_group_id(group()).with_member_id(text(MEMBER));
    body(&request.with_subscribed_topic_names(Some(vec![topic()])), 1)
}

pub(super) fn describe() -> Vec<u8> {
    body(&ShareGroupDescribeRequest::default().with_group_ids(vec![group()]), 1)
}

pub(super) fn fetch(version: i16) -> Vec<u8> {
    use share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
    let request = ShareFetchRequest::default()
        .with_group_id(Some(group()))
        .with_member_id(Some(text(MEMBER)))
        .with_max_records(500)
        .with_topics(vec![
            FetchTopic::default().with_topic_id(ID).with_partitions(vec![FetchPartition::default()]),
        ])
        .with_forgotten_topics_data(vec![
            ForgottenTopic::default().with_topic_id(ID).with_partitions(vec![2]),
        ]);
    with_fields(version, body(&request, 1), SESSION_BYTES + 5 * 4, &[1, 0])
}

pub(super) fn acknowledge(version: i16) -> Vec<u8> {
    use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
    let batch = AcknowledgementBatch::default().with_last_offset(2).with_acknowledge_types(vec![1, 2, 3]);
    let part = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
    let request = ShareAcknowledgeRequest::default()
        .with_group_id(Some(group()))
        .with_member_id(Some(text(MEMBER)))
        .with_share_session_epoch(1)
        .with_topics(vec![AcknowledgeTopic::default().with_topic_id(ID).with_partitions(vec![part])]);
    with_fields(version, body(&request, 1), SESSION_BYTES, &[0])
}

pub(super) fn describe_offsets() -> Vec<u8> {
    use describe_share_group_offsets_request::*;
    let requested =
        DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(topic()).with_partitions(vec![0]);
    let requested = DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group())
        .with_topics(Some(vec![requested]));
    body(&DescribeShareGroupOffsetsRequest::default().with_groups(vec![requested]), 0)
}

pub(super) fn alter_offsets() -> Vec<u8> {
    use alter_share_group_offsets_request::*;
    let part = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(1);
    let requested =
        AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic()).with_partitions(vec![part]);
    body(&AlterShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(vec![requested]), 0)
}

pub(super) fn delete_offsets() -> Vec<u8> {
    use delete_share_group_offsets_request::*;
    let requested = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic());
    body(&DeleteShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(vec![requested]), 0)
}
