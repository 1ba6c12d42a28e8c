//! Leadership updates. A shard knows the leaders of its own replicas' Raft groups, and pushes every change so
//! that no polling is needed.

use flumen_io::local::Notify;
use flumen_model::{NodeId, RaftGroupId, ShardId};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The leader of a Raft group, as one of its replicas knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The Raft group.
    pub raft_group: RaftGroupId,
    /// The leader's node and shard; `None` while there is no leader.
    pub leader: Option<(NodeId, ShardId)>,
    /// The leader's term, Kafka's leader epoch; 0 when the replica was removed.
    pub epoch: u32,
}

/// Leadership changes that have not been delivered yet.
#[derive(Default)]
pub(crate) struct LeadershipUpdates {
    changed: RefCell<BTreeMap<RaftGroupId, Leadership>>,
    more: Notify,
}

impl LeadershipUpdates {
    pub(crate) fn add(&self, leadership: Leadership) {
        self.changed.borrow_mut().insert(leadership.raft_group, leadership);
        self.more.notify_one();
    }

    /// Takes all pending updates. Waits while there are none, unless `is_over`.
    pub(crate) async fn take(&self, is_over: impl Fn() -> bool) -> Vec<Leadership> {
        loop {
            let changed = self.changed.take();
            if !changed.is_empty() || is_over() {
                return changed.into_values().collect();
            }
            self.more.notified().await;
        }
    }

    /// Wakes the waiting task at shutdown.
    pub(crate) fn end(&self) {
        self.more.notify_one();
    }
}
