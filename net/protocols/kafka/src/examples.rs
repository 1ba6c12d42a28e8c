//! An example request for each API and version, with an element in every list. For tests and fuzzing.
//!
//! The public functions are `#[inline]`, so that their callers compile them, and a build of the binary does not.

mod security;
mod share;
mod tools;
mod transactions;

use crate::messages::*;
use crate::{Api, Header, StrBytes};
use bytes::Bytes;
use kafka_protocol::protocol::Encodable;
use uuid::Uuid;

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

fn topic() -> TopicName {
    TopicName(text("orders"))
}

const ID: Uuid = Uuid::from_u128(0x1234);

fn body(message: &impl Encodable, version: i16) -> Vec<u8> {
    let mut out = Vec::new();
    message.encode(&mut out, version).expect("the example uses only fields of this version");
    out
}

/// Frames a body, including the length prefix.
#[inline]
pub fn frame(header: Header, body: &[u8]) -> Vec<u8> {
    crate::client::frame(header, "example", body)
}

/// The body of the example request.
#[inline]
pub fn example(Header { api, version, .. }: Header) -> Vec<u8> {
    match api {
        Api::Produce => body(&produce(version), version),
        Api::Fetch => body(&fetch(version), version),
        Api::ListOffsets => list_offsets(version),
        Api::Metadata => metadata(version),
        Api::FindCoordinator => find_coordinator(version),
        Api::OffsetCommit => offset_commit(version),
        Api::OffsetFetch if version < 8 => offset_fetch_before_8(version),
        Api::OffsetFetch => offset_fetch(version),
        Api::JoinGroup => join_group(version),
        Api::Heartbeat => body(&HeartbeatRequest::default().with_member_id(text("me")), version),
        Api::LeaveGroup if version < 3 => leave_group_before_3(version),
        Api::LeaveGroup => leave_group(version),
        Api::SyncGroup => sync_group(version),
        Api::DescribeGroups => describe_groups(version),
        Api::ListGroups => list_groups(version),
        Api::DeleteGroups => delete_groups(version),
        Api::OffsetDelete => offset_delete(version),
        Api::ApiVersions => api_versions(version),
        Api::CreateTopics => create_topics(version),
        Api::DeleteTopics => delete_topics(version),
        Api::DeleteRecords => delete_records(version),
        Api::InitProducerId => init_producer_id(version),
        Api::OffsetForLeaderEpoch => offset_for_leader_epoch(version),
        Api::DescribeConfigs => describe_configs(version),
        Api::AlterConfigs => alter_configs(version),
        Api::IncrementalAlterConfigs => incremental_alter_configs(version),
        Api::DescribeLogDirs => describe_log_dirs(version),
        Api::CreatePartitions => create_partitions(version),
        Api::ElectLeaders => elect_leaders(version),
        Api::AlterPartitionReassignments => alter_reassignments(version),
        Api::ListPartitionReassignments => list_reassignments(version),
        Api::DescribeCluster => body(&DescribeClusterRequest::default(), version),
        Api::DescribeProducers => describe_producers(version),
        Api::ConsumerGroupHeartbeat => consumer_group_heartbeat(version),
        Api::ConsumerGroupDescribe => {
            let request = ConsumerGroupDescribeRequest::default();
            body(&request.with_group_ids(vec![GroupId(text("billing"))]), version)
        }
        Api::DescribeTopicPartitions => describe_topic_partitions(version),
        Api::DescribeAcls => tools::describe_acls(version),
        Api::CreateAcls => tools::create_acls(version),
        Api::DeleteAcls => tools::delete_acls(version),
        Api::DescribeClientQuotas => tools::describe_quotas(version),
        Api::AlterClientQuotas => tools::alter_quotas(version),
        Api::SaslHandshake => security::handshake(version),
        Api::SaslAuthenticate => security::authenticate(version),
        Api::DescribeUserScramCredentials => security::describe_users(version),
        Api::AlterUserScramCredentials => security::alter_users(version),
        Api::AddPartitionsToTxn => transactions::add_partitions(version),
        Api::AddOffsetsToTxn => transactions::add_offsets(version),
        Api::EndTxn => transactions::end(version),
        Api::WriteTxnMarkers => transactions::write_markers(version),
        Api::TxnOffsetCommit => transactions::commit_offsets(version),
        Api::DescribeTransactions => transactions::describe(version),
        Api::ListTransactions => transactions::list(version),
        Api::DescribeQuorum => tools::describe_quorum(version),
        Api::ListConfigResources => tools::list_config_resources(version),
        Api::ShareGroupHeartbeat => share::heartbeat(),
        Api::ShareGroupDescribe => share::describe(),
        Api::ShareFetch => share::fetch(version),
        Api::ShareAcknowledge => share::acknowledge(version),
        Api::DescribeShareGroupOffsets => share::describe_offsets(),
        Api::AlterShareGroupOffsets => share::alter_offsets(),
        Api::DeleteShareGroupOffsets => share::delete_offsets(),
    }
}

fn list_offsets(version: i16) -> Vec<u8> {
    let part = list_offsets_request::ListOffsetsPartition::default().with_partition_index(1);
    let topic = list_offsets_request::ListOffsetsTopic::default()
        .with_name(topic())
        .with_partitions(vec![part.clone(), part]);
    body(&ListOffsetsRequest::default().with_topics(vec![topic]), version)
}

fn metadata(version: i16) -> Vec<u8> {
    let one = metadata_request::MetadataRequestTopic::default().with_name(Some(topic()));
    body(&MetadataRequest::default().with_topics(Some(vec![one.clone(), one])), version)
}

fn find_coordinator(version: i16) -> Vec<u8> {
    let request = FindCoordinatorRequest::default();
    let request = match version < 4 {
        true => request.with_key(text("billing")),
        false => request.with_coordinator_keys(vec![text("billing"), text("mail")]),
    };
    body(&request, version)
}

fn offset_commit(version: i16) -> Vec<u8> {
    let part = offset_commit_request::OffsetCommitRequestPartition::default();
    let topic = offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(topic())
        .with_partitions(vec![part]);
    let request = OffsetCommitRequest::default().with_topics(vec![topic]).with_member_id(text("me"));
    body(&request, version)
}

fn offset_fetch_before_8(version: i16) -> Vec<u8> {
    let topic = offset_fetch_request::OffsetFetchRequestTopic::default()
        .with_name(topic())
        .with_partition_indexes(vec![0, 1]);
    body(&OffsetFetchRequest::default().with_topics(Some(vec![topic])), version)
}

fn offset_fetch(version: i16) -> Vec<u8> {
    let topic = offset_fetch_request::OffsetFetchRequestTopics::default()
        .with_name(topic())
        .with_partition_indexes(vec![0, 1]);
    let group = offset_fetch_request::OffsetFetchRequestGroup::default().with_topics(Some(vec![topic]));
    body(&OffsetFetchRequest::default().with_groups(vec![group]), version)
}

fn join_group(version: i16) -> Vec<u8> {
    let protocol = join_group_request::JoinGroupRequestProtocol::default()
        .with_name(text("range"))
        .with_metadata(Bytes::from_static(b"topics"));
    body(&JoinGroupRequest::default().with_protocols(vec![protocol]), version)
}

fn leave_group_before_3(version: i16) -> Vec<u8> {
    body(&LeaveGroupRequest::default().with_member_id(text("me")), version)
}

fn leave_group(version: i16) -> Vec<u8> {
    let member = leave_group_request::MemberIdentity::default().with_member_id(text("me"));
    body(&LeaveGroupRequest::default().with_members(vec![member]), version)
}

fn sync_group(version: i16) -> Vec<u8> {
    let assignment = sync_group_request::SyncGroupRequestAssignment::default()
        .with_assignment(Bytes::from_static(b"partitions"));
    body(&SyncGroupRequest::default().with_assignments(vec![assignment]), version)
}

fn describe_groups(version: i16) -> Vec<u8> {
    body(&DescribeGroupsRequest::default().with_groups(vec![GroupId(text("billing"))]), version)
}

fn list_groups(version: i16) -> Vec<u8> {
    let request = ListGroupsRequest::default();
    let request = if version < 4 { request } else { request.with_states_filter(vec![text("Stable")]) };
    body(&request, version)
}

fn delete_groups(version: i16) -> Vec<u8> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("billing"))]);
    body(&request, version)
}

fn offset_delete(version: i16) -> Vec<u8> {
    let part = offset_delete_request::OffsetDeleteRequestPartition::default();
    let topic = offset_delete_request::OffsetDeleteRequestTopic::default()
        .with_name(topic())
        .with_partitions(vec![part]);
    body(&OffsetDeleteRequest::default().with_topics(vec![topic]), version)
}

fn consumer_group_heartbeat(version: i16) -> Vec<u8> {
    let has = consumer_group_heartbeat_request::TopicPartitions::default()
        .with_topic_id(ID)
        .with_partitions(vec![0, 1]);
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("billing")))
        .with_member_id(text("me"))
        .with_subscribed_topic_names(Some(vec![topic()]))
        .with_topic_partitions(Some(vec![has]));
    let pattern = (version >= 1).then(|| text("ord.*"));
    body(&request.with_subscribed_topic_regex(pattern), version)
}

fn api_versions(version: i16) -> Vec<u8> {
    let request = ApiVersionsRequest::default();
    let request = match version < 3 {
        true => request,
        false => request.with_client_software_name(text("me")).with_client_software_version(text("1")),
    };
    body(&request, version)
}

fn create_topics(version: i16) -> Vec<u8> {
    let assignment = create_topics_request::CreatableReplicaAssignment::default()
        .with_broker_ids(vec![BrokerId(1), BrokerId(2)]);
    let config = create_topics_request::CreatableTopicConfig::default()
        .with_name(text("retention.ms"))
        .with_value(Some(text("1")));
    let topic = create_topics_request::CreatableTopic::default()
        .with_name(topic())
        .with_assignments(vec![assignment])
        .with_configs(vec![config]);
    body(&CreateTopicsRequest::default().with_topics(vec![topic]), version)
}

fn delete_topics(version: i16) -> Vec<u8> {
    let state = delete_topics_request::DeleteTopicState::default().with_topic_id(ID);
    let request = DeleteTopicsRequest::default();
    let request = match version < 6 {
        true => request.with_topic_names(vec![topic()]),
        false => request.with_topics(vec![state]),
    };
    body(&request, version)
}

fn delete_records(version: i16) -> Vec<u8> {
    let part = delete_records_request::DeleteRecordsPartition::default();
    let topic =
        delete_records_request::DeleteRecordsTopic::default().with_name(topic()).with_partitions(vec![part]);
    body(&DeleteRecordsRequest::default().with_topics(vec![topic]), version)
}

fn init_producer_id(version: i16) -> Vec<u8> {
    body(&InitProducerIdRequest::default().with_transactional_id(Some(text("t").into())), version)
}

fn offset_for_leader_epoch(version: i16) -> Vec<u8> {
    let part = offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
    let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default()
        .with_topic(topic())
        .with_partitions(vec![part]);
    body(&OffsetForLeaderEpochRequest::default().with_topics(vec![topic]), version)
}

fn describe_configs(version: i16) -> Vec<u8> {
    let resource = describe_configs_request::DescribeConfigsResource::default()
        .with_resource_name(text("orders"))
        .with_configuration_keys(Some(vec![text("retention.ms")]));
    body(&DescribeConfigsRequest::default().with_resources(vec![resource]), version)
}

fn alter_configs(version: i16) -> Vec<u8> {
    let config = alter_configs_request::AlterableConfig::default().with_name(text("segment.ms"));
    let resource = alter_configs_request::AlterConfigsResource::default().with_configs(vec![config]);
    body(&AlterConfigsRequest::default().with_resources(vec![resource]), version)
}

fn incremental_alter_configs(version: i16) -> Vec<u8> {
    let config = incremental_alter_configs_request::AlterableConfig::default();
    let resource =
        incremental_alter_configs_request::AlterConfigsResource::default().with_configs(vec![config]);
    body(&IncrementalAlterConfigsRequest::default().with_resources(vec![resource]), version)
}

fn describe_log_dirs(version: i16) -> Vec<u8> {
    let topic = describe_log_dirs_request::DescribableLogDirTopic::default()
        .with_topic(topic())
        .with_partitions(vec![0, 1]);
    body(&DescribeLogDirsRequest::default().with_topics(Some(vec![topic])), version)
}

fn elect_leaders(version: i16) -> Vec<u8> {
    let topic =
        elect_leaders_request::TopicPartitions::default().with_topic(topic()).with_partitions(vec![0]);
    body(&ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic])), version)
}

fn alter_reassignments(version: i16) -> Vec<u8> {
    use alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let parts = [Some(vec![BrokerId(1)]), None].map(|to| ReassignablePartition::default().with_replicas(to));
    let topic = ReassignableTopic::default().with_name(topic()).with_partitions(parts.into());
    body(&AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]), version)
}

fn list_reassignments(version: i16) -> Vec<u8> {
    let topic = list_partition_reassignments_request::ListPartitionReassignmentsTopics::default()
        .with_name(topic())
        .with_partition_indexes(vec![0]);
    body(&ListPartitionReassignmentsRequest::default().with_topics(Some(vec![topic])), version)
}

fn create_partitions(version: i16) -> Vec<u8> {
    let assignment =
        create_partitions_request::CreatePartitionsAssignment::default().with_broker_ids(vec![BrokerId(1)]);
    let topic = create_partitions_request::CreatePartitionsTopic::default()
        .with_name(topic())
        .with_assignments(Some(vec![assignment]));
    body(&CreatePartitionsRequest::default().with_topics(vec![topic]), version)
}

fn describe_producers(version: i16) -> Vec<u8> {
    let topic = describe_producers_request::TopicRequest::default()
        .with_name(topic())
        .with_partition_indexes(vec![0, 1]);
    body(&DescribeProducersRequest::default().with_topics(vec![topic]), version)
}

fn describe_topic_partitions(version: i16) -> Vec<u8> {
    let requested = describe_topic_partitions_request::TopicRequest::default().with_name(topic());
    let cursor = describe_topic_partitions_request::Cursor::default().with_topic_name(topic());
    let request = DescribeTopicPartitionsRequest::default();
    body(&request.with_topics(vec![requested]).with_cursor(Some(cursor)), version)
}

/// Two topics, the first with two partitions.
#[inline]
pub fn produce(version: i16) -> ProduceRequest {
    let part = |number: i32, records: &'static [u8]| {
        produce_request::PartitionProduceData::default()
            .with_index(number)
            .with_records(Some(Bytes::from_static(records)))
    };
    let one = produce_request::TopicProduceData::default();
    let one = if version < 13 { one.with_name(topic()) } else { one.with_topic_id(ID) };
    let topics = vec![
        one.clone().with_partition_data(vec![part(3, b"first batch"), part(1, b"")]),
        one.with_partition_data(vec![part(2, b"third")]),
    ];
    ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(topics)
}

/// Two partitions of one topic, and some to remove from the session.
#[inline]
pub fn fetch(version: i16) -> FetchRequest {
    let part = |number: i32| {
        let part = fetch_request::FetchPartition::default()
            .with_partition(number)
            .with_fetch_offset(i64::from(number) + 100)
            .with_partition_max_bytes(1 << 20);
        if version >= 9 { part.with_current_leader_epoch(4) } else { part }
    };
    let one = fetch_request::FetchTopic::default().with_partitions(vec![part(0), part(5)]);
    let one = if version < 13 { one.with_topic(topic()) } else { one.with_topic_id(ID) };
    let request = FetchRequest::default()
        .with_max_wait_ms(500)
        .with_min_bytes(1)
        .with_max_bytes(1 << 24)
        .with_topics(vec![one]);
    if version < 7 {
        return request;
    }
    let forgotten = fetch_request::ForgottenTopic::default().with_partitions(vec![1, 2]);
    let forgotten = if version < 13 { forgotten.with_topic(topic()) } else { forgotten.with_topic_id(ID) };
    request.with_session_id(0).with_session_epoch(0).with_forgotten_topics_data(vec![forgotten])
}
