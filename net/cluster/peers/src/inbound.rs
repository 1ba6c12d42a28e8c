//! An inbound connection from another node to a local shard, served on the shard's core. Keepalives and RPC
//! responses flow back. Reading pauses while the peer has too many request and response bytes outstanding.

use crate::connection::{Connection, closed};
use crate::frame::{self, HEADER_BYTES, RECEIVE_BYTES};
use crate::links::Links;
use crate::listener::Handoff;
use crate::security::LinkTrust;
use bytes::Bytes;
use flumen_connection::Link;
use flumen_io::local::{LocalQueue, Notify};
use flumen_io::{IoBackend, Stream};
use flumen_model::Code;
use flumen_model::node::limits::{
    PEER_KEEPALIVE_MS, PEER_KEEPALIVES_MISSED_MAX, PEER_QUEUE_BYTES_MAX, PEER_REQUEST_BYTES,
};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The outbound frames of a connection, and its outstanding bytes.
struct ResponseQueue {
    frames: LocalQueue<Vec<Bytes>>,
    /// Bytes of requests that have no response yet.
    request_bytes: Cell<usize>,
    /// Bytes of frames that are not written yet.
    unsent: Cell<usize>,
    drained: Notify,
}

impl ResponseQueue {
    fn send(&self, frame: Vec<Bytes>) {
        let bytes = bytes_of(&frame);
        if self.frames.try_push(frame).is_ok() {
            self.unsent.set(self.unsent.get() + bytes);
        }
    }

    fn is_full(&self) -> bool {
        self.request_bytes.get() + self.unsent.get() > PEER_QUEUE_BYTES_MAX && !self.frames.is_closed()
    }

    fn end(&self) {
        self.frames.close();
        while self.frames.try_pop().is_some() {}
        self.drained.notify_one();
    }
}

/// The handle for responding to one request from another node.
pub struct Responder {
    queue: Rc<ResponseQueue>,
    bytes: usize,
}

impl Responder {
    fn new(queue: &Rc<ResponseQueue>, request: &Bytes) -> Responder {
        let bytes = request.len() + PEER_REQUEST_BYTES;
        queue.request_bytes.set(queue.request_bytes.get() + bytes);
        Responder { queue: queue.clone(), bytes }
    }

    /// Sends the response, unless the connection has closed.
    pub fn respond(self, rpc_frame: Vec<Bytes>) {
        self.queue.send(frame::rpc_frame(rpc_frame));
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.queue.request_bytes.set(self.queue.request_bytes.get() - self.bytes);
        self.queue.drained.notify_one();
    }
}

/// Spawns the connection's three tasks: a reader, a writer, and one that sends keepalives and detects
/// silence.
pub(crate) fn open<B: IoBackend>(links: &Rc<Links<B>>, handoff: Handoff<B::Parts>) {
    let Handoff { parts, caller, unread, .. } = handoff;
    let connection = match Link::adopt(&links.backend, parts) {
        Ok(stream) => Connection::new(stream),
        Err(error) => return tracing::warn!(%error, "failed to move a peer connection to its core"),
    };
    let queue = Rc::new(ResponseQueue {
        frames: LocalQueue::unbounded(),
        request_bytes: Cell::new(0),
        unsent: Cell::new(0),
        drained: Notify::new(),
    });

    let owner = links.clone();
    let socket = connection.clone();
    let responses = queue.clone();
    drop(links.backend.spawn(async move {
        let trust = LinkTrust::now(&owner.roster);
        // A node that was replaced or removed is disconnected, and so is one that lacks a required feature
        // or TLS.
        let is_authorized = || {
            let roster = &owner.roster;
            !owner.is_closed()
                && roster.check_member(&caller).is_ok()
                && roster.supports_required_features(caller.features_known)
                && trust.holds(roster, &socket.stream)
        };
        run_keepalive(&owner.backend, &socket, &responses, is_authorized).await;
        socket.end(closed("the peer is unresponsive or no longer a member"));
        responses.end();
    }));

    drop(links.backend.spawn(write_responses(connection.clone(), queue.clone())));

    let owner = links.clone();
    let node = caller.node.unwrap_or_default();
    links.add_inbound(node);
    drop(links.backend.spawn(async move {
        let on_frame = |frame: frame::ReceivedFrame| {
            if owner.is_closed() {
                return Err(closed("the node is shutting down"));
            }
            if let Some(heartbeat) = frame.heartbeat() {
                owner.handler.on_heartbeat(node, heartbeat);
                return Ok(());
            }
            match frame.into_rpc() {
                Ok(rpc_frame) => {
                    let responder = Responder::new(&queue, &rpc_frame);
                    owner.handler.on_request(rpc_frame, responder)
                }
                Err(frame) => frame.read(|raft_group, message| owner.handler.on_message(raft_group, message)),
            }
        };
        let before_wait = async || {
            owner.handler.on_batch_end();
            while queue.is_full() {
                queue.drained.notified().await;
            }
        };
        let reason = connection.read(unread, RECEIVE_BYTES, on_frame, before_wait).await;
        if reason.code != Code::Closed {
            tracing::warn!(node = node.0, error = %reason, "closing a peer connection after invalid data");
        }
        owner.remove_inbound(node);
        connection.end(reason);
        queue.end();
    }));
}

async fn write_responses<B: IoBackend>(socket: Rc<Connection<Link<B>>>, responses: Rc<ResponseQueue>) {
    while let Some(slices) = responses.frames.pop().await {
        let bytes = bytes_of(&slices);
        if socket.stream.write(slices).await.0.is_err() {
            break;
        }
        // A keepalive is only a header.
        if bytes > HEADER_BYTES {
            // The peer is reading responses, which shows that it is alive while this node is not reading.
            socket.note_activity();
        }
        responses.unsent.set(responses.unsent.get() - bytes);
        responses.drained.notify_one();
    }
    responses.end();
}

async fn run_keepalive<B: IoBackend>(
    backend: &B,
    connection: &Connection<Link<B>>,
    queue: &ResponseQueue,
    is_authorized: impl Fn() -> bool,
) {
    let mut missed = 0;
    while connection.ended().is_none() && is_authorized() && missed < PEER_KEEPALIVES_MISSED_MAX {
        missed += 1;
        // This node does not read while it is busy with the peer's earlier requests, so silence means nothing
        // then.
        let is_busy = queue.is_full() && queue.unsent.get() == 0;
        // A one-way partition must be visible at the other end too, so a node that receives nothing sends no
        // keepalive.
        if connection.take_activity() || is_busy {
            missed = 0;
            queue.send(vec![frame::keepalive()]);
        }
        backend.sleep(Duration::from_millis(PEER_KEEPALIVE_MS)).await;
    }
}

fn bytes_of(slices: &[Bytes]) -> usize {
    slices.iter().map(Bytes::len).sum()
}
