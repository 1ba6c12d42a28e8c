//! The outbound link to one remote shard: a queue, and a task that connects on demand, writes, and reconnects
//! with exponential backoff. It retries forever.

use crate::connection::{Connection, LinkError, LinkResult, closed};
use crate::frame::{self, Heartbeat, RECEIVE_BYTES, ReceivedFrame};
use crate::greeting::is_still_forming;
use crate::handshake;
use crate::links::Links;
use crate::outgoing::Outgoing;
use crate::roster::Member;
use crate::security::LinkTrust;
use bytes::Bytes;
use flumen_connection::Link as PeerStream;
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

/// The read size of a link without requests, which receives only keepalives.
const KEEPALIVE_READ_BYTES: usize = 256;

/// The number of reconnection attempts after a failure when there is nothing to send.
const PROBES: u32 = 5;

/// An attempt of this age starts again when the peer connects, whose machine may have been off.
const CONNECT_HANGS_AFTER: Duration = Duration::from_millis(200);

/// Recent failures that are not logged again. Each address of a node fails with a message of its own.
const REASONS_KEPT: usize = 8;

/// The send queue and connection state for one remote shard.
pub(crate) struct Link {
    node: NodeId,
    shard: ShardId,
    outgoing: RefCell<Outgoing>,
    /// Wakes the writer.
    has_work: Notify,
    /// Nothing is queued during backoff: it would be stale on arrival.
    is_backing_off: Cell<bool>,
    /// Ends the backoff after a failed attempt to connect, and an attempt that hangs.
    pub(crate) peer_connected: Notify,
    /// A keepalive is due.
    keepalive_due: Cell<bool>,
    /// Requests that are queued or await their responses.
    requests_in_flight: Cell<usize>,
    /// When the current connection was established.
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
            peer_connected: Notify::new(),
            keepalive_due: Cell::new(false),
            requests_in_flight: Cell::new(0),
            connected_since: Cell::new(None),
        });
        drop(links.backend.spawn(link.clone().run(links.clone())));
        link
    }

    /// Queues a Raft message, or returns it if it cannot be sent soon.
    pub(crate) fn push(&self, raft_group: RaftGroupId, message: Message) -> Option<Message> {
        if self.is_backing_off.get() {
            return Some(message);
        }
        if !message.is_deferrable() {
            self.has_work.notify_one();
        }
        self.outgoing.borrow_mut().push(raft_group, message)
    }

    pub(crate) fn send_deferred(&self) {
        if !self.outgoing.borrow().is_empty() {
            self.wake();
        }
    }

    /// Queues a request, or returns why it cannot be sent soon.
    pub(crate) fn send_request(&self, rpc_frame: Vec<Bytes>) -> Result<()> {
        if self.is_backing_off.get() {
            let message = format!("node {} is unreachable; retry in a moment", self.node);
            return Err(Error::new(Code::NotReady, message));
        }
        if !self.outgoing.borrow_mut().push_request(rpc_frame) {
            let message = format!("the send queue for node {} is full; retry in a moment", self.node);
            return Err(Error::new(Code::Busy, message));
        }
        self.requests_in_flight.set(self.requests_in_flight.get() + 1);
        self.has_work.notify_one();
        Ok(())
    }

    pub(crate) fn push_heartbeat(&self, heartbeat: Heartbeat) {
        if !self.is_backing_off.get() {
            self.outgoing.borrow_mut().heartbeat = Some(heartbeat);
            self.wake();
        }
    }

    pub(crate) fn wake(&self) {
        self.has_work.notify_one();
    }

    async fn run<B: IoBackend>(self: Rc<Self>, links: Rc<Links<B>>) {
        let mut pause_ms = PEER_BACKOFF_MS_MIN;
        let mut logged = VecDeque::new();
        // After a connection breaks, even an idle link reconnects, to find out whether the peer's process has
        // exited.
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
            let is_refused = matches!(error, LinkError::ProcessExited(_));
            let is_expected = matches!(&error, LinkError::Other(error) if is_still_forming(error));
            let error = Error::from(error);
            // Repeats of a reason would flood the log.
            if !logged.contains(&error.message) {
                self.log_failure(&error, is_expected);
                logged.truncate(REASONS_KEPT - 1);
                logged.push_front(error.message);
            }
            links.handler.on_disconnect(self.node, self.shard, connected_since.is_some());
            let has_exited = is_refused && !links.has_inbound_from(self.node);
            if has_exited {
                links.handler.on_process_exit(self.node);
            }
            probes = match connected_since {
                Some(_) => PROBES,
                None if has_exited => 0,
                None => probes.saturating_sub(1),
            };
            let pause = Duration::from_millis(pause_ms / 2 + links.backend.entropy() % (pause_ms / 2 + 1));
            let backoff = select2(links.backend.sleep(pause), links.closing.notified());
            match connected_since {
                None => _ = select2(backoff, self.peer_connected.notified()).await,
                Some(_) => _ = backoff.await,
            }
            pause_ms = (2 * pause_ms).min(PEER_BACKOFF_MS_MAX);
            self.is_backing_off.set(false);
        }
    }

    fn log_failure(&self, error: &Error, is_expected: bool) {
        let Self { node, shard, .. } = self;
        if is_expected {
            tracing::info!(%node, %shard, %error, "peer connection failed; retrying");
        } else {
            tracing::warn!(%node, %shard, %error, "peer connection failed; retrying");
        }
    }

    /// Runs one connection from its handshake until it fails. Returns `Ok` for a new attempt, after the idle
    /// timeout or at shutdown.
    async fn run_connection<B: IoBackend>(self: &Rc<Self>, links: &Rc<Links<B>>) -> LinkResult<()> {
        let not_a_member = || {
            Error::new(Code::InvalidRequest, format!("node {} is not a member of this cluster", self.node))
        };
        let (member, address) = links.roster.route(self.node).ok_or_else(not_a_member)?;
        let connecting =
            handshake::connect(&links.backend, &links.roster, self.node, (&member, address), self.shard);
        let is_outdated = async {
            links.backend.sleep(CONNECT_HANGS_AFTER).await;
            self.peer_connected.notified().await;
        };
        let (stream, unread) = match select2(connecting, select2(is_outdated, links.closing.notified())).await
        {
            Either::Left(stream) => stream?,
            Either::Right(_) => return Ok(()),
        };
        self.connected_since.set(Some(links.backend.now()));
        tracing::debug!(node = %self.node, shard = %self.shard, "connected to a peer");
        let connection = Connection::new(stream);
        let link = self.clone();
        let owner = links.clone();
        let socket = connection.clone();
        let read_bytes = if self.requests_in_flight.get() > 0 { RECEIVE_BYTES } else { KEEPALIVE_READ_BYTES };
        let reader = links.backend.spawn(async move {
            let on_frame = |frame: ReceivedFrame| link.receive(&owner, frame);
            socket.end(socket.read(unread, read_bytes, on_frame, async || ()).await);
            link.wake();
        });
        let link = self.clone();
        let owner = links.clone();
        let socket = connection.clone();
        drop(links.backend.spawn(async move {
            let trust = LinkTrust::now(&owner.roster);
            let is_authorized = || {
                let known = owner.roster.features_of(link.node).unwrap_or_default();
                let is_same =
                    |now: Member| now.directory == member.directory && now.addresses.contains(&address);
                owner.roster.member(link.node).is_some_and(is_same)
                    && owner.roster.supports_required_features(known)
                    && trust.holds(&owner.roster, &socket.stream)
            };
            link.run_keepalive(&owner.backend, &socket, is_authorized).await;
        }));
        let written = self.write(links, &connection).await;
        if let Err(reason) = &written {
            connection.end(reason.clone());
        }
        // A half-close: the last writes still arrive, and then the peer closes its side.
        let _ = connection.stream.shutdown(Shutdown::Write);
        reader.await;
        written.map_err(LinkError::Other)
    }

    async fn write<B: IoBackend>(
        &self,
        links: &Links<B>,
        connection: &Connection<PeerStream<B>>,
    ) -> Result<()> {
        let mut last_write = links.backend.now();
        loop {
            if let Some(reason) = connection.ended() {
                return Err(reason);
            }
            let heartbeat = self.outgoing.borrow_mut().heartbeat.take();
            let frame = heartbeat.map(Heartbeat::frame).or_else(|| self.outgoing.borrow_mut().take());
            let is_idle = || {
                let silence = links.backend.now().since(last_write);
                self.requests_in_flight.get() == 0
                    && silence > Duration::from_millis(PEER_IDLE_MS_MAX)
                    && links.closes_idle_links()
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
                    .unwrap_or_else(|| closed(format!("the connection failed: {error}"))));
            }
            self.outgoing.borrow_mut().reuse(emptied);
        }
    }

    /// Handles a frame from the peer: a keepalive or a response.
    fn receive<B: IoBackend>(&self, links: &Links<B>, frame: ReceivedFrame) -> Result<()> {
        match frame.into_rpc() {
            Ok(rpc_frame) => {
                self.requests_in_flight.set(self.requests_in_flight.get().saturating_sub(1));
                links.handler.on_response(self.node, self.shard, rpc_frame)
            }
            Err(frame) => frame.read(|_, _| ()),
        }
    }

    /// Requests a keepalive whenever nothing was received for an interval, and closes the connection if the
    /// silence lasts.
    async fn run_keepalive<B: IoBackend>(
        &self,
        backend: &B,
        connection: &Connection<PeerStream<B>>,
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
                connection.end(closed("the peer is unresponsive: it is hung, or the network is partitioned"));
            } else if !is_authorized() {
                connection.end(closed(
                    "the peer is no longer a member, has a new address, or needs an upgrade or TLS",
                ));
            }
        }
        self.wake();
    }
}
