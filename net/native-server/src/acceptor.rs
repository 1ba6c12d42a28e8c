//! The door: accepts connections on one core, reads each one's hello, and hands the socket with its unread bytes
//! to the core of the shard that it wants. A stranger gets little memory and little time here.

use crate::linger::linger;
use bytes::{Buf, BytesMut};
use flumen_engine::Shard;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Listener, Read, Stream};
use flumen_model::{Code, Error, Result, ShardId};
use flumen_wire::{FrameKind, HelloRequest, Opening, encode_error, read_opening};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The receive buffer of a stranger.
const OPENING_BYTES: usize = 4096;
/// After a failed accept (no descriptors left, say) the door waits this long.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// So many are told at once that there is no room for them; further ones are closed without a word.
const REFUSED_AT_ONCE_MAX: usize = 32;

/// A connection on its way to its shard's core.
pub struct Handoff<P> {
    /// The socket.
    pub parts: P,
    /// The correlation of its hello.
    pub correlation: u32,
    /// Its hello, negotiated.
    pub hello: HelloRequest,
    /// What came behind the hello.
    pub unread: BytesMut,
}

/// Accepts for the whole node.
pub struct Acceptor<B: IoBackend> {
    /// One of this core.
    shard: Rc<Shard<B>>,
    shards: u16,
    open: Arc<AtomicUsize>,
    /// Those that are being refused for want of room. They take no place from others.
    refused: Cell<usize>,
    /// The node does not serve yet.
    is_waiting: Cell<bool>,
    /// Takes a connection to a shard's core.
    send: Box<dyn Fn(ShardId, Handoff<B::Parts>)>,
}

impl<B: IoBackend> Acceptor<B> {
    /// A door. `send` must pass each connection on, and `open` counts the node's connections.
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
            refused: Cell::new(0),
            is_waiting: Cell::new(false),
            send: Box::new(send),
        })
    }

    /// Accepts until the listener closes.
    pub async fn run(self: Rc<Self>, listener: Rc<B::Listener>, closing: impl Fn() -> bool) {
        let mut is_failing = false;
        while !closing() {
            match listener.accept().await {
                Ok(stream) => {
                    is_failing = false;
                    self.welcome(stream);
                }
                Err(_) if closing() => break,
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(%error, "connections wait: none can be accepted now");
                    }
                    self.shard.backend().sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Sends everybody away but who wants to recover the cluster, until the node has begun.
    pub async fn only_for_recovery<T>(&self, beginning: impl Future<Output = T>) -> T {
        self.is_waiting.set(true);
        let begun = beginning.await;
        self.is_waiting.set(false);
        begun
    }

    fn welcome(self: &Rc<Self>, stream: B::Stream) {
        if self.open.load(Ordering::Relaxed) >= self.shard.limits().connections_max {
            return self.refuse(stream);
        }
        self.open.fetch_add(1, Ordering::Relaxed);
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            let limit = Duration::from_millis(this.shard.limits().handshake_ms_max);
            let opened = match timeout(this.shard.backend(), limit, this.open(&stream)).await {
                Ok(opened) => opened,
                Err(_) => Err(Error::new(Code::Timeout, "no hello came in time")),
            };
            match opened {
                Ok(opened) => this.pass_on(stream, opened),
                Err(error) => {
                    this.turn_away(&stream, &error).await;
                    this.open.fetch_sub(1, Ordering::Relaxed);
                }
            }
        }));
    }

    /// There is no room for it.
    fn refuse(self: &Rc<Self>, stream: B::Stream) {
        if self.refused.get() >= REFUSED_AT_ONCE_MAX {
            return self.shard.metrics().native.connection_refused();
        }
        self.refused.set(self.refused.get() + 1);
        let this = self.clone();
        drop(self.shard.backend().spawn(async move {
            this.turn_away(&stream, &too_many(this.shard.limits().connections_max)).await;
            this.refused.set(this.refused.get() - 1);
        }));
    }

    async fn open(&self, stream: &B::Stream) -> Result<(u32, HelloRequest, BytesMut)> {
        let mut received = BytesMut::with_capacity(OPENING_BYTES);
        loop {
            match read_opening(&received)? {
                Opening::Hello { correlation, hello, bytes } => {
                    hello.negotiate()?;
                    if self.is_waiting.get() && hello.client_id != flumen_wire::RECOVERY_CLIENT_ID {
                        let message = "this node waits for most of its cluster: start the others, or see `flumen cluster recover` if they are lost";
                        return Err(Error::new(Code::NotReady, message));
                    }
                    received.advance(bytes);
                    return Ok((correlation, hello, received));
                }
                Opening::NeedMore(missing) => received.reserve(missing.min(OPENING_BYTES)),
            }
            let (read, buf) = stream.read(received).await;
            received = buf;
            match read {
                Ok(Read::Bytes(_)) => {}
                _ => return Err(Error::new(Code::Closed, "the peer left before its hello")),
            }
        }
    }

    fn pass_on(&self, stream: B::Stream, (correlation, hello, unread): (u32, HelloRequest, BytesMut)) {
        let shard = hello.shard_wanted.filter(|shard| shard.0 < self.shards).unwrap_or(ShardId(0));
        (self.send)(shard, Handoff { parts: stream.detach(), correlation, hello, unread });
    }

    /// Says why, as far as the peer listens.
    async fn turn_away(&self, stream: &B::Stream, error: &Error) {
        self.shard.metrics().native.connection_refused();
        let mut out = BytesMut::new();
        encode_error(FrameKind::Hello, 0, error, &mut out);
        let limit = Duration::from_millis(self.shard.limits().handshake_ms_max);
        let _ = timeout(self.shard.backend(), limit, stream.write(vec![out.freeze()])).await;
        let _ = stream.shutdown(std::net::Shutdown::Write);
        linger(self.shard.backend(), stream).await;
        let _ = stream.shutdown(std::net::Shutdown::Both);
    }
}

fn too_many(connections_max: usize) -> Error {
    let message = format!(
        "the node has the {connections_max} connections that it may have: close some, or raise connections_max"
    );
    Error::new(Code::LimitReached, message)
}
