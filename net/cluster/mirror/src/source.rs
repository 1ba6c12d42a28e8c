//! A source cluster: the addresses of its brokers, and how to connect to them.

mod connection;

pub(crate) use connection::Connection;

use crate::{Context, advice};
use flumen_engine::metadata::{Mirror, MirrorSource};
use flumen_io::IoBackend;
use flumen_io::local::{Semaphore, timeout};
use flumen_kafka::codes;
use flumen_kafka::source::{Metadata, SourceMetadata, SourceSettings, error_name};
use flumen_model::{Code, Error, Result};
use flumen_sasl::Credentials;
use flumen_tls::rustls::{ClientConfig, pki_types::ServerName};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Kafka's error code. It also stands for an item that a response lacks.
pub(crate) const UNKNOWN_SERVER_ERROR: i16 = -1;
/// The timeout of a name lookup, and of a TCP handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of TLS and the login together.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const LOOKUP_INTERVAL: Duration = Duration::from_millis(10);
const BROKERS_MAX: usize = 1000;
const HOST_BYTES_MAX: usize = 255;
/// How many large responses of one source a shard holds at a time.
const LARGE_RESPONSES_MAX: usize = 3;

/// The machine's part in reaching a source.
pub trait SourceAccess: Debug + Send + Sync + 'static {
    /// A host's addresses, as far as they are known now. It must not block.
    fn resolve(&self, host: &str, port: u16) -> Vec<SocketAddr>;

    /// Reads named credentials, for each new connection. It may block.
    fn security(&self, name: &str) -> Result<SourceSecurity>;
}

/// How a connection to a source is protected.
#[derive(Default)]
pub struct SourceSecurity {
    /// `None` is plaintext.
    pub tls: Option<Arc<ClientConfig>>,
    /// The name in every broker's certificate, if that is not its host.
    pub server_name: Option<ServerName<'static>>,
    /// The SASL login.
    pub credentials: Option<Credentials>,
}

pub(crate) type Address = (String, u16);

pub(crate) fn parse_address(server: &str) -> Result<Address> {
    let parts = server
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
    let parts =
        parts.filter(|(host, _)| (1..=HOST_BYTES_MAX).contains(&host.len()) && !host.contains(['/', ' ']));
    parts.map(|(host, port)| (host.to_owned(), port)).ok_or_else(|| {
        Error::new(
            Code::InvalidRequest,
            format!("invalid source address {server:.80}; name a Kafka listener as HOST:PORT"),
        )
    })
}

/// Converts a source's error code. `right` is what its user needs for the request.
pub(crate) fn check_code(code: i16, right: &str) -> Result<()> {
    match code {
        codes::NONE => Ok(()),
        codes::TOPIC_AUTHORIZATION_FAILED..=codes::CLUSTER_AUTHORIZATION_FAILED => Err(Error::new(
            Code::InvalidRequest,
            format!("the source denies the request; grant its user {right} there"),
        )),
        codes::UNSTABLE_OFFSET_COMMIT => Err(Error::new(
            Code::NotReady,
            "an open transaction at the source has offsets of it; stop its producer, and wait until it has \
             ended",
        )),
        _ => Err(Error::new(Code::NotReady, format!("the source responds with {}", error_name(code)))),
    }
}

/// The settings in the response for one resource.
pub(crate) fn only(mut response: Vec<(String, SourceSettings)>) -> SourceSettings {
    response.pop().map_or((UNKNOWN_SERVER_ERROR, Vec::new()), |(_, settings)| settings)
}

/// Adds the context to an error. A source's text can be long, so the result is cut.
pub(crate) fn within(context: impl std::fmt::Display, error: Error) -> Error {
    Error::new(error.code, format!("{:.300}: {:.400}", context.to_string(), error.message))
}

pub(crate) struct Source<B: IoBackend> {
    backend: B,
    access: Option<Arc<dyn SourceAccess>>,
    credentials: String,
    servers: Vec<Address>,
    /// The mirror's name and its source's cluster id. `None` accepts any cluster.
    expected: Option<(String, String)>,
    brokers: RefCell<BTreeMap<i32, Address>>,
    turn: Cell<usize>,
    large_responses: Rc<Semaphore>,
}

impl<B: IoBackend> Source<B> {
    pub(crate) fn new(context: &Context<B>, source: &MirrorSource) -> Self {
        Source {
            backend: context.backend().clone(),
            access: context.access.clone(),
            credentials: source.credentials.clone(),
            servers: source.servers.iter().flat_map(|server| parse_address(server)).collect(),
            expected: None,
            brokers: RefCell::default(),
            turn: Cell::new(0),
            large_responses: Rc::new(Semaphore::new(LARGE_RESPONSES_MAX)),
        }
    }

    /// The source of an existing mirror. It also tries the brokers that the mirror has stored, and checks the
    /// cluster id once that is known.
    pub(crate) fn of(context: &Context<B>, mirror: &Mirror) -> Self {
        let mut this = Source::new(context, &mirror.source);
        let stored = mirror.options.brokers.iter().flat_map(|broker| parse_address(broker));
        this.servers.extend(Vec::from_iter(stored.filter(|broker| !this.servers.contains(broker))));
        this.expected =
            Some((mirror.name.clone(), mirror.source_cluster.clone())).filter(|(_, id)| !id.is_empty());
        this
    }

    pub(crate) fn broker_count(&self) -> usize {
        self.brokers.borrow().len()
    }

    /// The addresses of the online brokers, as [`parse_address`] reads them.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.brokers.borrow().values().map(|(host, port)| format!("{host}:{port}")).collect()
    }

    /// The online brokers of the latest metadata.
    pub(crate) fn brokers(&self) -> Vec<i32> {
        self.brokers.borrow().keys().copied().collect()
    }

    pub(crate) fn has_broker(&self, broker: i32) -> bool {
        self.brokers.borrow().contains_key(&broker)
    }

    /// Requests metadata, and keeps its brokers.
    pub(crate) async fn metadata(
        &self,
        connection: &mut Connection<B>,
        topics: Option<&[&str]>,
    ) -> Result<SourceMetadata> {
        let metadata = connection.call(&Metadata(topics)).await?;
        let valid =
            metadata.brokers.iter().filter(|(_, host, _)| host.len() <= HOST_BYTES_MAX).take(BROKERS_MAX);
        *self.brokers.borrow_mut() =
            valid.map(|(id, host, port)| (*id, (host.clone(), *port as u16))).collect();
        Ok(metadata)
    }

    /// Each call starts with the next address, because a broker that is cut off from its cluster has stale
    /// metadata.
    pub(crate) async fn connect_to_any(&self) -> Result<Connection<B>> {
        let mut all = self.servers.clone();
        all.extend(self.brokers.borrow().values().filter(|address| !self.servers.contains(address)).cloned());
        let mut failure = Error::new(Code::NotReady, "the source has no address");
        for _ in 0..all.len() {
            match self.connect(&all[self.turn.replace(self.turn.get() + 1) % all.len()]).await {
                Ok(connection) => return Ok(connection),
                // A refused login says more than a broker that is down.
                Err(error) if failure.code == Code::NotReady => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    pub(crate) async fn connect_to(&self, broker: i32) -> Result<Connection<B>> {
        if broker < 0 {
            return Err(Error::new(Code::NotReady, "a partition has no leader at the source"));
        }
        let address = self.brokers.borrow().get(&broker).cloned();
        self.connect(
            &address.ok_or_else(|| {
                Error::new(Code::NotReady, format!("broker {broker} of the source is offline"))
            })?,
        )
        .await
    }

    pub(crate) async fn connect(&self, address @ (host, port): &Address) -> Result<Connection<B>> {
        let security = match (self.credentials.clone(), self.access.clone()) {
            (name, _) if name.is_empty() => SourceSecurity::default(),
            (name, Some(access)) => self.backend.compute(move || access.security(&name)).await?,
            (_, None) => return Err(Error::new(Code::Unsupported, "this node cannot read credentials")),
        };
        let open = async {
            let socket = self.open_socket(address).await?;
            let mut connection =
                Connection::open(&self.backend, socket, host, security, self.large_responses.clone()).await?;
            let found = connection.call(&Metadata(Some(&[]))).await?.cluster;
            match self.expected.as_ref().filter(|(_, expected)| *expected != found) {
                None => Ok(connection),
                Some((mirror, expected)) => Err(Error::new(
                    Code::InvalidRequest,
                    format!(
                        "it belongs to cluster {found:.64}, and not to {expected}; name brokers of that \
                         cluster with {}",
                        advice::command("mirror alter", &[mirror], "--from HOST:PORT")
                    ),
                )),
            }
        };
        let opened =
            timeout(&self.backend, LOGIN_TIMEOUT, Box::pin(open)).await.unwrap_or_else(|_| Err(timed_out()));
        opened
            .map_err(|error| within(format_args!("failed to connect to the source at {host}:{port}"), error))
    }

    async fn open_socket(&self, (host, port): &Address) -> Result<B::Stream> {
        let resolve = || match (host.parse(), &self.access) {
            (Ok(ip), _) => vec![SocketAddr::new(ip, *port)],
            (Err(_), access) => access.iter().flat_map(|access| access.resolve(host, *port)).collect(),
        };
        let deadline = self.backend.now().plus(CONNECT_TIMEOUT);
        while resolve().is_empty() && self.backend.now() < deadline {
            self.backend.sleep(LOOKUP_INTERVAL).await;
        }
        let mut cause = "the name does not resolve".to_owned();
        for address in resolve() {
            cause = match timeout(&self.backend, CONNECT_TIMEOUT, self.backend.connect(address)).await {
                Ok(Ok(socket)) => return Ok(socket),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "timed out".to_owned(),
            };
        }
        Err(Error::new(
            Code::NotReady,
            format!("{cause}; check that the broker runs, and that every node can reach it"),
        ))
    }
}

fn timed_out() -> Error {
    Error::new(Code::NotReady, "the source does not respond")
}
