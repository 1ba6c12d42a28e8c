//! A minimal Kafka client over simulated streams and the shipped codecs: one connection, pipelined requests,
//! responses in order. It never retries.

mod dialect;
pub(crate) mod group;
pub(crate) mod produce;

pub use dialect::Dialect;

use crate::oracle::PartitionName;
use crate::plan::Plan;
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::mem::{MemBackend, MemStream};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::client::{Decodable, Encodable, frame, next_response, read_response, request};
use flumen_kafka::messages::TopicName;
use flumen_kafka::messages::{
    ApiVersionsRequest, ApiVersionsResponse, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest, SaslHandshakeResponse,
};
use flumen_kafka::{Api, Header, StrBytes, codes};
use flumen_sasl::{ClientExchange, Credentials};
use std::net::SocketAddr;
use std::time::Duration;

/// The single node's Kafka address. With one broker per core, the brokers use the following ports.
pub const KAFKA: &str = "127.0.0.1:9092";

/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The connection has failed, for any reason.
struct Broken;

struct Link {
    stream: MemStream,
    received: BytesMut,
    client: String,
    correlation: i32,
}

/// The client.
pub struct KafkaClient {
    backend: MemBackend,
    client: String,
    /// The real client whose API versions are used.
    pub dialect: Dialect,
    address: SocketAddr,
    credentials: Option<Credentials>,
    link: Option<Link>,
}

impl KafkaClient {
    /// A client of the single node. `number` selects the broker if there are several.
    pub fn new(
        backend: &MemBackend,
        plan: &Plan,
        client: &str,
        dialect: Dialect,
        number: u32,
    ) -> KafkaClient {
        let mut address: SocketAddr = KAFKA.parse().expect("a constant address");
        let brokers = if plan.has_broker_per_core() { plan.cores as u32 } else { 1 };
        address.set_port(address.port() + (number % brokers) as u16);
        KafkaClient::at(backend, client, dialect, address)
    }

    /// A client of the broker at this address.
    pub fn at(backend: &MemBackend, client: &str, dialect: Dialect, address: SocketAddr) -> KafkaClient {
        KafkaClient {
            backend: backend.clone(),
            client: client.to_string(),
            dialect,
            address,
            credentials: None,
            link: None,
        }
    }

    /// Logs in on each connection. A failed login counts as a failed connection.
    pub fn with_credentials(self, credentials: Option<Credentials>) -> KafkaClient {
        KafkaClient { credentials, ..self }
    }

    /// Sends further requests to this address.
    pub fn connect_to(&mut self, address: SocketAddr) {
        if std::mem::replace(&mut self.address, address) != address {
            self.link = None;
        }
    }

    /// Closes the connection; the next request opens a new one.
    pub fn disconnect(&mut self) {
        self.link = None;
    }

    /// Sends a request once. Without a response, it may or may not have taken effect.
    pub async fn request<A: Decodable>(
        &mut self,
        api: Api,
        message: &impl Encodable,
        within: Duration,
    ) -> Option<A> {
        self.pipeline(api, std::slice::from_ref(message), within).await.pop().flatten()
    }

    /// Sends several requests without waiting in between, and returns the responses in order.
    pub async fn pipeline<Q: Encodable, A: Decodable>(
        &mut self,
        api: Api,
        messages: &[Q],
        within: Duration,
    ) -> Vec<Option<A>> {
        let mut responses = Vec::with_capacity(messages.len());
        let version = self.dialect.version(api);
        if let Some(mut link) = self.take_link().await {
            let exchange = async {
                let mut headers = Vec::with_capacity(messages.len());
                for message in messages {
                    headers.push(link.send(api, version, message).await?);
                }
                for header in headers {
                    responses.push(Some(link.response(header).await?));
                }
                Ok(())
            };
            // A failed connection is dropped, so that a late response cannot be mistaken for the next one.
            if let Ok(Ok::<(), Broken>(())) = timeout(&self.backend, within, exchange).await {
                self.link = Some(link);
            }
        }
        responses.resize_with(messages.len(), || None);
        responses
    }

    /// Sends requests that have no response (`acks=0`), then an `ApiVersions` request to check that the
    /// connection is alive.
    pub async fn send_without_response<Q: Encodable>(&mut self, api: Api, messages: &[Q], within: Duration) {
        let version = self.dialect.version(api);
        let Some(mut link) = self.take_link().await else { return };
        let exchange = async {
            for message in messages {
                link.send(api, version, message).await?;
            }
            link.negotiate_versions(self.dialect).await
        };
        if let Ok(Ok(())) = timeout(&self.backend, within, exchange).await {
            self.link = Some(link);
        }
    }

    async fn take_link(&mut self) -> Option<Link> {
        match self.link.take() {
            Some(link) => Some(link),
            None => timeout(&self.backend, CONNECT_TIMEOUT, self.open()).await.ok()?.ok(),
        }
    }

    async fn open(&self) -> Result<Link, Broken> {
        let stream = self.backend.connect(self.address).await.map_err(|_| Broken)?;
        let client = self.client.clone();
        let mut link = Link { stream, received: BytesMut::new(), client, correlation: 0 };
        link.negotiate_versions(self.dialect).await?;
        if let Some(credentials) = &self.credentials {
            link.log_in(credentials).await?;
        }
        Ok(link)
    }
}

impl Link {
    /// Negotiates API versions. If the node does not support the first `ApiVersions` version, the client
    /// retries with one that it does (KIP-511).
    async fn negotiate_versions(&mut self, dialect: Dialect) -> Result<(), Broken> {
        let opening = dialect.opening();
        let newest = *Api::ApiVersions.row().versions.end();
        let message = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str(dialect.software()))
            .with_client_software_version(StrBytes::from_static_str("1"));
        let header = self.header(Api::ApiVersions, opening);
        let mut body = Vec::new();
        message.encode(&mut body, opening.min(newest)).expect("every version has these fields");
        self.write(frame(header, &self.client, &body)).await?;
        let version = if opening > newest { 0 } else { opening };
        let versions: ApiVersionsResponse = self.response(Header { version, ..header }).await?;
        let versions = match versions.error_code {
            codes::UNSUPPORTED_VERSION => {
                let header = self.send(Api::ApiVersions, newest, &message).await?;
                self.response(header).await?
            }
            _ => versions,
        };
        dialect.assert_supported_by(&versions);
        Ok(())
    }

    async fn log_in(&mut self, credentials: &Credentials) -> Result<(), Broken> {
        let mechanism = StrBytes::from_static_str(credentials.mechanism().name());
        let header = self
            .send(Api::SaslHandshake, 1, &SaslHandshakeRequest::default().with_mechanism(mechanism))
            .await?;
        if self.response::<SaslHandshakeResponse>(header).await?.error_code != codes::NONE {
            return Err(Broken);
        }
        let (mut exchange, mut token) = ClientExchange::start(credentials, [0; 24]);
        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
            let header = self.send(Api::SaslAuthenticate, 1, &request).await?;
            let response: SaslAuthenticateResponse = self.response(header).await?;
            if response.error_code != codes::NONE {
                return Err(Broken);
            }
            match exchange.step(&response.auth_bytes).map_err(|_| Broken)? {
                Some(next) => token = next,
                None => return Ok(()),
            }
        }
    }

    fn header(&mut self, api: Api, version: i16) -> Header {
        self.correlation = self.correlation.wrapping_add(1);
        Header { api, version, correlation: self.correlation }
    }

    async fn send(&mut self, api: Api, version: i16, message: &impl Encodable) -> Result<Header, Broken> {
        let header = self.header(api, version);
        self.write(request(header, &self.client, message)).await?;
        Ok(header)
    }

    async fn write(&self, bytes: Vec<u8>) -> Result<(), Broken> {
        self.stream.write(vec![Bytes::from(bytes)]).await.0.map_err(|_| Broken)
    }

    /// The simulated network loses bytes but never changes them, so a malformed response is a bug in the
    /// node.
    async fn response<A: Decodable>(&mut self, header: Header) -> Result<A, Broken> {
        loop {
            if let Some(response) = next_response(&mut self.received) {
                let read = read_response(header, response);
                return Ok(read.unwrap_or_else(|error| panic!("failed to decode a Kafka response: {error}")));
            }
            let mut received = std::mem::take(&mut self.received);
            received.reserve(16 * 1024);
            let (read, received) = self.stream.read(received).await;
            self.received = received;
            if !matches!(read, Ok(Read::Bytes(_))) {
                return Err(Broken);
            }
        }
    }
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Groups consecutive partitions by topic, as requests need them.
pub(crate) fn by_topic<T>(parts: &[(PartitionName, T)]) -> impl Iterator<Item = &[(PartitionName, T)]> {
    parts.chunk_by(|one, next| one.0.0 == next.0.0)
}
