//! All links of a shard, or of a core that asks: to others it speaks through one connection each, from others it hears through
//! as many as they open. Sending never waits and never calls back.

use crate::connection::closed;
use crate::greeting::refused;
use crate::inlet::{self, Asker};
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
pub trait Audience {
    /// A message to a replica here; [`Message::to`] says which. Its batches are whole.
    fn hear(&self, raft_group: RaftGroupId, message: Message);

    /// Everything that came together was heard: a moment to write and to answer.
    fn heard_all(&self) {}

    /// A piece of a log did not fit and is lost: the group's leader should `report_unreachable`, or if it was a snapshot
    /// `report_snapshot`.
    fn lost(&self, raft_group: RaftGroupId, to: ReplicaId, was_snapshot: bool);

    /// The connection to this shard broke or cannot be made: whatever was under way to its replicas may be lost, and no request
    /// that was sent there before is answered any more. When there was no connection nothing `has_left`.
    fn cut(&self, node: NodeId, shard: ShardId, has_left: bool);

    /// The node's process has ended: nothing listens at its address, and no connection of it is left here.
    fn ended(&self, _node: NodeId) {}

    /// A request to the shard here.
    ///
    /// # Errors
    /// It cannot be read, nor answered: the connection ends.
    fn asked(&self, _rpc_frame: Bytes, _asker: Asker) -> Result<()> {
        Err(refused("nobody takes requests here"))
    }

    /// The answer of a shard elsewhere.
    ///
    /// # Errors
    /// As [`Audience::asked`].
    fn answered(&self, _node: NodeId, _shard: ShardId, _rpc_frame: Bytes) -> Result<()> {
        Err(refused("nobody has asked for anything here"))
    }
}

/// The links of one shard, or of one core that asks.
pub struct Links<B: IoBackend> {
    pub(crate) backend: B,
    pub(crate) roster: Rc<Roster>,
    pub(crate) audience: Rc<dyn Audience>,
    links: RefCell<BTreeMap<(NodeId, ShardId), Rc<Link>>>,
    /// Pieces of logs that found no room, until the audience has heard of them.
    lost: RefCell<BTreeMap<(RaftGroupId, ReplicaId), bool>>,
    /// How many connections of each node are open here.
    callers: RefCell<BTreeMap<NodeId, usize>>,
    closed: Cell<bool>,
    pub(crate) closing: Notify,
}

impl<B: IoBackend> Links<B> {
    /// Without any connection yet.
    pub fn new(backend: B, roster: Rc<Roster>, audience: Rc<dyn Audience>) -> Rc<Links<B>> {
        Rc::new(Links {
            backend,
            roster,
            audience,
            links: RefCell::default(),
            lost: RefCell::default(),
            callers: RefCell::default(),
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
                self.lose(raft_group, &message);
            }
        }
    }

    /// Sends a request to a shard elsewhere, behind all others to it. It is answered, or the connection is cut.
    ///
    /// # Errors
    /// It does not leave: the node cannot be reached now, or too much waits for it.
    pub fn ask(self: &Rc<Self>, node: NodeId, shard: ShardId, rpc_frame: Vec<Bytes>) -> Result<()> {
        if self.is_closed() {
            return Err(closed("this node ends"));
        }
        let mut links = self.links.borrow_mut();
        links.entry((node, shard)).or_insert_with(|| Link::open(self, node, shard)).ask(rpc_frame)
    }

    /// Remembers a piece of a log that is lost, and tells of it soon. Others are not missed.
    fn lose(self: &Rc<Self>, raft_group: RaftGroupId, message: &Message) {
        if !message.carries_log() {
            return;
        }
        let mut lost = self.lost.borrow_mut();
        if lost.is_empty() {
            let this = self.clone();
            drop(self.backend.spawn(async move {
                let lost = std::mem::take(&mut *this.lost.borrow_mut());
                lost.into_iter()
                    .for_each(|((raft_group, to), snapshot)| this.audience.lost(raft_group, to, snapshot));
            }));
        }
        *lost.entry((raft_group, message.to())).or_default() |= message.is_snapshot();
    }

    /// Hears what a connection brings that the [`crate::Door`] has let in for this shard.
    pub fn serve(self: &Rc<Self>, handoff: Handoff<B::Parts>) {
        inlet::open(self, handoff);
    }

    pub(crate) fn note_caller(&self, node: NodeId) {
        *self.callers.borrow_mut().entry(node).or_default() += 1;
    }

    pub(crate) fn forget_caller(&self, node: NodeId) {
        self.callers.borrow_mut().entry(node).and_modify(|open| *open -= 1);
    }

    /// Whether a node has a connection here.
    pub(crate) fn is_called_by(&self, node: NodeId) -> bool {
        self.callers.borrow().get(&node).is_some_and(|open| *open > 0)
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
