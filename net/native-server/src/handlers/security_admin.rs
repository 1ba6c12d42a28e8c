//! Handlers for users, ACLs, quotas and the security mode. Lists come from this shard's copy of the metadata,
//! so they need no quorum. The controller makes each change, and the response is sent once this shard has
//! applied it.

use crate::context::RequestContext;
use crate::handlers::{reply, unexpected};
use bytes::Bytes;
use flumen_engine::metadata::Node;
use flumen_engine::security::{SecurityChange, SecurityTables, User};
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::security::{Acl, SecurityMode};
use flumen_wire::node::*;
use flumen_wire::{AnyRequest, Empty};

/// Handles an authorized request of a kind from ListUsers to SecurityStatus.
pub(crate) async fn handle_security_admin<B: IoBackend>(
    context: &RequestContext<B>,
    correlation: u32,
    request: AnyRequest,
) -> Result<Vec<Bytes>> {
    let tables = context.shard.with_view(|view| view.security().clone());
    Ok(match request {
        AnyRequest::ListUsers(_) => reply::<ListUsersRequest>(correlation, &users(&tables)),
        AnyRequest::AlterUser(AlterUserRequest { name, credentials: upsert, must_be_new }) => {
            change(context, SecurityChange::AlterUser { name, upsert, delete: Vec::new(), must_be_new })
                .await?;
            reply::<AlterUserRequest>(correlation, &Empty)
        }
        AnyRequest::DeleteUser(DeleteUserRequest { name }) => {
            let acls = change(context, SecurityChange::DeleteUser { name }).await?;
            reply::<DeleteUserRequest>(correlation, &AclsReply { acls })
        }
        AnyRequest::SetSuperUser(SetSuperUserRequest { principal, is_super_user }) => {
            change(context, SecurityChange::SetSuperUser { principal, is_super_user }).await?;
            reply::<SetSuperUserRequest>(correlation, &Empty)
        }
        AnyRequest::ListAcls(ListAclsRequest { filter }) => reply::<ListAclsRequest>(
            correlation,
            &AclsReply { acls: tables.acls(&filter).cloned().collect() },
        ),
        AnyRequest::CreateAcls(CreateAclsRequest { acls }) => {
            change(context, SecurityChange::CreateAcls(acls)).await?;
            reply::<CreateAclsRequest>(correlation, &Empty)
        }
        AnyRequest::DeleteAcls(DeleteAclsRequest { filter }) => {
            let acls = change(context, SecurityChange::DeleteAcls(filter)).await?;
            reply::<DeleteAclsRequest>(correlation, &AclsReply { acls })
        }
        AnyRequest::ListQuotas(_) => reply::<ListQuotasRequest>(correlation, &quotas(&tables)),
        AnyRequest::AlterQuota(AlterQuotaRequest { entity, rates }) => {
            change(context, SecurityChange::AlterQuota { entity, rates }).await?;
            reply::<AlterQuotaRequest>(correlation, &Empty)
        }
        AnyRequest::SetSecurityMode(SetSecurityModeRequest { mode }) => {
            change(context, SecurityChange::SetMode(mode)).await?;
            reply::<SetSecurityModeRequest>(correlation, &Empty)
        }
        AnyRequest::SecurityStatus(_) => {
            reply::<SecurityStatusRequest>(correlation, &security_status(context, &tables))
        }
        other => return Err(unexpected(other.kind())),
    })
}

/// Commits a change, and returns the ACLs that it deleted.
async fn change<B: IoBackend>(context: &RequestContext<B>, change: SecurityChange) -> Result<Vec<Acl>> {
    change.check()?;
    Ok(context.access.change_security(&context.router, change).await?.deleted_acls)
}

fn security_status<B: IoBackend>(
    context: &RequestContext<B>,
    tables: &SecurityTables,
) -> SecurityStatusReply {
    let view = context.shard.view();
    let security = context.access.node();
    let tls = security.as_ref().and_then(|security| security.tls());
    let member = |node: &Node| {
        (node.id, node.addresses.as_ref().map(|addresses| addresses.native.to_string()).unwrap_or_default())
    };
    let observed =
        security.iter().flat_map(|security| security.observed(tables, context.shard.backend().now()));
    SecurityStatusReply {
        node: context.shard.node(),
        is_secured: security.is_some(),
        mode: context.access.mode().unwrap_or(SecurityMode::Off),
        certificate_expiry: tls.map(|tls| tls.certificate().not_after),
        ca_expiry: tls.map(|tls| tls.ca_expiry()),
        members: view.nodes().iter().filter(|_| view.is_cluster()).map(member).collect(),
        observed: observed.map(observed_client).collect(),
    }
}

fn users(tables: &SecurityTables) -> ListUsersReply {
    let describe = |user: &User| UserDescription {
        name: user.name.clone(),
        credentials: user
            .credentials
            .iter()
            .map(|credential| (credential.mechanism, credential.iterations))
            .collect(),
    };
    ListUsersReply {
        users: tables.users().map(describe).collect(),
        super_users: tables.super_users().map(str::to_owned).collect(),
    }
}

fn quotas(tables: &SecurityTables) -> ListQuotasReply {
    let quotas = tables.quotas().map(|(entity, kind, rate)| Quota {
        entity: entity.clone(),
        kind,
        bytes_per_second: rate,
    });
    ListQuotasReply { quotas: quotas.collect() }
}

fn observed_client(client: flumen_access::ObservedClient) -> ObservedClient {
    ObservedClient {
        address: client.address.to_string(),
        principal: client.principal,
        client_id: client.client_id,
        reason: client.refusal.to_string(),
        is_connected: client.connections > 0,
        age_ms: client.last_seen.as_millis() as u64,
    }
}
