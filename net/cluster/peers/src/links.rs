//! All links of a shard, or of a core's RPC: one outbound connection per remote shard, and any number of
//! inbound ones. Sending never blocks and never calls back.

use crate::connection::closed;
use crate::frame::Heartbeat;
use crate::greeting::refused;
use crate::inbound::{self, Responder};
use crate::link::Link;
use crate::listener::Handoff;
use crate::roster::Roster;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::node::limits::PEER_LINKS_KEPT_OPEN_MAX;
use flumen_model::{NodeId, RaftGroupId, Result, ShardId};
use flumen_replication::{Message, ReplicaId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Receives the traffic and events of [`Links`]. Called from the links' own tasks, never from within
/// [`Links::send`].
pub trait LinkHandler {
    /// A Raft message for the local replica [`Message::to`]. Its batches are complete.
    fn on_message(&self, raft_group: RaftGroupId, message: Message);

    /// A heartbeat of another node.
    fn on_heartbeat(&self, _node: NodeId, _heartbeat: Heartbeat) {}

    /// All messages of one read have been delivered: a good time to write and to respond.
    fn on_batch_end(&self) {}

    /// A log message was dropped because the queue was full. The leader should call `report_unreachable`, or
    /// `report_snapshot` for a snapshot.
    fn on_message_dropped(&self, raft_group: RaftGroupId, to: ReplicaId, was_snapshot: bool);

    /// The connection to this shard broke or could not be established. Messages in flight may be lost, and
    /// earlier requests get no response. `was_sent` is false if there was no connection.
    fn on_disconnect(&self, node: NodeId, shard: ShardId, was_sent: bool);

    /// The node's process has exited: its address refuses connections, and it has no inbound connection here.
    fn on_process_exit(&self, _node: NodeId) {}

    /// An RPC request for the local shard.
    ///
    /// # Errors
    /// The request is so malformed that no response can be sent. The connection is closed.
    fn on_request(&self, _rpc_frame: Bytes, _responder: Responder) -> Result<()> {
        Err(refused("this link accepts no requests"))
    }

    /// An RPC response from a remote shard.
    ///
    /// # Errors
    /// See [`LinkHandler::on_request`].
    fn on_response(&self, _node: NodeId, _shard: ShardId, _rpc_frame: Bytes) -> Result<()> {
        Err(refused("received a response on a link that sends no requests"))
    }
}

/// The links of one shard, or of one core's RPC.
pub struct Links<B: IoBackend> {
    pub(crate) backend: B,
    pub(crate) roster: Rc<Roster>,
    pub(crate) handler: Rc<dyn LinkHandler>,
    links: RefCell<BTreeMap<(NodeId, ShardId), Rc<Link>>>,
    /// Dropped log messages that are not yet reported to the handler.
    dropped: RefCell<BTreeMap<(RaftGroupId, ReplicaId), bool>>,
    /// The number of inbound connections from each node.
    inbound_counts: RefCell<BTreeMap<NodeId, usize>>,
    closed: Cell<bool>,
    keeps_open: Cell<bool>,
    pub(crate) closing: Notify,
}

impl<B: IoBackend> Links<B> {
    /// Starts without any connection.
    pub fn new(backend: B, roster: Rc<Roster>, handler: Rc<dyn LinkHandler>) -> Rc<Links<B>> {
        Rc::new(Links {
            backend,
            roster,
            handler,
            links: RefCell::default(),
            dropped: RefCell::default(),
            inbound_counts: RefCell::default(),
            closed: Cell::new(false),
            keeps_open: Cell::new(false),
            closing: Notify::new(),
        })
    }

    /// Sends a Raft group's messages to its replicas on a remote shard. All messages sent before the calling
    /// task yields share one frame. Messages that cannot be sent soon are dropped.
    pub fn send(
        self: &Rc<Self>,
        node: NodeId,
        shard: ShardId,
        raft_group: RaftGroupId,
        messages: impl IntoIterator<Item = Message>,
    ) {
        if self.is_closed() {
            return;
        }
        let mut links = self.links.borrow_mut();
        let link = links.entry((node, shard)).or_insert_with(|| Link::open(self, node, shard));
        for message in messages {
            if let Some(message) = link.push(raft_group, message) {
                self.record_dropped(raft_group, &message);
            }
        }
    }

    /// Sends the [deferrable](Message::is_deferrable) messages that no other frame has taken along.
    pub fn send_deferred(&self) {
        self.links.borrow().values().for_each(|link| link.send_deferred());
    }

    /// Sends a request to a remote shard, after all earlier requests to it. The handler then gets a response
    /// or a disconnect.
    ///
    /// # Errors
    /// The request was not sent: the node is unreachable, or its send queue is full.
    pub fn send_request(self: &Rc<Self>, node: NodeId, shard: ShardId, rpc_frame: Vec<Bytes>) -> Result<()> {
        if self.is_closed() {
            return Err(closed("the node is shutting down"));
        }
        let mut links = self.links.borrow_mut();
        links.entry((node, shard)).or_insert_with(|| Link::open(self, node, shard)).send_request(rpc_frame)
    }

    /// Sends a heartbeat to shard 0 of a node, if it supports them. It replaces one that is still queued.
    pub fn send_heartbeat(self: &Rc<Self>, node: NodeId, heartbeat: Heartbeat) {
        let mut links = self.links.borrow_mut();
        let shard = ShardId(0);
        links.entry((node, shard)).or_insert_with(|| Link::open(self, node, shard)).push_heartbeat(heartbeat);
    }

    /// Keeps idle links open as long as there are at most [`PEER_LINKS_KEPT_OPEN_MAX`].
    pub fn keep_idle_links_open(&self) {
        self.keeps_open.set(true);
    }

    pub(crate) fn closes_idle_links(&self) -> bool {
        !self.keeps_open.get() || self.links.borrow().len() > PEER_LINKS_KEPT_OPEN_MAX
    }

    /// Records a dropped log message and schedules its report. Other dropped messages need no report.
    fn record_dropped(self: &Rc<Self>, raft_group: RaftGroupId, message: &Message) {
        if !message.carries_log() {
            return;
        }
        let mut lost = self.dropped.borrow_mut();
        if lost.is_empty() {
            let this = self.clone();
            drop(self.backend.spawn(async move {
                let lost = std::mem::take(&mut *this.dropped.borrow_mut());
                lost.into_iter().for_each(|((raft_group, to), snapshot)| {
                    this.handler.on_message_dropped(raft_group, to, snapshot)
                });
            }));
        }
        *lost.entry((raft_group, message.to())).or_default() |= message.is_snapshot();
    }

    /// Serves a connection that the [`crate::PeerListener`] has accepted for this shard.
    pub fn serve(self: &Rc<Self>, handoff: Handoff<B::Parts>) {
        inbound::open(self, handoff);
    }

    pub(crate) fn add_inbound(&self, node: NodeId) {
        *self.inbound_counts.borrow_mut().entry(node).or_default() += 1;
        for (_, link) in self.links.borrow().range((node, ShardId(0))..=(node, ShardId(u16::MAX))) {
            link.peer_connected.notify_all();
        }
    }

    pub(crate) fn remove_inbound(&self, node: NodeId) {
        self.inbound_counts.borrow_mut().entry(node).and_modify(|open| *open -= 1);
    }

    /// Whether a node has an inbound connection here.
    pub(crate) fn has_inbound_from(&self, node: NodeId) -> bool {
        self.inbound_counts.borrow().get(&node).is_some_and(|open| *open > 0)
    }

    /// Closes all connections and drops further messages.
    pub fn close(&self) {
        self.closed.set(true);
        self.links.borrow().values().for_each(|link| link.wake());
        self.closing.notify_all();
    }

    /// Whether [`Links::close`] was called.
    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }
}
