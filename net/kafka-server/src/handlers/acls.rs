//! DescribeAcls, CreateAcls and DeleteAcls.

use super::{outcome, text};
use crate::context::RequestContext;
use bytes::Bytes;
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_kafka::messages::create_acls_request::AclCreation;
use flumen_kafka::messages::create_acls_response::AclCreationResult;
use flumen_kafka::messages::delete_acls_request::DeleteAclsFilter;
use flumen_kafka::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use flumen_kafka::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use flumen_kafka::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use flumen_kafka::{EncodedList, Header, StrBytes, encode_reply};
use flumen_model::security::{
    Acl, AclFilter, Operation, PatternFilter, PatternType, Permission, ResourceType,
};
use flumen_model::{Code, Error, Result};
use std::collections::BTreeMap;

/// The value of a filter's enum that selects all values.
const ANY: i8 = 1;
/// The pattern type of a filter that selects all ACLs that apply to a name.
const MATCH: i8 = 2;

pub(super) async fn describe_acls<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeAclsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let requested = DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type);
    let filter = authorize_acl_admin(context, header).and_then(|()| filter_of(&requested));
    let (code, message) = outcome(header.api, &filter);
    let response = DescribeAclsResponse::default().with_error_code(code).with_error_message(message);
    let Ok(filter) = filter else { return Ok(vec![encode_reply(header, &response)?]) };
    let view = context.view();
    let mut by_resource = BTreeMap::<_, Vec<&Acl>>::new();
    for (done, acl) in view.security().acls(&filter).enumerate() {
        by_resource.entry((acl.resource_type, &acl.resource_name, acl.pattern_type)).or_default().push(acl);
        context.pace(done).await;
    }
    let mut resources = EncodedList::new(header);
    for ((resource_type, name, pattern_type), acls) in by_resource {
        let mut descriptions = EncodedList::new(header);
        for acl in acls {
            context.push(&mut descriptions, description_of(acl)).await;
        }
        let resource = DescribeAclsResource::default()
            .with_resource_type(resource_type.number() as i8)
            .with_resource_name(text(name))
            .with_pattern_type(pattern_type.number() as i8);
        resources.push_nested(descriptions, |acls| resource.clone().with_acls(acls));
        context.pace(resources.count()).await;
    }
    resources.finish(|resources| response.clone().with_resources(resources))
}

/// Creates all valid ACLs of the request in one change.
pub(super) async fn create_acls<B: IoBackend>(
    context: &RequestContext<B>,
    request: CreateAclsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let authorized = authorize_acl_admin(context, header);
    let checked = |creation| authorized.clone().and_then(|()| acl_of(creation));
    let mut valid = Vec::new();
    for (done, creation) in request.creations.iter().enumerate() {
        valid.extend(checked(creation));
        context.pace(done).await;
    }
    let created = match valid.is_empty() {
        true => Ok(()),
        false => context
            .access
            .change_security(context.router(), SecurityChange::CreateAcls(valid))
            .await
            .map(drop),
    };
    let mut results = EncodedList::new(header);
    for creation in &request.creations {
        let (code, message) = outcome(header.api, &checked(creation).and_then(|_| created.clone()));
        let result = AclCreationResult::default().with_error_code(code).with_error_message(message);
        context.push(&mut results, result).await;
    }
    results.finish(|results| CreateAclsResponse::default().with_results(results))
}

pub(super) async fn delete_acls<B: IoBackend>(
    context: &RequestContext<B>,
    request: DeleteAclsRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let authorized = authorize_acl_admin(context, header);
    let mut results = EncodedList::new(header);
    for filter in &request.filters {
        let deleted = match authorized.clone().and_then(|()| filter_of(filter)) {
            Ok(filter) => {
                context.access.change_security(context.router(), SecurityChange::DeleteAcls(filter)).await
            }
            Err(error) => Err(error),
        };
        let (code, message) = outcome(header.api, &deleted);
        let mut matching = EncodedList::new(header);
        for acl in deleted.iter().flat_map(|deleted| &deleted.deleted_acls) {
            context.push(&mut matching, deletion_of(acl)).await;
        }
        let result = DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message);
        results.push_nested(matching, |matching| result.clone().with_matching_acls(matching));
        context.pace(results.count()).await;
    }
    results.finish(|results| DeleteAclsResponse::default().with_filter_results(results))
}

fn authorize_acl_admin<B: IoBackend>(context: &RequestContext<B>, header: Header) -> Result<()> {
    match context.access.is_enabled() {
        true => context.authorize_cluster(header.api),
        false => Err(Error::new(Code::SecurityDisabled, "ACLs are not enabled")),
    }
}

/// Converts the number of an enum. `field` names it in the error.
fn specific<T>(field: &str, number: i8, from_number: fn(u8) -> Option<T>) -> Result<T> {
    let value = u8::try_from(number).ok().and_then(from_number);
    value
        .ok_or_else(|| Error::new(Code::InvalidRequest, format!("{number} is not a valid {field} of an ACL")))
}

/// Like [`specific`], for a filter.
fn selected<T>(field: &str, number: i8, from_number: fn(u8) -> Option<T>) -> Result<Option<T>> {
    (number != ANY).then(|| specific(field, number, from_number)).transpose()
}

fn acl_of(creation: &AclCreation) -> Result<Acl> {
    let acl = Acl {
        resource_type: specific("resource type", creation.resource_type, ResourceType::from_number)?,
        resource_name: creation.resource_name.as_str().to_owned(),
        pattern_type: specific("pattern type", creation.resource_pattern_type, PatternType::from_number)?,
        principal: creation.principal.as_str().to_owned(),
        host: creation.host.as_str().to_owned(),
        operation: specific("operation", creation.operation, Operation::from_number)?,
        permission: specific("permission", creation.permission_type, Permission::from_number)?,
    };
    acl.validate().map(|()| acl)
}

fn filter_of(filter: &DeleteAclsFilter) -> Result<AclFilter> {
    let owned = |text: &Option<StrBytes>| text.as_ref().map(|text| text.as_str().to_owned());
    Ok(AclFilter {
        resource_type: selected("resource type", filter.resource_type_filter, ResourceType::from_number)?,
        resource_name: owned(&filter.resource_name_filter),
        pattern: match filter.pattern_type_filter {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            number => PatternFilter::Exact(specific("pattern type", number, PatternType::from_number)?),
        },
        principal: owned(&filter.principal_filter),
        host: owned(&filter.host_filter),
        operation: selected("operation", filter.operation, Operation::from_number)?,
        permission: selected("permission", filter.permission_type, Permission::from_number)?,
    })
}

fn description_of(acl: &Acl) -> AclDescription {
    AclDescription::default()
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.number() as i8)
        .with_permission_type(acl.permission.number() as i8)
}

fn deletion_of(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.number() as i8)
        .with_resource_name(text(&acl.resource_name))
        .with_pattern_type(acl.pattern_type.number() as i8)
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.number() as i8)
        .with_permission_type(acl.permission.number() as i8)
}
