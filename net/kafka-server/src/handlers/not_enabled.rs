//! The ACL and quota APIs. Flumen has neither feature; tools that probe for them get an error and keep their
//! connection.

use crate::connection::Connection;
use flumen_io::IoBackend;
use flumen_kafka::messages::alter_client_quotas_response::{EntityData, EntryData};
use flumen_kafka::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use flumen_kafka::messages::create_acls_response::AclCreationResult;
use flumen_kafka::messages::delete_acls_response::DeleteAclsFilterResult;
use flumen_kafka::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest,
    DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use flumen_kafka::{StrBytes, codes};

fn no_acls() -> Option<StrBytes> {
    Some(StrBytes::from_static_str("ACLs are not enabled"))
}

fn no_quotas() -> Option<StrBytes> {
    Some(StrBytes::from_static_str("quotas are not enabled"))
}

fn no_users() -> Option<StrBytes> {
    Some(StrBytes::from_static_str("users are not enabled; start the nodes with --security"))
}

impl<B: IoBackend> Connection<B> {
    pub(super) fn refuse_handshake(&self, _: SaslHandshakeRequest, _version: i16) -> SaslHandshakeResponse {
        SaslHandshakeResponse::default().with_error_code(codes::ILLEGAL_SASL_STATE)
    }

    pub(super) fn refuse_authenticate(
        &self,
        _: SaslAuthenticateRequest,
        _version: i16,
    ) -> SaslAuthenticateResponse {
        SaslAuthenticateResponse::default().with_error_code(codes::ILLEGAL_SASL_STATE)
    }

    pub(super) fn describe_users(
        &self,
        _: DescribeUserScramCredentialsRequest,
        _version: i16,
    ) -> DescribeUserScramCredentialsResponse {
        DescribeUserScramCredentialsResponse::default()
            .with_error_code(codes::UNSUPPORTED_VERSION)
            .with_error_message(no_users())
    }

    pub(super) fn alter_users(
        &self,
        request: AlterUserScramCredentialsRequest,
        _version: i16,
    ) -> AlterUserScramCredentialsResponse {
        let deleted = request.deletions.into_iter().map(|one| one.name);
        let users: std::collections::BTreeSet<_> =
            deleted.chain(request.upsertions.into_iter().map(|one| one.name)).collect();
        let result = AlterUserScramCredentialsResult::default()
            .with_error_code(codes::UNSUPPORTED_VERSION)
            .with_error_message(no_users());
        AlterUserScramCredentialsResponse::default()
            .with_results(users.into_iter().map(|user| result.clone().with_user(user)).collect())
    }

    pub(super) fn describe_acls(&self, _: DescribeAclsRequest, _version: i16) -> DescribeAclsResponse {
        DescribeAclsResponse::default()
            .with_error_code(codes::SECURITY_DISABLED)
            .with_error_message(no_acls())
    }

    pub(super) fn create_acls(&self, request: CreateAclsRequest, _version: i16) -> CreateAclsResponse {
        let result = AclCreationResult::default()
            .with_error_code(codes::SECURITY_DISABLED)
            .with_error_message(no_acls());
        CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
    }

    pub(super) fn delete_acls(&self, request: DeleteAclsRequest, _version: i16) -> DeleteAclsResponse {
        let result = DeleteAclsFilterResult::default()
            .with_error_code(codes::SECURITY_DISABLED)
            .with_error_message(no_acls());
        DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
    }

    /// Kafka has no error code for this. Clients raise the same error themselves when a broker lacks the API.
    pub(super) fn describe_quotas(
        &self,
        _: DescribeClientQuotasRequest,
        _version: i16,
    ) -> DescribeClientQuotasResponse {
        DescribeClientQuotasResponse::default()
            .with_error_code(codes::UNSUPPORTED_VERSION)
            .with_error_message(no_quotas())
    }

    pub(super) fn alter_quotas(
        &self,
        request: AlterClientQuotasRequest,
        _version: i16,
    ) -> AlterClientQuotasResponse {
        let entries = request.entries.into_iter().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| {
                EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
            });
            EntryData::default()
                .with_error_code(codes::UNSUPPORTED_VERSION)
                .with_error_message(no_quotas())
                .with_entity(entity.collect())
        });
        AlterClientQuotasResponse::default().with_entries(entries.collect())
    }
}
