//! A minimal native protocol client over the shipped connection core, for single requests such as topic
//! changes, trims and fetches. It has one connection per shard with one request in flight, and retries only
//! when the caller asks for it.

use super::{NATIVE, moment};
use bytes::{Buf, Bytes, BytesMut};
use flumen_client::Security;
use flumen_client::core::connection::{Connection, Event};
use flumen_io::local::timeout;
use flumen_io::mem::{MemBackend, MemStream};
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::{Error, Kind, RaftGroupId, ShardId};
use flumen_wire::{Acks, HelloRequest, ProduceReply, Push, Request, decode_reply};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The connection is dropped if a request takes longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between two attempts of [`NativeClient::request_with_retry`].
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response<T> {
    /// The node's reply.
    Ok(T),
    /// The node's error: the request had no effect.
    Refused(Error),
    /// The connection failed or timed out: the request may or may not have taken effect.
    Lost,
}

impl<T> Response<T> {
    /// The reply, if there is one.
    pub fn ok(self) -> Option<T> {
        match self {
            Response::Ok(reply) => Some(reply),
            Response::Refused(_) | Response::Lost => None,
        }
    }
}

struct Link {
    stream: MemStream,
    connection: Connection,
}

/// The connection has failed, for any reason.
struct Broken;

/// The client.
pub struct NativeClient {
    backend: MemBackend,
    name: String,
    links: BTreeMap<ShardId, Link>,
    /// The address of a cluster node, for which the newest protocol version is used.
    node: Option<SocketAddr>,
    security: Option<Security>,
    /// The longest wait for a response.
    pub timeout: Duration,
}

impl NativeClient {
    /// A client of the single node. It connects on first use.
    pub fn new(backend: &MemBackend, name: &str) -> NativeClient {
        NativeClient {
            backend: backend.clone(),
            name: name.to_string(),
            links: BTreeMap::new(),
            node: None,
            security: None,
            timeout: REQUEST_TIMEOUT,
        }
    }

    /// A client of one cluster node.
    pub fn at(backend: &MemBackend, name: &str, node: SocketAddr) -> NativeClient {
        NativeClient { node: Some(node), ..NativeClient::new(backend, name) }
    }

    /// Logs in on each connection, if `security` has credentials. A failed login counts as a failed
    /// connection. The client does not follow leaders, so the node forwards its requests.
    pub fn with_security(self, security: Security) -> NativeClient {
        NativeClient { security: Some(security), ..self }
    }

    /// Closes all connections, and sends further requests to this node.
    pub fn reconnect_to(&mut self, node: SocketAddr) {
        self.node = Some(node);
        self.links.clear();
    }

    /// Waits for the next batches of a subscription, or for its end.
    pub async fn next_push(&mut self, shard: ShardId) -> Response<Push> {
        match self.exchange(shard, |_| Ok(0)).await {
            Ok(Event::Push { push, .. }) => Response::Ok(push),
            Ok(Event::PushEnd { error, .. }) => Response::Refused(error),
            _ => Response::Lost,
        }
    }

    /// Sends a request once.
    pub async fn request<R: Request>(&mut self, shard: ShardId, request: &R) -> Response<R::Reply> {
        let send = |connection: &mut Connection| connection.send(request);
        match self.exchange(shard, send).await {
            Ok(Event::Reply { body, .. }) => response(decode_reply::<R>(&body)),
            _ => Response::Lost,
        }
    }

    /// Sends one batch and waits for its ack.
    pub async fn produce(
        &mut self,
        shard: ShardId,
        raft_group: RaftGroupId,
        batch: Bytes,
    ) -> Response<ProduceReply> {
        let send = |connection: &mut Connection| Ok(connection.send_batch(raft_group, Acks::Quorum, batch));
        match self.exchange(shard, send).await {
            Ok(Event::Appended { result, .. }) => response(result),
            _ => Response::Lost,
        }
    }

    /// Retries an idempotent request until it gets a reply or a permanent error, or `within` expires.
    pub async fn request_with_retry<R: Request>(
        &mut self,
        shard: ShardId,
        request: &R,
        within: Duration,
    ) -> Response<R::Reply> {
        let until = moment(&self.backend).plus(within);
        loop {
            let response = self.request(shard, request).await;
            let is_transient = match &response {
                Response::Ok(_) => false,
                Response::Refused(error) => matches!(error.kind(), Kind::Retry | Kind::Closed),
                Response::Lost => true,
            };
            if !is_transient || moment(&self.backend) >= until {
                return response;
            }
            self.backend.sleep(RETRY_BACKOFF).await;
        }
    }

    async fn exchange(
        &mut self,
        shard: ShardId,
        send: impl FnOnce(&mut Connection) -> flumen_model::Result<u32>,
    ) -> Result<Event, Broken> {
        let backend = self.backend.clone();
        // Take the connection out, so that a timeout drops it and a late response cannot be mistaken for the
        // next one.
        let mut link = match self.links.remove(&shard) {
            Some(link) => link,
            None => timeout(&backend, REQUEST_TIMEOUT, self.open(shard)).await.map_err(|_| Broken)??,
        };
        send(&mut link.connection).map_err(|_| Broken)?;
        let received = link.receive(Connection::next_event);
        let received = timeout(&backend, self.timeout, received).await.map_err(|_| Broken)??;
        self.links.insert(shard, link);
        Ok(received)
    }

    async fn open(&self, shard: ShardId) -> Result<Link, Broken> {
        let address = self.node.unwrap_or_else(|| NATIVE.parse().expect("a constant address"));
        let stream = self.backend.connect(address).await.map_err(|_| Broken)?;
        let connection = match (&self.security, self.node) {
            (Some(security), _) => {
                let hello = HelloRequest::new(&self.name, Some(shard));
                Connection::open_secure(&hello, security, None, moment(&self.backend))
            }
            (None, Some(_)) => {
                // As in the shipped tools, this hello requests the features of backups too.
                let hello = HelloRequest::following(&self.name, Some(shard));
                Connection::open_secure(&hello, &Security::plaintext(), None, moment(&self.backend))
            }
            (None, None) => Connection::open(&self.name, Some(shard)),
        };
        let mut link = Link { stream, connection: connection.expect("a short name") };
        match link.receive(Connection::next_event).await? {
            Event::Opened(hello) if hello.shard == shard => Ok(link),
            _ => Err(Broken),
        }
    }
}

impl Link {
    async fn flush(&mut self) -> Result<(), Broken> {
        let out = self.connection.outgoing();
        let mut slices = Vec::new();
        while out.has_remaining() {
            slices.push(out.copy_to_bytes(out.chunk().len()));
        }
        if !slices.is_empty() {
            self.stream.write(slices).await.0.map_err(|_| Broken)?;
        }
        Ok(())
    }

    /// Writes the queued bytes, and reads until `take` returns something.
    async fn receive<T>(
        &mut self,
        take: impl Fn(&mut Connection) -> flumen_model::Result<Option<T>>,
    ) -> Result<T, Broken> {
        self.flush().await?;
        loop {
            if let Some(received) = take(&mut self.connection).map_err(assert_valid_then_broken)? {
                return Ok(received);
            }
            // A login queues its next step when it receives a response.
            self.flush().await?;
            let (read, buf) = self.stream.read(BytesMut::with_capacity(64 * 1024)).await;
            match read {
                Ok(Read::Bytes(_)) => self.take(&buf),
                Ok(Read::End) | Err(_) => return Err(Broken),
            }
        }
    }

    fn take(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = self.connection.room();
            let part = room.len().min(bytes.len());
            room[..part].copy_from_slice(&bytes[..part]);
            self.connection.received(part);
            bytes = &bytes[part..];
        }
    }
}

fn assert_valid_then_broken(error: Error) -> Broken {
    super::assert_no_protocol_violation(&error);
    Broken
}

fn response<T>(result: flumen_model::Result<T>) -> Response<T> {
    match result {
        Ok(reply) => Response::Ok(reply),
        Err(error) => Response::Refused(error),
    }
}
