//! The native listener and handshake. It accepts connections on one core, reads each client's Hello, and hands the socket
//! to the core of the requested shard. Until then a client gets little memory and little time.

use bytes::{Buf, BytesMut};
use flumen_connection::{ConnectionLimit, Link, Permit, accept, reject};
use flumen_engine::Shard;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::{Code, Error, Result, ShardId};
use flumen_wire::{FrameKind, HelloRequest, Opening, encode_error, read_opening};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// The size of the receive buffer during the handshake.
const HANDSHAKE_BYTES: usize = 4096;
/// At most this many clients over the connection limit are sent an error at a time. Others are closed without one.
const REJECTIONS_MAX: usize = 32;

/// A connection in transit to its shard's core.
pub type Handoff<Socket> = flumen_connection::Handoff<Socket, Handshake>;

/// An accepted Hello, which the connection's shard responds to.
pub struct Handshake {
    pub(crate) correlation: u32,
    pub(crate) hello: HelloRequest,
}

/// Accepts the native connections of a node.
pub struct Acceptor<B: IoBackend> {
    /// Any shard of this core, for its limits and metrics.
    shard: Rc<Shard<B>>,
    shards: u16,
    open: Arc<AtomicUsize>,
    /// The clients that are being sent a connection limit error. They do not count towards that limit.
    rejections: Cell<usize>,
    /// The node is still waiting for a majority of its cluster.
    is_waiting: Cell<bool>,
    /// Sends a connection to a shard's core.
    send: Box<dyn Fn(ShardId, Handoff<B::Parts>)>,
}

impl<B: IoBackend> Acceptor<B> {
    /// Creates an acceptor. `open` counts the connections of the whole node, and `send` delivers one to its shard.
    pub fn new(
        shard: Rc<Shard<B>>,
        shards: u16,
        open: Arc<AtomicUsize>,
        send: impl Fn(ShardId, Handoff<B::Parts>) + 'static,
    ) -> Rc<Acceptor<B>> {
        Rc::new(Acceptor {
            shard,
            shards,
            open,
            rejections: Cell::new(0),
            is_waiting: Cell::new(false),
            send: Box::new(send),
        })
    }

    /// Accepts connections until `is_closing`.
    pub async fn run(self: Rc<Self>, listener: Rc<B::Listener>, is_closing: impl Fn() -> bool) {
        let limit = ConnectionLimit::new(self.open.clone(), self.shard.limits().connections_max);
        let on_accept = |stream, permit| match permit {
            Some(permit) => self.spawn_handshake(Link::plain(stream), permit),
            None => self.spawn_rejection(Link::plain(stream)),
        };
        let on_error = |error: &_| tracing::warn!(%error, "failed to accept a connection; retrying");
        accept(self.shard.backend(), &listener, limit, is_closing, on_accept, on_error).await;
    }

    /// Rejects all clients except `flumen cluster recover` until `startup` completes.
    pub async fn only_for_recovery<T>(&self, startup: impl Future<Output = T>) -> T {
        self.is_waiting.set(true);
        let result = startup.await;
        self.is_waiting.set(false);
        result
    }

    fn handshake_timeout(&self) -> Duration {
        Duration::from_millis(self.shard.limits().handshake_ms_max)
    }

    fn spawn_handshake(self: &Rc<Self>, stream: Link<B>, permit: Permit) {
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            let result = timeout(this.shard.backend(), this.handshake_timeout(), this.read_hello(&stream))
                .await
                .unwrap_or_else(|_| {
                    Err(Error::new(Code::Timeout, "timed out waiting for the client's hello"))
                });
            match result {
                Ok((handshake, unread)) => {
                    let requested = handshake.hello.shard_wanted.filter(|shard| shard.0 < this.shards);
                    (this.send)(
                        requested.unwrap_or(ShardId(0)),
                        Handoff::new(stream, permit, unread, handshake),
                    );
                }
                Err(error) => this.reject(&stream, &error).await,
            }
        }));
    }

    /// Rejects a client because the connection limit is reached.
    fn spawn_rejection(self: &Rc<Self>, stream: Link<B>) {
        if self.rejections.get() >= REJECTIONS_MAX {
            return self.shard.metrics().native.connection_refused();
        }
        self.rejections.set(self.rejections.get() + 1);
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            this.reject(&stream, &limit_reached(this.shard.limits().connections_max)).await;
            this.rejections.set(this.rejections.get() - 1);
        }));
    }

    /// Reads and validates the Hello. Also returns the bytes that arrived after it.
    async fn read_hello(&self, stream: &Link<B>) -> Result<(Handshake, BytesMut)> {
        let mut received = BytesMut::with_capacity(HANDSHAKE_BYTES);
        loop {
            match read_opening(&received)? {
                Opening::Hello { correlation, hello, bytes } => {
                    hello.negotiate()?;
                    if self.is_waiting.get() && hello.client_id != flumen_wire::RECOVERY_CLIENT_ID {
                        let message = "this node is waiting for a majority of its cluster; start the other nodes, or \
                                       see `flumen cluster recover` if they are lost";
                        return Err(Error::new(Code::NotReady, message));
                    }
                    received.advance(bytes);
                    return Ok((Handshake { correlation, hello }, received));
                }
                Opening::NeedMore(missing) => received.reserve(missing.min(HANDSHAKE_BYTES)),
            }
            let (read, buf) = stream.read(received).await;
            received = buf;
            if !matches!(read, Ok(Read::Bytes(_))) {
                return Err(Error::new(Code::Closed, "the client disconnected before its hello"));
            }
        }
    }

    async fn reject(&self, stream: &Link<B>, error: &Error) {
        self.shard.metrics().native.connection_refused();
        let mut frame = BytesMut::new();
        encode_error(FrameKind::Hello, 0, error, &mut frame);
        reject(self.shard.backend(), stream, frame.freeze(), self.handshake_timeout()).await;
    }
}

fn limit_reached(connections_max: usize) -> Error {
    let message = format!(
        "the node has reached its limit of {connections_max} connections; close some, or raise limits.connections_max"
    );
    Error::new(Code::LimitReached, message)
}
