//! The peers' door: accepts connections on one core, hears their hello, and hands each to the core of the shard that it
//! wants. Strangers are few, have little memory and little time.

use crate::greeting::Purpose;
use crate::handshake;
use crate::roster::{Identity, Roster};
use bytes::{Bytes, BytesMut};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Listener, Stream};
use flumen_model::node::limits::{PEER_HELLO_MS_MAX, PEER_UNAUTHENTICATED_MAX};
use flumen_model::{Code, Error, Result, ShardId};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::net::{Shutdown, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// Reasons for turning somebody away that are remembered.
const REASONS_KEPT: usize = 16;

/// After a failed accept (no descriptors left, say) the door waits this long.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A connection that was let in, on its way to its shard's core: [`crate::Links::serve`] takes it there.
pub struct Handoff<P> {
    /// The shard that it is for.
    pub shard: ShardId,
    pub(crate) parts: P,
    pub(crate) caller: Identity,
    /// What came behind its hello.
    pub(crate) unread: BytesMut,
}

/// Answers who has a question.
type InquiryHandler = Box<dyn Fn(Identity, Bytes) -> Pin<Box<dyn Future<Output = Vec<u8>>>>>;

/// Accepts for the whole node.
pub struct PeerListener<B: IoBackend> {
    backend: B,
    roster: Rc<Roster>,
    listener: B::Listener,
    closed: Cell<bool>,
    unauthenticated: Cell<usize>,
    /// Why the last ones were turned away: the same reasons again and again would fill a log.
    logged: RefCell<VecDeque<String>>,
    send: Box<dyn Fn(Handoff<B::Parts>)>,
    inquiry_handler: OnceCell<InquiryHandler>,
}

impl<B: IoBackend> PeerListener<B> {
    /// Listens for peers. `send` must bring each connection to the core of its shard.
    ///
    /// # Errors
    /// The address cannot be had, or may not be used without a secret.
    pub async fn open(
        backend: B,
        roster: Rc<Roster>,
        address: SocketAddr,
        send: impl Fn(Handoff<B::Parts>) + 'static,
    ) -> Result<Rc<PeerListener<B>>> {
        roster.check_address(address)?;
        let taken = |error| {
            Error::new(Code::InvalidSetting, format!("cannot listen for peers at {address}: {error}"))
        };
        let listener = backend.listen(address).await.map_err(taken)?;
        Ok(Rc::new(PeerListener {
            backend,
            roster,
            listener,
            closed: Cell::new(false),
            unauthenticated: Cell::new(0),
            logged: RefCell::default(),
            send: Box::new(send),
            inquiry_handler: OnceCell::new(),
        }))
    }

    /// Has questions answered from now on, of whoever knows the secret. The first clerk stays.
    pub fn set_inquiry_handler<F: Future<Output = Vec<u8>> + 'static>(
        &self,
        inquiry_handler: impl Fn(Identity, Bytes) -> F + 'static,
    ) {
        let _ = self
            .inquiry_handler
            .set(Box::new(move |identity, question| Box::pin(inquiry_handler(identity, question))));
    }

    async fn serve_inquiry(&self, stream: &B::Stream, identity: Identity, unread: BytesMut) -> Result<()> {
        let question = handshake::read_message(stream, unread).await?;
        let Some(inquiry_handler) = self.inquiry_handler.get() else { return Ok(()) };
        handshake::write_message(stream, &inquiry_handler(identity, question).await).await
    }

    /// Where it listens, with the real port.
    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Accepts until [`Door::close`].
    pub async fn run(self: Rc<Self>) {
        while !self.closed.get() {
            match self.listener.accept().await {
                Ok(stream) if self.unauthenticated.get() < PEER_UNAUTHENTICATED_MAX => {
                    self.start_handshake(stream)
                }
                Ok(stream) => drop(stream.shutdown(Shutdown::Both)),
                Err(_) if self.closed.get() => break,
                Err(error) => {
                    tracing::warn!(%error, "peers wait: no connection can be accepted now");
                    self.backend.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Accepts nobody any more.
    pub fn close(&self) {
        self.closed.set(true);
        self.listener.close();
    }

    fn start_handshake(self: &Rc<Self>, stream: B::Stream) {
        self.unauthenticated.set(self.unauthenticated.get() + 1);
        let this = self.clone();
        drop(self.backend.spawn(async move {
            let limit = Duration::from_millis(PEER_HELLO_MS_MAX);
            let late = |_| Err(Error::new(Code::Timeout, "no hello came in time"));
            let handshake =
                timeout(&this.backend, limit, handshake::accept(&this.backend, &this.roster, &stream)).await;
            match handshake.unwrap_or_else(late) {
                Ok(handshake::Caller { identity, purpose: Purpose::Link(shard), unread }) => {
                    let handoff = Handoff { shard, parts: stream.detach(), caller: identity, unread };
                    (this.send)(handoff);
                }
                Ok(handshake::Caller { identity, purpose: Purpose::Inquiry, unread }) => {
                    // Whoever gets no answer asks again.
                    let _ = handshake::with_inquiry_timeout(
                        &this.backend,
                        this.serve_inquiry(&stream, identity, unread),
                    )
                    .await;
                    drop(stream.shutdown(Shutdown::Write));
                }
                Ok(handshake::Caller { identity, .. }) => {
                    this.roster.note_claim(identity);
                    drop(stream.shutdown(Shutdown::Write));
                }
                Err(error) => this.reject(&stream, error),
            }
            this.unauthenticated.set(this.unauthenticated.get() - 1);
        }));
    }

    fn reject(&self, stream: &B::Stream, error: Error) {
        let _ = stream.shutdown(Shutdown::Both);
        let mut logged = self.logged.borrow_mut();
        if !logged.contains(&error.message) {
            tracing::warn!(peer = %stream.peer_addr().ip(), %error, "a peer was turned away");
            logged.truncate(REASONS_KEPT - 1);
            logged.push_front(error.message);
        }
    }
}
