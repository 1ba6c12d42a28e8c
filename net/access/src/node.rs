//! The security configuration and state that all cores of a node share.

use crate::audit::AuditLog;
use crate::counters::Counters;
use crate::login::{LoginConfig, Logins};
use crate::observed::{Observations, ObservedClient};
use crate::quota::QuotaBuckets;
use flumen_engine::security::SecurityTables;
use flumen_io::Mono;
use flumen_model::security::SecurityMode;
use flumen_tls::NodeTls;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// The security of a node that runs with `--security`.
pub struct NodeSecurity {
    tls: Option<Arc<NodeTls>>,
    /// The login settings.
    pub login: LoginConfig,
    /// The counters for metrics.
    pub counters: Counters,
    initial_mode: AtomicU8,
    pub(crate) audit: AuditLog,
    pub(crate) logins: Logins,
    pub(crate) observations: Observations,
    pub(crate) buckets: QuotaBuckets,
}

impl NodeSecurity {
    /// `tls` is `None` only in simulation, whose traces must not depend on random keys. Plaintext connections then
    /// count as encrypted.
    pub fn new(tls: Option<Arc<NodeTls>>, login: LoginConfig) -> NodeSecurity {
        NodeSecurity {
            tls,
            login,
            counters: Counters::default(),
            initial_mode: AtomicU8::new(SecurityMode::Enforce.number()),
            audit: AuditLog::default(),
            logins: Logins::default(),
            observations: Observations::default(),
            buckets: QuotaBuckets::default(),
        }
    }

    /// The node's certificates.
    pub fn tls(&self) -> Option<&Arc<NodeTls>> {
        self.tls.as_ref()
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
