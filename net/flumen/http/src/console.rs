//! The web console: its files, and the checks that precede every request. It is read-only.
//!
//! It reads the cluster with the node's own credentials, so that all browsers share one sample. Each handler
//! in `api.rs` therefore applies the ACLs of its [`Viewer`].

mod api;
mod inventory;
mod pool;
mod records;
mod sampler;
mod viewer;

use super::access::{Client, Refusal};
use super::probe::Probe;
use super::{HttpState, JSON, TEXT, refusal_response, response};
use bytes::Bytes;
use flumen_admin::credentials::is_denied;
use flumen_config::{Config, ConsoleChoice};
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Request, Response, StatusCode};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::Semaphore;
use viewer::Viewer;

pub(super) const PREFIX: &str = "/console/";
/// The console's share of the server's connections, so that it cannot starve the health checks.
const REQUESTS_MAX: usize = 8;
const SCRIPT: &str = "text/javascript; charset=utf-8";
const FILES: [(&str, &str, &str); 13] = [
    ("", "text/html; charset=utf-8", include_str!("../console/index.html")),
    ("style.css", "text/css; charset=utf-8", include_str!("../console/style.css")),
    ("icon.svg", "image/svg+xml", include_str!("../console/icon.svg")),
    ("app.js", SCRIPT, include_str!("../console/app.js")),
    ("chart.js", SCRIPT, include_str!("../console/chart.js")),
    ("format.js", SCRIPT, include_str!("../console/format.js")),
    ("inventory.js", SCRIPT, include_str!("../console/inventory.js")),
    ("payload.js", SCRIPT, include_str!("../console/payload.js")),
    ("mirrors.js", SCRIPT, include_str!("../console/mirrors.js")),
    ("pages.js", SCRIPT, include_str!("../console/pages.js")),
    ("records.js", SCRIPT, include_str!("../console/records.js")),
    ("sweep.js", SCRIPT, include_str!("../console/sweep.js")),
    ("widgets.js", SCRIPT, include_str!("../console/widgets.js")),
];
const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) struct Console {
    /// The names that a Host header may have, besides IP addresses.
    hosts: Vec<String>,
    requests: Arc<Semaphore>,
    pool: pool::Pool,
    decoder: records::SharedDecoder,
    /// A standalone node has no addresses in its metadata.
    kafka_listeners: Vec<SocketAddr>,
    topic_defaults: TopicSettings,
    limits: Limits,
    cluster: Arc<sampler::Sampled<sampler::ClusterState>>,
    groups: Arc<sampler::Sampled<sampler::GroupsState>>,
}

impl Console {
    /// `None` if the console is not served at this address.
    pub(super) fn new(config: &Config, address: SocketAddr) -> Option<Arc<Console>> {
        let is_safe = config.security.is_some() || address.ip().is_loopback();
        let configured = config.console_hosts.split(',').chain(["localhost"]).filter_map(host_name);
        (config.console == ConsoleChoice::On || (config.console == ConsoleChoice::Auto && is_safe)).then(
            || {
                Arc::new(Console {
                    hosts: configured.chain(config.advertised_hosts()).collect(),
                    requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
                    pool: Default::default(),
                    decoder: records::SharedDecoder::of(config),
                    kafka_listeners: config.kafka.clone(),
                    topic_defaults: config.topic.clone(),
                    limits: config.limits.clone(),
                    cluster: Arc::new(sampler::Sampled::new(config.console_history)),
                    groups: Arc::new(sampler::Sampled::new(config.console_history)),
                })
            },
        )
    }

    /// Called once the node is ready.
    pub(super) fn attach(&self, probe: &Probe) {
        self.cluster.start_if_permanent(probe);
        self.groups.start_if_permanent(probe);
    }

    /// Another site can point its own name at this address, and would then read the console through a
    /// visitor's browser.
    fn accepts_host(&self, header: &str) -> bool {
        host_name(header).is_some_and(|host| {
            host.parse::<IpAddr>().is_ok() || self.hosts.iter().any(|known| known.eq_ignore_ascii_case(&host))
        })
    }
}

/// A response that a browser saves and never renders, whatever a producer has put into it.
fn attachment(bytes: Vec<u8>) -> Response<Full<Bytes>> {
    let mut response =
        response(StatusCode::OK, "application/octet-stream", String::new()).map(|_| Full::from(bytes));
    response.headers_mut().insert("content-disposition", HeaderValue::from_static("attachment"));
    response
}

fn host_name(authority: &str) -> Option<String> {
    Some(
        authority
            .trim()
            .parse::<Authority>()
            .ok()?
            .host()
            .trim_matches(['[', ']'])
            .trim_end_matches('.')
            .to_owned(),
    )
}

pub(super) async fn handle(
    state: &HttpState,
    request: &Request<Incoming>,
    client: &Client,
) -> Response<Full<Bytes>> {
    let mut response = route(state, request, client).await.unwrap_or_else(refusal_response);
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn route(
    state: &HttpState,
    request: &Request<Incoming>,
    client: &Client,
) -> Result<Response<Full<Bytes>>, Refusal> {
    let text = |status, message: &str| Ok(response(status, TEXT, format!("{message}\n")));
    let header =
        |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let Some(console) = state.console.clone() else {
        return text(
            StatusCode::NOT_FOUND,
            "the console is off; see the setting `console`. The metrics are at /metrics",
        );
    };
    if !console.accepts_host(header(HOST.as_str())) {
        return text(
            StatusCode::MISDIRECTED_REQUEST,
            "the console does not know this host name; use the IP address, or add it to the setting \
             console_hosts",
        );
    }
    let Some(path) = request.uri().path().strip_prefix(PREFIX) else {
        let mut redirect = response(StatusCode::FOUND, TEXT, String::new());
        redirect.headers_mut().insert(LOCATION, HeaderValue::from_static("console/"));
        return Ok(redirect);
    };
    let viewer = Viewer::log_in(state, request, client).await?;
    if let Some((_, kind, contents)) = FILES.iter().find(|(name, ..)| *name == path) {
        return Ok(response(StatusCode::OK, kind, contents.to_string()));
    }
    if header("sec-fetch-site").ends_with("-site") {
        return text(StatusCode::FORBIDDEN, "the console does not serve requests from other sites");
    }
    let Some((probe, permit)) =
        state.probe.get().cloned().zip(console.requests.clone().try_acquire_owned().ok())
    else {
        return text(
            StatusCode::SERVICE_UNAVAILABLE,
            "the node is starting, or its console is busy; try again",
        );
    };
    let path = path.to_owned();
    let query = request.uri().query().unwrap_or_default().to_owned();
    let result = tokio::task::spawn_blocking(move || {
        // Held until the work ends, even if the browser has disconnected.
        let _permit = permit;
        let api = api::Api { console: &console, probe: &probe, viewer: &viewer };
        match path.as_str() {
            "api/value" => api.value(&query).map(attachment),
            _ => api.handle(&path, &query).map(|value| response(StatusCode::OK, JSON, value.to_string())),
        }
    });
    let error = match result.await.unwrap_or_else(|error| Err(Error::new(Code::Closed, error.to_string()))) {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    let status = match error.code {
        _ if is_denied(&error) => StatusCode::FORBIDDEN,
        Code::UnknownTopic | Code::UnknownGroup => StatusCode::NOT_FOUND,
        Code::InvalidRequest | Code::InvalidName => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    text(status, &error.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_address_serves_the_console_only_with_security_or_on_request() {
        let is_served = |address: &str, console, security: Option<&str>| {
            Console::new(
                &Config { console, security: security.map(Into::into), ..Config::default() },
                address.parse().unwrap(),
            )
            .is_some()
        };
        assert!(
            !is_served("0.0.0.0:1", ConsoleChoice::Auto, None)
                && !is_served("127.0.0.1:1", ConsoleChoice::Off, None)
        );
        assert!(
            is_served("[::1]:1", ConsoleChoice::Auto, None)
                && is_served("0.0.0.0:1", ConsoleChoice::On, None)
        );
        assert!(is_served("0.0.0.0:1", ConsoleChoice::Auto, Some("folder")));
    }

    #[test]
    fn only_addresses_and_known_names_are_hosts() {
        let config = Config { console_hosts: "a.example, b.example:443".into(), ..Config::default() };
        let console = Console::new(&config, ([127, 0, 0, 1], 1).into()).unwrap();
        assert_eq!(
            ["localhost:80", "[::1]:9", "127.0.0.1", "B.example."].map(|host| console.accepts_host(host)),
            [true; 4]
        );
        assert_eq!(
            ["", "localhost.example", "127.0.0.1.example", "c.example"]
                .map(|host| console.accepts_host(host)),
            [false; 4]
        );
    }
}
