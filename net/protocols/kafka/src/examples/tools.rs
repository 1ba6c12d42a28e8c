//! Example requests of the APIs that administration tools probe: ACLs, quotas, the quorum and configuration
//! resources.

use super::{body, text, topic};
use crate::messages::*;

pub(super) fn describe_acls(version: i16) -> Vec<u8> {
    body(&DescribeAclsRequest::default().with_principal_filter(Some(text("User:a"))), version)
}

pub(super) fn create_acls(version: i16) -> Vec<u8> {
    let creation = create_acls_request::AclCreation::default().with_principal(text("User:a"));
    body(&CreateAclsRequest::default().with_creations(vec![creation]), version)
}

pub(super) fn delete_acls(version: i16) -> Vec<u8> {
    let filter = delete_acls_request::DeleteAclsFilter::default().with_host_filter(Some(text("*")));
    body(&DeleteAclsRequest::default().with_filters(vec![filter]), version)
}

pub(super) fn describe_quotas(version: i16) -> Vec<u8> {
    let component = describe_client_quotas_request::ComponentData::default().with_entity_type(text("user"));
    body(&DescribeClientQuotasRequest::default().with_components(vec![component]), version)
}

pub(super) fn alter_quotas(version: i16) -> Vec<u8> {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let entry = EntryData::default()
        .with_entity(vec![EntityData::default().with_entity_type(text("user"))])
        .with_ops(vec![OpData::default().with_key(text("producer_byte_rate"))]);
    body(&AlterClientQuotasRequest::default().with_entries(vec![entry]), version)
}

pub(super) fn describe_quorum(version: i16) -> Vec<u8> {
    use describe_quorum_request::{PartitionData, TopicData};
    let topic = TopicData::default().with_topic_name(topic()).with_partitions(vec![PartitionData::default()]);
    body(&DescribeQuorumRequest::default().with_topics(vec![topic]), version)
}

pub(super) fn list_config_resources(version: i16) -> Vec<u8> {
    let types = if version == 0 { Vec::new() } else { vec![2, 4] };
    body(&ListConfigResourcesRequest::default().with_resource_types(types), version)
}
