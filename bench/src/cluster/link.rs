//! A connection to a node as Kafka's clients have it: requests one behind the other, answers in their order. It retries
//! nothing and decides nothing.

use bytes::BytesMut;
use flumen_kafka::client::{Decodable, Encodable, next_response, read_response, request};
use flumen_kafka::{Api, Header};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const CLIENT: &str = "flumen-bench";
/// How long a connection may take to open, and a small question to be answered.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The versions that are spoken: all name topics by their names.
fn version(api: Api) -> i16 {
    match api {
        Api::Produce => 9,
        Api::Fetch | Api::Metadata => 12,
        Api::InitProducerId => 4,
        Api::FindCoordinator => 3,
        _ => 7,
    }
}

/// See the head of this file.
pub(super) struct Link {
    stream: TcpStream,
    received: BytesMut,
    correlation_id: i32,
}

impl Link {
    pub(super) async fn open(address: SocketAddr) -> io::Result<Link> {
        let stream = timeout(TIMEOUT, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok(Link { stream, received: BytesMut::new(), correlation_id: 0 })
    }

    /// Sends a question, without waiting for its answer.
    pub(super) async fn send(&mut self, api: Api, question: &impl Encodable) -> io::Result<Header> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = Header { api, version: version(api), correlation: self.correlation_id };
        self.stream.write_all(&request(header, CLIENT, question)).await?;
        Ok(header)
    }

    /// The answer to the oldest question without one. Whoever stops waiting may ask for it again.
    pub(super) async fn receive<A: Decodable>(&mut self, header: Header) -> io::Result<A> {
        loop {
            if let Some(answer) = next_response(&mut self.received) {
                let read = read_response(header, answer);
                return read.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.message));
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Connections to all nodes, for small questions. One that failed is opened anew with the next question.
pub(super) struct Links {
    addresses: Vec<SocketAddr>,
    links: Vec<Option<Link>>,
}

impl Links {
    pub(super) fn new(addresses: &[SocketAddr]) -> Links {
        Links { addresses: addresses.to_vec(), links: addresses.iter().map(|_| None).collect() }
    }

    /// Asks a node and waits for its answer.
    pub(super) async fn call<A: Decodable>(
        &mut self,
        node: usize,
        api: Api,
        request: &impl Encodable,
    ) -> io::Result<A> {
        let mut link = match self.links[node].take() {
            Some(link) => link,
            None => Link::open(self.addresses[node]).await?,
        };
        let header = link.send(api, request).await?;
        let answer = timeout(TIMEOUT, link.receive(header)).await??;
        self.links[node] = Some(link);
        Ok(answer)
    }
}
