//! The state of tiered storage on one shard, for its status and its metrics.

use super::TieredStorage;
use super::traffic::RequestCounts;
use crate::tiered::ClaimState;
use flumen_io::IoBackend;

/// What a shard knows of the store.
#[derive(Clone, Debug, Default)]
pub struct StoreHealth {
    /// Whether the node's checks of the store succeed.
    pub is_reachable: bool,
    /// The state of the cluster's claim, if it has one.
    pub claim: Option<ClaimState>,
    /// The node's requests.
    pub requests: Vec<RequestCounts>,
    /// The partitions led here with acknowledged records that cannot be read, as `topic/partition`.
    pub unreadable: Vec<String>,
    /// The partitions led here with a problem other than unreadable records.
    pub failing: Vec<String>,
    /// On the controller, the deleted topics whose objects it fails to delete.
    pub failing_purges: Vec<String>,
}

impl<B: IoBackend> TieredStorage<B> {
    /// `None` in a cluster without a store.
    pub fn health(&self) -> Option<StoreHealth> {
        let view = self.context.shard.view();
        let node = self.context.node.borrow();
        view.tiering()?;
        let mut health = StoreHealth {
            is_reachable: !node.reachability.is_cut_off(),
            claim: view.store_claim().map(|claim| claim.state),
            requests: node.traffic.counts(),
            failing_purges: self.context.failing_purges.borrow().values().cloned().collect(),
            ..StoreHealth::default()
        };
        for replica in self.replicas.borrow().values().filter(|replica| replica.partition.is_serving()) {
            if replica.is_unreadable() {
                health.unreadable.push(replica.partition.name().to_string());
            } else if replica.report().problem.is_some() {
                health.failing.push(replica.partition.name().to_string());
            }
        }
        Some(health)
    }
}
