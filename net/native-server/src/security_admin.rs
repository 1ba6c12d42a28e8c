//! Handlers for users, ACLs, quotas and the security mode. Lists come from this shard's copy of the metadata, so they
//! need no quorum. The controller makes each change, and the response is sent once this shard has applied it.

use crate::connection::Connection;
use crate::handlers::{reply, unexpected};
use bytes::Bytes;
use flumen_engine::metadata::Node;
use flumen_engine::security::{SecurityChange, SecurityTables, User};
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::security::{Acl, SecurityMode};
use flumen_wire::Empty;
use flumen_wire::node::*;

impl<B: IoBackend> Connection<B> {
    /// Handles an authorized request of a kind from ListUsers to SecurityStatus.
    pub(crate) async fn handle_security_admin(
        &self,
        correlation: u32,
        request: AnyRequest,
    ) -> Result<Vec<Bytes>> {
        let tables = self.shard.with_view(|view| view.security().clone());
        Ok(match request {
            AnyRequest::ListUsers(_) => reply::<ListUsersRequest>(correlation, &users(&tables)),
            AnyRequest::AlterUser(AlterUserRequest { name, credentials: upsert, must_be_new }) => {
                self.change(SecurityChange::AlterUser { name, upsert, delete: Vec::new(), must_be_new })
                    .await?;
                reply::<AlterUserRequest>(correlation, &Empty)
            }
            AnyRequest::DeleteUser(DeleteUserRequest { name }) => {
                let acls = self.change(SecurityChange::DeleteUser { name }).await?;
                reply::<DeleteUserRequest>(correlation, &AclsReply { acls })
            }
            AnyRequest::SetSuperUser(SetSuperUserRequest { principal, is_super_user }) => {
                self.change(SecurityChange::SetSuperUser { principal, is_super_user }).await?;
                reply::<SetSuperUserRequest>(correlation, &Empty)
            }
            AnyRequest::ListAcls(ListAclsRequest { filter }) => reply::<ListAclsRequest>(
                correlation,
                &AclsReply { acls: tables.acls(&filter).cloned().collect() },
            ),
            AnyRequest::CreateAcls(CreateAclsRequest { acls }) => {
                self.change(SecurityChange::CreateAcls(acls)).await?;
                reply::<CreateAclsRequest>(correlation, &Empty)
            }
            AnyRequest::DeleteAcls(DeleteAclsRequest { filter }) => {
                let acls = self.change(SecurityChange::DeleteAcls(filter)).await?;
                reply::<DeleteAclsRequest>(correlation, &AclsReply { acls })
            }
            AnyRequest::ListQuotas(_) => reply::<ListQuotasRequest>(correlation, &quotas(&tables)),
            AnyRequest::AlterQuota(AlterQuotaRequest { entity, rates }) => {
                self.change(SecurityChange::AlterQuota { entity, rates }).await?;
                reply::<AlterQuotaRequest>(correlation, &Empty)
            }
            AnyRequest::SetSecurityMode(SetSecurityModeRequest { mode }) => {
                self.change(SecurityChange::SetMode(mode)).await?;
                reply::<SetSecurityModeRequest>(correlation, &Empty)
            }
            AnyRequest::SecurityStatus(_) => {
                reply::<SecurityStatusRequest>(correlation, &self.security_status(&tables))
            }
            other => return Err(unexpected(other.kind())),
        })
    }

    /// Commits a change, and returns the ACLs that it deleted.
    async fn change(&self, change: SecurityChange) -> Result<Vec<Acl>> {
        change.check()?;
        Ok(self.access.change_security(&self.router, change).await?.deleted_acls)
    }

    fn security_status(&self, tables: &SecurityTables) -> SecurityStatusReply {
        let (view, security) = (self.shard.view(), self.access.node());
        let tls = security.as_ref().and_then(|security| security.tls());
        let member = |node: &Node| {
            (
                node.id,
                node.addresses.as_ref().map(|addresses| addresses.native.to_string()).unwrap_or_default(),
            )
        };
        let observed =
            security.iter().flat_map(|security| security.observed(tables, self.shard.backend().now()));
        SecurityStatusReply {
            node: self.shard.node(),
            is_secured: security.is_some(),
            mode: self.access.mode().unwrap_or(SecurityMode::Off),
            certificate_expiry: tls.map(|tls| tls.certificate().not_after),
            ca_expiry: tls.map(|tls| tls.ca_expiry()),
            members: view.nodes().iter().filter(|_| view.is_cluster()).map(member).collect(),
            observed: observed.map(observed_client).collect(),
        }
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
