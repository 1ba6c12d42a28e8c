//! All links of a shard, or of a core that asks: to others it speaks through one connection each, from others it hears through
//! as many as they open. Sending never waits and never calls back.

use crate::connection::closed;
use crate::greeting::refused;
use crate::inbound::{self, Responder};
use crate::link::Link;
use crate::listener::Handoff;
use crate::roster::Roster;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::{NodeId, RaftGroupId, Result, ShardId};
use flumen_replication::{Message, ReplicaId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Who hears what comes over the links of a shard. Called from tasks of their own, never from within
/// [`Links::send`].
pub trait LinkHandler {
    /// A message to a replica here; [`Message::to`] says which. Its batches are whole.
    fn on_message(&self, raft_group: RaftGroupId, message: Message);

    /// Everything that came together was heard: a moment to write and to answer.
    fn on_batch_end(&self) {}

    /// A piece of a log did not fit and is lost: the group's leader should `report_unreachable`, or if it was a snapshot
    /// `report_snapshot`.
    fn on_message_dropped(&self, raft_group: RaftGroupId, to: ReplicaId, was_snapshot: bool);

    /// The connection to this shard broke or cannot be made: whatever was under way to its replicas may be lost, and no request
    /// that was sent there before is answered any more. When there was no connection nothing `has_left`.
    fn on_disconnect(&self, node: NodeId, shard: ShardId, was_sent: bool);

    /// The node's process has ended: nothing listens at its address, and no connection of it is left here.
    fn on_process_exit(&self, _node: NodeId) {}

    /// A request to the shard here.
    ///
    /// # Errors
    /// It cannot be read, nor answered: the connection ends.
    fn on_request(&self, _rpc_frame: Bytes, _asker: Responder) -> Result<()> {
        Err(refused("nobody takes requests here"))
    }

    /// The answer of a shard elsewhere.
    ///
    /// # Errors
    /// As [`Audience::asked`].
    fn on_response(&self, _node: NodeId, _shard: ShardId, _rpc_frame: Bytes) -> Result<()> {
        Err(refused("nobody has asked for anything here"))
    }
}

/// The links of one shard, or of one core that asks.
pub struct Links<B: IoBackend> {
    pub(crate) backend: B,
    pub(crate) roster: Rc<Roster>,
    pub(crate) handler: Rc<dyn LinkHandler>,
    links: RefCell<BTreeMap<(NodeId, ShardId), Rc<Link>>>,
    /// Pieces of logs that found no room, until the audience has heard of them.
    dropped: RefCell<BTreeMap<(RaftGroupId, ReplicaId), bool>>,
    /// How many connections of each node are open here.
    inbound_counts: RefCell<BTreeMap<NodeId, usize>>,
    closed: Cell<bool>,
    pub(crate) closing: Notify,
}

impl<B: IoBackend> Links<B> {
    /// Without any connection yet.
    pub fn new(backend: B, roster: Rc<Roster>, handler: Rc<dyn LinkHandler>) -> Rc<Links<B>> {
        Rc::new(Links {
            backend,
            roster,
            handler,
            links: RefCell::default(),
            dropped: RefCell::default(),
            inbound_counts: RefCell::default(),
            closed: Cell::new(false),
            closing: Notify::new(),
        })
    }

    /// Sends messages of a group to replicas on a shard elsewhere. What is sent before this task waits travels in one frame.
    /// Whatever cannot leave soon is lost.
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

    /// Sends a request to a shard elsewhere, behind all others to it. It is answered, or the connection is cut.
    ///
    /// # Errors
    /// It does not leave: the node cannot be reached now, or too much waits for it.
    pub fn send_request(self: &Rc<Self>, node: NodeId, shard: ShardId, rpc_frame: Vec<Bytes>) -> Result<()> {
        if self.is_closed() {
            return Err(closed("this node ends"));
        }
        let mut links = self.links.borrow_mut();
        links.entry((node, shard)).or_insert_with(|| Link::open(self, node, shard)).send_request(rpc_frame)
    }

    /// Remembers a piece of a log that is lost, and tells of it soon. Others are not missed.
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

    /// Hears what a connection brings that the [`crate::Door`] has let in for this shard.
    pub fn serve(self: &Rc<Self>, handoff: Handoff<B::Parts>) {
        inbound::open(self, handoff);
    }

    pub(crate) fn add_inbound(&self, node: NodeId) {
        *self.inbound_counts.borrow_mut().entry(node).or_default() += 1;
    }

    pub(crate) fn remove_inbound(&self, node: NodeId) {
        self.inbound_counts.borrow_mut().entry(node).and_modify(|open| *open -= 1);
    }

    /// Whether a node has a connection here.
    pub(crate) fn has_inbound_from(&self, node: NodeId) -> bool {
        self.inbound_counts.borrow().get(&node).is_some_and(|open| *open > 0)
    }

    /// Ends all connections, and takes no more messages.
    pub fn close(&self) {
        self.closed.set(true);
        self.links.borrow().values().for_each(|link| link.wake());
        self.closing.notify_all();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }
}
