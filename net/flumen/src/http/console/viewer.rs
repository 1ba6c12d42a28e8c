//! The user of the console, and their rights.

use crate::http::HttpState;
use crate::http::access::{Client, Refusal};
use flumen_access::Resource;
use flumen_engine::security::SecurityTables;
use flumen_model::Result;
use flumen_model::security::{ANONYMOUS, Operation};
use hyper::Request;
use hyper::header::AUTHORIZATION;
use std::net::IpAddr;
use std::sync::Arc;

/// The principal, the browser's address and the ACLs. `None` on a node without security, which allows everything.
pub(super) struct Viewer(Option<(String, IpAddr, Arc<SecurityTables>)>);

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
        let principal = access
            .authenticate(&tables, client, request.headers().get(AUTHORIZATION))
            .await
            .ok_or(Refusal::NotLoggedIn)?;
        Ok(Viewer(Some((principal, client.peer.ip().to_canonical(), tables))))
    }

    pub(super) fn principal(&self) -> &str {
        self.0.as_ref().map_or(ANONYMOUS, |(principal, ..)| principal)
    }

    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.0.as_ref().is_none_or(|(principal, host, tables)| {
            tables.allows(principal, *host, operation, resource.resource_type(), resource.name())
        })
    }

    /// Describe on the cluster shows the names and sizes of everything, as it does in the metrics.
    pub(super) fn may_list(&self, resource: Resource<'_>) -> bool {
        self.may(Operation::Describe, Resource::Cluster) || self.may(Operation::Describe, resource)
    }

    pub(super) fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<()> {
        if self.may(operation, resource) { Ok(()) } else { Err(resource.denied(operation)) }
    }
}
