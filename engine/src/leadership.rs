//! Who leads which group. A shard knows it of its own replicas, and says so whenever it changes: nobody has to ask.

use flumen_io::local::Notify;
use flumen_model::{NodeId, RaftGroupId, ShardId};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// Who leads a group, as a replica of it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The group.
    pub raft_group: RaftGroupId,
    /// Where its leader is; none while it has none.
    pub leader: Option<(NodeId, ShardId)>,
    /// The leader's term, Kafka's leader epoch; 0 when the group is gone.
    pub epoch: u32,
}

/// What changed and was not told yet.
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

    /// Everything new; waits while there is nothing, unless `is_over`.
    pub(crate) async fn take(&self, is_over: impl Fn() -> bool) -> Vec<Leadership> {
        loop {
            let changed = self.changed.take();
            if !changed.is_empty() || is_over() {
                return changed.into_values().collect();
            }
            self.more.notified().await;
        }
    }

    /// Ends a wait.
    pub(crate) fn end(&self) {
        self.more.notify_one();
    }
}
