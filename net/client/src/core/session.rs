//! The session that producers, subscribers and admin clients are built on: links that reconnect, a metadata
//! cache that refreshes when it is stale, and calls. Metadata comes from one bootstrap node, and records go
//! directly to the leaders. The I/O layer opens sockets and moves bytes on the session's instructions. The
//! session does not interpret batches or subscriptions.

mod disconnect;
mod proxy;
mod silence;

use crate::core::backoff::Rng;
use crate::core::bootstrap::BootstrapNodes;
use crate::core::calls::{CallId, CallOutcome, Calls, OnLoss, Route, is_retriable};
use crate::core::connection::{Connection, Event, GapFrame};
pub use crate::core::link::SocketId;
use crate::core::link::{BOOTSTRAP, Endpoint, Link};
use crate::core::moment::{Moment, earlier};
use crate::core::outgoing::Outgoing;
use crate::core::refusals::Refusals;
use crate::core::routes::{MetadataUpdate, Routes};
use crate::core::stall::{Obstacle, Stall};
use crate::security::{Security, is_security_refusal};
use crate::servers::Servers;
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::limits::CLIENT_ID_BYTES_MAX;
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use flumen_wire::{
    FrameKind, HelloReply, HelloRequest, MetadataRequest, ProduceReply, Push, Request, RoutesRequest,
    decode_reply,
};
use proxy::Unresponsive;
pub(crate) use silence::PROBE_INTERVAL;
use silence::{STANDBY, SilenceSettings, Standby};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use uuid::Uuid;

/// An event for the engine.
#[derive(Debug)]
pub(crate) enum Notice {
    /// A connection was established.
    Up,
    /// A connection was lost, with all its requests in flight.
    Down(Endpoint),
    /// The server rejects this client or is not a Flumen node. Retrying does not help.
    Refused(Error),
    /// The metadata has changed.
    Routes,
    /// The response to a batch.
    Appended { place: Endpoint, correlation: u32, result: Result<ProduceReply> },
    /// The response to a request that the engine sent itself.
    Reply { place: Endpoint, correlation: u32, body: Bytes },
    /// Batches of a subscription.
    Push { handle: u32, push: Push },
    /// A frame about the gaps of a subscription.
    Gap { handle: u32, frame: GapFrame },
    /// The end of a subscription.
    PushEnd { handle: u32, error: Error },
    /// The result of a call.
    CallCompleted { call: CallId, result: Result<Bytes> },
}

/// The connections, metadata and calls of one client.
#[derive(Debug)]
pub struct Session {
    settings: Settings,
    rng: Rng,
    bootstrap: BootstrapNodes,
    security: Security,
    refusals: Refusals,
    /// The nodes have refused the client. It does not connect to a bootstrap node until [`Session::resume`].
    is_suspended: bool,
    links: BTreeMap<Endpoint, Link>,
    last_socket: u64,
    /// Abandoned sockets that the I/O layer must close.
    to_close: Vec<SocketId>,
    routes: Routes,
    /// The nodes that were ever reached, and since when each of the others has been unreachable.
    reached: BTreeSet<NodeId>,
    missed: BTreeMap<NodeId, Moment>,
    /// The leaders are unreachable from this client, so the bootstrap node proxies all requests.
    uses_proxy: bool,
    /// The result of the engine's last check of its leaders.
    unresponsive: Option<Unresponsive>,
    /// The metadata refresh in flight, and the topics that it requested.
    refresh: Option<(CallId, Vec<String>)>,
    calls: Calls,
    /// The error of the latest batch, if that batch is being retried.
    batch_error: Option<Error>,
    stall: Option<Stall>,
    standby: Standby,
    silence: SilenceSettings,
    notices: VecDeque<Notice>,
    /// A node has reported throttling since the engine last cleared this.
    pub(crate) is_throttled: bool,
    /// The I/O layer runs in a forked child, where every connection fails.
    pub(crate) is_forked: bool,
    node: Option<Uuid>,
    shards: u16,
}

impl Session {
    /// A session without connections.
    pub fn new(settings: Settings) -> Result<Session> {
        if settings.client_id.len() > CLIENT_ID_BYTES_MAX {
            let message = format!("the client id exceeds {CLIENT_ID_BYTES_MAX} bytes; use a shorter one");
            return Err(Error::new(Code::InvalidRequest, message));
        }
        let rng = Rng::new(settings.seed);
        Ok(Session {
            settings,
            rng,
            bootstrap: BootstrapNodes::default(),
            security: Security::plaintext(),
            refusals: Refusals::default(),
            is_suspended: false,
            links: BTreeMap::new(),
            last_socket: 0,
            to_close: Vec::new(),
            routes: Routes::default(),
            reached: BTreeSet::new(),
            missed: BTreeMap::new(),
            uses_proxy: false,
            unresponsive: None,
            refresh: None,
            calls: Calls::default(),
            batch_error: None,
            stall: None,
            standby: Standby::default(),
            silence: SilenceSettings::default(),
            notices: VecDeque::new(),
            is_throttled: false,
            is_forked: false,
            node: None,
            shards: 0,
        })
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sets the bootstrap addresses, which are tried in order. Without any, the I/O layer decides where to
    /// connect.
    pub fn set_servers(&mut self, servers: &Servers) {
        self.bootstrap.set(servers.addresses());
    }

    /// Sets the TLS settings and credentials of all later connections.
    pub fn set_security(&mut self, security: &Security) {
        self.security = security.clone();
    }

    /// The bootstrap node's number of shards; 0 before the first handshake.
    pub fn shards(&self) -> u16 {
        self.shards
    }

    pub(crate) fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    pub(crate) fn routes(&mut self) -> &mut Routes {
        &mut self.routes
    }

    // Methods for the I/O layer.

    /// A socket that the I/O layer must open now, and its target shard.
    pub fn next_connect(&mut self, now: Moment) -> Option<(SocketId, ShardId)> {
        let is_due =
            |place: &Endpoint, link: &Link| link.is_due(now) && may_connect(self.is_suspended, place, link);
        let (place, link) = self.links.iter_mut().find(|(place, link)| is_due(place, link))?;
        self.last_socket += 1;
        let socket = SocketId(self.last_socket);
        let address = match *place {
            STANDBY => self.standby.address(&self.bootstrap, &self.routes),
            _ => self.routes.address(place.node),
        };
        let address = address.or_else(|| self.bootstrap.address());
        link.connecting(socket, address, now);
        Some((socket, place.shard))
    }

    /// The `host:port` of a socket; `None` if the session has no addresses or has abandoned the socket.
    pub fn address(&self, socket: SocketId) -> Option<Arc<str>> {
        self.links[&self.place_of(socket)?].live.as_ref()?.address.clone()
    }

    /// Reports that a socket has connected. Returns false if it cannot be used and must be closed.
    pub fn connected(&mut self, socket: SocketId, now: Moment) -> bool {
        let Some(place) = self.place_of(socket) else { return false };
        let id = &self.settings.client_id;
        let shard = Some(place.shard);
        let hello = match self.uses_proxy {
            true => HelloRequest::new(id, shard),
            false => HelloRequest::following(id, shard),
        };
        match Connection::open_with_gap_frames(hello, &self.security, self.address(socket).as_deref(), now) {
            Ok(connection) => {
                let live = self.live_mut(place);
                live.connection = Some(connection);
                live.note_activity(now);
                true
            }
            Err(error) => {
                self.went_down(place, error, now);
                false
            }
        }
    }

    /// Reports that a socket failed to connect or was closed.
    pub fn lost(&mut self, socket: SocketId, error: Error, now: Moment) {
        if let Some(place) = self.place_of(socket) {
            let error = self.live_mut(place).explain_loss(error);
            self.went_down(place, error, now);
        }
    }

    /// The bytes to write to a socket; `None` if the session has abandoned it.
    pub fn outgoing(&mut self, socket: SocketId) -> Option<&mut Outgoing> {
        self.connection(socket).map(Connection::outgoing)
    }

    /// The buffer for the next read from a socket; `None` if the session has abandoned it.
    pub fn room(&mut self, socket: SocketId) -> Option<&mut [u8]> {
        self.connection(socket).map(Connection::room)
    }

    /// Reports that `bytes` bytes were read into the buffer.
    pub fn received(&mut self, socket: SocketId, bytes: usize, now: Moment) {
        let Some(place) = self.place_of(socket) else { return };
        let live = self.live_mut(place);
        if let Some(connection) = &mut live.connection {
            connection.received(bytes);
            live.note_activity(now);
            live.received_at = now;
            live.has_unread = true;
        }
    }

    /// An abandoned socket that the I/O layer must close.
    pub fn next_given_up(&mut self) -> Option<SocketId> {
        self.to_close.pop()
    }

    fn connection(&mut self, socket: SocketId) -> Option<&mut Connection> {
        let place = self.place_of(socket)?;
        self.live_mut(place).connection.as_mut()
    }

    fn place_of(&self, socket: SocketId) -> Option<Endpoint> {
        let has = |link: &Link| link.live.as_ref().is_some_and(|live| live.socket == socket);
        self.links.iter().find(|(_, link)| has(link)).map(|(place, _)| *place)
    }

    fn live_mut(&mut self, place: Endpoint) -> &mut crate::core::link::OpenSocket {
        let link = self.links.get_mut(&place).expect("a socket's endpoint has a link");
        link.live.as_mut().expect("the link of a socket is live")
    }

    // Methods for the engines.

    /// The connection to a shard, for sending a request. If there is none, one is opened and `Up` follows.
    pub(crate) fn link(&mut self, place: Endpoint, now: Moment) -> Option<&mut Connection> {
        let settings = &self.settings;
        let link = self.links.entry(place).or_insert_with(|| Link::new(settings));
        link.want();
        link.for_request(now)
    }

    /// Sends a request if its shard is connected, and returns its correlation id; `Reply` or `Down` follows.
    /// Unlike a call it allocates nothing, and is not retried.
    pub(crate) fn send_once<R: Request>(&mut self, request: &R, place: Endpoint, now: Moment) -> Option<u32> {
        let connection = self.links.get_mut(&place)?.for_request(now)?;
        connection.check_has(R::KIND).and_then(|()| connection.send(request)).ok()
    }

    pub(crate) fn awaits_reauthentication(&self) -> bool {
        let mut connections = self.links.range(..STANDBY).filter_map(|(_, link)| link.connection());
        connections.any(|connection| connection.is_logging_in() && connection.has_served())
    }

    pub(crate) fn has_unsent_bytes(&self) -> bool {
        self.links.values().filter_map(Link::connection).any(|connection| connection.unsent_bytes() > 0)
    }

    /// What keeps requests from reaching their leaders, if anything.
    pub(crate) fn connection_error(&self) -> Option<&Error> {
        self.missing_leader()
            .or_else(|| self.links.range(..STANDBY).find_map(|(_, link)| link.blocking_error()))
    }

    /// Starts a call; `CallCompleted` follows.
    pub(crate) fn call<R: Request + Send + 'static>(
        &mut self,
        request: R,
        route: Route,
        on_loss: OnLoss,
        now: Moment,
    ) -> CallId {
        if let Route::Leader { topic, .. } = &route {
            // Includes the topic in metadata refreshes.
            self.routes.topic(topic);
        }
        let send = move |connection: &mut Connection| {
            connection.check_has(R::KIND).and_then(|()| connection.send(&request))
        };
        self.calls.add(send, route, on_loss, now, &self.settings)
    }

    /// Starts a call to the transaction coordinator; `CallCompleted` follows.
    pub(crate) fn call_transaction_coordinator<R: Request + Send + 'static>(
        &mut self,
        request: R,
        now: Moment,
    ) -> CallId {
        self.resume();
        self.call(request, Route::Shard(ShardId(0)), OnLoss::Retry, now)
    }

    /// Allows connections again after the nodes have refused the client, because the caller waits for a
    /// result.
    pub(crate) fn resume(&mut self) {
        self.is_suspended = false;
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Whether a topic may be missing from the metadata only because the user may not describe it.
    pub(crate) fn may_hide_topics(&self) -> bool {
        self.security.is_enabled()
    }

    /// Adds the other possible cause to an error about a missing topic.
    pub(crate) fn explain(&self, mut error: Error) -> Error {
        if error.code == Code::UnknownTopic && self.may_hide_topics() {
            error.message +=
                "; a topic also looks missing to a user without rights on it: see `flumen acl list`";
        }
        error
    }

    /// Allocates the id of an operation that will become a call, or complete before it does.
    pub(crate) fn reserve_call(&mut self) -> CallId {
        self.calls.reserve()
    }

    /// The connection error for a shard of the bootstrap node, if any.
    pub fn trouble(&self, shard: ShardId) -> Option<&Error> {
        self.trouble_at(Endpoint::bootstrap(shard))
    }

    pub(crate) fn trouble_at(&self, place: Endpoint) -> Option<&Error> {
        self.links.get(&place)?.last_error.as_ref()
    }

    /// The missing leader that the session has been waiting for, once that has lasted several seconds.
    pub(crate) fn missing_leader(&self) -> Option<&Error> {
        self.stall.as_ref()?.missing_leader()
    }

    /// The best explanation for a timeout of a request to this endpoint.
    pub(crate) fn timeout_cause(&self, place: Endpoint) -> Option<&Error> {
        self.missing_leader().or(self.trouble_at(place)).or(self.stall.as_ref().and_then(Stall::cause))
    }

    /// Checks the timeouts and sends the requests that are due.
    pub(crate) fn run(&mut self, now: Moment) {
        self.check_stall(now);
        self.check_links(now);
        for (call, error) in self.calls.expire(now) {
            self.complete_call(call, Err(error), now);
        }
        self.check_silence(now);
        self.run_refresh(now);
        self.run_calls(now);
    }

    /// The next event for the engine.
    pub(crate) fn next_notice(&mut self, now: Moment) -> Option<Notice> {
        loop {
            if let Some(notice) = self.notices.pop_front() {
                return Some(notice);
            }
            if !self.read_fresh(now) {
                return None;
            }
        }
    }

    fn has_notices(&self) -> bool {
        !self.notices.is_empty()
    }

    /// The next time at which the session must run.
    pub(crate) fn deadline(&self, now: Moment) -> Option<Moment> {
        // A write has failed since the last step.
        if self.has_notices() {
            return Some(now);
        }
        let links = self.links.iter();
        let links =
            links.filter(|(place, link)| link.live.is_some() || may_connect(self.is_suspended, place, link));
        let links = links.fold(None, |first, (_, link)| earlier(first, link.deadline(&self.settings)));
        let links = earlier(links, self.silence_deadline());
        let refresh = if self.refresh.is_some() { None } else { self.routes.due_at() };
        let stall = self.stall.as_ref().and_then(|stall| stall.deadline(now));
        earlier(earlier(links, self.calls.deadline(now)), earlier(refresh, stall))
    }

    fn check_stall(&mut self, now: Moment) {
        // After a lost connection, the engine has yet to say which links it still needs.
        if self.has_notices() {
            return;
        }
        let retried = self.calls.oldest_retried();
        let not_ready = retried.map(|(_, error)| error).filter(|error| error.code == Code::NotReady);
        let mut bootstrap_links = self.links.iter().take_while(|(place, _)| place.node == BOOTSTRAP);
        let obstacle = (self.routes.missing_leader().or(not_ready).map(Obstacle::NoLeader))
            .or_else(|| {
                bootstrap_links.find_map(|(_, link)| link.blocking_error()).map(Obstacle::Unreachable)
            })
            .or(retried.map(|(_, error)| error).or(self.batch_error.as_ref()).map(Obstacle::Refused));
        let Some(obstacle) = obstacle else {
            self.stall = None;
            return;
        };
        // A node holds a request for seconds before it answers that there is no leader.
        let since = retried.filter(|_| not_ready.is_some()).map_or(now, |(began, _)| began);
        let stall = self.stall.get_or_insert_with(|| Stall::new(since));
        stall.report(obstacle, now);
        // Closing the connections must not disturb records or calls that get through.
        if let Obstacle::NoLeader(error) = obstacle
            && self.bootstrap.has_others()
            && self.links.get(&Endpoint::bootstrap(ShardId(0))).is_some_and(Link::is_up)
            && !self.routes.bootstrap_node_leads()
            && !self.calls.has_unrepeatable_in_flight()
            && stall.take_failover(now)
        {
            self.fail_over(&error.clone(), now);
        }
    }

    /// Switches to the next bootstrap node: the current one may be partitioned from a majority that has
    /// leaders.
    fn fail_over(&mut self, error: &Error, now: Moment) {
        self.bootstrap.advance(error, now, self.settings.backoff_max);
        self.drop_links(|place| place.node == BOOTSTRAP, error, true, now);
        self.routes.change_bootstrap_node();
    }

    fn check_links(&mut self, now: Moment) {
        let settings = &self.settings;
        let late = |(place, link): (&Endpoint, &mut Link)| Some((*place, link.check_time(now, settings)?));
        let late: Vec<_> = self.links.iter_mut().filter_map(late).collect();
        late.into_iter().for_each(|(place, error)| self.close_link(place, error, now));
    }

    fn run_refresh(&mut self, now: Moment) {
        if self.refresh.is_some() {
            return;
        }
        let Some(topics) = self.routes.due(now) else { return };
        let Settings { backoff_min, backoff_max, .. } = self.settings;
        // The node announces leader changes to a client that routes to leaders, so frequent refreshes are
        // unnecessary.
        self.routes.refreshing(now.plus(backoff_min), now.plus(backoff_min.max(backoff_max / 4)));
        let routes = RoutesRequest { topics: topics.clone() };
        let metadata = MetadataRequest { topics: topics.clone() };
        let send = move |connection: &mut Connection| match connection.follows() {
            true => connection.send(&routes),
            false => connection.send(&metadata),
        };
        let call = self.calls.add(send, Route::Shard(ShardId(0)), OnLoss::Retry, now, &self.settings);
        self.refresh = Some((call, topics));
    }

    fn run_calls(&mut self, now: Moment) {
        for (id, route) in self.calls.due(now) {
            let place = match &route {
                Route::Shard(shard) => Some(Endpoint::bootstrap(*shard)),
                Route::Leader { raft_group, .. } => self.routes.endpoint(*raft_group),
            };
            let Some(place) = place else {
                self.routes.invalidate();
                continue;
            };
            let settings = &self.settings;
            let link = self.links.entry(place).or_insert_with(|| Link::new(settings));
            link.want();
            let Some(connection) = link.for_request(now) else { continue };
            if let Err(error) = self.calls.send(id, place, connection) {
                self.complete_call(id, Err(error), now);
            }
        }
    }

    fn complete_call(&mut self, call: CallId, result: Result<Bytes>, now: Moment) {
        if self.refresh.as_ref().is_none_or(|(refresh, _)| *refresh != call) {
            self.notices.push_back(Notice::CallCompleted { call, result });
            return;
        }
        let (_, requested) = self.refresh.take().expect("it was just looked at");
        match result.and_then(|body| self.decode_metadata(&body)) {
            Ok(metadata) => {
                // A node that proxies names no addresses.
                if !self.uses_proxy {
                    self.bootstrap.learn(metadata.addresses());
                }
                self.reached.extend(metadata.source());
                self.routes.learn(&requested, metadata);
                self.check_unreachable_leaders(now);
                let gone = self.calls.fail_deleted(call, |raft_group| !self.routes.has(raft_group));
                let gone =
                    gone.into_iter().map(|(call, error)| Notice::CallCompleted { call, result: Err(error) });
                self.notices.extend(gone);
                self.notices.push_back(Notice::Routes);
            }
            Err(_) => {
                // The operations that need the metadata have their own deadlines.
                self.routes.refresh_failed(now.plus(self.settings.backoff_max));
            }
        }
    }

    /// Decodes the bootstrap node's metadata response in the negotiated protocol version.
    fn decode_metadata(&self, body: &Bytes) -> Result<MetadataUpdate> {
        let link = self.links.get(&Endpoint::bootstrap(ShardId(0)));
        match link.and_then(Link::connection).is_some_and(Connection::follows) {
            true => decode_reply::<RoutesRequest>(body).map(MetadataUpdate::from),
            false => decode_reply::<MetadataRequest>(body).map(MetadataUpdate::from),
        }
    }

    /// Parses received bytes into notices. Returns false if there were none.
    fn read_fresh(&mut self, now: Moment) -> bool {
        let is_fresh = |link: &Link| link.live.as_ref().is_some_and(|live| live.has_unread);
        let Some(place) = self.links.iter().find(|(_, link)| is_fresh(link)).map(|(place, _)| *place) else {
            return false;
        };
        let live = self.live_mut(place);
        let connection = live.connection.as_mut().expect("only a connection receives");
        let event = connection.next_event();
        let led = connection.take_led();
        let gaps = connection.take_gap_frames();
        let is_throttled = std::mem::take(&mut connection.is_throttled);
        self.is_throttled |= is_throttled;
        self.notices.extend(gaps.into_iter().map(|(handle, frame)| Notice::Gap { handle, frame }));
        if self.routes.update_leaders(&led) {
            // Reported before the error that the leader change caused.
            self.notices.push_back(Notice::Routes);
        }
        match event {
            Ok(Some(event)) => self.handle_event(place, event, now),
            Ok(None) => self.live_mut(place).has_unread = false,
            Err(error) => self.close_link(place, error, now),
        }
        true
    }

    fn handle_event(&mut self, place: Endpoint, event: Event, now: Moment) {
        let notice = match event {
            Event::Opened(hello) => return self.opened(place, &hello, now),
            Event::Reply { kind: FrameKind::Ping, .. } => return,
            Event::Reply { body, .. } if place == STANDBY => return self.on_standby_routes(&body),
            Event::Reply { correlation, body, .. } => return self.reply(place, correlation, body, now),
            Event::Appended { correlation, result } => {
                self.batch_error = result.as_ref().err().filter(|error| is_retriable(error)).cloned();
                if self.batch_error.as_ref().is_some_and(|error| error.code == Code::NotReady) {
                    self.routes.invalidate();
                }
                Notice::Appended { place, correlation, result }
            }
            Event::Push { handle, push } => Notice::Push { handle, push },
            Event::PushEnd { handle, error } => Notice::PushEnd { handle, error },
        };
        self.notices.push_back(notice);
    }

    fn opened(&mut self, place: Endpoint, hello: &HelloReply, now: Moment) {
        let is_other = self.node.is_some_and(|node| node != hello.node);
        if is_other && (place.node != BOOTSTRAP || self.bootstrap.is_discovered()) {
            // This can happen through a tunnel, for example. That cluster uses the same Raft group ids and
            // would accept the records.
            let message =
                "a node of another cluster responded at the advertised address of a node of this cluster";
            return self.close_link(place, Error::new(Code::Closed, message), now);
        }
        if place == STANDBY {
            return self.on_standby_opened(now);
        }
        if is_other {
            // Another cluster: the same Raft group ids belong to other topics there.
            self.routes.forget_all();
        }
        self.node = Some(hello.node);
        if place.node == BOOTSTRAP {
            self.bootstrap.mark_responsive(now);
            self.shards = hello.shards;
            if self.trouble_at(place).is_some_and(is_security_refusal) {
                // The leaders may have refused a token that has been renewed since.
                self.missed.clear();
            }
        }
        self.reached.insert(place.node);
        if hello.shard != place.shard {
            self.routes.invalidate();
            let message = format!("the node has no shard {}; refreshing metadata", place.shard);
            return self.close_link(place, Error::new(Code::WrongShard, message), now);
        }
        self.links.get_mut(&place).expect("the link has just received data").came_up();
        self.notices.push_back(Notice::Up);
        self.run_calls(now);
    }

    fn reply(&mut self, place: Endpoint, correlation: u32, body: Bytes, now: Moment) {
        match self.calls.on_response(place, correlation, &body, now, &mut self.rng) {
            CallOutcome::Complete(call, result) => self.complete_call(call, result, now),
            CallOutcome::Retry { misrouted: true } => self.routes.invalidate(),
            CallOutcome::Retry { misrouted: false } => {}
            CallOutcome::Unknown => self.notices.push_back(Notice::Reply { place, correlation, body }),
        }
    }
}

/// A suspended session still connects to the leaders that have not refused it.
fn may_connect(is_suspended: bool, place: &Endpoint, link: &Link) -> bool {
    !is_suspended || (place.node != BOOTSTRAP && !link.last_error.as_ref().is_some_and(is_security_refusal))
}

/// A sans-I/O state machine on a session, driven by an I/O layer.
pub trait Engine: Send + 'static {
    /// The session.
    fn session(&mut self) -> &mut Session;

    /// Handles the session's events and does the work that is due. The I/O layer calls [`Engine::step`]
    /// instead.
    fn work(&mut self, now: Moment);

    /// When to call [`Engine::step`] even without an event. Query it after opening the sockets that are due.
    fn deadline(&self, now: Moment) -> Option<Moment>;

    /// Makes as much progress as possible. Call it after every event, and at the deadline.
    fn step(&mut self, now: Moment) {
        self.session().run(now);
        self.work(now);
        // Send the engine's new requests immediately, and handle any events that result.
        self.session().run(now);
        while self.session().has_notices() {
            self.work(now);
            self.session().run(now);
        }
    }
}
