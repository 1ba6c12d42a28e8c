//! The Kafka listener. It accepts connections on the first core and hands each to the core that will serve it, without
//! reading from it.

use crate::connection::ClientState;
use crate::setup::Setup;
use bytes::BytesMut;
use flumen_connection::{ConnectionLimit, Handoff, Link};
use flumen_engine::Shard;
use flumen_io::{IoBackend, Stream};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// A Kafka connection in transit to a core, either new or migrating.
pub type Arrival<Socket> = Handoff<Socket, ClientState>;

/// Accepts connections until `is_closing`, while `open` is below the node's `connections_max`. `shard` is any shard of this
/// core. `send` delivers each connection, along with its sequence number on this listener.
pub async fn accept<B: IoBackend>(
    shard: Rc<Shard<B>>,
    listener: Rc<B::Listener>,
    setup: Arc<Setup>,
    open: Arc<AtomicUsize>,
    send: impl Fn(usize, Arrival<B::Parts>),
    is_closing: impl Fn() -> bool,
) {
    let connections_max = shard.limits().connections_max;
    let (mut count, mut is_at_limit) = (0, false);
    let on_accept = |stream: B::Stream, permit| match permit {
        Some(permit) => {
            is_at_limit = false;
            send(
                count,
                Arrival::new(
                    Link::<B>::plain(stream),
                    permit,
                    BytesMut::new(),
                    ClientState::new(setup.clone()),
                ),
            );
            count += 1;
        }
        // Kafka has no error for this, so the connection is just closed.
        None => {
            if !std::mem::replace(&mut is_at_limit, true) {
                tracing::warn!(
                    peer = %stream.peer_addr(),
                    connections_max,
                    "connection limit reached; rejecting new Kafka connections; raise limits.connections_max"
                );
            }
            shard.metrics().kafka.connection_refused();
        }
    };
    let on_error = |error: &_| tracing::warn!(%error, "failed to accept a connection; retrying");
    let limit = ConnectionLimit::new(open, connections_max);
    flumen_connection::accept(shard.backend(), &listener, limit, is_closing, on_accept, on_error).await;
}
