//! The way to one shard elsewhere: a queue, and a task that connects when there is something to say, writes, and begins
//! anew after a growing pause when the connection breaks. It gives up on nobody.

use crate::connection::{Connection, ENDED, closed};
use crate::frame::{self, RECEIVE_BYTES, Received};
use crate::hello;
use crate::links::Links;
use crate::outgoing::Outgoing;
use crate::roster::Member;
use bytes::Bytes;
use flumen_io::local::{Either, Notify, select2};
use flumen_io::{IoBackend, Mono, Stream};
use flumen_model::node::limits::{
    PEER_IDLE_MS_MAX, PEER_PAUSE_MS_MAX, PEER_PAUSE_MS_MIN, PEER_SIGN_MS, PEER_SIGNS_MISSED_MAX,
};
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId};
use flumen_replication::Message;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::Shutdown;
use std::rc::Rc;
use std::time::Duration;

/// To whoever does not ask, the other end gives only signs of life.
const SIGNS_BYTES: usize = 256;

/// So often it is tried again after a break when there is nothing to say.
const KNOCKS: u32 = 5;

/// Recent failures that are not logged again. Each address of a node fails with a message of its own.
const REASONS_KEPT: usize = 8;

/// See the head of this file.
pub(crate) struct Link {
    node: NodeId,
    shard: ShardId,
    outgoing: RefCell<Outgoing>,
    /// Wakes the writer.
    filled: Notify,
    /// Between two tries nothing is kept: it would be old when it arrives.
    rests: Cell<bool>,
    /// A sign of life is due.
    sign_due: Cell<bool>,
    /// Requests that wait here, or for their answers.
    unanswered: Cell<usize>,
    /// Since when there is a connection.
    linked_since: Cell<Option<Mono>>,
}

impl Link {
    /// A link whose task waits for the first message.
    pub(crate) fn open<B: IoBackend>(links: &Rc<Links<B>>, node: NodeId, shard: ShardId) -> Rc<Link> {
        let link = Rc::new(Link {
            node,
            shard,
            outgoing: RefCell::default(),
            filled: Notify::new(),
            rests: Cell::new(false),
            sign_due: Cell::new(false),
            unanswered: Cell::new(0),
            linked_since: Cell::new(None),
        });
        drop(links.backend.spawn(link.clone().run(links.clone())));
        link
    }

    /// Queues a message, or gives it back when it cannot leave soon.
    pub(crate) fn push(&self, raft_group: RaftGroupId, message: Message) -> Option<Message> {
        if self.rests.get() {
            return Some(message);
        }
        let refused = self.outgoing.borrow_mut().push(raft_group, message);
        self.filled.notify_one();
        refused
    }

    /// Queues a request, or says why it cannot leave soon.
    pub(crate) fn ask(&self, rpc_frame: Vec<Bytes>) -> Result<()> {
        if self.rests.get() {
            let message = format!("node {} cannot be reached: try again after a moment", self.node);
            return Err(Error::new(Code::NotReady, message));
        }
        if !self.outgoing.borrow_mut().push_request(rpc_frame) {
            let message = format!("too much waits for node {} already: try again after a moment", self.node);
            return Err(Error::new(Code::Busy, message));
        }
        self.unanswered.set(self.unanswered.get() + 1);
        self.filled.notify_one();
        Ok(())
    }

    pub(crate) fn wake(&self) {
        self.filled.notify_one();
    }

    async fn run<B: IoBackend>(self: Rc<Self>, links: Rc<Links<B>>) {
        let mut pause_ms = PEER_PAUSE_MS_MIN;
        let mut told = VecDeque::new();
        // When a connection has broken it is looked what became of the node, also by who has nothing to say.
        let mut knocks = 0;
        loop {
            while self.outgoing.borrow().is_empty() && knocks == 0 && !links.is_closed() {
                self.filled.notified().await;
            }
            if links.is_closed() {
                return self.outgoing.borrow_mut().clear();
            }
            let spoken = self.speak(&links).await;
            let linked_since = self.linked_since.take();
            let Err(error) = spoken else {
                knocks = 0;
                continue;
            };
            self.rests.set(true);
            self.outgoing.borrow_mut().clear();
            self.unanswered.set(0);
            if links.is_closed() {
                return;
            }
            let was_linked = linked_since.map(|since| links.backend.now().since(since));
            if was_linked.is_some_and(|long| long > Duration::from_millis(PEER_PAUSE_MS_MAX)) {
                pause_ms = PEER_PAUSE_MS_MIN;
                told.clear();
            }
            // The same reason again and again would fill a log.
            if !told.contains(&error.message) {
                tracing::warn!(node = %self.node, shard = %self.shard, %error, "no link to another node");
                told.truncate(REASONS_KEPT - 1);
                told.push_front(error.message);
            }
            links.audience.cut(self.node, self.shard, linked_since.is_some());
            let has_ended = error.code == ENDED && !links.is_called_by(self.node);
            if has_ended {
                links.audience.ended(self.node);
            }
            knocks = match linked_since {
                Some(_) => KNOCKS,
                None if has_ended => 0,
                None => knocks.saturating_sub(1),
            };
            let pause = Duration::from_millis(pause_ms / 2 + links.backend.entropy() % (pause_ms / 2 + 1));
            select2(links.backend.sleep(pause), links.closing.notified()).await;
            pause_ms = (2 * pause_ms).min(PEER_PAUSE_MS_MAX);
            self.rests.set(false);
        }
    }

    /// One connection, from its hello until it breaks. Ends well when there was nothing to say for long, or when this node
    /// ends.
    async fn speak<B: IoBackend>(self: &Rc<Self>, links: &Rc<Links<B>>) -> Result<()> {
        let not_a_member =
            || Error::new(Code::InvalidRequest, format!("node {} is no member of this cluster", self.node));
        let (member, address) = links.roster.route(self.node).ok_or_else(not_a_member)?;
        let connecting =
            hello::connect(&links.backend, &links.roster, self.node, (&member, address), self.shard);
        let (stream, unread) = match select2(connecting, links.closing.notified()).await {
            Either::Left(stream) => stream?,
            Either::Right(()) => return Ok(()),
        };
        self.linked_since.set(Some(links.backend.now()));
        tracing::debug!(node = %self.node, shard = %self.shard, "linked to another node");
        let connection = Connection::new(stream);
        let (link, of, at) = (self.clone(), links.clone(), connection.clone());
        let read_bytes = if self.unanswered.get() > 0 { RECEIVE_BYTES } else { SIGNS_BYTES };
        let listener = links.backend.spawn(async move {
            let take = |frame: Received| link.hear(&of, frame);
            at.end(at.read(unread, read_bytes, take, async || ()).await);
            link.wake();
        });
        let (link, of, at) = (self.clone(), links.clone(), connection.clone());
        drop(links.backend.spawn(async move {
            let may_hear = || {
                let known = of.roster.features_of(link.node).unwrap_or_default();
                let is_same =
                    |now: Member| now.directory == member.directory && now.addresses.contains(&address);
                of.roster.member(link.node).is_some_and(is_same) && of.roster.keeps_up(known)
            };
            link.keep(&of.backend, &at, may_hear).await;
        }));
        let written = self.write(links, &connection).await;
        if let Err(why) = &written {
            connection.end(why.clone());
        }
        // What was written last still arrives, and the other end closes behind it.
        let _ = connection.stream.shutdown(Shutdown::Write);
        listener.await;
        written
    }

    async fn write<B: IoBackend>(&self, links: &Links<B>, connection: &Connection<B::Stream>) -> Result<()> {
        let mut spoke = links.backend.now();
        loop {
            if let Some(why) = connection.ended() {
                return Err(why);
            }
            let frame = self.outgoing.borrow_mut().take();
            let is_idle = || {
                let silence = links.backend.now().since(spoke);
                self.unanswered.get() == 0 && silence > Duration::from_millis(PEER_IDLE_MS_MAX)
            };
            let slices = match frame {
                Some(slices) => {
                    spoke = links.backend.now();
                    slices
                }
                None if links.is_closed() || is_idle() => return Ok(()),
                None if self.sign_due.replace(false) => vec![frame::sign()],
                None => {
                    self.filled.notified().await;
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
    fn hear<B: IoBackend>(&self, links: &Links<B>, frame: Received) -> Result<()> {
        match frame.into_rpc() {
            Ok(rpc_frame) => {
                self.unanswered.set(self.unanswered.get().saturating_sub(1));
                links.audience.answered(self.node, self.shard, rpc_frame)
            }
            Err(frame) => frame.read(|_, _| ()),
        }
    }

    /// Has a sign of life sent whenever nothing was heard for a while, and ends a connection on which nothing comes back.
    async fn keep<B: IoBackend>(
        &self,
        backend: &B,
        connection: &Connection<B::Stream>,
        may_hear: impl Fn() -> bool,
    ) {
        let mut missed = 0;
        while connection.ended().is_none() {
            backend.sleep(Duration::from_millis(PEER_SIGN_MS)).await;
            missed = if connection.take_activity() { 0 } else { missed + 1 };
            if missed > 0 {
                self.sign_due.set(true);
                self.wake();
            }
            if missed == PEER_SIGNS_MISSED_MAX {
                connection.end(closed("the other node is silent: it hangs, or the network is cut"));
            } else if !may_hear() {
                connection.end(closed(
                    "the other node is no member any more, has another address, or is to be upgraded",
                ));
            }
        }
        self.wake();
    }
}
