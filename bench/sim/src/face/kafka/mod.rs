//! Asks a node as Kafka's clients do, over simulated streams and through the shipped codecs: one connection, requests one
//! behind the other, answers in their order. It says what came of a question and never asks twice by itself.

mod dialect;

pub use dialect::Dialect;

use crate::plan::Plan;
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::mem::{MemBackend, MemStream};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::client::{Decodable, Encodable, frame, next_answer, read_answer, request};
use flumen_kafka::messages::{ApiVersionsRequest, ApiVersionsResponse};
use flumen_kafka::{Api, Header, StrBytes, codes};
use std::net::SocketAddr;
use std::time::Duration;

/// Where the simulated node speaks with Kafka's clients. With a broker for each core, these have the ports behind it.
pub const KAFKA: &str = "127.0.0.1:9092";

/// How long a connection may take to open.
const OPENS_WITHIN: Duration = Duration::from_secs(5);

/// The end of a connection, for whatever reason.
struct Broken;

struct Link {
    stream: MemStream,
    received: BytesMut,
    client: String,
    asked: i32,
}

/// Somebody who asks.
pub struct KafkaAsker {
    backend: MemBackend,
    client: String,
    /// Whose versions it speaks.
    pub dialect: Dialect,
    address: SocketAddr,
    link: Option<Link>,
}

impl KafkaAsker {
    /// Somebody who has not asked yet. `number` decides the broker, where there are several.
    pub fn new(backend: &MemBackend, plan: &Plan, client: &str, dialect: Dialect, number: u32) -> KafkaAsker {
        let mut address: SocketAddr = KAFKA.parse().expect("a constant address");
        let brokers = if plan.has_broker_per_core() { plan.cores as u32 } else { 1 };
        address.set_port(address.port() + (number % brokers) as u16);
        KafkaAsker::at(backend, client, dialect, address)
    }

    /// Somebody who asks whoever has this address.
    pub fn at(backend: &MemBackend, client: &str, dialect: Dialect, address: SocketAddr) -> KafkaAsker {
        KafkaAsker { backend: backend.clone(), client: client.to_string(), dialect, address, link: None }
    }

    /// From now on asks somebody else.
    pub fn turn_to(&mut self, address: SocketAddr) {
        if std::mem::replace(&mut self.address, address) != address {
            self.link = None;
        }
    }

    /// Ends its connection; the next question has a new one.
    pub fn hang_up(&mut self) {
        self.link = None;
    }

    /// Asks once. Without an answer the node may have done it or not.
    pub async fn ask<A: Decodable>(
        &mut self,
        api: Api,
        question: &impl Encodable,
        within: Duration,
    ) -> Option<A> {
        self.burst(api, std::slice::from_ref(question), within).await.pop().flatten()
    }

    /// Asks several times without waiting between, and tells the answers in that order.
    pub async fn burst<Q: Encodable, A: Decodable>(
        &mut self,
        api: Api,
        questions: &[Q],
        within: Duration,
    ) -> Vec<Option<A>> {
        let mut answers = Vec::with_capacity(questions.len());
        let version = self.dialect.version(api);
        if let Some(mut link) = self.take_link().await {
            let talk = async {
                let mut headers = Vec::with_capacity(questions.len());
                for question in questions {
                    headers.push(link.send(api, version, question).await?);
                }
                for header in headers {
                    answers.push(Some(link.answer(header).await?));
                }
                Ok(())
            };
            // What is given up leaves nothing behind that could be taken for the next answer.
            if let Ok(Ok::<(), Broken>(())) = timeout(&self.backend, within, talk).await {
                self.link = Some(link);
            }
        }
        answers.resize_with(questions.len(), || None);
        answers
    }

    /// Says what has no answer, and asks behind it whether the connection still lives.
    pub async fn say<Q: Encodable>(&mut self, api: Api, sayings: &[Q], within: Duration) {
        let version = self.dialect.version(api);
        let Some(mut link) = self.take_link().await else { return };
        let talk = async {
            for saying in sayings {
                link.send(api, version, saying).await?;
            }
            link.agree(self.dialect).await
        };
        if let Ok(Ok(())) = timeout(&self.backend, within, talk).await {
            self.link = Some(link);
        }
    }

    async fn take_link(&mut self) -> Option<Link> {
        match self.link.take() {
            Some(link) => Some(link),
            None => timeout(&self.backend, OPENS_WITHIN, self.open()).await.ok()?.ok(),
        }
    }

    async fn open(&self) -> Result<Link, Broken> {
        let stream = self.backend.connect(self.address).await.map_err(|_| Broken)?;
        let client = self.client.clone();
        let mut link = Link { stream, received: BytesMut::new(), client, asked: 0 };
        link.agree(self.dialect).await?;
        Ok(link)
    }
}

impl Link {
    /// Finds out what the node speaks. Whoever begins with a version that the node does not know goes on with one that it
    /// names (KIP-511).
    async fn agree(&mut self, dialect: Dialect) -> Result<(), Broken> {
        let opening = dialect.opening();
        let newest = *Api::ApiVersions.row().versions.end();
        let question = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str(dialect.software()))
            .with_client_software_version(StrBytes::from_static_str("1"));
        let header = self.header(Api::ApiVersions, opening);
        let mut body = Vec::new();
        question.encode(&mut body, opening.min(newest)).expect("every version has these fields");
        self.write(frame(header, &self.client, &body)).await?;
        let version = if opening > newest { 0 } else { opening };
        let told: ApiVersionsResponse = self.answer(Header { version, ..header }).await?;
        let told = match told.error_code {
            codes::UNSUPPORTED_VERSION => {
                let header = self.send(Api::ApiVersions, newest, &question).await?;
                self.answer(header).await?
            }
            _ => told,
        };
        dialect.is_spoken_by(&told);
        Ok(())
    }

    fn header(&mut self, api: Api, version: i16) -> Header {
        self.asked = self.asked.wrapping_add(1);
        Header { api, version, correlation: self.asked }
    }

    async fn send(&mut self, api: Api, version: i16, question: &impl Encodable) -> Result<Header, Broken> {
        let header = self.header(api, version);
        self.write(request(header, &self.client, question)).await?;
        Ok(header)
    }

    async fn write(&self, bytes: Vec<u8>) -> Result<(), Broken> {
        self.stream.write(vec![Bytes::from(bytes)]).await.0.map_err(|_| Broken)
    }

    /// The network loses bytes and changes none: nonsense from a node is a bug of the node's.
    async fn answer<A: Decodable>(&mut self, header: Header) -> Result<A, Broken> {
        loop {
            if let Some(answer) = next_answer(&mut self.received) {
                let read = read_answer(header, answer);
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
