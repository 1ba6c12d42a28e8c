//! Asks a node as Kafka's clients do, over simulated streams and through the shipped codecs: one connection, requests one
//! behind the other, answers in their order. It says what came of a question and never asks twice by itself.

mod dialect;

pub use dialect::Dialect;

use crate::plan::Plan;
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::mem::{MemBackend, MemStream};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::client::{Decodable, Encodable, frame, next_response, read_response, request};
use flumen_kafka::messages::{ApiVersionsRequest, ApiVersionsResponse};
use flumen_kafka::{Api, Header, StrBytes, codes};
use std::net::SocketAddr;
use std::time::Duration;

/// Where the simulated node speaks with Kafka's clients. With a broker for each core, these have the ports behind it.
pub const KAFKA: &str = "127.0.0.1:9092";

/// How long a connection may take to open.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The end of a connection, for whatever reason.
struct Broken;

struct Link {
    stream: MemStream,
    received: BytesMut,
    client: String,
    correlation: i32,
}

/// Somebody who asks.
pub struct KafkaClient {
    backend: MemBackend,
    client: String,
    /// Whose versions it speaks.
    pub dialect: Dialect,
    address: SocketAddr,
    link: Option<Link>,
}

impl KafkaClient {
    /// Somebody who has not asked yet. `number` decides the broker, where there are several.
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

    /// Somebody who asks whoever has this address.
    pub fn at(backend: &MemBackend, client: &str, dialect: Dialect, address: SocketAddr) -> KafkaClient {
        KafkaClient { backend: backend.clone(), client: client.to_string(), dialect, address, link: None }
    }

    /// From now on asks somebody else.
    pub fn connect_to(&mut self, address: SocketAddr) {
        if std::mem::replace(&mut self.address, address) != address {
            self.link = None;
        }
    }

    /// Ends its connection; the next question has a new one.
    pub fn disconnect(&mut self) {
        self.link = None;
    }

    /// Asks once. Without an answer the node may have done it or not.
    pub async fn request<A: Decodable>(
        &mut self,
        api: Api,
        message: &impl Encodable,
        within: Duration,
    ) -> Option<A> {
        self.pipeline(api, std::slice::from_ref(message), within).await.pop().flatten()
    }

    /// Asks several times without waiting between, and tells the answers in that order.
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
            // What is given up leaves nothing behind that could be taken for the next answer.
            if let Ok(Ok::<(), Broken>(())) = timeout(&self.backend, within, exchange).await {
                self.link = Some(link);
            }
        }
        responses.resize_with(messages.len(), || None);
        responses
    }

    /// Says what has no answer, and asks behind it whether the connection still lives.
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
        Ok(link)
    }
}

impl Link {
    /// Finds out what the node speaks. Whoever begins with a version that the node does not know goes on with one that it
    /// names (KIP-511).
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
        dialect.is_spoken_by(&versions);
        Ok(())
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

    /// The network loses bytes and changes none: nonsense from a node is a bug of the node's.
    async fn response<A: Decodable>(&mut self, header: Header) -> Result<A, Broken> {
        loop {
            if let Some(response) = next_response(&mut self.received) {
                let read = read_response(header, response);
                return Ok(read.unwrap_or_else(|error| panic!("a Kafka client cannot read on: {error}")));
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
