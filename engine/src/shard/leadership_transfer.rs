//! Others take over what a node leads that ends, or can no longer serve it: their clients lose a moment, and not an election.

use super::Shard;
use crate::partition::Partition;
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_log::segment::CorruptSegment;
use flumen_model::RaftGroupId;
use flumen_replication::ReplicaId;
use std::time::Duration;

/// Followers that are not there after this long are not waited for.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// A follower that was not up to date is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl<B: IoBackend> Shard<B> {
    /// Has other nodes lead the groups that this shard leads, as far as they can. Returns when that is so, or took too long.
    pub async fn transfer_all_leaderships(&self) {
        let mut raft_groups: Vec<RaftGroupId> =
            self.partitions().iter().map(|partition| partition.raft_group()).collect();
        raft_groups.extend(self.internal_raft_groups());
        let leaving = async {
            loop {
                raft_groups.retain(|raft_group| {
                    self.with_replica(*raft_group, |replica| self.transfer_leadership(replica, true))
                        == Some(true)
                });
                if raft_groups.is_empty() || self.closing.get() {
                    return;
                }
                self.flush();
                self.backend.sleep(RETRY_INTERVAL).await;
            }
        };
        let _ = timeout(&self.backend, TRANSFER_TIMEOUT, leaving).await;
    }

    /// Stored records are damaged here, and others have them. One of these leads from now on; this replica follows, and neither leads
    /// nor stands for election before it has them again, unless nobody else could for long.
    pub(super) fn fail_over_corrupt_replica(&self, partition: &Partition<B>, found: &CorruptSegment) {
        let (raft_group, corruption) = (partition.raft_group(), &found.corruption);
        tracing::error!(group = raft_group.0, from = found.from.0, file = %corruption.file.display(), position = corruption.position,
            what = corruption.what, "stored records are damaged: other replicas serve them, and they are fetched from there");
        partition.log.segments().expect("records lie in segments").mark_for_rewrite(found);
        self.catch_up.mark_incomplete(raft_group);
        self.wake(partition);
        self.transfer_leadership(partition, false);
        self.flush();
    }

    /// Asks the follower that is most up to date to lead; false when this replica does not lead, or nobody else can. Until one that
    /// lags has caught up the group takes nothing: that is for those in a hurry.
    pub(super) fn transfer_leadership(&self, replica: &dyn RaftReplica<B>, is_urgent: bool) -> bool {
        let mut driver = replica.driver().borrow_mut();
        let Some(driver) = driver.as_mut().filter(|driver| driver.is_leader()) else { return false };
        let has_all = |id| driver.matched(id) >= Some(driver.commit());
        let others =
            |id: &ReplicaId| *id != driver.id() && driver.may_lead(*id) && (is_urgent || has_all(*id));
        let Some(next) = driver.responsive().filter(others).max_by_key(|id| driver.matched(*id)) else {
            return false;
        };
        driver.transfer_leader(next);
        self.mark_dirty(replica);
        true
    }
}
