//! One client's connection, on any core. One task reads and answers requests one after the other, as Kafka does, so
//! that a client's own order holds; only appends are answered behind its back, when they are durable. Another task
//! writes. It never outlives its server, but may leave it for the core that owns what it asks for.

use crate::acceptor::Luggage;
use crate::affinity::CoreAffinity;
use crate::brokers::Brokers;
use crate::budget::{Budget, Reservation};
use crate::fetch_session::FetchSession;
use crate::outgoing::Outgoing;
use crate::server::Server;
use crate::setup::Setup;
use crate::share_session::ShareSessions;
use bytes::{Bytes, BytesMut};
use flumen_engine::Shard;
use flumen_engine::metadata::MetadataView;
use flumen_engine::metrics::{Counters, Stage};
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono, Stream};
use flumen_model::{Code, ShardId};
use flumen_rpc::Router;
use std::cell::{Cell, RefCell};
use std::net::Shutdown;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a client may be silent in the middle of a large request while others wait for that request's memory.
const STALL_MAX: Duration = Duration::from_secs(1);

/// One connection.
pub(crate) struct Connection<B: IoBackend> {
    pub(crate) server: Rc<Server<B>>,
    pub(crate) setup: Arc<Setup>,
    pub(crate) stream: B::Stream,
    /// What the client says that it is.
    pub(crate) software: RefCell<String>,
    /// The client id of its last request.
    pub(crate) client: RefCell<String>,
    outgoing: RefCell<Outgoing>,
    /// Counts the responses that wait in `outgoing`, and the `writing_bytes`.
    unsent: RefCell<Reservation>,
    writing_bytes: Cell<usize>,
    writable: Notify,
    /// Wakes the reader when answers have left.
    pub(crate) drained: Notify,
    closed: Cell<bool>,
    affinity: RefCell<CoreAffinity>,
    /// Its fetch session, with the memory that is counted for it.
    pub(crate) session: RefCell<Option<(FetchSession, Reservation)>>,
    /// Its share sessions, and the memory that is counted for them.
    pub(crate) share_sessions: RefCell<ShareSessions>,
    pub(crate) share_session_memory: RefCell<Reservation>,
    /// Its last fetch brought nothing but refusals.
    pub(crate) last_fetch_failed: Cell<bool>,
    /// Appends under way that have no answer.
    pub(crate) unacked_produces: Cell<usize>,
    /// The core that it goes to once nobody here needs it any more, and what it takes along.
    pub(crate) leaving: RefCell<Option<(usize, Luggage)>>,
    /// When it last had something to do with its peer, and since when the present write is stuck.
    active: Cell<Mono>,
    writing_since: Cell<Option<Mono>>,
    /// A request is being answered: silence is ours.
    pub(crate) answering: Cell<bool>,
    /// Since when a large request is on its way, its memory counted: others may wait for that.
    pub(crate) receiving_since: Cell<Option<Mono>>,
    /// While it waits for more bytes of that request: since when, and the budget that counts them.
    pub(crate) awaited: RefCell<Option<(Mono, Rc<Budget>)>>,
    /// When this core took the connection over.
    pub(crate) opened: Mono,
}

impl<B: IoBackend> Connection<B> {
    pub(crate) fn new(
        server: Rc<Server<B>>,
        setup: Arc<Setup>,
        stream: B::Stream,
        migrations: u32,
    ) -> Rc<Self> {
        let opened = server.backend().now();
        Rc::new(Connection {
            share_sessions: RefCell::default(),
            share_session_memory: RefCell::new(server.session_reservation()),
            unsent: RefCell::new(server.budgets().unsent.empty_reservation()),
            writing_bytes: Cell::new(0),
            server,
            setup,
            stream,
            software: RefCell::default(),
            client: RefCell::default(),
            outgoing: RefCell::default(),
            writable: Notify::new(),
            drained: Notify::new(),
            closed: Cell::new(false),
            affinity: RefCell::new(CoreAffinity::after_migrations(migrations)),
            session: RefCell::default(),
            last_fetch_failed: Cell::new(false),
            unacked_produces: Cell::new(0),
            leaving: RefCell::default(),
            active: Cell::new(opened),
            writing_since: Cell::new(None),
            answering: Cell::new(false),
            receiving_since: Cell::new(None),
            awaited: RefCell::default(),
            opened,
        })
    }

    pub(crate) fn router(&self) -> &Rc<Router<B>> {
        self.server.router()
    }

    /// A shard of this core, for what all shards know alike.
    pub(crate) fn shard(&self) -> &Rc<Shard<B>> {
        self.server.shard()
    }

    pub(crate) fn figures(&self) -> &Counters {
        &self.shard().metrics().kafka
    }

    /// Counts that the node ends the connection because of its client.
    pub(crate) fn note_ended(&self, reason: Code) {
        let software = self.software.borrow();
        self.figures().closed(if software.is_empty() { "unknown" } else { &software }, reason);
    }

    pub(crate) fn view(&self) -> MetadataView {
        self.shard().view()
    }

    /// The brokers as they are now.
    pub(crate) fn brokers(&self) -> Brokers<'_> {
        Brokers::new(&self.setup, &self.view(), self.router().leaders())
    }

    /// Promises the answer to the next request.
    pub(crate) fn reserve_response(&self) -> u64 {
        self.outgoing.borrow_mut().promise()
    }

    /// Keeps a promise.
    pub(crate) fn respond(&self, slot: u64, response: Vec<Bytes>) {
        self.outgoing.borrow_mut().keep(slot, response, None);
        self.count_unsent();
        self.writable.notify_one();
    }

    /// The same for an append that has been durable since then.
    pub(crate) fn respond_to_produce(&self, slot: u64, response: Vec<Bytes>, durable: Mono) {
        self.outgoing.borrow_mut().keep(slot, response, Some(durable));
        self.count_unsent();
        self.writable.notify_one();
    }

    fn unsent_bytes(&self) -> usize {
        self.outgoing.borrow().bytes() + self.writing_bytes.get()
    }

    fn count_unsent(&self) {
        self.unsent.borrow_mut().set(self.unsent_bytes());
    }

    /// Waits until the client has taken enough of its answers for another request to be read.
    pub(crate) async fn wait_room(&self) {
        let limits = self.shard().limits();
        let has_room = || {
            let outgoing = self.outgoing.borrow();
            outgoing.open() + self.unacked_produces.get() < limits.requests_in_flight_per_connection_max
                && outgoing.bytes() < limits.reply_bytes_per_connection_max
                && (self.unsent_bytes() == 0 || !self.server.budgets().unsent.is_exceeded())
        };
        while !has_room() && !self.is_closed() {
            self.drained.notified().await;
        }
    }

    /// Notes whose partitions a request was for, and how large it or its answer is.
    pub(crate) fn record_owners(&self, shards: impl IntoIterator<Item = ShardId>, bytes: usize) {
        let cores = shards.into_iter().map(|shard| self.router().core_of(shard));
        self.affinity.borrow_mut().record(cores, bytes);
    }

    /// The core where the connection would be better off.
    pub(crate) fn preferred_core(&self) -> Option<usize> {
        self.affinity.borrow().preferred_core(self.router().core())
    }

    /// Leaves for another core with what was read and not answered, once all answers have left; stays when it is
    /// closed meanwhile.
    pub(crate) async fn leave(&self, core: usize, received: BytesMut) {
        let is_quiet = || {
            let outgoing = self.outgoing.borrow();
            let has_left = outgoing.bytes() == 0 && self.writing_since.get().is_none();
            outgoing.open() == 0 && has_left && self.unacked_produces.get() == 0
        };
        while !is_quiet() && !self.is_closed() {
            self.drained.notified().await;
        }
        if !self.is_closed() {
            let (software, client) = (self.software.take(), self.client.take());
            let migrations = self.affinity.borrow().migrations() + 1;
            let session = self.session.take().map(|(session, _)| session);
            let share_sessions = self.share_sessions.take();
            let luggage = Luggage { received, software, client, migrations, session, share_sessions };
            self.leaving.replace(Some((core, luggage)));
            self.writable.notify_one();
        }
    }

    /// Writes what may leave until the connection closes or leaves.
    pub(crate) async fn run_writer(self: Rc<Self>) {
        let mut empty = Vec::new();
        loop {
            let taken = self.outgoing.borrow_mut().take(std::mem::take(&mut empty));
            match taken {
                Ok(slices) => match self.write(slices).await {
                    Ok(emptied) => empty = emptied,
                    Err(_) => break,
                },
                Err(unused) => {
                    empty = unused;
                    if self.leaving.borrow().is_some() {
                        return;
                    }
                    if self.is_closed() {
                        break;
                    }
                    self.writable.notified().await;
                }
            }
        }
        self.close();
        let _ = self.stream.shutdown(Shutdown::Both);
    }

    async fn write(&self, slices: Vec<Bytes>) -> std::io::Result<Vec<Bytes>> {
        self.writing_since.set(Some(self.server.backend().now()));
        let bytes = slices.iter().map(Bytes::len).sum();
        let appends = self.outgoing.borrow_mut().take_appends();
        self.writing_bytes.set(bytes);
        let (result, emptied) = self.stream.write(slices).await;
        self.writing_bytes.set(0);
        self.count_unsent();
        self.writing_since.set(None);
        self.note_active();
        self.drained.notify_all();
        result.map(|()| {
            let (figures, now) = (self.figures(), self.server.backend().now());
            figures.sent(bytes);
            appends.iter().for_each(|durable| figures.stage_completed(Stage::Respond, now.since(*durable)));
            self.outgoing.borrow_mut().give_back(appends);
            emptied
        })
    }

    pub(crate) fn note_active(&self) {
        self.active.set(self.server.backend().now());
    }

    /// Whether the peer has been silent, or has taken nothing, for longer than the limits allow.
    pub(crate) fn is_stale(&self, now: Mono) -> bool {
        let limits = self.shard().limits();
        let ms_since = |moment| now.since(moment).as_millis() as u64;
        let is_long = |since: &Cell<Option<Mono>>| {
            since.get().is_some_and(|since| ms_since(since) > limits.write_stall_ms_max)
        };
        let waits_for_us = self.answering.get() || self.outgoing.borrow().open() > 0;
        let unacked_produces = ms_since(self.active.get()) > limits.idle_ms_max && !waits_for_us;
        unacked_produces || is_long(&self.writing_since) || is_long(&self.receiving_since)
    }

    /// Whether the client has gone silent in the middle of a request whose memory other requests wait for.
    pub(crate) fn blocks_others(&self, now: Mono) -> bool {
        let awaited = self.awaited.borrow();
        awaited.as_ref().is_some_and(|(since, budget)| budget.is_contended() && now.since(*since) > STALL_MAX)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Takes no more requests; what is ready still leaves.
    pub(crate) fn close(&self) {
        if !self.closed.replace(true) {
            let _ = self.stream.shutdown(Shutdown::Read);
            self.writable.notify_one();
            self.drained.notify_all();
        }
    }

    /// Ends the connection now.
    pub(crate) fn abort(&self) {
        self.close();
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
