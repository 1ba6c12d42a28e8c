//! The security state of one connection, and the rules for whether the connection may be used at all. No I/O.

use crate::authorize::Verdicts;
use crate::listener::{ANONYMOUS_LOGIN, ListenerPolicy};
use crate::login::LoginState;
use crate::login::policy::CERTIFICATE_LOGIN;
use crate::node::NodeSecurity;
use crate::observed::{Observation, Refusal};
use flumen_engine::security::SecurityTables;
use flumen_engine::security::principals::user_of;
use flumen_io::Mono;
use flumen_model::security::{ANONYMOUS, SecurityMode, name_of};
use flumen_model::{Code, Error, Result};
use flumen_tls::ClientCertificate;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The time after a pause in which the node reads the requests that have waited.
const READ_AFTER_PAUSE: Duration = Duration::from_secs(2);
/// A client that keeps itself throttled must not keep an expired session.
const GRACE_MAX: Duration = Duration::from_secs(600);

/// How a client has proven its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// None, on a listener that accepts anonymous clients.
    Anonymous,
    /// The password of the user with this id. A later user of the same name has another id.
    Password { user_id: u64 },
    /// A client certificate, an OAuth token or a Kerberos ticket. The session ends if its user becomes a super user
    /// that this setting does not list.
    External { unlisted_in: Option<&'static str> },
    /// The token in the node's data directory.
    LocalToken,
    /// The token with which the nodes of a cluster read each other's status. It allows only Describe on the
    /// cluster.
    ProbeToken,
}

/// An authenticated client.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) principals: String,
    pub(crate) proof: Proof,
    /// The client must re-authenticate before this time.
    pub(crate) expires: Option<Mono>,
}

/// The security state of one connection. It migrates with the connection.
pub struct Session {
    pub(crate) node: Arc<NodeSecurity>,
    pub(crate) peer: SocketAddr,
    /// The position of its Kafka listener; `None` on the native port.
    pub(crate) kafka_listener: Option<usize>,
    pub(crate) is_tls: bool,
    pub(crate) certificate: Option<Arc<ClientCertificate>>,
    /// Why that certificate is no login.
    certificate_refusal: Option<Error>,
    pub(crate) opened: Mono,
    /// The connection has made a request other than a login.
    pub(crate) is_in_use: bool,
    pub(crate) client_id: String,
    identity: Option<Identity>,
    /// The end of the last pause for a quota, during which a re-authentication waits unread.
    pub(crate) paused_until: Option<Mono>,
    /// The number of completed SASL logins.
    pub(crate) logins: u64,
    pub(crate) login: LoginState,
    pub(crate) cache: Cache,
    /// When this connection last wrote a denial to the audit log.
    pub(crate) denial_logged: Option<Mono>,
    /// The reasons for which enforcing would refuse this connection. Holding them marks the client as
    /// connected.
    pub(crate) observations: Vec<Observation>,
}

/// Decisions that hold until the security tables, the mode or the client's identity change.
#[derive(Default)]
pub(crate) struct Cache {
    version: Option<(u64, SecurityMode)>,
    is_admitted: bool,
    pub(crate) verdicts: Verdicts,
}

impl Session {
    /// The session of a new connection. If its certificate names no user, the client can still log in with
    /// SASL.
    pub fn open(
        node: &Arc<NodeSecurity>,
        tables: &SecurityTables,
        kafka_listener: Option<usize>,
        peer: SocketAddr,
        is_tls: bool,
        certificate: Option<Arc<ClientCertificate>>,
        now: Mono,
    ) -> Box<Session> {
        let listener = node.listener(kafka_listener);
        let offered = certificate.as_ref().filter(|_| listener.allows(CERTIFICATE_LOGIN));
        let (method, login) = match offered {
            Some(certificate) => {
                let user = node.certificate_user(certificate, tables, peer, now).transpose();
                (CERTIFICATE_LOGIN, user.map(|user| user.map(|user| user.into_identity(None))))
            }
            None => {
                let is_accepted = listener.allows(ANONYMOUS_LOGIN)
                    && (!listener.protocol.has_tls()
                        || node.login.policy.check_certificate(certificate.is_some()).is_ok());
                let anonymous =
                    || Identity { principals: ANONYMOUS.to_owned(), proof: Proof::Anonymous, expires: None };
                (ANONYMOUS_LOGIN, Ok(is_accepted.then(anonymous)))
            }
        };
        let (identity, certificate_refusal) = match login {
            Ok(identity) => (identity, None),
            Err(error) => (None, Some(error)),
        };
        let session = Box::new(Session {
            node: node.clone(),
            peer,
            kafka_listener,
            is_tls: is_tls || node.tls().is_none(),
            certificate,
            certificate_refusal,
            opened: now,
            is_in_use: false,
            client_id: String::new(),
            identity,
            paused_until: None,
            logins: 0,
            login: LoginState::default(),
            cache: Cache::default(),
            denial_logged: None,
            observations: Vec::new(),
        });
        if session.identity.is_some() {
            session.audit_login(method, now);
        }
        session
    }

    pub(crate) fn listener(&self) -> &ListenerPolicy {
        self.node.listener(self.kafka_listener)
    }

    /// Whether its listener requires TLS, and the client does not use it.
    pub(crate) fn lacks_tls(&self) -> bool {
        !self.is_tls && self.listener().protocol.has_tls()
    }

    pub(crate) fn has_logged_in(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.proof != Proof::Anonymous)
    }

    pub(crate) fn check_certificate(&self) -> Result<()> {
        match self.certificate.as_ref().zip(self.node.tls()) {
            Some((certificate, tls)) if tls.is_revoked(certificate) => Err(Error::new(
                Code::AuthenticationFailed,
                "the client's certificate or its CA has been revoked; get a new certificate",
            )),
            _ => Ok(()),
        }
    }

    pub(crate) fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    pub(crate) fn set_identity(&mut self, identity: Identity) {
        self.identity = Some(identity);
        self.logins += 1;
        self.cache = Cache::default();
        self.observations.clear();
    }

    pub(crate) fn principal(&self) -> &str {
        user_of(self.principals())
    }

    pub(crate) fn principals(&self) -> &str {
        self.identity.as_ref().map_or(ANONYMOUS, |identity| &identity.principals)
    }

    /// The client's address as ACLs name it.
    pub(crate) fn host(&self) -> IpAddr {
        self.peer.ip().to_canonical()
    }

    pub(crate) fn has_local_token(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.proof == Proof::LocalToken)
    }

    pub(crate) fn has_probe_token(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.proof == Proof::ProbeToken)
    }

    /// Drops outdated decisions, and returns the mode.
    pub(crate) fn refresh(&mut self, tables: &SecurityTables) -> SecurityMode {
        let mode = self.node.mode(tables);
        let version = Some((tables.version(), mode));
        if self.cache.version != version {
            self.cache = Cache { version, ..Cache::default() };
        }
        mode
    }

    /// Whether the user that logged in has been deleted since, or has become a super user that it may not be.
    pub(crate) fn is_revoked(&self, tables: &SecurityTables) -> bool {
        self.identity.as_ref().is_some_and(|identity| match identity.proof {
            // After a migration, this core's tables may be older than those that the login used.
            Proof::Password { user_id } => {
                tables.version() >= user_id
                    && tables.user(name_of(&identity.principals)).is_none_or(|user| user.id != user_id)
            }
            Proof::External { unlisted_in } => {
                unlisted_in.is_some() && tables.is_super_user(user_of(&identity.principals))
            }
            Proof::Anonymous | Proof::LocalToken | Proof::ProbeToken => false,
        })
    }

    /// The error for [`Session::is_revoked`].
    pub(crate) fn revocation(&self) -> Error {
        let message = match self.identity.as_ref().map(|identity| identity.proof) {
            Some(Proof::External { unlisted_in: Some(setting) }) => {
                format!("the user is a super user now; see {setting}")
            }
            _ => "the user has been deleted; log in as another user".to_owned(),
        };
        Error::new(Code::AuthenticationFailed, message)
    }

    /// What this connection lacks to be served by an enforcing node.
    pub(crate) fn missing_requirement(&self) -> Option<Refusal> {
        if self.lacks_tls() && !self.has_local_token() {
            Some(Refusal::Plaintext)
        } else if self.identity.is_none() {
            Some(Refusal::NotLoggedIn)
        } else {
            None
        }
    }

    /// `now` is called only if the session has a lifetime.
    pub(crate) fn check_expiry(&self, now: impl Fn() -> Mono) -> Result<()> {
        let extend = |expires: Mono| {
            self.paused_until
                .map_or(expires, |until| until.plus(READ_AFTER_PAUSE).clamp(expires, expires.plus(GRACE_MAX)))
        };
        match self.identity.as_ref().and_then(|identity| identity.expires).map(extend) {
            Some(expires) if now() >= expires => Err(session_expired()),
            _ => Ok(()),
        }
    }

    /// Checks that the connection may make requests. `now` is called only if a decision needs the time.
    pub(crate) fn admit(&mut self, tables: &SecurityTables, now: impl Fn() -> Mono) -> Result<()> {
        let mode = self.refresh(tables);
        self.check_expiry(&now)?;
        if self.cache.is_admitted {
            return Ok(());
        }
        if self.is_revoked(tables) {
            return Err(self.revocation());
        }
        match (self.missing_requirement(), mode) {
            (Some(refusal), SecurityMode::Enforce) => {
                return Err(self.certificate_refusal.clone().unwrap_or_else(|| not_admitted(&refusal)));
            }
            (Some(refusal), SecurityMode::Observe) => self.observe(refusal, now()),
            _ => {}
        }
        self.cache.is_admitted = true;
        self.is_in_use = true;
        Ok(())
    }
}

fn session_expired() -> Error {
    Error::new(Code::AuthenticationFailed, "the session has expired; re-authenticate in time, or reconnect")
}

pub(crate) fn not_admitted(refusal: &Refusal) -> Error {
    let message = match refusal {
        Refusal::Plaintext => {
            "this node requires TLS and a login; use the client settings that `flumen security init` or \
             `flumen user add` wrote"
        }
        _ => "this node requires a login; configure SASL or a client certificate, as the listener requires",
    };
    Error::new(Code::AuthenticationFailed, message)
}
