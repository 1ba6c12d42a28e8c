//! TLS and logins on the HTTP port of a node with security. The rules are those of the other ports, except
//! that health checks need neither TLS nor a login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flumen_access::{CERTIFICATE_LOGIN, LogLimiter, Resource};
use flumen_admin::node_client::now;
use flumen_engine::security::SecurityTables;
use flumen_engine::security::principals::user_of;
use flumen_io::monotonic_now;
use flumen_model::security::{ANONYMOUS, CLUSTER_NAME, Operation, ResourceType, SecurityMode};
use flumen_model::{Code, Error, Result};
use flumen_sasl::TokenError;
use flumen_secrets::Security;
use flumen_tls::{ClientCertificate, Side, explain, rustls};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The first byte of a TLS handshake, which starts no HTTP request.
const TLS_HANDSHAKE: u8 = 0x16;
/// At most this many failed handshakes are logged in ten seconds.
const LOG_LINES_MAX: u64 = 5;
/// How long the token of a new key waits for the refresh.
const KEY_WAIT: Duration = Duration::from_secs(2);
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The other end of a connection.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) peer: SocketAddr,
    pub(super) is_tls: bool,
    pub(super) certificate: Option<Arc<ClientCertificate>>,
}

/// Why a client may not see the names of topics and groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Starting,
    Unverified,
    Plaintext,
    NotLoggedIn,
    Denied,
}

impl Refusal {
    pub(super) fn status(self) -> StatusCode {
        match self {
            Refusal::Starting | Refusal::Unverified => StatusCode::SERVICE_UNAVAILABLE,
            Refusal::NotLoggedIn => StatusCode::UNAUTHORIZED,
            Refusal::Plaintext | Refusal::Denied => StatusCode::FORBIDDEN,
        }
    }

    pub(super) fn message(self) -> &'static str {
        match self {
            Refusal::Starting => "the node is starting and does not know its users yet",
            Refusal::Unverified => "the node cannot verify this login yet; retry, and see the node's log",
            Refusal::Plaintext => "this path needs TLS; use https on the same port",
            Refusal::NotLoggedIn => {
                "this path needs a valid login: a client certificate, a user and password (Basic) or a token \
                 (Bearer)"
            }
            Refusal::Denied => "this path needs Describe on the cluster; grant it with `flumen acl add`",
        }
    }
}

/// The contents of an Authorization header.
#[cfg_attr(test, derive(Debug, PartialEq))]
enum Login {
    Basic { user: String, password: Vec<u8> },
    Bearer(String),
}

impl Login {
    fn parse(header: &HeaderValue) -> Option<Login> {
        let (scheme, value) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Login::Bearer(value.trim().to_owned()));
        }
        let pair = STANDARD.decode(value.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        let user = String::from_utf8(pair[..colon].to_vec()).ok()?;
        Some(Login::Basic { user, password: pair[colon + 1..].to_vec() })
    }
}

/// Decides what HTTP clients may see.
pub(super) struct HttpAccess {
    pub(super) security: Arc<Security>,
    /// Held while a login is verified, so that wrong passwords occupy at most one thread.
    verifying: Arc<Mutex<()>>,
    log: LogLimiter,
}

impl HttpAccess {
    pub(super) fn new(security: Arc<Security>) -> HttpAccess {
        HttpAccess { security, verifying: Arc::default(), log: LogLimiter::default() }
    }

    /// Whether the client begins with a TLS handshake.
    pub(super) async fn starts_tls(stream: &TcpStream) -> bool {
        let mut first = [0];
        stream.peek(&mut first).await.is_ok_and(|read| read == 1 && first == [TLS_HANDSHAKE])
    }

    /// Runs the handshake. A failure is counted and logged.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
    ) -> Option<(TlsStream<TcpStream>, Client)> {
        let handshake = async {
            let tls = self.security.certificates.tls();
            let acceptor = TlsAcceptor::from(tls.server_config());
            let stream = acceptor.accept(stream).await.map_err(|error| {
                match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
                    Some(error) => explain(error, Side::Server),
                    None => Error::new(Code::Tls, error.to_string()),
                }
            })?;
            let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let certificate = tls.client_certificate(chain);
            Ok::<_, Error>((stream, Client { peer, is_tls: true, certificate }))
        };
        let result = handshake.await;
        let node = &self.security.config.node;
        match &result {
            Ok(_) => node.counters.handshakes.add(1),
            Err(error) => {
                node.record_failed_handshake(peer, error, monotonic_now());
                if self.log.admit(LOG_LINES_MAX, monotonic_now()).is_some() {
                    tracing::info!(%peer, %error, "failed to complete a TLS handshake on the HTTP port");
                }
            }
        }
        result.ok()
    }

    /// Checks that the client may describe the cluster. `tables` is `None` while the node starts.
    pub(super) async fn authorize(
        &self,
        tables: Option<Arc<SecurityTables>>,
        client: &Client,
        authorization: Option<&HeaderValue>,
    ) -> std::result::Result<(), Refusal> {
        let node = &self.security.config.node;
        let Some(tables) = tables else { return Err(Refusal::Starting) };
        let mode = node.mode(&tables);
        if mode == SecurityMode::Off {
            return Ok(());
        }
        let principal = match client.is_tls {
            true => self.authenticate(&tables, client, authorization).await,
            false => Err(Refusal::Plaintext),
        };
        let host = client.peer.ip().to_canonical();
        let refusal = match &principal {
            Err(refusal) => *refusal,
            Ok(principal)
                if tables.allows(
                    principal,
                    host,
                    Operation::Describe,
                    ResourceType::Cluster,
                    CLUSTER_NAME,
                ) =>
            {
                return Ok(());
            }
            Ok(_) => Refusal::Denied,
        };
        let is_enforcing = mode == SecurityMode::Enforce;
        if is_enforcing && refusal == Refusal::Denied {
            node.counters.denials.add(1);
        }
        let caller = (principal.as_deref().map_or(ANONYMOUS, user_of), client.peer);
        let right = (Operation::Describe, Resource::Cluster);
        node.audit_http_denial(caller, right, refusal.message(), is_enforcing, monotonic_now());
        if is_enforcing { Err(refusal) } else { Ok(()) }
    }

    /// The client's principals. As with SASL, a login takes precedence over a certificate.
    pub(super) async fn authenticate(
        &self,
        tables: &Arc<SecurityTables>,
        client: &Client,
        authorization: Option<&HeaderValue>,
    ) -> std::result::Result<String, Refusal> {
        let node = &self.security.config.node;
        let peer = client.peer;
        let audit = |principal: &str, mechanism| {
            node.audit_repeated_login(principal, mechanism, peer, monotonic_now())
        };
        let Some(header) = authorization else {
            let user = client
                .certificate
                .as_ref()
                .and_then(|one| node.certificate_user(one, tables, peer, monotonic_now())?.ok());
            return user
                .map(|user| user.principals)
                .inspect(|principal| audit(principal, CERTIFICATE_LOGIN))
                .ok_or(Refusal::NotLoggedIn);
        };
        let login = Login::parse(header).ok_or(Refusal::NotLoggedIn)?;
        let (mechanism, user) = match &login {
            // An unknown name may be a misplaced password.
            Login::Basic { user, .. } => ("HTTP Basic", tables.user(user).map(|user| user.name.as_str())),
            Login::Bearer(_) => ("HTTP Bearer", None),
        };
        let error = match self.verify(tables.clone(), client, login).await {
            Ok(principal) => {
                audit(user_of(&principal), mechanism);
                return Ok(principal);
            }
            Err(error) => error,
        };
        tokio::time::sleep(node.record_failed_login(peer, mechanism, user, &error, monotonic_now())).await;
        Err(if error.code == Code::NotReady { Refusal::Unverified } else { Refusal::NotLoggedIn })
    }

    async fn verify(&self, tables: Arc<SecurityTables>, client: &Client, login: Login) -> Result<String> {
        let node = self.security.config.node.clone();
        node.login.policy.check_certificate(client.certificate.is_some())?;
        match login {
            Login::Basic { user, password } => {
                self.compute(move || node.verify_password(&tables, &user, &password)).await?
            }
            Login::Bearer(token) => {
                let verifier = node.verifier()?;
                let refresh = verifier.next_refresh();
                let started = Instant::now();
                let verify = || {
                    let verifier = verifier.clone();
                    let token = token.clone();
                    self.compute(move || verifier.verify_after(refresh, &token, now()))
                };
                let mut result = verify().await?;
                if result == Err(TokenError::NoKeys) {
                    while verifier.refreshes() < refresh && started.elapsed() < KEY_WAIT {
                        tokio::time::sleep(KEY_POLL_INTERVAL).await;
                    }
                    result = verify().await?;
                }
                Ok(node.token_user(&result.map_err(TokenError::into_error)?, &tables)?.principals)
            }
        }
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let guard = self.verifying.clone().lock_owned().await;
        let result = tokio::task::spawn_blocking(move || {
            // Held until the work ends, even if the client has disconnected.
            let _guard = guard;
            work()
        });
        result.await.map_err(|error| Error::new(Code::Closed, error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_contain_colons_and_a_malformed_header_is_no_login() {
        let parse = |text: &str| Login::parse(&HeaderValue::from_str(text).unwrap());
        let basic = Login::Basic { user: "app".to_owned(), password: "a:ü".into() };
        assert_eq!(parse(&format!("bAsIc  {}", STANDARD.encode("app:a:ü"))), Some(basic));
        assert_eq!(parse("Bearer a.b.c"), Some(Login::Bearer("a.b.c".to_owned())));
        for malformed in ["", "Basic", "Basic ", "Basic !", "Basic YXBw", "Digest YTpi", "Basic /zpi"] {
            assert_eq!(parse(malformed), None, "{malformed}");
        }
    }
}
