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
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(100);
/// An older echo proves nothing, and may be of an earlier process.
const ECHO_AGE_MAX: Duration = Duration::from_secs(1);

/// The end of a longer silence is reported at once, because the shards are about to act on it.
const SILENCE_MAX: Duration = Duration::from_millis(400);

/// A revocation lasts this long after a shard's last request for it.
const REVOCATION_TIME: Duration = Duration::from_millis(350);
/// The echo of a node that renews no lease.
const NO_ECHO: u64 = 0;
const UPDATES_KEPT: usize = 64;

/// One node's entry in an update.
pub(crate) struct ContactUpdate {
    node: NodeId,
    contact: NodeContact,
    /// A shard's response: this node must stop returning that one's tokens.
    needs_revocation: AtomicBool,
}

/// What the first core has learned about other nodes.
#[derive(Clone)]
pub(crate) enum LivenessUpdate {
    Alive {
        nodes: Arc<[ContactUpdate]>,
        cores_done: Arc<AtomicUsize>,
        journals: Arc<[JournalProgress]>,
    },
    Disconnected(NodeId),
    /// The node has stopped returning this node's tokens.
    Revoked(NodeId),
    Exited(NodeId),
}

impl LivenessUpdate {
    /// The last heartbeat of each node that has sent one and not exited; `None` for another kind of update.
    pub(crate) fn heard(&self) -> Option<impl Iterator<Item = (NodeId, Mono)>> {
        let LivenessUpdate::Alive { nodes, .. } = self else { return None };
        Some(
            nodes
                .iter()
                .filter(|one| one.contact.echoed_at.is_some())
                .map(|one| (one.node, one.contact.heard_at)),
        )
    }

    /// Informs all shards of one core.
    pub(crate) fn apply<B: IoBackend>(&self, shards: &[Rc<Shard<B>>]) {
        match self {
            LivenessUpdate::Alive { nodes, cores_done, journals } => {
                for shard in shards {
                    journals[usize::from(shard.id().0)].publish(shard);
                    for one in nodes.iter() {
                        if shard.peer_events().on_node_alive(one.node, one.contact) {
                            one.needs_revocation.store(true, Ordering::Relaxed);
                        }
                    }
                }
                cores_done.fetch_add(1, Ordering::Relaxed);
            }
            LivenessUpdate::Disconnected(node) => {
                shards.iter().for_each(|shard| shard.peer_events().on_heartbeat_link_down(*node))
            }
            LivenessUpdate::Revoked(node) => {
                shards.iter().for_each(|shard| shard.peer_events().on_heartbeats_revoked(*node))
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
    /// When `token` arrived.
    echoed_at: Option<Mono>,
    /// Until this time, this node returns none of the other node's tokens.
    revoked_until: Mono,
}

pub(crate) struct NodeHeartbeats<B: IoBackend> {
    backend: B,
    channels: Channels<B>,
    cores: usize,
    old_copies: Rc<OldCopyCheck<B>>,
    /// Added to the clock, so that the tokens of two processes differ.
    token_offset: u64,
    peers: RefCell<BTreeMap<NodeId, Peer>>,
    /// The updates whose responses are not read yet.
    published: RefCell<Vec<Arc<[ContactUpdate]>>>,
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
            published: RefCell::default(),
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
            self.start_revocations();
            for node in roster.peers() {
                let echo = self.peers.borrow().get(&node).map_or(NO_ECHO, |peer| peer.token);
                let positions = self.old_copies.message_for(node);
                links.send_heartbeat(node, Heartbeat { token: self.token(), echo, positions });
            }
        }
    }

    /// Stops returning the tokens of the nodes that the shards have named. The leases of their leaders then
    /// lapse, and the followers here become free to vote.
    fn start_revocations(&self) {
        let mut peers = self.peers.borrow_mut();
        for update in self.published.take() {
            for one in update.iter().filter(|one| one.needs_revocation.load(Ordering::Relaxed)) {
                let Some(peer) = peers.get_mut(&one.node) else { continue };
                if peer.token != NO_ECHO {
                    tracing::debug!(node = one.node.0, "revoking the leases of a node's idle partitions");
                }
                peer.token = NO_ECHO;
                peer.revoked_until = self.backend.now().plus(REVOCATION_TIME);
            }
        }
    }

    /// Starts the heartbeat timeout of each new peer, so that a peer that never connects counts as down.
    fn expect_peers(&self, roster: &Roster, expected: &mut BTreeSet<NodeId>) {
        for node in roster.peers().into_iter().filter(|node| expected.insert(*node)) {
            self.peers
                .borrow_mut()
                .entry(node)
                .or_insert(Peer { heard_at: self.backend.now(), ..Peer::default() });
        }
    }

    pub(crate) fn on_heartbeat(&self, node: NodeId, heartbeat: &Heartbeat) {
        self.old_copies.receive(node, &heartbeat.positions);
        let mut peers = self.peers.borrow_mut();
        let peer = peers.entry(node).or_default();
        peer.heard_at = self.backend.now();
        let is_stale = |at: Option<Mono>| at.is_none_or(|at| peer.heard_at.since(at) > SILENCE_MAX);
        let was_silent = is_stale(peer.confirmed_at) || is_stale(peer.echoed_at);
        if peer.heard_at >= peer.revoked_until {
            peer.token = heartbeat.token;
            peer.echoed_at = Some(peer.heard_at);
        }
        let is_revoked = heartbeat.echo == NO_ECHO && peer.confirmed_at.take().is_some();
        // Only the echo counts: a leader must notice that its followers no longer hear it before they elect
        // another.
        let age = Duration::from_nanos(self.token().wrapping_sub(heartbeat.echo));
        if age <= ECHO_AGE_MAX {
            // The peer holds a token for up to an interval.
            let late_ns = age.saturating_sub(INTERVAL).as_nanos() as u64;
            peer.confirmed_at = Some(Mono(self.backend.now().0.saturating_sub(late_ns)));
            // The sender has run after this node sent the token.
            let sent_at = Mono(self.backend.now().0.saturating_sub(age.as_nanos() as u64));
            self.old_copies.note_running(node, &heartbeat.positions, sent_at);
        }
        drop(peers);
        if is_revoked {
            self.publish(&LivenessUpdate::Revoked(node));
        } else if was_silent {
            self.publish_contacts();
        }
    }

    /// Returns the number of cores that have taken the update.
    fn publish_contacts(&self) -> Arc<AtomicUsize> {
        let contact = |(node, peer): (&NodeId, &Peer)| {
            let Peer { heard_at, confirmed_at, echoed_at, .. } = *peer;
            let contact = NodeContact { heard_at, confirmed_at, echoed_at };
            ContactUpdate { node: *node, contact, needs_revocation: AtomicBool::new(false) }
        };
        let nodes: Arc<[ContactUpdate]> = self.peers.borrow().iter().map(contact).collect();
        let mut published = self.published.borrow_mut();
        // While a core is stalled, this node sends no heartbeats anyway.
        published.truncate(UPDATES_KEPT);
        published.push(nodes.clone());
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
