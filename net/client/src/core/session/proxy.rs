//! The fallback to proxying: a session that cannot reach a leader lets its bootstrap node forward all requests.
//! Before that, an engine can send copies of its urgent requests through other nodes.

use super::Session;
use super::silence::{PRIMARY, STANDBY};
use crate::core::link::{BOOTSTRAP, Endpoint, Link};
use crate::core::moment::Moment;
use flumen_model::{Code, Error, RaftGroupId};
use flumen_wire::Request;
use std::sync::Arc;
use std::time::Duration;

/// A leader that was never reached and is still reported after this time is alive but unreachable from this
/// client. An election takes less time.
const PROXY_FALLBACK_AFTER: Duration = Duration::from_secs(3);

/// A leader that owes a response or cannot be connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unresponsive {
    place: Endpoint,
    /// `None` if the connection has failed.
    waiting_since: Option<Moment>,
}

impl Session {
    /// Whether an endpoint's node has ever been reached, so that it cannot cause the fallback to proxying.
    /// Otherwise this connects to it.
    pub(crate) fn reach(&mut self, place: Endpoint, now: Moment) -> bool {
        let is_reached = place.node == BOOTSTRAP || self.reached.contains(&place.node);
        if !is_reached {
            self.link(place, now);
        }
        is_reached
    }

    /// Falls back to proxying if a reported leader has never been reachable for a while, perhaps because of NAT.
    pub(super) fn check_unreachable_leaders(&mut self, now: Moment) {
        self.missed.retain(|node, _| self.routes.is_named(*node) && !self.reached.contains(node));
        if self.missed.values().any(|since| since.until(now) >= PROXY_FALLBACK_AFTER) {
            self.fall_back_to_proxy(now);
        }
    }

    /// The addresses of the nodes that could proxy, if the session has fallen back to that.
    pub(crate) fn proxy_addresses(&self) -> Option<Arc<[Arc<str>]>> {
        self.uses_proxy.then(|| self.bootstrap.addresses().into())
    }

    /// Falls back to proxying because another session of this client has, with its [`Self::proxy_addresses`].
    pub(crate) fn adopt_proxy(&mut self, addresses: &[Arc<str>], now: Moment) {
        if !self.uses_proxy {
            self.bootstrap.learn(addresses.iter());
            self.fall_back_to_proxy(now);
        }
    }

    /// Lets the bootstrap node forward all requests, as for clients of protocol version 1.
    fn fall_back_to_proxy(&mut self, now: Moment) {
        self.uses_proxy = true;
        self.bootstrap.doubt_advertised(true);
        self.routes.use_proxy();
        let error = Error::new(
            Code::Closed,
            "a leader is unreachable or refuses the login; routing all requests through one node",
        );
        self.drop_links(|_| true, &error, true, now);
    }

    pub(crate) fn uses_proxy(&self) -> bool {
        self.uses_proxy
    }

    /// Sends requests directly to the leaders again.
    pub(crate) fn leave_proxy(&mut self, now: Moment) {
        self.uses_proxy = false;
        self.bootstrap.doubt_advertised(false);
        self.missed.clear();
        self.routes.change_bootstrap_node();
        let error = Error::new(Code::Closed, "the leaders are reachable again; reconnecting to them");
        self.drop_links(|_| true, &error, true, now);
    }

    /// Whether a partition's leader is not connected, or has not responded for `timeout`.
    pub(crate) fn is_late(&self, raft_group: RaftGroupId, timeout: Duration, now: Moment) -> bool {
        let link = self.routes.endpoint(raft_group).and_then(|place| self.links.get(&place));
        let live = link.and_then(|link| link.live.as_ref()).filter(|live| live.up);
        live.is_none_or(|live| live.waiting_since().is_some_and(|since| since.until(now) >= timeout))
    }

    /// Sends a request to the other connected nodes, which forward it to a partition's leader.
    pub(crate) fn send_copies<R: Request>(&mut self, request: &R, raft_group: RaftGroupId, now: Moment) {
        let leader = self.routes.endpoint(raft_group);
        for place in [PRIMARY, STANDBY].into_iter().filter(|place| Some(*place) != leader) {
            self.send_once(request, place, now);
        }
    }

    /// The first leader of these partitions that has failed or not responded for `timeout`, while another node
    /// could forward to it.
    pub(crate) fn unresponsive_leader(
        &self,
        mut raft_groups: impl Iterator<Item = RaftGroupId>,
        timeout: Duration,
        now: Moment,
    ) -> Option<Unresponsive> {
        raft_groups.find_map(|raft_group| {
            let place = self.routes.endpoint(raft_group).filter(|_| self.routes.has_leader(raft_group))?;
            let link = self.links.get(&place)?;
            let since = link.live.as_ref().and_then(|live| live.waiting_since());
            let waiting_since = since.filter(|_| link.last_error.is_none());
            let is_late = link.last_error.is_some() || waiting_since?.until(now) >= timeout;
            let other = if place.node == BOOTSTRAP { STANDBY } else { PRIMARY };
            let has_proxy = self.links.get(&other).is_some_and(Link::is_up);
            (!self.uses_proxy && is_late && has_proxy).then_some(Unresponsive { place, waiting_since })
        })
    }

    /// Falls back to proxying if the engine's previous check had the same result. One is not enough, because a client
    /// without a thread may not have read its sockets yet.
    pub(crate) fn check_unresponsive(&mut self, leader: Option<Unresponsive>, now: Moment) {
        let previous = std::mem::replace(&mut self.unresponsive, leader);
        let Some(Unresponsive { place, .. }) = leader.filter(|_| previous == leader) else { return };
        if place.node == BOOTSTRAP {
            let standby = self.links[&STANDBY].live.as_ref().and_then(|live| live.address.clone());
            self.bootstrap.select(standby.as_ref());
        }
        self.unresponsive = None;
        self.fall_back_to_proxy(now);
    }
}
