//! The security configuration and state that all cores of a node share.

use crate::audit::AuditLog;
use crate::counters::Counters;
use crate::health::SecurityHealth;
use crate::listener::{ANONYMOUS_LOGIN, ListenerPolicy};
use crate::login::external::ExternalUser;
use crate::login::policy::CERTIFICATE_LOGIN;
use crate::login::{LoginConfig, Logins};
use crate::observed::{Observations, ObservedClient};
use arc_swap::ArcSwap;
use flumen_engine::security::SecurityTables;
use flumen_io::Mono;
use flumen_model::security::{ANY_PRINCIPAL, Acl, AclFilter, Permission, SecurityMode};
use flumen_model::{Code, Error, Result};
use flumen_tls::{ClientCertificate, NodeTls};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// The security of a node that runs with `--security`.
pub struct NodeSecurity {
    tls: Option<Arc<NodeTls>>,
    /// The login settings.
    pub login: LoginConfig,
    /// The counters for metrics.
    pub counters: Counters,
    /// The findings of the thread that watches the security files.
    pub health: ArcSwap<SecurityHealth>,
    initial_mode: AtomicU8,
    pub(crate) audit: AuditLog,
    pub(crate) logins: Logins,
    pub(crate) observations: Observations,
}

impl NodeSecurity {
    /// `tls` is `None` only in simulation, whose traces must not depend on random keys. Plaintext connections
    /// then count as encrypted.
    pub fn new(tls: Option<Arc<NodeTls>>, login: LoginConfig) -> NodeSecurity {
        NodeSecurity {
            tls,
            login,
            counters: Counters::default(),
            health: ArcSwap::default(),
            initial_mode: AtomicU8::new(SecurityMode::Enforce.number()),
            audit: AuditLog::default(),
            logins: Logins::default(),
            observations: Observations::default(),
        }
    }

    /// The node's certificates.
    pub fn tls(&self) -> Option<&Arc<NodeTls>> {
        self.tls.as_ref()
    }

    /// The policy of the Kafka listener at a position, or with `None` that of the native port.
    pub fn listener(&self, position: Option<usize>) -> &ListenerPolicy {
        position.and_then(|at| self.login.kafka_listeners.get(at)).unwrap_or(ListenerPolicy::AUTO)
    }

    /// A warning if anonymous clients have more rights than their own ACLs give them.
    pub fn anonymous_warning(&self, tables: &SecurityTables) -> Option<&'static str> {
        let allows_all = |acl: &Acl| acl.principal == ANY_PRINCIPAL && acl.permission == Permission::Allow;
        if self.mode(tables) != SecurityMode::Enforce {
            Some("admits every client in spite of --security: run `flumen security enforce`")
        } else if !self.login.kafka_listeners.iter().any(|listener| listener.allows(ANONYMOUS_LOGIN)) {
            None
        } else if tables.acls(&AclFilter::default()).any(allows_all) {
            Some(
                "accepts anonymous clients, and the ACLs for User:* cover them: name the users in those ACLs",
            )
        } else {
            None
        }
    }

    /// The user of a client that logs in with its certificate; `None` if the node accepts no such logins. A refusal
    /// is audited.
    pub fn certificate_user(
        &self,
        certificate: &ClientCertificate,
        tables: &SecurityTables,
        peer: SocketAddr,
        now: Mono,
    ) -> Option<Result<ExternalUser>> {
        let policy = Some(&self.login.policy).filter(|policy| policy.allows(CERTIFICATE_LOGIN))?;
        let audit =
            |error: &Error| self.audit_failed_login((peer, None), CERTIFICATE_LOGIN, None, error, now);
        Some(policy.user_of(&certificate.info, tables).inspect_err(audit))
    }

    /// Counts a failed TLS handshake with a client. A refused certificate is a failed login too.
    pub fn record_failed_handshake(&self, peer: SocketAddr, error: &Error, now: Mono) {
        self.counters.handshake_failures.add(1);
        if error.code == Code::AuthenticationFailed {
            self.audit_failed_login((peer, None), CERTIFICATE_LOGIN, None, error, now);
        }
    }

    /// Sets the mode that applies until the metadata has one. The default is to enforce.
    pub fn set_initial_mode(&self, mode: SecurityMode) {
        self.initial_mode.store(mode.number(), Ordering::Relaxed);
    }

    /// The mode in effect.
    pub fn mode(&self, tables: &SecurityTables) -> SecurityMode {
        let initial = || SecurityMode::from_number(self.initial_mode.load(Ordering::Relaxed));
        tables.mode().or_else(initial).unwrap_or(SecurityMode::Enforce)
    }

    /// The recent clients of this node that enforcing would refuse, given the current ACLs.
    pub fn observed(&self, tables: &SecurityTables, now: Mono) -> Vec<ObservedClient> {
        self.observations.list(tables, now)
    }
}

impl fmt::Debug for NodeSecurity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("NodeSecurity").finish_non_exhaustive()
    }
}
