//! The user of the console, and their rights.

use crate::HttpState;
use crate::access::{Client, Refusal};
use flumen_access::{NodeSecurity, Resource};
use flumen_engine::security::SecurityTables;
use flumen_engine::security::principals::user_of;
use flumen_io::monotonic_now;
use flumen_model::Result;
use flumen_model::security::{ANONYMOUS, Operation};
use hyper::Request;
use hyper::header::AUTHORIZATION;
use std::net::SocketAddr;
use std::sync::Arc;

/// `None` on a node without security, which allows everything.
pub(super) struct Viewer(Option<User>);

struct User {
    principals: String,
    peer: SocketAddr,
    tables: Arc<SecurityTables>,
    node: Arc<NodeSecurity>,
}

impl Viewer {
    /// A node with security requires a login in every mode, since no earlier client depends on the console.
    pub(super) async fn log_in<T>(
        state: &HttpState,
        request: &Request<T>,
        client: &Client,
    ) -> std::result::Result<Viewer, Refusal> {
        let Some(access) = &state.access else { return Ok(Viewer(None)) };
        if !client.is_tls {
            return Err(Refusal::Plaintext);
        }
        let tables = state.security_tables().ok_or(Refusal::Starting)?;
        let principals = access.authenticate(&tables, client, request.headers().get(AUTHORIZATION)).await?;
        Ok(Viewer(Some(User {
            principals,
            peer: client.peer,
            tables,
            node: access.security.config.node.clone(),
        })))
    }

    pub(super) fn principal(&self) -> &str {
        self.0.as_ref().map_or(ANONYMOUS, |user| user_of(&user.principals))
    }

    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|User { principals, peer, tables, .. }| {
            tables.allows(principals, peer.ip(), operation, resource.resource_type(), resource.name())
        })
    }

    /// Describe on the cluster shows the names and sizes of everything, as it does in the metrics.
    pub(super) fn may_list(&self, resource: Resource<'_>) -> bool {
        self.may(Operation::Describe, Resource::Cluster) || self.may(Operation::Describe, resource)
    }

    /// Checks a right, and audits a denial or a read of records.
    pub(super) fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<()> {
        let Some(User { peer, node, .. }) = &self.0 else { return Ok(()) };
        if !self.may(operation, resource) {
            let error = resource.denied(operation);
            node.counters.denials.add(1);
            node.audit_http_denial(
                (self.principal(), *peer),
                (operation, resource),
                &error.message,
                true,
                monotonic_now(),
            );
            return Err(error);
        }
        if let (Operation::Read, Resource::Topic(topic)) = (operation, resource) {
            node.audit_console_read(self.principal(), topic, *peer, monotonic_now());
        }
        Ok(())
    }
}
