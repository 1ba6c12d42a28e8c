//! `Access`: a connection's session, bound to the core that serves it.

use crate::node::NodeSecurity;
use crate::observed::Refusal;
use crate::quota::{ClientQuotas, QuotaBuckets};
use crate::session::{Session, not_admitted};
use flumen_engine::Shard;
use flumen_engine::security::SecurityTables;
use flumen_io::{IoBackend, Mono};
use flumen_model::limits::CLIENT_ID_BYTES_MAX;
use flumen_model::security::{ANONYMOUS, SecurityMode};
use flumen_model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Decides what one connection may do. On a node without security it allows everything, within the quotas.
pub struct Access<B: IoBackend> {
    pub(crate) shard: Rc<Shard<B>>,
    pub(crate) session: RefCell<Option<Box<Session>>>,
    /// The session has left for another core, so whatever still runs here is denied.
    pub(crate) has_migrated: Cell<bool>,
    pub(crate) quotas: ClientQuotas,
}

impl<B: IoBackend> Access<B> {
    /// `shard` is any shard of this core. `session` is `None` on a node without security.
    pub fn new(
        shard: Rc<Shard<B>>,
        session: Option<Box<Session>>,
        buckets: Arc<QuotaBuckets>,
        client_id: &str,
    ) -> Access<B> {
        let access = Access {
            shard,
            session: RefCell::new(session),
            has_migrated: Cell::new(false),
            quotas: ClientQuotas::new(buckets),
        };
        access.set_client_id(client_id);
        access
    }

    /// Takes the session of a connection that migrates to another core.
    pub fn take_session(&self) -> Option<Box<Session>> {
        self.session.take().inspect(|_| self.has_migrated.set(true))
    }

    /// Whether the node runs with security.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.session.borrow().is_some() || self.has_migrated.get()
    }

    /// The node's security, if it has any.
    pub fn node(&self) -> Option<Arc<NodeSecurity>> {
        self.session.borrow().as_ref().map(|session| session.node.clone())
    }

    /// The mode in effect; `None` on a node without security.
    pub fn mode(&self) -> Option<SecurityMode> {
        self.with_session(|session, tables| session.node.mode(tables))
    }

    /// The client's principal.
    pub fn principal(&self) -> String {
        self.session.borrow().as_ref().map_or(ANONYMOUS, |session| session.principal()).to_owned()
    }

    /// The client's principal with those of its groups, as ACL checks take them.
    pub fn principals(&self) -> String {
        self.session.borrow().as_ref().map_or(ANONYMOUS, |session| session.principals()).to_owned()
    }

    /// A number that changes with the users, ACLs, quotas and mode, and with a login, which may bring other
    /// groups.
    pub fn version(&self) -> u64 {
        self.with_session(|session, tables| tables.version() + session.logins).unwrap_or(0)
    }

    /// Records the client id, for quotas and the audit log.
    pub fn set_client_id(&self, client_id: &str) {
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        self.quotas.set_client_id(client_id);
        if let Some(session) = self.session.borrow_mut().as_mut() {
            client_id.clone_into(&mut session.client_id);
        }
    }

    /// Checks that the connection may be used. Call it before each request that is not part of the login, and
    /// before pushing records.
    ///
    /// # Errors
    /// `AuthenticationFailed`, after which the connection must be closed.
    #[inline]
    pub fn admit(&self) -> Result<()> {
        self.with_session(|session, tables| session.admit(tables, || self.now())).unwrap_or(Ok(()))
    }

    /// Whether the client must log in before anything else, and so gets little memory and time.
    #[inline]
    pub fn needs_login(&self) -> bool {
        let needs_login = |session: &mut Session, tables: &SecurityTables| {
            session.identity().is_none() && session.node.mode(tables) == SecurityMode::Enforce
        };
        self.with_session(needs_login).unwrap_or(false)
    }

    /// Checks whether the connection may stay open, even if it sends no request. Call it periodically. An
    /// expired session is not closed here: Kafka clients re-authenticate only when they send their next
    /// request.
    ///
    /// # Errors
    /// `AuthenticationFailed`, `Timeout` or `Busy`, after which the connection must be closed.
    pub fn check_session(&self) -> Result<()> {
        let check = |session: &mut Session, tables: &SecurityTables| {
            let now = self.now();
            let mode = session.refresh(tables);
            if session.is_revoked(tables) {
                return Err(session.revocation());
            }
            session.check_certificate()?;
            let login_timeout = Duration::from_millis(self.shard.limits().handshake_ms_max);
            let is_past_login = session.is_in_use || now.since(session.opened) > login_timeout;
            match (session.missing_requirement(), mode) {
                // A client that was only slow must retry, where a refusal would fail its records.
                (Some(Refusal::NotLoggedIn), SecurityMode::Enforce)
                    if is_past_login && !session.is_in_use =>
                {
                    let message = format!(
                        "this node requires a login within {login_timeout:?}; reconnect, or raise \
                         limits.handshake_ms_max"
                    );
                    return Err(Error::new(Code::Timeout, message));
                }
                (Some(refusal), SecurityMode::Enforce) if is_past_login => {
                    return Err(not_admitted(&refusal));
                }
                // Lists a subscriber that has sent nothing since observing began.
                (Some(refusal), SecurityMode::Observe) if session.is_in_use => session.observe(refusal, now),
                _ => {}
            }
            Ok(())
        };
        self.with_session(check).map_or(Ok(()), |result| result.and_then(|()| self.check_pending()))
    }

    /// Calls `decide` with the session and this core's security tables; `None` if there is no session.
    #[inline(always)]
    pub(crate) fn with_session<T>(
        &self,
        decide: impl FnOnce(&mut Session, &SecurityTables) -> T,
    ) -> Option<T> {
        let mut session = self.session.borrow_mut();
        session.as_mut().map(|session| self.with_tables(|tables| decide(session, tables)))
    }

    /// Not inlined, so that a node without security runs only the check for a session.
    #[inline(never)]
    fn with_tables<T>(&self, decide: impl FnOnce(&SecurityTables) -> T) -> T {
        self.shard.with_view(|view| match self.shard.controller() {
            // A node that starts without a quorum publishes no metadata, but an admin must log in to recover
            // it.
            Some(controller) if view.identity().is_none() => decide(controller.view().security()),
            _ => decide(view.security()),
        })
    }

    pub(crate) fn now(&self) -> Mono {
        self.shard.backend().now()
    }
}
