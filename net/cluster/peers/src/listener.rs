//! The peer listener. It accepts connections on one core, runs the handshake, and hands each connection to
//! the core of its target shard. Unauthenticated connections are limited in number, memory and time.

use crate::audit::PeerAudit;
use crate::greeting::{Purpose, is_still_forming};
use crate::handshake;
use crate::roster::{Identity, Roster};
use bytes::{Bytes, BytesMut};
use flumen_connection::{ConnectionLimit, Link, LinkParts, Permit, accept};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Listener, Stream};
use flumen_model::node::limits::{PEER_HELLO_MS_MAX, PEER_UNAUTHENTICATED_MAX};
use flumen_model::{Code, Error, Result, ShardId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The number of recent rejection reasons that are not logged again.
const REASONS_KEPT: usize = 16;

/// An authenticated connection in transit to its shard's core, where [`crate::Links::serve`] takes over.
pub struct Handoff<P> {
    /// The target shard.
    pub shard: ShardId,
    pub(crate) parts: LinkParts<P>,
    pub(crate) caller: Identity,
    /// Bytes received after the handshake.
    pub(crate) unread: BytesMut,
}

/// Responds to a membership inquiry.
type InquiryHandler = Box<dyn Fn(Identity, Bytes) -> Pin<Box<dyn Future<Output = Vec<u8>>>>>;

/// Accepts peer connections for the whole node.
pub struct PeerListener<B: IoBackend> {
    backend: B,
    roster: Rc<Roster>,
    listener: B::Listener,
    closed: Cell<bool>,
    /// Recent rejection reasons, so that repeats do not flood the log.
    logged: RefCell<VecDeque<String>>,
    audit: PeerAudit,
    send: Box<dyn Fn(Handoff<B::Parts>)>,
    inquiry_handler: OnceCell<InquiryHandler>,
}

impl<B: IoBackend> PeerListener<B> {
    /// Listens for peers. `send` must deliver each connection to the core of its shard.
    ///
    /// # Errors
    /// The address cannot be bound, or needs a secret.
    pub async fn open(
        backend: B,
        roster: Rc<Roster>,
        address: SocketAddr,
        send: impl Fn(Handoff<B::Parts>) + 'static,
    ) -> Result<Rc<PeerListener<B>>> {
        roster.check_address(address)?;
        let taken = |error| {
            Error::new(Code::InvalidSetting, format!("failed to listen for peers at {address}: {error}"))
        };
        let listener = backend.listen(address).await.map_err(taken)?;
        Ok(Rc::new(PeerListener {
            backend,
            roster,
            listener,
            closed: Cell::new(false),
            audit: PeerAudit::default(),
            logged: RefCell::default(),
            send: Box::new(send),
            inquiry_handler: OnceCell::new(),
        }))
    }

    /// Starts to answer inquiries from any node that knows the secret. Only the first call has an effect.
    pub fn set_inquiry_handler<F: Future<Output = Vec<u8>> + 'static>(
        &self,
        inquiry_handler: impl Fn(Identity, Bytes) -> F + 'static,
    ) {
        let _ = self
            .inquiry_handler
            .set(Box::new(move |identity, question| Box::pin(inquiry_handler(identity, question))));
    }

    async fn serve_inquiry(&self, stream: &Link<B>, identity: Identity, unread: BytesMut) -> Result<()> {
        let question = handshake::read_message(stream, unread).await?;
        let Some(inquiry_handler) = self.inquiry_handler.get() else { return Ok(()) };
        handshake::write_message(stream, &inquiry_handler(identity, question).await).await
    }

    /// The listen address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Accepts connections until [`PeerListener::close`].
    pub async fn run(self: Rc<Self>) {
        // A permit is held only for the handshake, so the limit applies to unauthenticated connections.
        let limit = ConnectionLimit::new(Arc::default(), &|_| PEER_UNAUTHENTICATED_MAX);
        let on_accept = |stream: B::Stream, permit| match permit {
            Some(permit) => self.start_handshake(stream, permit),
            None => drop(stream.shutdown(Shutdown::Both)),
        };
        let on_error = |error: &_| tracing::warn!(%error, "failed to accept a peer connection; retrying");
        accept(&self.backend, &self.listener, limit, || self.closed.get(), on_accept, on_error).await;
    }

    /// Stops accepting connections.
    pub fn close(&self) {
        self.closed.set(true);
        self.listener.close();
    }

    fn start_handshake(self: &Rc<Self>, socket: B::Stream, permit: Permit) {
        let this = self.clone();
        drop(self.backend.spawn(async move {
            let limit = Duration::from_millis(PEER_HELLO_MS_MAX);
            let late = |_| Err(Error::new(Code::Timeout, "the handshake timed out"));
            let peer = socket.peer_addr();
            let handshake = handshake::accept(&this.backend, &this.roster, socket, this.address());
            let outcome = timeout(&this.backend, limit, handshake).await.unwrap_or_else(late);
            if this.roster.security().is_some() {
                this.audit.record(
                    peer,
                    outcome.as_ref().map(|(_, caller)| &caller.identity),
                    this.backend.now(),
                );
            }
            match outcome {
                Ok((stream, handshake::Caller { identity, purpose: Purpose::Link(shard), unread })) => {
                    let handoff = Handoff { shard, parts: stream.detach(), caller: identity, unread };
                    (this.send)(handoff);
                }
                Ok((stream, handshake::Caller { identity, purpose: Purpose::Inquiry, unread })) => {
                    // The sender retries if it gets no response.
                    let _ = handshake::with_inquiry_timeout(
                        &this.backend,
                        this.serve_inquiry(&stream, identity, unread),
                    )
                    .await;
                    drop(stream.shutdown(Shutdown::Write));
                }
                Ok((stream, handshake::Caller { identity, .. })) => {
                    this.roster.note_claim(identity);
                    drop(stream.shutdown(Shutdown::Write));
                }
                Err(error) => this.log_rejection(peer, error),
            }
            drop(permit);
        }));
    }

    fn log_rejection(&self, peer: SocketAddr, error: Error) {
        let mut logged = self.logged.borrow_mut();
        if !logged.contains(&error.message) {
            if is_still_forming(&error) {
                tracing::info!(peer = %peer.ip(), %error, "rejected a peer connection");
            } else {
                tracing::warn!(peer = %peer.ip(), %error, "rejected a peer connection");
            }
            logged.truncate(REASONS_KEPT - 1);
            logged.push_front(error.message);
        }
    }
}
