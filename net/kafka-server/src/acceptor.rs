//! The door for Kafka's clients: accepts on the first core and passes each connection on to the core that shall serve
//! it. Nothing is read here: a client speaks first, and its core listens.

use crate::fetch_session::FetchSession;
use crate::setup::Setup;
use crate::share_session::ShareSessions;
use bytes::BytesMut;
use flumen_engine::Shard;
use flumen_io::{IoBackend, Listener, Stream};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// After a failed accept (no descriptors left, say) the door waits this long.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A connection on its way to its core. Dropped, it is closed.
pub struct Arrival<P> {
    pub(crate) parts: P,
    pub(crate) setup: Arc<Setup>,
    pub(crate) seat: Seat,
    pub(crate) luggage: Luggage,
}

/// One of the node's connections, as long as it lives.
pub(crate) struct Seat(Arc<AtomicUsize>);

impl Seat {
    fn take(open: &Arc<AtomicUsize>) -> Seat {
        open.fetch_add(1, Ordering::Relaxed);
        Seat(open.clone())
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What a connection takes along from another core; a new one has nothing.
#[derive(Default)]
pub(crate) struct Luggage {
    /// What was read and is not answered.
    pub(crate) received: BytesMut,
    pub(crate) software: String,
    pub(crate) client: String,
    pub(crate) migrations: u32,
    pub(crate) session: Option<FetchSession>,
    pub(crate) share_sessions: ShareSessions,
}

/// Accepts until the listener closes, up to `connections_max` of the whole node. `shard` is one of this core's. `send`
/// passes a connection on; the count says which one it is.
pub async fn accept<B: IoBackend>(
    shard: Rc<Shard<B>>,
    listener: Rc<B::Listener>,
    setup: Arc<Setup>,
    open: Arc<AtomicUsize>,
    send: impl Fn(usize, Arrival<B::Parts>),
    closing: impl Fn() -> bool,
) {
    let (connections_max, mut count) = (shard.limits().connections_max, 0);
    let (mut is_crowded, mut is_failing) = (false, false);
    while !closing() {
        match listener.accept().await {
            // Kafka has no word for a refusal: the connection is closed.
            Ok(stream) if open.load(Ordering::Relaxed) >= connections_max => {
                if !std::mem::replace(&mut is_crowded, true) {
                    let peer = stream.peer_addr();
                    tracing::warn!(%peer, connections_max, "too many connections: new ones are refused");
                }
                shard.metrics().kafka.connection_refused();
            }
            Ok(stream) => {
                (is_crowded, is_failing) = (false, false);
                let (setup, seat) = (setup.clone(), Seat::take(&open));
                send(count, Arrival { parts: stream.detach(), setup, seat, luggage: Luggage::default() });
                count += 1;
            }
            Err(_) if closing() => break,
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%error, "connections wait: none can be accepted now");
                }
                shard.backend().sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
