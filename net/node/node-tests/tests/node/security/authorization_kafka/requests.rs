//! Small valid requests. Those without a partition argument name partition 0.

use crate::common::batch;
use crate::common::kafka::{name, produce_of, text};
use bytes::Bytes;
use flumen_kafka::messages::*;
use flumen_model::TopicId;
use flumen_model::security::Acl;

/// `ConfigResource.Type`.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const GROUP: i8 = 32;
/// Kafka wants a member id of this form.
const MEMBER: &str = "AAAAAAAAAAAAAAAAAAAAAg";

pub fn group(group: &str) -> GroupId {
    GroupId(text(group))
}

pub fn produce(topic: &str) -> ProduceRequest {
    produce_of(topic, 0, -1, batch(&["value"])).with_timeout_ms(10_000)
}

pub fn produce_by_id(topic: TopicId) -> ProduceRequest {
    let mut request = produce("");
    request.topic_data[0].topic_id = topic.0;
    request
}

pub fn fetch(topics: &[&str], partition: i32) -> FetchRequest {
    let part =
        fetch_request::FetchPartition::default().with_partition(partition).with_partition_max_bytes(1 << 20);
    let topic = fetch_request::FetchTopic::default().with_partitions(vec![part]);
    let topics = topics.iter().map(|one| topic.clone().with_topic(name(one)));
    FetchRequest::default().with_min_bytes(1).with_max_bytes(1 << 20).with_topics(topics.collect())
}

pub fn fetch_by_id(topic: TopicId) -> FetchRequest {
    let mut request = fetch(&[""], 0);
    request.topics[0].topic_id = topic.0;
    request
}

pub fn list_offsets(topic: &str) -> ListOffsetsRequest {
    let part = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
    let topic = list_offsets_request::ListOffsetsTopic::default().with_name(name(topic));
    ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic.with_partitions(vec![part])])
}

pub fn epoch_end(topic: &str) -> OffsetForLeaderEpochRequest {
    use offset_for_leader_epoch_request::*;
    let topic = OffsetForLeaderTopic::default().with_topic(name(topic));
    OffsetForLeaderEpochRequest::default().with_topics(vec![topic.with_partitions(vec![Default::default()])])
}

pub fn metadata(topic: &str) -> MetadataRequest {
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(name(topic)));
    MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(false)
}

pub fn metadata_by_id(topic: TopicId) -> MetadataRequest {
    let topic = metadata_request::MetadataRequestTopic::default().with_name(None).with_topic_id(topic.0);
    metadata("").with_topics(Some(vec![topic]))
}

pub fn topic_partitions(topics: &[&str]) -> DescribeTopicPartitionsRequest {
    let topic =
        |topic: &&str| describe_topic_partitions_request::TopicRequest::default().with_name(name(topic));
    DescribeTopicPartitionsRequest::default().with_topics(topics.iter().map(topic).collect())
}

pub fn create_topic(topic: &str, partitions: i32) -> CreateTopicsRequest {
    let topic = create_topics_request::CreatableTopic::default().with_name(name(topic));
    CreateTopicsRequest::default()
        .with_topics(vec![topic.with_num_partitions(partitions).with_replication_factor(1)])
}

pub fn delete_topic(topic: &str) -> DeleteTopicsRequest {
    let topic = delete_topics_request::DeleteTopicState::default().with_name(Some(name(topic)));
    DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000)
}

pub fn delete_topic_by_id(topic: TopicId) -> DeleteTopicsRequest {
    let topic = delete_topics_request::DeleteTopicState::default().with_name(None).with_topic_id(topic.0);
    delete_topic("").with_topics(vec![topic])
}

pub fn create_partitions(topic: &str) -> CreatePartitionsRequest {
    let topic = create_partitions_request::CreatePartitionsTopic::default().with_name(name(topic));
    let request = CreatePartitionsRequest::default().with_timeout_ms(10_000).with_validate_only(true);
    request.with_topics(vec![topic.with_count(5).with_assignments(None)])
}

pub fn delete_records(topic: &str) -> DeleteRecordsRequest {
    let topic = delete_records_request::DeleteRecordsTopic::default().with_name(name(topic));
    DeleteRecordsRequest::default()
        .with_timeout_ms(10_000)
        .with_topics(vec![topic.with_partitions(vec![Default::default()])])
}

pub fn describe_producers(topic: &str) -> DescribeProducersRequest {
    let topic = describe_producers_request::TopicRequest::default().with_name(name(topic));
    DescribeProducersRequest::default().with_topics(vec![topic.with_partition_indexes(vec![0])])
}

pub fn init_producer() -> InitProducerIdRequest {
    InitProducerIdRequest::default().with_transactional_id(None)
}

pub fn commit(id: &str, topic: &str) -> OffsetCommitRequest {
    let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(name(topic));
    OffsetCommitRequest::default()
        .with_group_id(group(id))
        .with_topics(vec![topic.with_partitions(vec![Default::default()])])
}

/// For versions from 8. `None` selects all topics.
pub fn committed(id: &str, topic: Option<&str>) -> OffsetFetchRequest {
    use offset_fetch_request::*;
    let named = |topic| {
        vec![OffsetFetchRequestTopics::default().with_name(name(topic)).with_partition_indexes(vec![0])]
    };
    let requested = OffsetFetchRequestGroup::default().with_group_id(group(id)).with_topics(topic.map(named));
    OffsetFetchRequest::default().with_groups(vec![requested])
}

pub fn committed_before_8(id: &str, topic: &str) -> OffsetFetchRequest {
    let topic = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(name(topic));
    OffsetFetchRequest::default()
        .with_group_id(group(id))
        .with_topics(Some(vec![topic.with_partition_indexes(vec![0])]))
}

/// Names partition 1, so that the group keeps its committed offset.
pub fn delete_offset(id: &str, topic: &str) -> OffsetDeleteRequest {
    use offset_delete_request::*;
    let part = OffsetDeleteRequestPartition::default().with_partition_index(1);
    let topic = OffsetDeleteRequestTopic::default().with_name(name(topic)).with_partitions(vec![part]);
    OffsetDeleteRequest::default().with_group_id(group(id)).with_topics(vec![topic])
}

pub fn join(id: &str) -> JoinGroupRequest {
    let protocol = join_group_request::JoinGroupRequestProtocol::default().with_name(text("range"));
    JoinGroupRequest::default()
        .with_group_id(group(id))
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(10_000)
        .with_protocol_type(text("test"))
        .with_protocols(vec![protocol])
}

pub fn heartbeat(id: &str) -> HeartbeatRequest {
    HeartbeatRequest::default().with_group_id(group(id)).with_member_id(text(MEMBER))
}

pub fn leave(id: &str) -> LeaveGroupRequest {
    LeaveGroupRequest::default().with_group_id(group(id)).with_member_id(text(MEMBER))
}

pub fn sync(id: &str) -> SyncGroupRequest {
    SyncGroupRequest::default().with_group_id(group(id)).with_member_id(text(MEMBER))
}

pub fn describe_group(id: &str) -> DescribeGroupsRequest {
    DescribeGroupsRequest::default().with_groups(vec![group(id)]).with_include_authorized_operations(true)
}

pub fn consumer_heartbeat(id: &str, topic: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group(id))
        .with_member_id(text(MEMBER))
        .with_rebalance_timeout_ms(10_000)
        .with_subscribed_topic_names(Some(vec![name(topic)]))
        .with_topic_partitions(Some(Vec::new()))
}

pub fn share_heartbeat(id: &str, topic: &str) -> ShareGroupHeartbeatRequest {
    let request = ShareGroupHeartbeatRequest::default().with_group_id(group(id)).with_member_id(text(MEMBER));
    request.with_subscribed_topic_names(Some(vec![name(topic)]))
}

/// Opens a share session.
pub fn share_fetch(id: &str, topic: TopicId) -> ShareFetchRequest {
    let topic = share_fetch_request::FetchTopic::default().with_topic_id(topic.0);
    ShareFetchRequest::default()
        .with_group_id(Some(group(id)))
        .with_member_id(Some(text(MEMBER)))
        .with_max_records(500)
        .with_batch_size(500)
        .with_topics(vec![topic.with_partitions(vec![Default::default()])])
}

/// The second request of a share session. It accepts a record that does not exist.
pub fn share_acknowledge(id: &str, topic: TopicId) -> ShareAcknowledgeRequest {
    use share_acknowledge_request::*;
    let batch = AcknowledgementBatch::default().with_first_offset(99).with_last_offset(99);
    let part = AcknowledgePartition::default()
        .with_acknowledgement_batches(vec![batch.with_acknowledge_types(vec![1])]);
    ShareAcknowledgeRequest::default()
        .with_group_id(Some(group(id)))
        .with_member_id(Some(text(MEMBER)))
        .with_share_session_epoch(1)
        .with_topics(vec![AcknowledgeTopic::default().with_topic_id(topic.0).with_partitions(vec![part])])
}

/// `None` selects all topics.
pub fn share_offsets(id: &str, topic: Option<&str>) -> DescribeShareGroupOffsetsRequest {
    use describe_share_group_offsets_request::*;
    let named = |topic| {
        vec![
            DescribeShareGroupOffsetsRequestTopic::default()
                .with_topic_name(name(topic))
                .with_partitions(vec![0]),
        ]
    };
    let requested = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group(id));
    DescribeShareGroupOffsetsRequest::default().with_groups(vec![requested.with_topics(topic.map(named))])
}

pub fn alter_share_offsets(id: &str, topic: &str) -> AlterShareGroupOffsetsRequest {
    use alter_share_group_offsets_request::*;
    let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(name(topic));
    AlterShareGroupOffsetsRequest::default()
        .with_group_id(group(id))
        .with_topics(vec![topic.with_partitions(vec![Default::default()])])
}

pub fn delete_share_offsets(id: &str, topic: &str) -> DeleteShareGroupOffsetsRequest {
    use delete_share_group_offsets_request::*;
    let topic = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(name(topic));
    DeleteShareGroupOffsetsRequest::default().with_group_id(group(id)).with_topics(vec![topic])
}

pub fn describe_configs(kind: i8, of: &str) -> DescribeConfigsRequest {
    let resource = describe_configs_request::DescribeConfigsResource::default().with_resource_type(kind);
    DescribeConfigsRequest::default()
        .with_resources(vec![resource.with_resource_name(text(of)).with_configuration_keys(None)])
}

pub fn alter_configs(kind: i8, of: &str) -> AlterConfigsRequest {
    let resource = alter_configs_request::AlterConfigsResource::default().with_resource_type(kind);
    AlterConfigsRequest::default().with_resources(vec![resource.with_resource_name(text(of))])
}

pub fn set_config(kind: i8, of: &str, key: &str, value: &str) -> IncrementalAlterConfigsRequest {
    use incremental_alter_configs_request::*;
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(of));
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(vec![config])])
}

pub fn elect(topic: &str) -> ElectLeadersRequest {
    let topic = elect_leaders_request::TopicPartitions::default().with_topic(name(topic));
    ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic.with_partitions(vec![0])]))
}

pub fn cancel_reassignment(topic: &str) -> AlterPartitionReassignmentsRequest {
    use alter_partition_reassignments_request::*;
    let part = ReassignablePartition::default().with_replicas(None);
    let topic = ReassignableTopic::default().with_name(name(topic)).with_partitions(vec![part]);
    AlterPartitionReassignmentsRequest::default().with_topics(vec![topic])
}

pub fn describe_quorum() -> DescribeQuorumRequest {
    let topic = describe_quorum_request::TopicData::default().with_topic_name(name("__cluster_metadata"));
    DescribeQuorumRequest::default().with_topics(vec![topic.with_partitions(vec![Default::default()])])
}

pub fn create_acls(acls: &[Acl]) -> CreateAclsRequest {
    let creation = |acl: &Acl| {
        create_acls_request::AclCreation::default()
            .with_resource_type(acl.resource_type.number() as i8)
            .with_resource_name(text(&acl.resource_name))
            .with_resource_pattern_type(acl.pattern_type.number() as i8)
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation.number() as i8)
            .with_permission_type(acl.permission.number() as i8)
    };
    CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect())
}

/// Selects all ACLs of a principal.
pub fn describe_acls(principal: &str) -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(Some(text(principal)))
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1)
}

/// Selects all ACLs of a principal.
pub fn delete_acls(principal: &str) -> DeleteAclsRequest {
    let filter = delete_acls_request::DeleteAclsFilter::default()
        .with_resource_type_filter(1)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(1)
        .with_principal_filter(Some(text(principal)))
        .with_host_filter(None)
        .with_operation(1)
        .with_permission_type(1);
    DeleteAclsRequest::default().with_filters(vec![filter])
}

/// Each component is an entity type, a match type and a name.
pub fn describe_quotas(components: &[(&str, i8, Option<&str>)]) -> DescribeClientQuotasRequest {
    let components = components.iter().map(|(entity_type, match_type, name)| {
        let component =
            describe_client_quotas_request::ComponentData::default().with_entity_type(text(entity_type));
        component.with_match_type(*match_type).with_match(name.map(text))
    });
    DescribeClientQuotasRequest::default().with_components(components.collect())
}

/// A value of `None` removes the quota.
pub fn alter_quota(
    entity: &[(&str, Option<&str>)],
    key: &str,
    value: Option<f64>,
) -> AlterClientQuotasRequest {
    use alter_client_quotas_request::*;
    let entity = entity.iter().map(|(entity_type, name)| {
        EntityData::default().with_entity_type(text(entity_type)).with_entity_name(name.map(text))
    });
    let operation =
        OpData::default().with_key(text(key)).with_value(value.unwrap_or(0.0)).with_remove(value.is_none());
    let entry = EntryData::default().with_entity(entity.collect()).with_ops(vec![operation]);
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

pub fn describe_users(users: &[&str]) -> DescribeUserScramCredentialsRequest {
    let user =
        |user: &&str| describe_user_scram_credentials_request::UserName::default().with_name(text(user));
    DescribeUserScramCredentialsRequest::default().with_users(Some(users.iter().map(user).collect()))
}

pub fn upsert_user(user: &str, mechanism: i8, iterations: i32) -> AlterUserScramCredentialsRequest {
    let upsertion = alter_user_scram_credentials_request::ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(mechanism)
        .with_iterations(iterations)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(vec![7; if mechanism == 2 { 64 } else { 32 }].into());
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion])
}

pub fn delete_user(user: &str, mechanism: i8) -> AlterUserScramCredentialsRequest {
    let deletion =
        alter_user_scram_credentials_request::ScramCredentialDeletion::default().with_name(text(user));
    AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion.with_mechanism(mechanism)])
}
