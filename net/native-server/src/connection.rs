//! One client's connection on its shard's core: its stream, its promised replies and its subscriptions. Two tasks
//! serve it, one reads and one writes; both end when the stream does. It never outlives its shard.

use crate::linger::linger;
use crate::outgoing::Outgoing;
use crate::push::Subscriptions;
use crate::routes::FollowedTopic;
use bytes::Bytes;
use flumen_engine::{AckSink, Appended, Shard, Watcher};
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono, Stream};
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_rpc::Router;
use flumen_wire::node::{FrameKind, encode_refusal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::Shutdown;
use std::rc::Rc;
use std::time::Duration;

/// A connection that was silent for so long is idle.
const REST_AFTER: Duration = Duration::from_secs(1);

/// How many replies of unknown size a connection may have in preparation.
const UNSIZED_REPLIES_MAX: usize = 4;

/// What metrics call the software of native clients; there is only ours.
pub(crate) const SOFTWARE: &str = "flumen";

/// One connection.
pub(crate) struct Connection<B: IoBackend> {
    pub(crate) shard: Rc<Shard<B>>,
    pub(crate) router: Rc<Router<B>>,
    pub(crate) stream: B::Stream,
    /// Of the protocol, as both sides have agreed.
    pub(crate) version: u16,
    /// The client id from its hello.
    pub(crate) client_id: String,
    /// The feature bits that both sides support.
    pub(crate) features: Cell<u64>,
    outgoing: RefCell<Outgoing>,
    pub(crate) subscriptions: RefCell<Subscriptions<B>>,
    /// What it was told of leaders, once it has asked.
    pub(crate) followed: RefCell<Option<Vec<FollowedTopic>>>,
    /// Queues of which somebody has records over this connection, whose number is no other's.
    pub(crate) acquired_from: RefCell<BTreeSet<RaftGroupId>>,
    pub(crate) id: u64,
    /// Whether it has said that it reads under a name.
    pub(crate) is_reader: Cell<bool>,
    /// What a backup is fetching, and where its records end.
    pub(crate) backup_copy: Cell<Option<(Bytes, flumen_model::Offset)>>,
    /// Wakes the writer.
    writable: Notify,
    /// Wakes whoever waits for the queue to shrink: the reader and the pusher.
    pub(crate) drained: Notify,
    /// Wakes the pusher.
    pub(crate) pushable: Notify,
    /// Wakes whoever waits for records on behalf of the peer, when the peer is gone.
    pub(crate) ended: Notify,
    closed: Cell<bool>,
    lingers: Cell<bool>,
    /// What fetches under way may bring, and what the pusher reads from disk.
    fetching_bytes: Cell<usize>,
    pub(crate) pushing_bytes: Cell<usize>,
    /// The memory charged to requests that run in tasks of their own; see [`Connection::memory_charge`].
    pub(crate) running_bytes: Cell<usize>,
    /// Of batches on their way to other nodes.
    pub(crate) forwarded_bytes: Cell<usize>,
    /// When the last byte came, and since when the present write is stuck.
    last_read: Cell<Mono>,
    writing_since: Cell<Option<Mono>>,
}

impl<B: IoBackend> Connection<B> {
    pub(crate) fn new(
        shard: Rc<Shard<B>>,
        router: Rc<Router<B>>,
        stream: B::Stream,
        version: u16,
        client_id: String,
    ) -> Rc<Connection<B>> {
        let (now, id) = (shard.backend().now(), shard.backend().entropy());
        Rc::new(Connection {
            shard,
            router,
            stream,
            version,
            client_id,
            features: Cell::new(0),
            outgoing: RefCell::default(),
            subscriptions: RefCell::default(),
            followed: RefCell::default(),
            acquired_from: RefCell::default(),
            id,
            is_reader: Cell::new(false),
            backup_copy: Cell::new(Some(Default::default())),
            writable: Notify::new(),
            drained: Notify::new(),
            pushable: Notify::new(),
            ended: Notify::new(),
            closed: Cell::new(false),
            lingers: Cell::new(false),
            fetching_bytes: Cell::new(0),
            pushing_bytes: Cell::new(0),
            running_bytes: Cell::new(0),
            forwarded_bytes: Cell::new(0),
            last_read: Cell::new(now),
            writing_since: Cell::new(None),
        })
    }

    /// Changes the queue and wakes the writer.
    pub(crate) fn out<T>(&self, change: impl FnOnce(&mut Outgoing) -> T) -> T {
        let result = change(&mut self.outgoing.borrow_mut());
        if self.outgoing.borrow().bytes() > 0 {
            self.writable.notify_one();
        }
        result
    }

    /// Promises a reply to a request that the last read has brought, of a group if it names one.
    pub(crate) fn reserve_response(
        &self,
        kind: FrameKind,
        correlation: u32,
        raft_group: Option<RaftGroupId>,
    ) -> u64 {
        self.out(|out| out.promise(kind, correlation, raft_group, self.last_read.get()))
    }

    /// Whether the client takes its replies fast enough for more requests to be read.
    pub(crate) fn has_room(&self) -> bool {
        let limits = self.shard.limits();
        let outgoing = self.outgoing.borrow();
        outgoing.open() < limits.requests_in_flight_per_connection_max
            && outgoing.held_bytes() < limits.reply_bytes_per_connection_max
            && self.running_bytes.get() < limits.reply_bytes_per_connection_max
    }

    /// What a reply of unknown size counts for until it is built.
    pub(crate) fn reply_reservation(&self) -> usize {
        self.shard.limits().reply_bytes_per_connection_max / UNSIZED_REPLIES_MAX
    }

    /// Runs `read` once there is room for the records that it may return, and passes it the milliseconds that took. The
    /// request that is answered next always has its turn once the queue has room; those behind it only while they fit.
    pub(crate) async fn read_with_capacity<T>(
        &self,
        slot: u64,
        bytes_max: usize,
        read: impl AsyncFnOnce(u32) -> Result<T>,
    ) -> Result<T> {
        // A read returns a whole batch, however few bytes it asks for.
        let bytes = bytes_max.max(self.reply_reservation());
        let queue_bytes_max = self.shard.limits().reply_bytes_per_connection_max;
        let has_turn = || {
            let outgoing = self.outgoing.borrow();
            match outgoing.is_next(slot) {
                true => outgoing.bytes() < queue_bytes_max,
                false => outgoing.held_bytes() + self.fetching_bytes.get() + bytes <= queue_bytes_max,
            }
        };
        let began = self.shard.backend().now();
        while !self.is_closed() && !has_turn() {
            self.drained.notified().await;
        }
        if self.is_closed() {
            return Err(Error::new(Code::Closed, "the client is gone"));
        }
        self.fetching_bytes.set(self.fetching_bytes.get() + bytes);
        let waited_ms = self.shard.backend().now().since(began).as_millis();
        let result = Box::pin(read(u32::try_from(waited_ms).unwrap_or(u32::MAX))).await;
        self.fetching_bytes.set(self.fetching_bytes.get() - bytes);
        self.drained.notify_all();
        result
    }

    /// Writes what is queued until the connection closes.
    pub(crate) async fn run_writer(self: Rc<Self>) {
        loop {
            let taken = self.outgoing.borrow_mut().take();
            match taken {
                Some(slices) => match self.write(slices).await {
                    Ok(emptied) => self.outgoing.borrow_mut().reuse(emptied),
                    Err(_) => break,
                },
                None if self.is_closed() => break,
                None => self.writable.notified().await,
            }
        }
        self.hang_up();
        // What was refused or ended is still read by a polite peer. Whoever was refused is listened to a little
        // longer: a connection that is closed with unread bytes is reset, and the reason would be lost.
        let how = if self.lingers.get() { Shutdown::Write } else { Shutdown::Both };
        let _ = self.stream.shutdown(how);
    }

    async fn write(&self, slices: Vec<Bytes>) -> std::io::Result<Vec<Bytes>> {
        self.writing_since.set(Some(self.shard.backend().now()));
        let bytes = slices.iter().map(Bytes::len).sum();
        let (result, emptied) = self.stream.write(slices).await;
        self.writing_since.set(None);
        self.drained.notify_all();
        result.map(|()| {
            self.shard.metrics().native.sent(bytes);
            emptied
        })
    }

    pub(crate) fn note_read(&self, bytes: usize) {
        self.shard.metrics().native.received(bytes);
        self.last_read.set(self.shard.backend().now());
    }

    /// Whether the peer has been silent, or has taken nothing, for longer than the limits allow.
    pub(crate) fn is_stale(&self, now: Mono) -> bool {
        let limits = self.shard.limits();
        let stuck = self
            .writing_since
            .get()
            .is_some_and(|since| now.since(since).as_millis() as u64 > limits.write_stall_ms_max);
        let waits_for_nothing = self.outgoing.borrow().open() == 0 && self.subscriptions.borrow().is_empty();
        let silent = now.since(self.last_read.get()).as_millis() as u64 > limits.idle_ms_max;
        stuck || (silent && waits_for_nothing)
    }

    /// Takes back what an idle connection does not need, unless it was busy a moment ago.
    pub(crate) fn rest(&self, now: Mono) {
        if now.since(self.last_read.get()) >= REST_AFTER {
            self.outgoing.borrow_mut().rest();
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Ends the connection once what is queued has left: no more is read, subscriptions end.
    pub(crate) fn close(&self) {
        if self.hang_up() {
            let _ = self.stream.shutdown(Shutdown::Read);
        }
    }

    /// Refuses the connection: once the reason has left, what still comes is thrown away for a moment.
    pub(crate) async fn refuse_all(&self, error: &Error) {
        self.lingers.set(true);
        self.out(|out| out.pack(|pack| encode_refusal(FrameKind::Hello, u32::MAX, error, None, pack)));
        self.hang_up();
        linger(self.shard.backend(), &self.stream).await;
        self.lingers.set(false);
    }

    /// Takes no more requests and wakes everybody; false when that was done before.
    fn hang_up(&self) -> bool {
        if self.closed.replace(true) {
            return false;
        }
        self.writable.notify_one();
        self.drained.notify_all();
        self.pushable.notify_all();
        self.ended.notify_all();
        true
    }

    /// Ends the connection now, whatever is queued.
    pub(crate) fn abort(&self) {
        self.close();
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    /// Answers a request with frames, or an error.
    pub(crate) fn respond(&self, slot: u64, reply: Result<Vec<Bytes>>) {
        match reply {
            Ok(frames) => self.out(|out| out.keep(slot, crate::outgoing::Reply::Frames(frames))),
            Err(error) => self.respond_error(slot, &error),
        }
    }

    /// Refuses a request.
    pub(crate) fn respond_error(&self, slot: u64, error: &Error) {
        self.shard.metrics().native.error_sent(error);
        let raft_group = self.outgoing.borrow().raft_group(slot);
        let leader = self.leader_hint(error, raft_group);
        self.out(|out| out.refuse(slot, error, leader.as_ref()));
    }
}

impl<B: IoBackend> AckSink for Connection<B> {
    fn appended(&self, slot: u64, result: Result<Appended>) {
        match result {
            _ if self.is_closed() => {}
            Ok(appended) => {
                let since = self.outgoing.borrow().since(slot);
                self.shard.metrics().native.appended(self.shard.backend().now().since(since));
                self.out(|out| out.appended(slot, appended));
            }
            Err(error) => self.respond_error(slot, &error),
        }
    }
}

impl<B: IoBackend> Watcher for Connection<B> {
    fn on_progress(&self, key: u64) {
        if self.subscriptions.borrow_mut().wake(key as u32) {
            self.pushable.notify_one();
        }
    }
}
