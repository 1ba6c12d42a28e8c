//! The HTTP server: `/metrics`, `/healthz`, `/readyz`, `/clusterz`, `/restartz` and the web console. It runs
//! on its own thread and runtime, off the data cores. The first three paths wake no core, and only the
//! console reads records. docs/reference/metrics.md describes the responses.
#![forbid(unsafe_code)]

mod access;
mod console;
#[cfg(test)]
#[path = "../../config/src/golden.rs"]
mod golden;
mod lag;
mod late_cores;
mod metrics;
mod probe;
mod scraper;

use self::console::Console;
use access::{Client, HttpAccess, Refusal};
use bytes::Bytes;
use flumen_admin::health::{Check, Verdict};
use flumen_config::Config;
use flumen_engine::security::SecurityTables;
use flumen_model::security::SecurityMode;
use flumen_model::{Error, Result};
use flumen_node::Handle;
use flumen_secrets::Security;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use metrics::SecurityReport;
use probe::Probe;
use scraper::{Health, Node, Scraper};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};

/// The stack of the console's threads. The most deeply nested record needs half of it in an unoptimized build, and
/// an overflow would end the node.
const STACK_BYTES: usize = 16 << 20;
/// Maximum number of concurrent connections. Further ones wait in the kernel's accept queue.
const CONNECTIONS_MAX: usize = 32;
/// Maximum lifetime of a connection, which serves a single request.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// The delay after a failed accept, such as when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// The HTTP server. It listens from before the node is ready until the process exits.
pub struct HttpServer {
    /// The listen address.
    pub address: SocketAddr,
    state: Arc<HttpState>,
    runtime: tokio::runtime::Handle,
}

/// State shared by all connections.
#[derive(Default)]
struct HttpState {
    /// The node, once it is ready.
    node: OnceLock<Node>,
    /// The commit that the binary was built from.
    commit: &'static str,
    probe: OnceLock<Probe>,
    /// `None` if it is disabled.
    console: Option<Arc<Console>>,
    /// Held during a cluster check, so that only one runs at a time.
    checking: Arc<Mutex<()>>,
    /// Serializes scrapes: a second one waits for the first.
    scraper: Mutex<Scraper>,
    /// `None` on a node without security.
    access: Option<HttpAccess>,
}

impl HttpServer {
    /// Binds the address and serves requests on a new thread.
    ///
    /// # Errors
    /// The address is in use or not local, or the thread could not be started.
    pub fn open(
        address: SocketAddr,
        config: &Config,
        security: Option<Arc<Security>>,
        commit: &'static str,
    ) -> Result<HttpServer> {
        let failed = |error: std::io::Error| {
            let message = format!(
                "failed to listen on {address} for HTTP: {error}; choose another address with --http"
            );
            Error::new(flumen_node::code_of_port(&error), message)
        };
        let listener = std::net::TcpListener::bind(address).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()
            .map_err(failed)?;
        let state = Arc::new(HttpState {
            console: Console::new(config, address),
            access: security.map(HttpAccess::new),
            commit,
            ..HttpState::default()
        });
        let thread_state = state.clone();
        let tasks = runtime.handle().clone();
        std::thread::Builder::new()
            .name("http".to_owned())
            .spawn(move || {
                // It shares the CPUs with the cores, and so do the console's threads, which inherit the
                // priority.
                let _ = flumen_io::lower_priority();
                runtime.block_on(accept(listener, thread_state))
            })
            .map_err(failed)?;
        Ok(HttpServer { address, state, runtime: tasks })
    }

    /// Attaches the node once it is ready, so that requests report on it.
    pub fn attach(&self, node: Arc<Handle>, native: SocketAddr) {
        let security = self.state.access.as_ref().map(|access| access.security.clone());
        let probe = Probe { address: native, security, handle: node.clone() };
        self.state.console.iter().for_each(|console| console.attach(&probe));
        let _ = self.state.probe.set(probe);
        let (node, watch) = Node::watched(node);
        drop(self.runtime.spawn(watch));
        let _ = self.state.node.set(node);
    }
}

async fn accept(listener: std::net::TcpListener, state: Arc<HttpState>) {
    let listener = TcpListener::from_std(listener).expect("the runtime runs on this thread");
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut is_failing = false;
    loop {
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        match listener.accept().await {
            Ok((stream, peer)) => {
                is_failing = false;
                let state = state.clone();
                drop(tokio::spawn(async move {
                    // A slow or disconnected client is not an error.
                    let _ = tokio::time::timeout(CONNECTION_TIME_MAX, serve(stream, peer, &state)).await;
                    drop(permit);
                }));
            }
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%error, "failed to accept HTTP connections; retrying");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves a connection. A node with security takes TLS and plaintext on the same port.
async fn serve(stream: TcpStream, peer: SocketAddr, state: &HttpState) -> hyper::Result<()> {
    match &state.access {
        Some(access) if HttpAccess::starts_tls(&stream).await => match access.accept(stream, peer).await {
            Some((stream, client)) => serve_request(stream, &client, state).await,
            None => Ok(()),
        },
        _ => serve_request(stream, &Client { peer, is_tls: false, certificate: None }, state).await,
    }
}

async fn serve_request(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    client: &Client,
    state: &HttpState,
) -> hyper::Result<()> {
    let service =
        service_fn(|request| async move { Ok::<_, Infallible>(state.handle(&request, client).await) });
    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await
}

impl HttpState {
    async fn handle(&self, request: &Request<Incoming>, client: &Client) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let mut refused =
                response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD are supported\n".into());
            refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return refused;
        }
        match request.uri().path() {
            "/metrics" => {
                if let Err(refusal) = self.authorize(request, client).await {
                    return refusal_response(refusal);
                }
                let mut scraper = self.scraper.lock().await;
                if let Some(node) = self.node.get() {
                    scraper.scrape(node).await;
                }
                response(
                    StatusCode::OK,
                    metrics::CONTENT_TYPE,
                    scraper.metrics(self.commit, self.security_report().as_ref()),
                )
            }
            // A response only shows that this thread is alive. The watchdog detects stalled cores.
            "/healthz" => response(StatusCode::OK, TEXT, "ok\n".into()),
            "/readyz" => {
                let Health { is_ready, reasons } = self.health().await;
                probe_response(is_ready, &serde_json::json!({ "ready": is_ready, "reasons": reasons }))
            }
            path @ ("/clusterz" | "/restartz") => {
                let check_kind = if path == "/clusterz" { Check::Healthy } else { Check::Restart(None) };
                let is_public = !self.may_see_names(request, client).await;
                let verdict = self.check(check_kind, is_public).await.unwrap_or_else(Verdict::failed);
                probe_response(verdict.ok, &serde_json::json!(verdict))
            }
            path if matches!(path, "/" | "/console") || path.starts_with(console::PREFIX) => {
                console::handle(self, request, client).await
            }
            _ => {
                let paths = "not found; the paths are /console/, /metrics, /healthz, /readyz, /clusterz and \
                    /restartz\n";
                response(StatusCode::NOT_FOUND, TEXT, paths.into())
            }
        }
    }

    fn security_tables(&self) -> Option<Arc<SecurityTables>> {
        self.node.get()?.handle.security_tables()
    }

    /// `None` without security, and while the node starts.
    fn security_mode(&self) -> Option<SecurityMode> {
        Some(self.access.as_ref()?.security.config.node.mode(&*self.security_tables()?))
    }

    fn security_report(&self) -> Option<SecurityReport<'_>> {
        let Security { config, certificates, oauth, .. } = &*self.access.as_ref()?.security;
        Some(SecurityReport {
            mode: self.security_mode()?,
            certificate_expiry: certificates.tls().certificate().not_after,
            ca_expiry: certificates.tls().ca_expiry(),
            reload_failures: certificates.reload_failures(),
            is_reload_failing: certificates.is_reload_failing(),
            crl_expiry: certificates.tls().crl_expiry(),
            oauth_keys: oauth.as_ref().map(|keys| keys.status()),
            counters: &config.node.counters,
        })
    }

    async fn authorize(
        &self,
        request: &Request<Incoming>,
        client: &Client,
    ) -> std::result::Result<(), Refusal> {
        let Some(access) = &self.access else { return Ok(()) };
        access.authorize(self.security_tables(), client, request.headers().get(AUTHORIZATION)).await
    }

    /// Whether a health check may name topics. A simple probe is not logged as denied.
    async fn may_see_names(&self, request: &Request<Incoming>, client: &Client) -> bool {
        let has_credentials = client.certificate.is_some() || request.headers().contains_key(AUTHORIZATION);
        self.security_mode() != Some(SecurityMode::Enforce)
            || (has_credentials && self.authorize(request, client).await.is_ok())
    }

    /// Runs the check of `flumen cluster check` against this node. The error is the reason why it could not
    /// run.
    async fn check(&self, check_kind: Check, is_public: bool) -> std::result::Result<Verdict, String> {
        let probe = self.probe.get().ok_or("the node is starting")?.clone();
        let guard = self.checking.clone().lock_owned().await;
        let checked = tokio::task::spawn_blocking(move || {
            // Held until the check ends, even if its client has disconnected.
            let _guard = guard;
            flumen_admin::health::check(&probe.address.to_string(), check_kind, &probe.connector(), is_public)
                .map_err(|error| error.message.to_string())
        });
        checked.await.map_err(|error| format!("failed to run the check: {error}"))?
    }

    /// Whether the node is ready for clients, and its current problems.
    async fn health(&self) -> Health {
        let unready = |reason: &str| Health { is_ready: false, reasons: vec![reason.to_owned()] };
        match self.node.get() {
            None => unready("the node is starting"),
            Some(node) if node.handle.is_stopped() => unready("the node is stopping"),
            Some(node) => self.scraper.lock().await.scrape(node).await,
        }
    }
}

fn refusal_response(refusal: Refusal) -> Response<Full<Bytes>> {
    let mut refused = response(refusal.status(), TEXT, format!("{}\n", refusal.message()));
    if refusal == Refusal::NotLoggedIn {
        refused
            .headers_mut()
            .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"flumen\", charset=\"UTF-8\""));
    }
    refused
}

fn probe_response(is_ok: bool, body: &serde_json::Value) -> Response<Full<Bytes>> {
    response(if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, JSON, format!("{body}\n"))
}

fn response(code: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
