//! SASL logins and re-authentication (KIP-368) for both protocols. The mechanisms themselves are in
//! `flumen-sasl`.

mod backoff;
mod catch_up;
pub(crate) mod external;
pub(crate) mod kerberos;
mod passwords;
mod pending;
pub(crate) mod policy;
mod queue;
mod tokens;

use crate::access::Access;
use crate::listener::{ListenerPolicy, SecurityProtocol};
use crate::node::NodeSecurity;
use crate::observed::Refusal;
use crate::session::{Identity, Session, not_admitted};
use arc_swap::ArcSwap;
use flumen_engine::security::SecurityTables;
use flumen_engine::security::principals::user_of;
use flumen_io::{IoBackend, Mono};
use flumen_model::security::SecurityMode;
use flumen_model::{Code, Error, Result};
use flumen_rpc::Router;
use flumen_sasl::scram::ServerExchange;
use flumen_sasl::{Mechanism, OAuthVerifier, bearer, gssapi};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A connection that re-authenticates more often is slowed down.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Clients convert a lifetime to nanoseconds, which must not overflow.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The login settings of a node.
#[derive(Default)]
pub struct LoginConfig {
    /// The token that makes a client on the node's own machine a super user.
    pub local_token: Option<String>,
    /// The addresses besides loopback from which the local token is accepted.
    pub local_addresses: Vec<IpAddr>,
    /// The tokens with which the nodes of a cluster read each other's status, this node's own first.
    pub probe_tokens: ArcSwap<Vec<String>>,
    /// Enables OAUTHBEARER.
    pub oauth: Option<Arc<OAuthVerifier>>,
    /// The tokens' user names that may become a super user, separated by commas.
    pub oauth_super_users: String,
    /// Enables GSSAPI.
    pub kerberos: Option<Arc<kerberos::KerberosLogin>>,
    /// The time after which a client must re-authenticate.
    pub session_lifetime: Option<Duration>,
    /// The restrictions on logins.
    pub policy: policy::LoginPolicy,
    /// The further restrictions of each Kafka listener, by position.
    pub kafka_listeners: Vec<ListenerPolicy>,
}

/// The node's response to one SASL message.
pub struct LoginStep {
    /// The SASL message for the client.
    pub response: Vec<u8>,
    /// Whether the client is now logged in.
    pub is_complete: bool,
    /// After a complete login, the time within which the client must re-authenticate.
    pub session_lifetime: Option<Duration>,
}

impl LoginStep {
    /// The lifetime as both protocols send it: 0 means no limit.
    pub fn session_lifetime_ms(&self) -> u64 {
        self.session_lifetime.map_or(0, |lifetime| (lifetime.as_millis() as u64).max(1))
    }
}

/// The login state that all cores of a node share.
#[derive(Default)]
pub(crate) struct Logins {
    backoff: backoff::Backoff,
    catch_up: catch_up::CatchUp,
    passwords: passwords::PasswordCache,
    pending: Arc<pending::PendingConnections>,
    queues: queue::Queues,
}

/// The login state of one connection.
#[derive(Default)]
pub(crate) struct LoginState {
    /// The login in progress.
    exchange: Option<(Mechanism, Expected)>,
    /// The mechanism of the first successful login.
    mechanism: Option<Mechanism>,
    /// The user of the login in progress, for the audit log. It is set only for a user that exists, because
    /// an unknown name may be a misplaced password.
    user: Option<String>,
    reauthenticated: Option<Mono>,
    has_failed: bool,
    pending: Option<pending::Pending>,
}

/// The client's next message.
enum Expected {
    First,
    ScramProof(Box<ServerExchange>),
    Kerberos(Box<gssapi::Exchange>),
    /// The acknowledgement of a rejected bearer token, after which the client gets this error.
    Acknowledgement(Error),
}

/// The outcome of a message that did not end the login with an error.
enum Progress {
    Challenge(Vec<u8>, Expected),
    Complete(Vec<u8>, Identity),
}

impl<B: IoBackend> Access<B> {
    /// The mechanisms that are advertised to clients, which excludes LOCAL-TOKEN.
    pub fn mechanisms(&self) -> Vec<Mechanism> {
        let session = self.session.borrow();
        let Some(session) = session.as_ref() else { return Vec::new() };
        let node = &session.node;
        let is_advertised = |mechanism: &Mechanism| match mechanism {
            _ if !node.login.policy.allows(mechanism.name())
                || !session.listener().allows(mechanism.name()) =>
            {
                false
            }
            Mechanism::Plain | Mechanism::Scram(_) => true,
            Mechanism::OAuthBearer => node.login.oauth.is_some(),
            Mechanism::Gssapi => node.login.kerberos.is_some() && session.kafka_listener.is_some(),
            Mechanism::LocalToken => false,
        };
        Mechanism::ALL.into_iter().filter(is_advertised).collect()
    }

    /// The error for a mechanism that is not among [`Access::mechanisms`].
    pub fn unsupported_mechanism(&self) -> Error {
        let names: Vec<_> = self.mechanisms().into_iter().map(Mechanism::name).collect();
        let protocol = self.with_session(|session, _| session.listener().protocol);
        match names[..] {
            [] if protocol == Some(SecurityProtocol::Plaintext) => failed(
                "this listener has no logins; set security.protocol=PLAINTEXT, or use another listener",
            ),
            [] => failed("no SASL mechanism is enabled; use a client certificate"),
            _ => failed(&format!("the SASL mechanism is not enabled; use one of {}", names.join(", "))),
        }
    }

    /// The mechanism of the login in progress.
    pub fn login_in_progress(&self) -> Option<Mechanism> {
        self.session.borrow().as_ref()?.login.exchange.as_ref().map(|(mechanism, _)| *mechanism)
    }

    /// Starts a login or a re-authentication. The connection keeps its current identity until that is
    /// complete.
    ///
    /// # Errors
    /// `SecurityDisabled`, or `AuthenticationFailed`, after which the connection must be closed.
    pub fn start_login(&self, mechanism: &str) -> Result<()> {
        let is_enabled = |mechanism: &Mechanism| {
            *mechanism == Mechanism::LocalToken || self.mechanisms().contains(mechanism)
        };
        let mechanism =
            Mechanism::from_name(mechanism).filter(is_enabled).ok_or_else(|| self.unsupported_mechanism());
        self.with_login(|session, tables| {
            let mechanism = mechanism?;
            let is_enforcing = session.node.mode(tables) == SecurityMode::Enforce;
            if is_enforcing && session.lacks_tls() && mechanism != Mechanism::LocalToken {
                return Err(not_admitted(&Refusal::Plaintext));
            }
            if session.login.exchange.is_some() {
                return Err(failed("a login is already in progress on this connection; complete it first"));
            }
            if session.login.mechanism.is_some_and(|first| first != mechanism) {
                return Err(failed("a re-authentication must keep the mechanism; open a new connection"));
            }
            session.login.exchange = Some((mechanism, Expected::First));
            session.login.user = None;
            Ok(())
        })?
    }

    /// Handles the client's next SASL message. A refusal is delayed, audited and counted.
    ///
    /// # Errors
    /// `AuthenticationFailed`, or a retriable code if the node cannot check the login now. The connection
    /// must be closed.
    pub async fn login_step(&self, router: &Rc<Router<B>>, message: &[u8]) -> Result<LoginStep> {
        let (exchange, reauthenticated) =
            self.with_login(|session, _| (session.login.exchange.take(), session.login.reauthenticated))?;
        let (mechanism, expected) =
            exchange.ok_or_else(|| failed("no login is in progress; send a SASL handshake first"))?;
        if let Some(last) = reauthenticated {
            self.sleep_until(last.plus(REAUTHENTICATION_INTERVAL_MIN)).await;
        }
        let started = self.now();
        let certified = self.with_login(|session, _| match session.listener().protocol.has_tls() {
            true => session.node.login.policy.check_certificate(session.certificate.is_some()),
            false => Ok(()),
        })?;
        let progress = match (expected, mechanism) {
            (Expected::Acknowledgement(error), _) => return Err(error),
            (_, Mechanism::LocalToken) => self.check_local_token(message),
            _ if let Err(error) = certified => Err(error),
            (Expected::ScramProof(exchange), _) => self.check_scram_proof(*exchange, message),
            (Expected::First, Mechanism::Scram(scram)) => self.start_scram(router, scram, message).await,
            (Expected::First, Mechanism::Plain) => self.check_plain(router, message).await,
            (Expected::First, Mechanism::OAuthBearer) => self.check_bearer_token(message).await,
            (Expected::First, Mechanism::Gssapi) => kerberos::start(self, message).await,
            (Expected::Kerberos(exchange), _) => kerberos::step(self, exchange, message).await,
        };
        let error = match progress.and_then(|progress| self.apply(mechanism, progress)) {
            Err(error) if error.code == Code::AuthenticationFailed => error,
            Err(error)
                if error.code == Code::NotReady
                    && matches!(mechanism, Mechanism::OAuthBearer | Mechanism::Gssapi) =>
            {
                return self.record_failure(mechanism, &error).and(Err(error));
            }
            result => return result,
        };
        // Counted from the start, so that the delay hides how long the checks took.
        self.sleep_until(started.plus(self.record_failure(mechanism, &error)?)).await;
        match mechanism {
            Mechanism::OAuthBearer => self.apply(
                mechanism,
                Progress::Challenge(bearer::REJECTION.to_vec(), Expected::Acknowledgement(error)),
            ),
            _ => Err(error),
        }
    }

    /// Checks that the session has not expired, for a protocol whose clients re-authenticate even when they
    /// are idle.
    ///
    /// # Errors
    /// `AuthenticationFailed`, after which the connection must be closed.
    pub fn check_expiry(&self) -> Result<()> {
        self.session.borrow().as_ref().map_or(Ok(()), |session| session.check_expiry(|| self.now()))
    }

    /// Audits the error that closes the connection, if it comes from a login or a session check. Returns
    /// whether it does.
    pub fn audit_closing(&self, error: &Error) -> bool {
        let is_audited = matches!(error.code, Code::AuthenticationFailed | Code::Busy | Code::NotReady)
            || (error.code == Code::Timeout && self.needs_login());
        let session = self.session.borrow();
        let Some(session) = session.as_ref().filter(|_| is_audited) else { return false };
        // A refused login has its own event.
        if !session.login.has_failed {
            session.audit_closing(error, self.now());
        }
        true
    }

    fn apply(&self, mechanism: Mechanism, progress: Progress) -> Result<LoginStep> {
        let now = self.now();
        self.with_login(|session, _| match progress {
            Progress::Challenge(response, expected) => {
                session.login.exchange = Some((mechanism, expected));
                Ok(LoginStep { response, is_complete: false, session_lifetime: None })
            }
            Progress::Complete(response, identity) => {
                let session_lifetime = session.complete_login(mechanism, identity, now)?;
                Ok(LoginStep { response, is_complete: true, session_lifetime })
            }
        })?
    }

    /// Returns the delay of the refusal.
    fn record_failure(&self, mechanism: Mechanism, error: &Error) -> Result<Duration> {
        self.with_login(|session, _| {
            session.login.has_failed = true;
            let client = (session.peer, Some(session.client_id.as_str()));
            let user = session.login.user.as_deref();
            session
                .node
                .fail_login(client, mechanism.name(), user, error, self.now())
                .min(self.login_wait_max())
        })
    }

    /// The limit on each wait within a login, so that the client gets a response before its deadline.
    fn login_wait_max(&self) -> Duration {
        Duration::from_millis(self.shard.limits().handshake_ms_max / 4)
    }

    async fn sleep_until(&self, time: Mono) {
        let wait = time.since(self.now());
        if !wait.is_zero() {
            self.shard.backend().sleep(wait).await;
        }
    }

    fn with_login<T>(&self, step: impl FnOnce(&mut Session, &SecurityTables) -> T) -> Result<T> {
        self.with_session(step).ok_or_else(|| {
            let message = "this node runs without --security; connect without credentials, or see `flumen \
                security init`";
            Error::new(Code::SecurityDisabled, message)
        })
    }

    fn login_node(&self) -> Result<Arc<NodeSecurity>> {
        self.with_login(|session, _| session.node.clone())
    }
}

impl Session {
    /// Replaces the identity, also that of a client certificate. Returns the lifetime of the session.
    fn complete_login(
        &mut self,
        mechanism: Mechanism,
        identity: Identity,
        now: Mono,
    ) -> Result<Option<Duration>> {
        if self.login.mechanism.is_some() {
            if user_of(&identity.principals) != self.principal() {
                return Err(failed("a re-authentication must keep the user; open a new connection"));
            }
            self.login.reauthenticated = Some(now);
        }
        let configured = self.node.login.session_lifetime.filter(|_| mechanism != Mechanism::LocalToken);
        let limits =
            [configured.filter(|lifetime| !lifetime.is_zero()), identity.expires.map(|at| at.since(now))];
        let lifetime = limits.into_iter().flatten().min().map(|lifetime| lifetime.min(LIFETIME_MAX));
        self.set_identity(Identity { expires: lifetime.map(|lifetime| now.plus(lifetime)), ..identity });
        self.login.mechanism = Some(mechanism);
        self.login.pending = None;
        if self.has_probe_token() {
            self.node.audit_repeated_login(self.principal(), mechanism.name(), self.peer, now);
        } else {
            self.node.counters.logins.add(1);
            self.audit_login(mechanism.name(), now);
        }
        Ok(lifetime)
    }
}

fn failed(cause: &str) -> Error {
    Error::new(Code::AuthenticationFailed, format!("failed to authenticate: {cause}"))
}
