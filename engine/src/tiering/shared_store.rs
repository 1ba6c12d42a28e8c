//! The check that a node uses the same store as the others. A copy of the store has the marker too, but their new
//! heartbeats do not appear in it.

use super::{Context, StoreClient, keys};
use crate::tiered::ObjectName;
use flumen_io::IoBackend;
use flumen_model::{NodeId, Result};
use std::collections::BTreeMap;

/// The check runs after this many of the node's own heartbeats.
const HEARTBEATS_PER_CHECK: u64 = 3;

pub(super) const PROBLEM: &str = "its leader sees no new heartbeats of the other nodes in the object store, so local \
     records stay; check that no node uses a copy of the store, and that all may write to it";

#[derive(Default)]
pub(super) struct SharedStoreCheck {
    heartbeats: u64,
    /// The heartbeats of each other online voter at the last check.
    seen: BTreeMap<NodeId, Vec<ObjectName>>,
}

impl SharedStoreCheck {
    /// Call it after each successful heartbeat. A check returns whether half of the online voters are silent.
    pub(super) async fn run<B: IoBackend>(
        &mut self,
        context: &Context<B>,
        client: &StoreClient<B>,
    ) -> Result<Option<bool>> {
        self.heartbeats += 1;
        if !self.heartbeats.is_multiple_of(HEARTBEATS_PER_CHECK) {
            return Ok(None);
        }
        let (view, before) = (context.shard.view(), std::mem::take(&mut self.seen));
        for node in
            view.nodes().iter().filter(|node| node.votes && !node.offline && node.id != context.shard.node)
        {
            self.seen.insert(
                node.id,
                client.list_all(&keys::heartbeats(client.cluster, node.id), ObjectName::parse).await?,
            );
        }
        let silent = self.seen.iter().filter(|(node, names)| before.get(node) == Some(names)).count();
        Ok((!before.is_empty() || self.seen.is_empty()).then_some(2 * silent > self.seen.len()))
    }
}
