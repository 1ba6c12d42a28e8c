//! The state of one Kafka connection, on any core. As in Kafka, its requests are handled one at a time, which preserves the
//! client's order; only Produce completes in the background, once its batches are durable. A connection may migrate to the
//! core that owns its partitions, and never outlives its server.

use crate::affinity::CoreAffinity;
use crate::brokers::Brokers;
use crate::budget::{Budget, Reservation};
use crate::fetch_session::FetchSession;
use crate::framing::Response;
use crate::server::Server;
use crate::setup::Setup;
use crate::share_session::ShareSessions;
use crate::throttle::Throttle;
use bytes::Bytes;
use flumen_access::{Access, Session};
use flumen_connection::Transport;
use flumen_engine::Shard;
use flumen_engine::activity::{Client, ClientActivity, ClientIdentity, ClientTraffic};
use flumen_engine::metadata::MetadataView;
use flumen_engine::metrics::Counters;
use flumen_io::{IoBackend, Mono};
use flumen_model::ShardId;
use flumen_rpc::Router;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

/// The state that a Kafka connection carries from core to core.
pub struct ClientState {
    setup: Arc<Setup>,
    /// `None` only on a node without security.
    security_session: Option<Box<Session>>,
    software: String,
    client_id: String,
    migrations: u32,
    traffic: Option<Box<ClientTraffic>>,
    session: Option<FetchSession>,
    share_sessions: ShareSessions,
}

impl ClientState {
    /// The state of a new connection.
    pub(crate) fn new(setup: Arc<Setup>, security_session: Option<Box<Session>>) -> ClientState {
        ClientState {
            setup,
            security_session,
            software: String::new(),
            client_id: String::new(),
            migrations: 0,
            traffic: None,
            session: None,
            share_sessions: ShareSessions::default(),
        }
    }
}

/// One Kafka connection.
pub(crate) struct Connection<B: IoBackend> {
    pub(crate) transport: Transport<Self>,
    pub(crate) server: Rc<Server<B>>,
    pub(crate) setup: Arc<Setup>,
    pub(crate) access: Access<B>,
    /// The client's software name and version, from ApiVersions.
    pub(crate) software: RefCell<String>,
    /// The client id of the last request.
    pub(crate) client_id: RefCell<String>,
    pub(crate) traffic: ClientTraffic,
    pub(crate) affinity: RefCell<CoreAffinity>,
    /// The fetch session and its memory.
    pub(crate) session: RefCell<Option<(FetchSession, Reservation)>>,
    pub(crate) share_sessions: RefCell<ShareSessions>,
    pub(crate) share_session_memory: RefCell<Reservation>,
    /// They do not migrate with the connection.
    pub(crate) watched_fetches: Cell<Option<(flumen_rpc::WatchedFetches<B>, Reservation)>>,
    /// The last fetch returned only errors.
    pub(crate) last_fetch_failed: Cell<bool>,
    pub(crate) throttle: Throttle,
    /// The memory of the queued responses and of the write in progress.
    unsent: RefCell<Reservation>,
    pub(crate) writing_bytes: Cell<usize>,
    /// A request is being handled, so the client's silence is not idleness.
    pub(crate) is_handling: Cell<bool>,
    /// When memory was reserved for the large request that is arriving.
    pub(crate) receiving_since: Cell<Option<Mono>>,
    /// The start of the pending read for that request, and the budget that holds its memory.
    pub(crate) pending_read: RefCell<Option<(Mono, Rc<Budget>)>>,
    /// When the connection arrived on this core.
    pub(crate) opened: Mono,
}

impl<B: IoBackend> Connection<B> {
    pub(crate) fn new(server: Rc<Server<B>>, transport: Transport<Self>, state: ClientState) -> Self {
        let ClientState {
            setup,
            security_session,
            software,
            client_id,
            migrations,
            traffic,
            session,
            share_sessions,
        } = state;
        let session = session.and_then(|session| server.reserve_session(session));
        let mut share_session_memory = server.session_reservation();
        // If this core has no memory for the share sessions, their next requests end them.
        share_session_memory.resize(share_sessions.bytes());
        Connection {
            transport,
            setup,
            access: Access::new(
                server.shard().clone(),
                security_session,
                server.quota_buckets.clone(),
                &client_id,
            ),
            software: RefCell::new(software),
            client_id: RefCell::new(client_id),
            traffic: traffic.map_or_else(|| ClientTraffic::new(server.backend().now()), |traffic| *traffic),
            affinity: RefCell::new(CoreAffinity::after_migrations(migrations)),
            session: RefCell::new(session),
            share_sessions: RefCell::new(share_sessions),
            share_session_memory: RefCell::new(share_session_memory),
            watched_fetches: Cell::new(None),
            last_fetch_failed: Cell::new(false),
            throttle: Throttle::default(),
            unsent: RefCell::new(server.budgets().unsent.empty_reservation()),
            writing_bytes: Cell::new(0),
            is_handling: Cell::new(false),
            receiving_since: Cell::new(None),
            pending_read: RefCell::default(),
            opened: server.backend().now(),
            server,
        }
    }

    /// Takes the state that migrates to another core.
    pub(crate) fn take_client_state(&self) -> ClientState {
        ClientState {
            setup: self.setup.clone(),
            security_session: self.access.take_session(),
            software: self.software.take(),
            client_id: self.client_id.take(),
            traffic: Some(Box::new(self.traffic.clone())),
            migrations: self.affinity.borrow().migrations() + 1,
            session: self.session.take().map(|(session, _)| session),
            share_sessions: self.share_sessions.take(),
        }
    }

    pub(crate) fn router(&self) -> &Rc<Router<B>> {
        self.server.router()
    }

    /// Any shard of this core, for the state that all shards share.
    pub(crate) fn shard(&self) -> &Rc<Shard<B>> {
        self.server.shard()
    }

    pub(crate) fn metrics(&self) -> &Counters {
        &self.shard().metrics().kafka
    }

    pub(crate) fn view(&self) -> MetadataView {
        self.shard().view()
    }

    /// A snapshot of the brokers.
    pub(crate) fn brokers(&self) -> Brokers<'_> {
        Brokers::new(&self.setup, &self.view(), self.router().leaders())
    }

    /// Records the shards that a request went to, and the size of the request or its response.
    pub(crate) fn record_owners(&self, shards: impl IntoIterator<Item = ShardId>, bytes: usize) {
        let cores = shards.into_iter().map(|shard| self.router().core_of(shard));
        self.affinity.borrow_mut().record(cores, bytes);
    }

    /// Reserves the response slot for the current request.
    pub(crate) fn reserve_response(&self) -> u64 {
        self.transport.responses_mut().reserve(())
    }

    /// Completes a request.
    pub(crate) fn respond(&self, slot: u64, pieces: Vec<Bytes>) {
        self.complete(slot, Response { pieces: pieces.into(), durable_at: None });
    }

    /// Completes a successful Produce request.
    pub(crate) fn respond_to_produce(&self, slot: u64, response: Bytes, durable_at: Mono) {
        self.complete(slot, Response { pieces: [response].into(), durable_at: Some(durable_at) });
    }

    fn complete(&self, slot: u64, response: Response) {
        self.transport.responses_mut().complete(slot, response);
        self.update_unsent();
        self.transport.wake_writer();
    }

    /// Charges the connection's unsent responses to the core's budget.
    pub(crate) fn update_unsent(&self) {
        self.unsent.borrow_mut().set(self.unsent_bytes());
    }

    fn unsent_bytes(&self) -> usize {
        self.transport.responses().held_bytes() + self.writing_bytes.get()
    }

    /// Backpressure: waits until the client has read enough of its responses. While the core is over its budget for unsent
    /// responses, the client must read all of them.
    pub(crate) async fn wait_for_capacity(&self) {
        let has_capacity = || {
            self.transport.has_capacity(self.shard().limits())
                && (self.unsent_bytes() == 0 || !self.server.budgets().unsent.is_exceeded())
        };
        while !has_capacity() && !self.transport.is_closed() {
            self.transport.drained.notified().await;
        }
    }

    /// Stops reading requests. Responses that are ready are still sent.
    pub(crate) fn close(&self) {
        flumen_connection::close(self);
    }
}

impl<B: IoBackend> Client for Connection<B> {
    fn activity(&self) -> Option<ClientActivity> {
        let identity = ClientIdentity {
            client_id: self.client_id.borrow().clone(),
            principal: self.access.principal(),
            protocol: "kafka".to_owned(),
            software: self.software.borrow().clone(),
        };
        (!self.transport.is_closed())
            .then(|| self.traffic.report(self.shard(), identity, self.transport.peer_addr()))
    }
}
