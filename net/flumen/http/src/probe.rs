//! The native connections with which the HTTP server reads the status of each node. A node with security uses
//! credentials of its own.

use flumen_admin::health::snapshot::Connect;
use flumen_client::blocking::RawConnection;
use flumen_model::Code;
use flumen_model::security::SecurityMode;
use flumen_node::Handle;
use flumen_secrets::Security;
use std::sync::Arc;

/// This node, once it is ready.
#[derive(Clone)]
pub(super) struct Probe {
    /// Its native address.
    pub(super) address: std::net::SocketAddr,
    pub(super) security: Option<Arc<Security>>,
    pub(super) handle: Arc<Handle>,
}

impl Probe {
    /// The credentials of a super user on this node.
    pub(super) fn local_credentials(&self) -> flumen_client::Security {
        self.security.iter().fold(flumen_client::Security::plaintext(), |plain, security| {
            plain.with_local_token(&security.local_token)
        })
    }

    pub(super) fn connector(self) -> Box<Connect<'static>> {
        Box::new(move |address, shard, settings| {
            let connect = |credentials| RawConnection::connect_secure(address, shard, settings, &credentials);
            let Some(security) = self.security.as_ref().filter(|_| address != self.address.to_string())
            else {
                return connect(self.local_credentials());
            };
            let is_enforcing = self
                .handle
                .security_tables()
                .is_some_and(|tables| security.config.node.mode(&tables) == SecurityMode::Enforce);
            let remote = flumen_client::Security::tls_from_pem(&security.certificates.ca().bytes, None)?;
            match connect(remote.with_local_token(&security.config.node.login.probe_tokens.load()[0])) {
                // During a migration, some nodes have no security yet.
                Err(error) if !is_enforcing && error.code != Code::Timeout => {
                    connect(flumen_client::Security::plaintext())
                }
                connected => connected,
            }
        })
    }
}
