//! Calls through a third node, while the link to their target is down. A partition with a majority keeps
//! serving then, so it must also get its transactions' markers, its dead letters and the requests for its
//! status. Raft messages are never relayed.

use crate::request::LeaderEpochs;
use crate::router::{CONTROLLER, Router};
use flumen_engine::Shard;
use flumen_io::local::{join2, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// How often a node looks for others without heartbeats.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time that a probe may take, and the interval of the probes.
const PROBE_TIME: Duration = Duration::from_secs(1);
/// A node counts as cut off for this long after a call was relayed to it.
const RELAYED_WITHIN: Duration = Duration::from_secs(3);

/// The node through which the calls to each unreachable node go.
pub(crate) type Relays = BTreeMap<NodeId, NodeId>;

impl<B: IoBackend> Router<B> {
    /// Keeps the relays of all cores current until the node stops. `shard` is shard 0.
    pub(crate) async fn find_relays(self: Rc<Self>, shard: Rc<Shard<B>>) {
        let backend = self.backend();
        let mut known = Relays::new();
        while !self.is_closed() {
            let began = backend.now();
            let view = shard.view();
            let others = view.nodes().iter().map(|node| node.id).filter(|node| *node != shard.node());
            let (reached, silent): (Vec<_>, Vec<_>) =
                others.partition(|node| shard.peer_events().has_heartbeats(*node));
            let searches = silent.iter().map(|node| {
                (
                    *node,
                    backend.spawn(self.clone().find_relay(*node, known.get(node).copied(), reached.clone())),
                )
            });
            let mut found = Relays::new();
            for (node, search) in Vec::from_iter(searches) {
                found.extend(search.await.map(|relay| (node, relay)));
            }
            // After a restart, one node may reconnect a moment before another. That must not move the controller.
            let mut lasting = found.clone();
            lasting.retain(|node, _| known.contains_key(node));
            if found != known {
                log_changes(&known, &found);
                self.publish_relays(&found);
                known = found;
            }
            shard.jobs().leaders.set_cut_off(self.cut_off_nodes(&lasting, backend.now()));
            let interval = if silent.is_empty() { CHECK_INTERVAL } else { PROBE_TIME };
            backend.sleep(began.plus(interval).since(backend.now())).await;
        }
    }

    /// A node that reaches the target, unless this node does so itself. The previous relay stays if it works.
    async fn find_relay(
        self: Rc<Self>,
        target: NodeId,
        previous: Option<NodeId>,
        mut candidates: Vec<NodeId>,
    ) -> Option<NodeId> {
        if candidates.is_empty() {
            return None;
        }
        // One candidate in each round, so that a dead node costs a large cluster little.
        candidates.retain(|node| previous.is_none_or(|previous| *node == previous));
        let candidate = *candidates.get(self.backend().entropy() as usize % candidates.len().max(1))?;
        let (is_direct, is_relayed) =
            join2(self.probe(target, None), self.probe(target, Some(candidate))).await;
        (is_relayed && !is_direct).then_some(candidate)
    }

    /// Whether a node responds to a request that every release knows, and that does nothing.
    async fn probe(&self, node: NodeId, relay: Option<NodeId>) -> bool {
        let call = self.call_by_route((node, CONTROLLER), relay, LeaderEpochs(Vec::new()).into());
        matches!(timeout(self.backend(), PROBE_TIME, call).await, Ok(Ok(_)))
    }

    /// The nodes that are known to lack a link to another running node.
    fn cut_off_nodes(&self, relays: &Relays, now: Mono) -> BTreeSet<NodeId> {
        let Some(remote) = self.remote.get() else { return BTreeSet::new() };
        let mut relayed_to = remote.relayed_to.borrow_mut();
        relayed_to.retain(|_, at| now.since(*at) < RELAYED_WITHIN);
        let own = (!relays.is_empty()).then(|| self.node());
        relayed_to.keys().chain(relays.keys()).copied().chain(own).collect()
    }
}

fn log_changes(before: &Relays, after: &Relays) {
    for (node, relay) in after.iter().filter(|(node, _)| !before.contains_key(node)) {
        tracing::warn!(
            node = node.0,
            relay = relay.0,
            "the link to a running node is down, so requests to it go through another node; check the network"
        );
    }
    for node in before.keys().filter(|node| !after.contains_key(node)) {
        tracing::info!(node = node.0, "requests to a node no longer go through another node");
    }
}
