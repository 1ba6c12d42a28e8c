//! The Kafka listener. It accepts connections on the first core and hands each to the core that will serve
//! it. Only a secured node reads from a connection first, to tell TLS from plaintext and to run the TLS
//! handshake.

use crate::connection::ClientState;
use crate::setup::Setup;
use bytes::BytesMut;
use flumen_access::{NodeSecurity, Session};
use flumen_connection::{
    ClientAddresses, ConnectionLimit, Handoff, Link, LogLimit, Permit, TlsAcceptor, read_first_bytes,
    starts_tls,
};
use flumen_engine::Shard;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Stream};
use flumen_model::security::SecurityMode;
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// A Kafka connection in transit to a core, either new or migrating.
pub type Arrival<Socket> = Handoff<Socket, ClientState>;

/// Accepts connections until `is_closing`, while `open` is below the node's `connections_max`. `shard` is any
/// shard of this core. `send` delivers each connection, along with its sequence number on this listener.
pub async fn accept<B: IoBackend>(
    shard: Rc<Shard<B>>,
    listener: Rc<B::Listener>,
    setup: Arc<Setup>,
    security: Option<Arc<NodeSecurity>>,
    (open, addresses): (Arc<AtomicUsize>, Rc<ClientAddresses>),
    send: impl Fn(usize, Arrival<B::Parts>) + 'static,
    is_closing: impl Fn() -> bool,
) {
    let connections_max = |_| shard.live().limits.connections_max;
    let acceptor = Rc::new(Acceptor::new(shard.clone(), setup, security, Box::new(send)));
    let mut is_at_limit = false;
    let on_accept = |socket: B::Stream, permit| match permit {
        Some(permit) => {
            is_at_limit = false;
            match addresses.admit(
                permit,
                socket.peer_addr().ip(),
                &shard.live().limits,
                shard.backend().now(),
            ) {
                Ok(permit) => acceptor.start(socket, permit),
                Err(_) => shard.metrics().kafka.connection_refused(),
            }
        }
        // Kafka has no error for this, so the connection is just closed.
        None => {
            if !std::mem::replace(&mut is_at_limit, true) {
                tracing::warn!(
                    peer = %socket.peer_addr(),
                    connections_max = shard.live().limits.connections_max,
                    "connection limit reached; rejecting new Kafka connections; raise limits.connections_max"
                );
            }
            shard.metrics().kafka.connection_refused();
        }
    };
    let on_error = |error: &_| tracing::warn!(%error, "failed to accept a connection; retrying");
    let limit = ConnectionLimit::new(open, &connections_max);
    flumen_connection::accept(shard.backend(), &listener, limit, is_closing, on_accept, on_error).await;
}

type SendArrival<Socket> = Box<dyn Fn(usize, Arrival<Socket>)>;

/// Prepares the admitted connections of one listener for their cores.
struct Acceptor<B: IoBackend> {
    shard: Rc<Shard<B>>,
    setup: Arc<Setup>,
    security: Option<Arc<NodeSecurity>>,
    tls: Option<TlsAcceptor<B>>,
    plaintext_log: LogLimit,
    send: SendArrival<B::Parts>,
    sent: Cell<usize>,
}

impl<B: IoBackend> Acceptor<B> {
    fn new(
        shard: Rc<Shard<B>>,
        setup: Arc<Setup>,
        security: Option<Arc<NodeSecurity>>,
        send: SendArrival<B::Parts>,
    ) -> Acceptor<B> {
        let limit = Duration::from_millis(shard.limits().handshake_ms_max);
        let tls = security
            .as_ref()
            .filter(|security| security.listener(Some(setup.position)).protocol.has_tls())
            .and_then(|security| security.tls());
        let tls = tls.map(|tls| TlsAcceptor::new(shard.backend().clone(), tls.clone(), limit));
        Acceptor { shard, setup, security, tls, plaintext_log: LogLimit::default(), send, sent: Cell::new(0) }
    }

    fn start(self: &Rc<Self>, socket: B::Stream, permit: Permit) {
        if self.tls.is_none() {
            return self.hand_off(Link::plain(socket), permit, BytesMut::new());
        }
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            if let Some((link, unread)) = this.establish(socket).await {
                this.hand_off(link, permit, unread);
            }
        }));
    }

    /// Finds out whether a client uses TLS, and runs the handshake if so. Also returns the plaintext that was
    /// read.
    async fn establish(&self, socket: B::Stream) -> Option<(Link<B>, BytesMut)> {
        let (security, tls) = self.security.as_ref().zip(self.tls.as_ref())?;
        let is_enforcing =
            || self.shard.with_view(|view| security.mode(view.security())) == SecurityMode::Enforce;
        // A plaintext client may connect long before its first request.
        let limits = &self.shard.live().limits;
        let limit =
            Duration::from_millis(if is_enforcing() { limits.handshake_ms_max } else { limits.idle_ms_max });
        let first_bytes = timeout(self.shard.backend(), limit, read_first_bytes(&socket)).await.ok()??;
        let count_failure =
            |peer, error: &_| security.record_failed_handshake(peer, error, self.shard.backend().now());
        if starts_tls(&first_bytes) {
            let link = tls.accept(socket, first_bytes, count_failure).await?;
            security.counters.handshakes.add(1);
            return Some((link, BytesMut::new()));
        }
        if is_enforcing() {
            // No TLS alert is sent: Java's client would read it as the length of a 352 MB response.
            security.counters.handshake_failures.add(1);
            self.log_plaintext(socket.peer_addr());
            return None;
        }
        self.shard.metrics().kafka.received(first_bytes.len());
        Some((Link::plain(socket), first_bytes))
    }

    fn log_plaintext(&self, peer: SocketAddr) {
        if let Some(suppressed) = self.plaintext_log.admit(self.shard.backend().now(), peer.ip(), "") {
            tracing::warn!(
                %peer,
                suppressed = (suppressed > 0).then_some(suppressed),
                "rejected a plaintext Kafka client, because this node requires TLS; set security.protocol to \
                 SASL_SSL or SSL in the client, or see the setting kafka_security"
            );
        }
    }

    fn hand_off(&self, link: Link<B>, permit: Permit, unread: BytesMut) {
        let session = self.security.as_ref().map(|security| {
            let now = self.shard.backend().now();
            Session::open(
                security,
                &self.shard.with_view(|view| view.security().clone()),
                Some(self.setup.position),
                link.peer_addr(),
                link.is_tls(),
                link.client_certificate(),
                now,
            )
        });
        let state = ClientState::new(self.setup.clone(), session);
        (self.send)(self.sent.replace(self.sent.get() + 1), Arrival::new(link, permit, unread, state));
    }
}
