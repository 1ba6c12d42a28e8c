//! Failover from a silent node: one that is frozen, or has lost its power or network, and so closes no
//! connection.
//!
//! A slow disk is silent too, and closing a connection has a price: a worker loses its records, and a
//! producer without idempotence sends duplicates. A silent connection that carries records is therefore
//! closed only once its node has lost a leadership. The bootstrap node reports that. While it is silent
//! itself, or has stepped down without a successor, a standby connection to another node does.
//!
//! A session that has fallen back to proxying may reach none of the advertised addresses. So it also uses the standby
//! connection to try them while it reconnects to its bootstrap node.

use super::{Notice, Session};
use crate::core::bootstrap::BootstrapNodes;
use crate::core::connection::Connection;
use crate::core::link::{BOOTSTRAP, Endpoint, Link, OpenSocket, SILENCE_TIMEOUT};
use crate::core::moment::{Moment, earlier};
use crate::core::routes::Routes;
use crate::security::is_security_refusal;
use bytes::Bytes;
use flumen_model::{Error, NodeId, ShardId};
use flumen_wire::{PingRequest, RoutesRequest, decode_reply};
use std::sync::Arc;
use std::time::Duration;

/// How often a client that would not notice silence otherwise requests a response.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The placeholder endpoint of the standby connection. It sorts last, and no engine uses it.
pub(super) const STANDBY: Endpoint = Endpoint { node: NodeId(u32::MAX), shard: ShardId(0) };
pub(super) const PRIMARY: Endpoint = Endpoint { node: BOOTSTRAP, shard: ShardId(0) };
const DOUBLINGS_MAX: u32 = 10;

/// How a session detects a silent node.
#[derive(Debug)]
pub(super) struct SilenceSettings {
    timeout: Duration,
    /// The engine depends on the bootstrap node even while it awaits no response.
    probes_when_idle: bool,
}

impl Default for SilenceSettings {
    fn default() -> SilenceSettings {
        SilenceSettings { timeout: SILENCE_TIMEOUT, probes_when_idle: false }
    }
}

/// The state of the search for a node that responds.
#[derive(Debug, Default)]
pub(super) struct Standby {
    /// The standby connections that have failed during this silence.
    failures: u32,
    /// The changes of the bootstrap node since all its requests last had a response.
    promotions: u32,
    deadline: Option<Moment>,
}

impl Standby {
    pub(super) fn address(&self, bootstrap: &BootstrapNodes, routes: &Routes) -> Option<Arc<str>> {
        bootstrap.other(self.failures, routes.bootstrap_node().and_then(|node| routes.address(node)).as_ref())
    }

    /// Whether an attempt has timed out. Each gets twice the time, so one that is slow on every node
    /// completes.
    fn has_timed_out(&mut self, since: Moment, timeout: Duration, attempt: u32, now: Moment) -> bool {
        let at = since.plus(timeout * (1 << attempt.min(DOUBLINGS_MAX)));
        self.deadline = earlier(self.deadline, (now < at).then_some(at));
        now >= at
    }
}

impl Session {
    /// Pings the bootstrap node whenever it has been quiet for [`PROBE_INTERVAL`].
    pub(crate) fn probe_when_idle(&mut self) {
        self.silence.probes_when_idle = true;
    }

    /// Opens the standby connection after a silence of `timeout`, if that is sooner than usual.
    pub(crate) fn limit_silence(&mut self, timeout: Duration) {
        self.silence.timeout = timeout.min(SILENCE_TIMEOUT);
    }

    pub(crate) fn can_fail_over(&self) -> bool {
        self.bootstrap.has_standby_address()
    }

    /// Whether the bootstrap connection awaits a response.
    pub(crate) fn awaits_bootstrap_node(&self) -> bool {
        self.links
            .get(&PRIMARY)
            .and_then(Link::connection)
            .is_some_and(|connection| connection.in_flight() > 0)
    }

    /// The error for a node that was silent when the sockets were last read. A node may hold a request for
    /// `long_poll`.
    pub(crate) fn silent_node(&self, read_at: Moment, long_poll: Duration) -> Option<Error> {
        let is_late = |since: Moment| since.until(read_at) > SILENCE_TIMEOUT + long_poll;
        let (_, live) = self.sockets().find(|(_, live)| live.waiting_since().is_some_and(is_late))?;
        Some(live.silence_error(read_at))
    }

    fn sockets(&self) -> impl Iterator<Item = (Endpoint, &OpenSocket)> {
        self.links.iter().filter_map(|(place, link)| Some((*place, link.live.as_ref()?)))
    }

    fn socket(&self, place: Endpoint) -> Option<&OpenSocket> {
        self.links.get(&place)?.live.as_ref()
    }

    pub(super) fn silence_deadline(&self) -> Option<Moment> {
        if !self.can_fail_over() {
            return None;
        }
        let sockets =
            self.sockets().filter_map(|(_, live)| live.silence_deadline(self.silence.timeout)).min();
        earlier(sockets, earlier(self.probe_time(), self.standby.deadline))
    }

    /// A leader that is late needs a probe too: only a live bootstrap node reports its successor.
    fn probe_time(&self) -> Option<Moment> {
        let primary = self.socket(PRIMARY).filter(|live| live.up && !self.awaits_bootstrap_node())?;
        let needed_since = match self.silence.probes_when_idle {
            true => primary.received_at,
            false => self.sockets().filter_map(|(_, live)| live.waiting_since()).min()?,
        };
        Some(needed_since.max(primary.received_at).plus(PROBE_INTERVAL))
    }

    pub(super) fn check_silence(&mut self, now: Moment) {
        if !self.can_fail_over() {
            return self.close_standby();
        }
        if self.standby.promotions > 0
            && !self.awaits_bootstrap_node()
            && self.calls.oldest_retried().is_none()
        {
            self.standby.promotions = 0;
        }
        if self.probe_time().is_some_and(|at| at <= now) {
            self.send_once(&PingRequest {}, PRIMARY, now);
        }
        self.mark_former_leaders();
        let mut replaced = Vec::new();
        let mut silent_bootstrap = None;
        for (place, link) in &mut self.links {
            let Some(live) = &mut link.live else { continue };
            live.check_silence(self.silence.timeout, now);
            if live.is_silent() && place.node == BOOTSTRAP {
                silent_bootstrap.get_or_insert(*place);
            } else if live.is_silent() && live.has_lost_leadership {
                replaced.push((*place, live.silence_error(now)));
            }
        }
        replaced.into_iter().for_each(|(place, error)| self.close_link(place, error, now));
        let is_needed = silent_bootstrap.is_some()
            || self.routes.has_bootstrap_node_stepped_down()
            || self.proxy_error().is_some();
        match is_needed && self.standby.address(&self.bootstrap, &self.routes).is_some() {
            true => self.run_standby(silent_bootstrap, now),
            false => self.close_standby(),
        }
    }

    /// Why the node that proxies all requests is unreachable, if it is.
    fn proxy_error(&self) -> Option<&Error> {
        let mut links = self.links.range(..STANDBY).map(|(_, link)| link);
        if !self.uses_proxy || links.clone().any(Link::is_up) {
            return None;
        }
        // The error must outlast each attempt, or the search would start at the same address again.
        links.find_map(|link| link.last_error.as_ref()).filter(|error| !is_security_refusal(error))
    }

    fn mark_former_leaders(&mut self) {
        while let Some(node) = self.routes.take_former_leader() {
            let is_bootstrap = self.routes.bootstrap_node() == Some(node);
            let links = self
                .links
                .iter_mut()
                .filter(|(place, _)| place.node == node || (is_bootstrap && place.node == BOOTSTRAP));
            links.filter_map(|(_, link)| link.live.as_mut()).for_each(|live| live.has_lost_leadership = true);
        }
    }

    fn run_standby(&mut self, silent: Option<Endpoint>, now: Moment) {
        self.standby.deadline = None;
        let link = self.links.entry(STANDBY).or_insert_with(|| Link::new(&self.settings));
        link.want();
        let Some(live) = &link.live else { return };
        if live.is_silent()
            && self.standby.has_timed_out(
                live.last_activity,
                self.silence.timeout,
                self.standby.failures,
                now,
            )
        {
            let error = live.silence_error(now);
            self.close_link(STANDBY, error, now);
        } else if live.up
            && let Some(silent) = silent
            && self.may_leave(silent, now)
        {
            let error = self.live_mut(silent).silence_error(now);
            self.promote_standby(&error, now);
        } else if self.links[&STANDBY].is_up()
            && let Some(error) = self.proxy_error().cloned()
        {
            self.promote_standby(&error, now);
        }
    }

    fn may_leave(&mut self, silent: Endpoint, now: Moment) -> bool {
        let Some(live) = self.socket(silent) else { return false };
        // A node that proxies all requests names no leaders.
        let leads =
            live.connection.as_ref().is_some_and(Connection::follows) && self.routes.uses_bootstrap_link();
        let since = live.last_activity;
        let is_replaceable = !leads && !self.calls.has_unrepeatable_in_flight();
        live.has_lost_leadership
            || (is_replaceable
                && self.standby.has_timed_out(since, SILENCE_TIMEOUT, self.standby.promotions, now))
    }

    /// Makes the standby connection the bootstrap connection.
    fn promote_standby(&mut self, error: &Error, now: Moment) {
        self.drop_links(|place| place.node == BOOTSTRAP, error, true, now);
        let live = self.links.remove(&STANDBY).and_then(|link| link.live).expect("the standby is up");
        let hello = live.connection.as_ref().and_then(Connection::hello).cloned().expect("the standby is up");
        self.standby = Standby { promotions: self.standby.promotions + 1, ..Standby::default() };
        self.bootstrap.select(live.address.as_ref());
        self.routes.change_bootstrap_node();
        self.links.entry(PRIMARY).or_insert_with(|| Link::new(&self.settings)).live = Some(live);
        self.opened(PRIMARY, &hello, now);
    }

    fn close_standby(&mut self) {
        if let Some(link) = self.links.remove(&STANDBY) {
            self.to_close.extend(link.live.map(|live| live.socket));
            self.standby.failures = 0;
            self.standby.deadline = None;
        }
    }

    /// Requests the leaders. The node then also pushes their changes.
    pub(super) fn on_standby_opened(&mut self, now: Moment) {
        self.live_mut(STANDBY).up = true;
        let topics = self.routes.topic_names();
        if !topics.is_empty() {
            self.send_once(&RoutesRequest { topics }, STANDBY, now);
        }
    }

    pub(super) fn on_standby_routes(&mut self, body: &Bytes) {
        let Ok(reply) = decode_reply::<RoutesRequest>(body) else { return };
        let leaders = reply.topics.into_iter().flat_map(|topic| topic.partitions);
        let leaders: Vec<_> = leaders.filter(|leader| leader.node != self.routes.bootstrap_node()).collect();
        if self.routes.update_leaders(&leaders) {
            self.notices.push_back(Notice::Routes);
        }
    }

    pub(super) fn on_standby_lost(&mut self, error: Error, now: Moment) {
        self.standby.failures = self.standby.failures.saturating_add(1);
        let is_refused = is_security_refusal(&error);
        let link = self.links.get_mut(&STANDBY).expect("it has just gone down");
        link.went_down(error, false, now, &mut self.rng);
        if is_refused {
            link.pause_until(now.plus(self.settings.connect_timeout));
        }
        link.want();
    }
}
