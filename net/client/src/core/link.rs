//! The link to one shard: its state (down, connecting or up), timeouts and reconnect backoff. It does not
//! decide what is sent.

use crate::core::backoff::{Backoff, Rng};
use crate::core::connection::Connection;
use crate::core::moment::{Moment, earlier};
use crate::settings::Settings;
use flumen_model::{Code, Error, NodeId, ShardId};
use flumen_wire::PingRequest;
use std::sync::Arc;
use std::time::Duration;

/// A node that owes a response and sends nothing for this long is silent. An election takes longer.
pub(crate) const SILENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Identifies a socket between the core and the I/O layer; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SocketId(pub u64);

/// The node and shard of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Endpoint {
    pub(crate) node: NodeId,
    pub(crate) shard: ShardId,
}

/// The placeholder id of the current bootstrap node.
pub(crate) const BOOTSTRAP: NodeId = NodeId(0);

impl Endpoint {
    /// A shard of the bootstrap node.
    pub(crate) fn bootstrap(shard: ShardId) -> Endpoint {
        Endpoint { node: BOOTSTRAP, shard }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Silence {
    None,
    SuspectedAt(Moment),
    Confirmed,
}

/// A socket that is connecting or connected.
#[derive(Debug)]
pub(crate) struct OpenSocket {
    pub(crate) socket: SocketId,
    /// Its address, if the session knows one.
    pub(crate) address: Option<Arc<str>>,
    /// None while the socket connects.
    pub(crate) connection: Option<Connection>,
    /// The handshake is done.
    pub(crate) up: bool,
    /// The start of the connection attempt; later, the last time that data arrived or a wait for a response
    /// began.
    pub(crate) last_activity: Moment,
    /// Received data has not been parsed yet.
    pub(crate) has_unread: bool,
    /// When data last arrived.
    pub(crate) received_at: Moment,
    /// The node has lost the leadership of a partition since the last activity.
    pub(crate) has_lost_leadership: bool,
    silence: Silence,
}

impl OpenSocket {
    /// Restarts the timeouts.
    pub(crate) fn note_activity(&mut self, now: Moment) {
        self.last_activity = now;
        self.has_lost_leadership = false;
        self.silence = Silence::None;
    }

    /// Since when the client has been waiting for the node to respond or to read.
    pub(crate) fn waiting_since(&self) -> Option<Moment> {
        let is_busy = |connection: &Connection| connection.in_flight() > 0 || connection.unsent_bytes() > 0;
        (!self.up || self.connection.as_ref().is_some_and(is_busy)).then_some(self.last_activity)
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silence == Silence::Confirmed && self.waiting_since().is_some()
    }

    /// When to call [`OpenSocket::check_silence`].
    pub(crate) fn silence_deadline(&self, timeout: Duration) -> Option<Moment> {
        let since = self.waiting_since()?;
        match self.silence {
            Silence::None => Some(since.plus(timeout)),
            // A client without a thread reads its sockets only during calls, so the response may be waiting there.
            Silence::SuspectedAt(at) => Some(at.plus(timeout / 10)),
            Silence::Confirmed => None,
        }
    }

    pub(crate) fn check_silence(&mut self, timeout: Duration, now: Moment) {
        if self.silence_deadline(timeout).is_some_and(|at| at <= now) {
            self.silence =
                if self.silence == Silence::None { Silence::SuspectedAt(now) } else { Silence::Confirmed };
        }
    }

    /// A Kafka listener closes the connection without a response.
    pub(crate) fn explain_loss(&self, error: Error) -> Error {
        let awaits_hello = self.connection.as_ref().is_some_and(|connection| connection.hello().is_none());
        let Some(address) = self.address.as_ref().filter(|_| awaits_hello && error.code == Code::Closed)
        else {
            return error;
        };
        let message = format!(
            "{address} closed the connection during the handshake; if this is the Kafka port, use the \
             native port, which is 9644 by default"
        );
        Error::new(error.code, message)
    }

    #[cold]
    pub(crate) fn silence_error(&self, now: Moment) -> Error {
        let node = self.address.as_deref().unwrap_or("the node");
        let time = self.last_activity.until(now);
        Error::new(
            Code::Timeout,
            format!("{node} has not responded for {time:.1?}; check the node and the network"),
        )
    }
}

/// The link to one shard.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) live: Option<OpenSocket>,
    /// A request is waiting for this link.
    wanted: bool,
    not_before: Moment,
    backoff: Backoff,
    pub(crate) last_error: Option<Error>,
}

impl Link {
    pub(crate) fn new(settings: &Settings) -> Link {
        Link {
            live: None,
            wanted: false,
            not_before: Moment::default(),
            backoff: Backoff::new(settings),
            last_error: None,
        }
    }

    pub(crate) fn want(&mut self) {
        self.wanted = true;
    }

    /// Why the link is down, while it is needed.
    pub(crate) fn blocking_error(&self) -> Option<&Error> {
        self.last_error.as_ref().filter(|_| self.wanted)
    }

    /// Whether a socket should be opened now.
    pub(crate) fn is_due(&self, now: Moment) -> bool {
        self.wanted && self.live.is_none() && now >= self.not_before
    }

    /// Records the start of a connection attempt.
    pub(crate) fn connecting(&mut self, socket: SocketId, address: Option<Arc<str>>, now: Moment) {
        self.live = Some(OpenSocket {
            socket,
            address,
            connection: None,
            up: false,
            last_activity: now,
            has_unread: false,
            received_at: now,
            has_lost_leadership: false,
            silence: Silence::None,
        });
    }

    /// The connection, if there is one.
    pub(crate) fn connection(&self) -> Option<&Connection> {
        self.live.as_ref()?.connection.as_ref()
    }

    /// Whether the node has accepted a login or a request on the current connection.
    pub(crate) fn has_served(&self) -> bool {
        self.connection().is_some_and(Connection::has_served)
    }

    /// Delays the next attempt.
    pub(crate) fn pause_until(&mut self, at: Moment) {
        self.not_before = self.not_before.max(at);
    }

    /// Whether requests can be sent.
    pub(crate) fn is_up(&self) -> bool {
        self.live.as_ref().is_some_and(|live| live.up)
    }

    /// The connection, if requests can be sent. Starts the request timeout unless it is already running.
    pub(crate) fn for_request(&mut self, now: Moment) -> Option<&mut Connection> {
        let live = self.live.as_mut().filter(|live| live.up)?;
        if live.connection.as_ref()?.in_flight() == 0 {
            live.note_activity(now);
        }
        live.connection.as_mut()
    }

    /// Records the end of the handshake.
    pub(crate) fn came_up(&mut self) {
        self.live.as_mut().expect("only a live link comes up").up = true;
        self.backoff.reset();
        if self.last_error.take().is_some() {
            tracing::info!("reconnected to a node");
        }
    }

    /// Records a closed socket or a failed attempt. The next attempt follows after a backoff, or `at_once`.
    pub(crate) fn went_down(&mut self, error: Error, at_once: bool, now: Moment, rng: &mut Rng) {
        let address = self.live.take().and_then(|live| live.address);
        if self.last_error.is_none() {
            tracing::warn!(address = address.as_deref(), %error, "connection to a node failed; retrying");
        }
        self.wanted = false;
        self.not_before = if at_once { now } else { now.plus(self.backoff.wait(rng)) };
        self.last_error = Some(error);
    }

    /// Checks the timeouts: renews the login, pings an idle server, and returns an error if the link must be
    /// closed.
    pub(crate) fn check_time(&mut self, now: Moment, settings: &Settings) -> Option<Error> {
        let live = self.live.as_mut()?;
        let silent = live.last_activity.until(now);
        if !live.up {
            let late = silent >= settings.connect_timeout;
            return late.then(|| timed_out("failed to connect", settings.connect_timeout));
        }
        let connection = live.connection.as_mut()?;
        connection.renew_session(now);
        if connection.in_flight() > 0 {
            let late = silent >= settings.request_timeout;
            return late.then(|| timed_out("the node did not respond", settings.request_timeout));
        }
        if silent >= settings.request_timeout / 2 {
            connection.send(&PingRequest {}).expect("a ping is far below the frame limit");
            live.note_activity(now);
        }
        None
    }

    /// The next timeout or reconnect time.
    pub(crate) fn deadline(&self, settings: &Settings) -> Option<Moment> {
        let Some(live) = &self.live else { return self.wanted.then_some(self.not_before) };
        let wait = match &live.connection {
            Some(connection) if live.up && connection.in_flight() == 0 => settings.request_timeout / 2,
            Some(_) if live.up => settings.request_timeout,
            _ => settings.connect_timeout,
        };
        earlier(
            Some(live.last_activity.plus(wait)),
            live.connection.as_ref().and_then(Connection::renewal_time),
        )
    }
}

#[cold]
fn timed_out(what: &str, wait: Duration) -> Error {
    Error::new(Code::Timeout, format!("{what} within {wait:?}; retrying"))
}
