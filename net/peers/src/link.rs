//! The way to one shard elsewhere: a queue, and a task that connects when there is something to say, writes, and begins
//! anew after a growing pause when the connection breaks. It gives up on nobody.

use crate::connection::{Connection, PROCESS_EXITED, closed};
use crate::frame::{self, RECEIVE_BYTES, ReceivedFrame};
use crate::handshake;
use crate::links::Links;
use crate::outgoing::Outgoing;
use crate::roster::Member;
use bytes::Bytes;
use flumen_io::local::{Either, Notify, select2};
use flumen_io::{IoBackend, Mono, Stream};
use flumen_model::node::limits::{
    PEER_BACKOFF_MS_MAX, PEER_BACKOFF_MS_MIN, PEER_IDLE_MS_MAX, PEER_KEEPALIVE_MS, PEER_KEEPALIVES_MISSED_MAX,
};
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId};
use flumen_replication::Message;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::Shutdown;
use std::rc::Rc;
use std::time::Duration;

/// To whoever does not ask, the other end gives only signs of life.
const KEEPALIVE_READ_BYTES: usize = 256;

/// So often it is tried again after a break when there is nothing to say.
const PROBES: u32 = 5;

/// Recent failures that are not logged again. Each address of a node fails with a message of its own.
const REASONS_KEPT: usize = 8;

/// See the head of this file.
pub(crate) struct Link {
    node: NodeId,
    shard: ShardId,
    outgoing: RefCell<Outgoing>,
    /// Wakes the writer.
    has_work: Notify,
    /// Between two tries nothing is kept: it would be old when it arrives.
    is_backing_off: Cell<bool>,
    /// A sign of life is due.
    keepalive_due: Cell<bool>,
    /// Requests that wait here, or for their answers.
    requests_in_flight: Cell<usize>,
    /// Since when there is a connection.
    connected_since: Cell<Option<Mono>>,
}

impl Link {
    /// A link whose task waits for the first message.
    pub(crate) fn open<B: IoBackend>(links: &Rc<Links<B>>, node: NodeId, shard: ShardId) -> Rc<Link> {
        let link = Rc::new(Link {
            node,
            shard,
            outgoing: RefCell::default(),
            has_work: Notify::new(),
            is_backing_off: Cell::new(false),
            keepalive_due: Cell::new(false),
            requests_in_flight: Cell::new(0),
            connected_since: Cell::new(None),
        });
        drop(links.backend.spawn(link.clone().run(links.clone())));
        link
    }

    /// Queues a message, or gives it back when it cannot leave soon.
    pub(crate) fn push(&self, raft_group: RaftGroupId, message: Message) -> Option<Message> {
        if self.is_backing_off.get() {
            return Some(message);
        }
        let refused = self.outgoing.borrow_mut().push(raft_group, message);
        self.has_work.notify_one();
        refused
    }

    /// Queues a request, or says why it cannot leave soon.
    pub(crate) fn send_request(&self, rpc_frame: Vec<Bytes>) -> Result<()> {
        if self.is_backing_off.get() {
            let message = format!("node {} cannot be reached: try again after a moment", self.node);
            return Err(Error::new(Code::NotReady, message));
        }
        if !self.outgoing.borrow_mut().push_request(rpc_frame) {
            let message = format!("too much waits for node {} already: try again after a moment", self.node);
            return Err(Error::new(Code::Busy, message));
        }
        self.requests_in_flight.set(self.requests_in_flight.get() + 1);
        self.has_work.notify_one();
        Ok(())
    }

    pub(crate) fn wake(&self) {
        self.has_work.notify_one();
    }

    async fn run<B: IoBackend>(self: Rc<Self>, links: Rc<Links<B>>) {
        let mut pause_ms = PEER_BACKOFF_MS_MIN;
        let mut logged = VecDeque::new();
        // When a connection has broken it is looked what became of the node, also by who has nothing to say.
        let mut probes = 0;
        loop {
            while self.outgoing.borrow().is_empty() && probes == 0 && !links.is_closed() {
                self.has_work.notified().await;
            }
            if links.is_closed() {
                return self.outgoing.borrow_mut().clear();
            }
            let result = self.run_connection(&links).await;
            let connected_since = self.connected_since.take();
            let Err(error) = result else {
                probes = 0;
                continue;
            };
            self.is_backing_off.set(true);
            self.outgoing.borrow_mut().clear();
            self.requests_in_flight.set(0);
            if links.is_closed() {
                return;
            }
            let connected_for = connected_since.map(|since| links.backend.now().since(since));
            if connected_for.is_some_and(|long| long > Duration::from_millis(PEER_BACKOFF_MS_MAX)) {
                pause_ms = PEER_BACKOFF_MS_MIN;
                logged.clear();
            }
            // The same reason again and again would fill a log.
            if !logged.contains(&error.message) {
                tracing::warn!(node = %self.node, shard = %self.shard, %error, "no link to another node");
                logged.truncate(REASONS_KEPT - 1);
                logged.push_front(error.message);
            }
            links.handler.on_disconnect(self.node, self.shard, connected_since.is_some());
            let has_exited = error.code == PROCESS_EXITED && !links.has_inbound_from(self.node);
            if has_exited {
                links.handler.on_process_exit(self.node);
            }
            probes = match connected_since {
                Some(_) => PROBES,
                None if has_exited => 0,
                None => probes.saturating_sub(1),
            };
            let pause = Duration::from_millis(pause_ms / 2 + links.backend.entropy() % (pause_ms / 2 + 1));
            select2(links.backend.sleep(pause), links.closing.notified()).await;
            pause_ms = (2 * pause_ms).min(PEER_BACKOFF_MS_MAX);
            self.is_backing_off.set(false);
        }
    }

    /// One connection, from its hello until it breaks. Ends well when there was nothing to say for long, or when this node
    /// ends.
    async fn run_connection<B: IoBackend>(self: &Rc<Self>, links: &Rc<Links<B>>) -> Result<()> {
        let not_a_member =
            || Error::new(Code::InvalidRequest, format!("node {} is no member of this cluster", self.node));
        let (member, address) = links.roster.route(self.node).ok_or_else(not_a_member)?;
        let connecting =
            handshake::connect(&links.backend, &links.roster, self.node, (&member, address), self.shard);
        let (stream, unread) = match select2(connecting, links.closing.notified()).await {
            Either::Left(stream) => stream?,
            Either::Right(()) => return Ok(()),
        };
        self.connected_since.set(Some(links.backend.now()));
        tracing::debug!(node = %self.node, shard = %self.shard, "linked to another node");
        let connection = Connection::new(stream);
        let (link, owner, socket) = (self.clone(), links.clone(), connection.clone());
        let read_bytes = if self.requests_in_flight.get() > 0 { RECEIVE_BYTES } else { KEEPALIVE_READ_BYTES };
        let reader = links.backend.spawn(async move {
            let on_frame = |frame: ReceivedFrame| link.receive(&owner, frame);
            socket.end(socket.read(unread, read_bytes, on_frame, async || ()).await);
            link.wake();
        });
        let (link, owner, socket) = (self.clone(), links.clone(), connection.clone());
        drop(links.backend.spawn(async move {
            let is_authorized = || {
                let known = owner.roster.features_of(link.node).unwrap_or_default();
                let is_same =
                    |now: Member| now.directory == member.directory && now.addresses.contains(&address);
                owner.roster.member(link.node).is_some_and(is_same)
                    && owner.roster.supports_required_features(known)
            };
            link.run_keepalive(&owner.backend, &socket, is_authorized).await;
        }));
        let written = self.write(links, &connection).await;
        if let Err(reason) = &written {
            connection.end(reason.clone());
        }
        // What was written last still arrives, and the other end closes behind it.
        let _ = connection.stream.shutdown(Shutdown::Write);
        reader.await;
        written
    }

    async fn write<B: IoBackend>(&self, links: &Links<B>, connection: &Connection<B::Stream>) -> Result<()> {
        let mut last_write = links.backend.now();
        loop {
            if let Some(reason) = connection.ended() {
                return Err(reason);
            }
            let frame = self.outgoing.borrow_mut().take();
            let is_idle = || {
                let silence = links.backend.now().since(last_write);
                self.requests_in_flight.get() == 0 && silence > Duration::from_millis(PEER_IDLE_MS_MAX)
            };
            let slices = match frame {
                Some(slices) => {
                    last_write = links.backend.now();
                    slices
                }
                None if links.is_closed() || is_idle() => return Ok(()),
                None if self.keepalive_due.replace(false) => vec![frame::keepalive()],
                None => {
                    self.has_work.notified().await;
                    continue;
                }
            };
            let (written, emptied) = connection.stream.write(slices).await;
            if let Err(error) = written {
                return Err(connection
                    .ended()
                    .unwrap_or_else(|| closed(format!("the connection broke: {error}"))));
            }
            self.outgoing.borrow_mut().reuse(emptied);
        }
    }

    /// Takes in what the other end says: signs of life, and answers.
    fn receive<B: IoBackend>(&self, links: &Links<B>, frame: ReceivedFrame) -> Result<()> {
        match frame.into_rpc() {
            Ok(rpc_frame) => {
                self.requests_in_flight.set(self.requests_in_flight.get().saturating_sub(1));
                links.handler.on_response(self.node, self.shard, rpc_frame)
            }
            Err(frame) => frame.read(|_, _| ()),
        }
    }

    /// Has a sign of life sent whenever nothing was heard for a while, and ends a connection on which nothing comes back.
    async fn run_keepalive<B: IoBackend>(
        &self,
        backend: &B,
        connection: &Connection<B::Stream>,
        is_authorized: impl Fn() -> bool,
    ) {
        let mut missed = 0;
        while connection.ended().is_none() {
            backend.sleep(Duration::from_millis(PEER_KEEPALIVE_MS)).await;
            missed = if connection.take_activity() { 0 } else { missed + 1 };
            if missed > 0 {
                self.keepalive_due.set(true);
                self.wake();
            }
            if missed == PEER_KEEPALIVES_MISSED_MAX {
                connection.end(closed("the other node is silent: it hangs, or the network is cut"));
            } else if !is_authorized() {
                connection.end(closed(
                    "the other node is no member any more, has another address, or is to be upgraded",
                ));
            }
        }
        self.wake();
    }
}
