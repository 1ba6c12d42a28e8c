//! A minimal Kafka protocol connection: pipelined requests with responses in order. It does not retry or
//! interpret responses.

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
/// Timeout for connecting and for small requests.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The API versions in use. All of them identify topics by name.
fn version(api: Api) -> i16 {
    match api {
        Api::Produce => 9,
        Api::Fetch | Api::Metadata => 12,
        Api::InitProducerId => 4,
        Api::FindCoordinator => 3,
        _ => 7,
    }
}

/// One connection to a node.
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

    /// Sends a request without waiting for its response.
    pub(super) async fn send(&mut self, api: Api, body: &impl Encodable) -> io::Result<Header> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let header = Header { api, version: version(api), correlation: self.correlation_id };
        self.stream.write_all(&request(header, CLIENT, body)).await?;
        Ok(header)
    }

    /// Receives the response to the oldest outstanding request. Cancel-safe.
    pub(super) async fn receive<A: Decodable>(&mut self, header: Header) -> io::Result<A> {
        loop {
            if let Some(response) = next_response(&mut self.received) {
                let read = read_response(header, response);
                return read.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.message));
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Connections to all nodes, for small requests. A failed connection is reopened by the next request.
pub(super) struct Links {
    addresses: Vec<SocketAddr>,
    links: Vec<Option<Link>>,
}

impl Links {
    pub(super) fn new(addresses: &[SocketAddr]) -> Links {
        Links { addresses: addresses.to_vec(), links: addresses.iter().map(|_| None).collect() }
    }

    /// Sends a request to a node and waits for the response.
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
        let response = timeout(TIMEOUT, link.receive(header)).await??;
        self.links[node] = Some(link);
        Ok(response)
    }
}
