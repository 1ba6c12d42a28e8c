//! The failover of Kafka clients after another node's machine has died.
//!
//! That node's connections stay open, so its clients would wait for their own timeouts of 30 to 60 s. But a
//! client refreshes its metadata when any of its connections closes, and Metadata omits the dead node. So the
//! surviving nodes close the connections of the clients that are safe from that.

mod client_profile;
mod cut_off;
mod outage;

pub(crate) use client_profile::{ClientProfile, is_java};
pub(crate) use cut_off::CutOff;
pub(crate) use outage::Outage;

use crate::connection::Connection;
use crate::context::RequestContext;
use crate::server::Server;
use flumen_io::local::{DELIVERIES_PER_STEP, timeout, yield_to_deliveries};
use flumen_io::{IoBackend, Mono};
use flumen_model::NodeId;
use flumen_model::node::live::ClientFailover;
use std::rc::Rc;
use std::time::Duration;

/// A node whose last heartbeat is older than this is silent.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// A producer's connection stays open for at most this long, so that its accepted requests get their responses.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// The first version of Metadata that can ask a client to rebootstrap (KIP-1102).
const REBOOTSTRAP_FROM: i16 = 13;

impl<B: IoBackend> Server<B> {
    /// Takes the time of the last heartbeat of each node that is not known to have exited, several times a
    /// second. The clients of a node that has exited notice that themselves.
    pub fn on_heartbeats(self: &Rc<Self>, heard: impl Iterator<Item = (NodeId, Mono)>) {
        let now = self.backend().now();
        let view = self.shard().view();
        let is_omitted =
            |node| view.node(node).is_some_and(|one| one.offline) && !self.router().leaders().leads_any(node);
        let silent =
            Vec::from_iter(heard.filter(|(_, at)| now.since(*at) > SILENCE_MIN).map(|(node, _)| node));
        if !silent.is_empty() && 2 * silent.len() >= view.nodes().len() {
            self.cut_off.borrow_mut().record(now);
        }
        let dead = silent.into_iter().filter(|node| is_omitted(*node));
        let survivors = || view.nodes().iter().filter(|node| !node.offline).map(|node| node.id);
        let turn = || (survivors().filter(|id| *id < self.shard().node()).count(), survivors().count());
        let is_turn = self.outage.borrow_mut().advance(dead, turn, now);
        if is_turn && self.client_failover() != ClientFailover::Off {
            drop(self.backend().spawn(self.clone().disconnect_stale_clients()));
        }
    }

    /// Whether Metadata names the last known leader of a partition in place of "no leader"; see [`CutOff`].
    pub(crate) fn names_last_leaders(&self) -> bool {
        self.cut_off.borrow().is_recent(self.backend().now()) && self.client_failover() != ClientFailover::Off
    }

    fn client_failover(&self) -> ClientFailover {
        self.shard().live().stored.client_failover
    }

    async fn disconnect_stale_clients(self: Rc<Self>) {
        let (mode, now) = (self.client_failover(), self.backend().now());
        let Some(since) = self.outage.borrow().since(now) else { return };
        let mut closed = 0;
        for step in self.connections.list().chunks(DELIVERIES_PER_STEP) {
            for connection in step.iter().filter_map(|weak| weak.upgrade()) {
                let RequestContext { profile, software, .. } = &connection.context;
                if profile.is_due(since, now) && profile.may_disconnect(mode, &software.borrow()) {
                    closed += 1;
                    if !profile.defer_disconnect(&software.borrow()) {
                        drop(self.backend().spawn(connection.clone().drain_and_close()));
                    }
                }
            }
            yield_to_deliveries(self.backend()).await;
        }
        if closed > 0 {
            tracing::info!(
                connections = closed,
                "closing Kafka connections so that their clients stop waiting for a silent node; see the setting \
                 client_failover"
            );
        }
    }
}

impl<B: IoBackend> Connection<B> {
    /// Responds to the accepted appends, and closes the connection. The client retries its other requests.
    pub(crate) async fn drain_and_close(self: Rc<Self>) {
        self.is_draining.set(true);
        let is_busy = || self.is_handling.get() || self.transport.responses().reserved() > 0;
        let drained = async {
            while self.context.profile.has_produced() && is_busy() && !self.transport.is_closed() {
                self.transport.drained.notified().await;
            }
        };
        let _ = timeout(self.context.server.backend(), DRAIN_MAX, drained).await;
        self.close();
    }
}

impl<B: IoBackend> RequestContext<B> {
    /// Whether the connection must close in place of the fetch that has just arrived.
    #[inline]
    pub(crate) fn ends_at_fetch(&self) -> bool {
        let since = || self.server.outage.borrow().since(self.server.backend().now());
        self.profile.take_deferred_disconnect()
            && since().is_some_and(|since| !self.profile.has_metadata_since(since))
    }

    /// Records a Metadata request, and returns whether its response must ask the client to rebootstrap. That
    /// replaces all the client's connections, so only one from before the outage gets it, and no client twice.
    pub(crate) fn on_metadata(&self, version: i16) -> bool {
        let now = self.server.backend().now();
        let is_stale = |since| self.profile.connected_at() < since && !self.profile.has_metadata_since(since);
        let must_rebootstrap = version >= REBOOTSTRAP_FROM
            && self.server.outage.borrow().since(now).is_some_and(is_stale)
            && self.server.client_failover() == ClientFailover::Rebootstrap
            && self.profile.is_java_producer(&self.software.borrow());
        self.profile.record_metadata(now);
        must_rebootstrap
    }
}
