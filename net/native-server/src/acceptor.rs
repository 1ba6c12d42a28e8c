//! The native listener and handshake. It accepts connections on one core, runs the TLS handshake if the node
//! is secured and the client starts one, reads the Hello, and hands the link to the core of the requested
//! shard. Until then a client gets little memory and little time. An enforcing node refuses plaintext only
//! later, since the local token may log in over it.

use bytes::{Buf, BytesMut};
use flumen_access::{NodeSecurity, Session};
use flumen_connection::{
    ClientAddresses, ConnectionLimit, Link, LogLimit, Permit, TlsAcceptor, UNEXPECTED_TLS, accept,
    read_first_bytes, reject, starts_tls,
};
use flumen_engine::Shard;
use flumen_io::Listener;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::{Code, Error, Result, ShardId};
use flumen_wire::{FrameKind, HelloRequest, Opening, encode_error, read_opening};
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// The size of the receive buffer during the handshake.
const HANDSHAKE_BYTES: usize = 4096;
/// At most this many clients over the connection limit are sent an error at a time. Others are closed without
/// one.
const REJECTIONS_MAX: usize = 32;

/// A connection in transit to its shard's core.
pub type Handoff<Socket> = flumen_connection::Handoff<Socket, Handshake>;

/// An accepted Hello, which the connection's shard responds to.
pub struct Handshake {
    pub(crate) correlation: u32,
    pub(crate) hello: HelloRequest,
    /// `None` only on a node without security.
    pub(crate) session: Option<Box<Session>>,
}

/// Accepts the native connections of a node.
pub struct Acceptor<B: IoBackend> {
    /// Any shard of this core, for its limits and metrics.
    shard: Rc<Shard<B>>,
    shards: u16,
    security: Option<Arc<NodeSecurity>>,
    tls: Option<TlsAcceptor<B>>,
    unexpected_tls_log: LogLimit,
    open: Arc<AtomicUsize>,
    /// The Kafka listeners share it.
    pub addresses: Rc<ClientAddresses>,
    /// The clients that are being sent a connection limit error. They do not count towards that limit.
    rejections: Cell<usize>,
    /// The node is still waiting for a majority of its cluster.
    is_waiting: Cell<bool>,
    /// Sends a connection to a shard's core.
    send: Box<dyn Fn(ShardId, Handoff<B::Parts>)>,
}

impl<B: IoBackend> Acceptor<B> {
    /// Creates an acceptor. `open` counts the connections of the whole node, and `send` delivers one to its
    /// shard.
    pub fn new(
        shard: Rc<Shard<B>>,
        shards: u16,
        security: Option<Arc<NodeSecurity>>,
        open: Arc<AtomicUsize>,
        send: impl Fn(ShardId, Handoff<B::Parts>) + 'static,
    ) -> Rc<Acceptor<B>> {
        let limit = Duration::from_millis(shard.limits().handshake_ms_max);
        let tls = security.as_ref().and_then(|security| security.tls());
        let tls = tls.map(|tls| TlsAcceptor::new(shard.backend().clone(), tls.clone(), limit));
        Rc::new(Acceptor {
            shard,
            shards,
            security,
            tls,
            unexpected_tls_log: LogLimit::default(),
            open,
            addresses: Rc::default(),
            rejections: Cell::new(0),
            is_waiting: Cell::new(false),
            send: Box::new(send),
        })
    }

    /// Accepts connections until `is_closing`.
    pub async fn run(self: Rc<Self>, listener: Rc<B::Listener>, is_closing: impl Fn() -> bool) {
        // An override that is too low survives a restart, so an operator on this machine must still get in to
        // undo it.
        let is_local =
            |client: std::net::IpAddr| client.is_loopback() || client == listener.local_addr().ip();
        let connections_max = |client| {
            let configured =
                if is_local(client) { self.shard.configured().limits.connections_max } else { 0 };
            self.shard.live().limits.connections_max.max(configured)
        };
        let limit = ConnectionLimit::new(self.open.clone(), &connections_max);
        let on_accept = |socket: B::Stream, permit| {
            let client = socket.peer_addr().ip().to_canonical();
            let limits = &self.shard.live().limits;
            match permit {
                None => self.spawn_rejection(socket, limit_reached(limits.connections_max)),
                Some(permit) if is_local(client) => self.spawn_handshake(socket, permit),
                Some(permit) => {
                    match self.addresses.admit(permit, client, limits, self.shard.backend().now()) {
                        Ok(permit) => self.spawn_handshake(socket, permit),
                        // The error would cost a TLS handshake.
                        Err(_) if self.tls.is_some() => self.shard.metrics().native.connection_refused(),
                        Err(error) => self.spawn_rejection(socket, error),
                    }
                }
            }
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

    fn spawn_handshake(self: &Rc<Self>, socket: B::Stream, permit: Permit) {
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            let Some((stream, received)) = this.establish(socket).await else { return };
            let result =
                timeout(this.shard.backend(), this.handshake_timeout(), this.read_hello(&stream, received))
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
                // Boxed to keep the tasks of silent connections small.
                Err(error) => Box::pin(this.reject(&stream, &error)).await,
            }
        }));
    }

    /// Rejects a client because a connection limit is reached.
    fn spawn_rejection(self: &Rc<Self>, socket: B::Stream, error: Error) {
        if self.rejections.get() >= REJECTIONS_MAX {
            return self.shard.metrics().native.connection_refused();
        }
        self.rejections.set(self.rejections.get() + 1);
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            if let Some((stream, _)) = this.establish(socket).await {
                this.reject(&stream, &error).await;
            }
            this.rejections.set(this.rejections.get() - 1);
        }));
    }

    /// On a secured node, finds out whether a client uses TLS and runs the handshake if so. Also returns the
    /// plaintext that was read. A silent client gets no error frame, since it may be about to start TLS.
    async fn establish(&self, socket: B::Stream) -> Option<(Link<B>, BytesMut)> {
        let Some((security, tls)) = self.security.as_ref().zip(self.tls.as_ref()) else {
            return Some((Link::plain(socket), BytesMut::with_capacity(HANDSHAKE_BYTES)));
        };
        let first_bytes = timeout(self.shard.backend(), self.handshake_timeout(), read_first_bytes(&socket));
        let first_bytes = first_bytes.await.ok()??;
        if !starts_tls(&first_bytes) {
            return Some((Link::plain(socket), first_bytes));
        }
        let count_failure =
            |peer, error: &_| security.record_failed_handshake(peer, error, self.shard.backend().now());
        // Boxed to keep its state out of the tasks of plain connections.
        let link = Box::pin(tls.accept(socket, first_bytes, count_failure)).await?;
        security.counters.handshakes.add(1);
        Some((link, BytesMut::with_capacity(HANDSHAKE_BYTES)))
    }

    /// Reads and validates the Hello, which may start in `received`. Also returns the bytes that arrived
    /// after it.
    async fn read_hello(&self, stream: &Link<B>, mut received: BytesMut) -> Result<(Handshake, BytesMut)> {
        loop {
            if starts_tls(&received) {
                self.log_unexpected_tls(stream.peer_addr());
            }
            match read_opening(&received)? {
                Opening::Hello { correlation, hello, bytes } => {
                    hello.negotiate()?;
                    if self.is_waiting.get() && hello.client_id != flumen_wire::RECOVERY_CLIENT_ID {
                        let message = "this node is waiting for a majority of its cluster; start the other \
                            nodes, or see `flumen cluster recover` if they are lost";
                        return Err(Error::new(Code::NotReady, message));
                    }
                    received.advance(bytes);
                    return Ok((
                        Handshake { correlation, hello, session: self.open_session(stream) },
                        received,
                    ));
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

    fn open_session(&self, link: &Link<B>) -> Option<Box<Session>> {
        let security = self.security.as_ref()?;
        let now = self.shard.backend().now();
        let (peer, certificate) = (link.peer_addr(), link.client_certificate());
        let tables = self.shard.with_view(|view| view.security().clone());
        Some(Session::open(security, &tables, None, peer, link.is_tls(), certificate, now))
    }

    fn log_unexpected_tls(&self, peer: SocketAddr) {
        if let Some(suppressed) = self.unexpected_tls_log.admit(self.shard.backend().now(), peer.ip(), "") {
            let suppressed = (suppressed > 0).then_some(suppressed);
            tracing::warn!(%peer, error = UNEXPECTED_TLS, suppressed, "rejected a native client");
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
        "the node has reached its limit of {connections_max} connections; close some, or raise \
         limits.connections_max"
    );
    Error::new(Code::LimitReached, message)
}
