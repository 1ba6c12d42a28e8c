//! The check that a node uses the same store as the others. A copy of the store has the marker too, but their
//! new heartbeats do not appear in it.

use super::{Context, StoreClient, keys};
use crate::tiered::ObjectName;
use flumen_io::IoBackend;
use flumen_model::{NodeId, Result};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The check runs after this many of the node's own heartbeats.
const HEARTBEATS_PER_CHECK: u64 = 3;

pub(super) const PROBLEM: &str = "its leader sees no new heartbeats of the other nodes in the object store, \
    so local records stay; check that no node uses a copy of the store, that all may write to it, and that \
    it is not full";

#[derive(Default)]
pub(super) struct SharedStoreCheck {
    heartbeats: u64,
    /// The heartbeats of each other online voter at the last check.
    seen: BTreeMap<NodeId, Vec<ObjectName>>,
}

/// What the shards of a node know of the check.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    /// This process has seen another node write to its store.
    is_confirmed: AtomicBool,
    /// More than half of the other online voters were silent at the last check.
    is_alone: AtomicBool,
}

impl Sharing {
    pub(super) fn confirm(&self) {
        self.is_confirmed.store(true, Relaxed);
    }

    /// Whether the node may be using another store than the others.
    pub(super) fn is_alone(&self) -> bool {
        self.is_alone.load(Relaxed)
    }
}

fn other_voters<B: IoBackend>(context: &Context<B>) -> Vec<NodeId> {
    let view = context.shard.view();
    let others =
        view.nodes().iter().filter(|node| node.votes && !node.offline && node.id != context.shard.node);
    others.map(|node| node.id).collect()
}

/// Whether local records may be given up for this node's objects. A cluster without a claim has no
/// heartbeats.
pub(super) fn is_trusted<B: IoBackend>(context: &Context<B>) -> bool {
    let sharing = &context.node.borrow().sharing;
    !sharing.is_alone()
        && (sharing.is_confirmed.load(Relaxed)
            || context.claim().tag().is_none()
            || other_voters(context).is_empty())
}

impl SharedStoreCheck {
    /// Call it after each attempt to write a heartbeat.
    pub(super) async fn run<B: IoBackend>(
        &mut self,
        context: &Context<B>,
        client: &StoreClient<B>,
    ) -> Result<()> {
        self.heartbeats += 1;
        let node = context.node.borrow().clone();
        let is_due = self.heartbeats.is_multiple_of(HEARTBEATS_PER_CHECK);
        if !is_due && node.sharing.is_confirmed.load(Relaxed) {
            return Ok(());
        }
        let mut now = BTreeMap::new();
        for other in other_voters(context) {
            now.insert(
                other,
                client.list_all(&keys::heartbeats(client.cluster, other), ObjectName::parse).await?,
            );
        }
        if now.iter().any(|(other, names)| self.seen.get(other).is_some_and(|before| before != names)) {
            node.sharing.confirm();
        }
        if is_due && (!self.seen.is_empty() || now.is_empty()) {
            let silent = now.iter().filter(|(other, names)| self.seen.get(other) == Some(names)).count();
            node.sharing.is_alone.store(2 * silent > now.len(), Relaxed);
        }
        if is_due || self.seen.is_empty() {
            self.seen = now;
        }
        Ok(())
    }
}
