//! The heartbeats between nodes, which let all idle partitions quiesce. The first core exchanges them, and
//! reports the results to all cores. It sends none while a core is stalled; the shards then monitor each
//! other.

use crate::core_message::{Channels, CoreMessage};
use crate::old_copies::{JournalProgress, OldCopyCheck};
use flumen_engine::{NodeContact, Shard};
use flumen_io::{IoBackend, Mono};
use flumen_model::NodeId;
use flumen_peers::{Heartbeat, Links, Roster};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(100);
/// An older echo proves nothing, and may be of an earlier process.
const ECHO_AGE_MAX: Duration = Duration::from_secs(1);

/// The end of a longer silence is reported at once, because the shards are about to act on it.
const SILENCE_MAX: Duration = Duration::from_millis(400);

/// What the first core has learned about other nodes.
#[derive(Clone)]
pub(crate) enum LivenessUpdate {
    Alive {
        nodes: Arc<[(NodeId, NodeContact)]>,
        cores_done: Arc<AtomicUsize>,
        journals: Arc<[JournalProgress]>,
    },
    Disconnected(NodeId),
    Exited(NodeId),
}

impl LivenessUpdate {
    /// Informs all shards of one core.
    pub(crate) fn apply<B: IoBackend>(&self, shards: &[Rc<Shard<B>>]) {
        match self {
            LivenessUpdate::Alive { nodes, cores_done, journals } => {
                for shard in shards {
                    journals[usize::from(shard.id().0)].publish(shard);
                    nodes.iter().for_each(|(node, contact)| shard.on_node_alive(*node, *contact));
                }
                cores_done.fetch_add(1, Ordering::Relaxed);
            }
            LivenessUpdate::Disconnected(node) => {
                shards.iter().for_each(|shard| shard.on_heartbeat_link_down(*node))
            }
            LivenessUpdate::Exited(node) => shards.iter().for_each(|shard| shard.on_node_down(*node)),
        }
    }
}

#[derive(Default)]
struct Peer {
    token: u64,
    heard_at: Mono,
    /// When it was last known to hear this node.
    confirmed_at: Option<Mono>,
}

pub(crate) struct NodeHeartbeats<B: IoBackend> {
    backend: B,
    channels: Channels<B>,
    cores: usize,
    old_copies: Rc<OldCopyCheck<B>>,
    /// Added to the clock, so that the tokens of two processes differ.
    token_offset: u64,
    peers: RefCell<BTreeMap<NodeId, Peer>>,
}

impl<B: IoBackend> NodeHeartbeats<B> {
    pub(crate) fn new(
        backend: &B,
        channels: &Channels<B>,
        cores: usize,
        old_copies: Rc<OldCopyCheck<B>>,
    ) -> Rc<NodeHeartbeats<B>> {
        let backend = backend.clone();
        let channels = channels.clone();
        Rc::new(NodeHeartbeats {
            token_offset: backend.entropy(),
            backend,
            channels,
            cores,
            old_copies,
            peers: RefCell::default(),
        })
    }

    pub(crate) async fn run(self: Rc<Self>, links: Rc<Links<B>>, roster: Rc<Roster>) {
        let mut expected = BTreeSet::new();
        loop {
            self.expect_peers(&roster, &mut expected);
            let cores_done = self.publish_contacts();
            loop {
                self.backend.sleep(INTERVAL).await;
                if links.is_closed() {
                    return;
                } else if cores_done.load(Ordering::Relaxed) == self.cores {
                    break;
                }
            }
            for node in roster.peers() {
                let echo = self.peers.borrow().get(&node).map_or(0, |peer| peer.token);
                let positions = self.old_copies.message_for(node);
                links.send_heartbeat(node, Heartbeat { token: self.token(), echo, positions });
            }
        }
    }

    /// Starts the heartbeat timeout of each new peer, so that a peer that never connects counts as down. It
    /// does nothing while the cluster still admits a release without heartbeats.
    fn expect_peers(&self, roster: &Roster, expected: &mut BTreeSet<NodeId>) {
        let earlier_features = Heartbeat::FEATURE - 1;
        if !roster.supports_required_features(earlier_features) {
            for node in roster.peers().into_iter().filter(|node| expected.insert(*node)) {
                self.peers
                    .borrow_mut()
                    .entry(node)
                    .or_insert(Peer { heard_at: self.backend.now(), ..Peer::default() });
            }
        }
    }

    pub(crate) fn on_heartbeat(&self, node: NodeId, heartbeat: &Heartbeat) {
        self.old_copies.receive(node, &heartbeat.positions);
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(node).or_default();
        peer.token = heartbeat.token;
        peer.heard_at = self.backend.now();
        let was_silent = peer.confirmed_at.is_none_or(|at| peer.heard_at.since(at) > SILENCE_MAX);
        // Only the echo counts: a leader must notice that its followers no longer hear it before they elect
        // another.
        let age = Duration::from_nanos(self.token().wrapping_sub(heartbeat.echo));
        if age <= ECHO_AGE_MAX {
            // The peer holds a token for up to an interval.
            let late_ns = age.saturating_sub(INTERVAL).as_nanos() as u64;
            peer.confirmed_at = Some(Mono(self.backend.now().0.saturating_sub(late_ns)));
        }
        drop(peers);
        if was_silent {
            self.publish_contacts();
        }
    }

    /// Returns the number of cores that have taken the update.
    fn publish_contacts(&self) -> Arc<AtomicUsize> {
        let contact = |(node, peer): (&NodeId, &Peer)| {
            (*node, NodeContact { heard_at: peer.heard_at, confirmed_at: peer.confirmed_at })
        };
        let nodes = self.peers.borrow().iter().map(contact).collect();
        let cores_done = Arc::<AtomicUsize>::default();
        let journals = self.old_copies.journals.clone();
        self.publish(&LivenessUpdate::Alive { nodes, cores_done: cores_done.clone(), journals });
        cores_done
    }

    pub(crate) fn on_disconnect(&self, node: NodeId) {
        self.old_copies.on_disconnect(node);
        if self.peers.borrow_mut().get_mut(&node).and_then(|peer| peer.confirmed_at.take()).is_some() {
            self.publish(&LivenessUpdate::Disconnected(node));
        }
    }

    pub(crate) fn on_process_exit(&self, node: NodeId) {
        self.on_disconnect(node);
        if self.peers.borrow_mut().remove(&node).is_some() {
            self.publish(&LivenessUpdate::Exited(node));
        }
    }

    fn token(&self) -> u64 {
        self.backend.now().0.wrapping_add(self.token_offset)
    }

    fn publish(&self, update: &LivenessUpdate) {
        (0..self.cores).for_each(|core| self.channels.send(core, CoreMessage::Liveness(update.clone())));
    }
}
