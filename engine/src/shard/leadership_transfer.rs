//! Leadership transfer. A node that is shutting down, or cannot serve a partition, transfers leadership to a
//! follower so that clients do not wait for an election timeout.

use super::Shard;
use crate::leader_election::Ranking;
use crate::partition::Partition;
use crate::partition_name::log_partition;
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_log::segment::CorruptSegment;
use flumen_model::RaftGroupId;
use flumen_replication::{LeaderChangeCause, ReplicaId};
use std::cmp::Reverse;
use std::time::Duration;

/// The longest wait for followers to take over at shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// The retry interval for a follower that was not up to date.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl<B: IoBackend> Shard<B> {
    /// Transfers all leaderships of this shard to other nodes, where possible. Returns when that is done or
    /// has timed out.
    pub async fn transfer_all_leaderships(&self) {
        let mut raft_groups: Vec<RaftGroupId> =
            self.partitions().iter().map(|partition| partition.raft_group()).collect();
        raft_groups.extend(self.internal_raft_groups());

        // A Raft group stays in the list while it is led here and has a candidate, so a transfer that fails
        // is repeated.
        let transfers = async {
            loop {
                raft_groups.retain(|raft_group| {
                    self.with_replica(*raft_group, |replica| {
                        self.transfer_leadership(replica, LeaderChangeCause::Shutdown)
                    }) == Some(true)
                });
                if raft_groups.is_empty() || self.closing.get() {
                    return;
                }
                self.flush();
                self.backend.sleep(RETRY_INTERVAL).await;
            }
        };
        let _ = timeout(&self.backend, TRANSFER_TIMEOUT, transfers).await;
    }

    /// Handles corrupt stored records that other replicas have. Another replica takes over, and this one does
    /// not campaign until it is repaired, unless the partition stays leaderless for long.
    pub(super) fn fail_over_corrupt_replica(&self, partition: &Partition<B>, found: &CorruptSegment) {
        let raft_group = partition.raft_group();
        let corruption = &found.corruption;
        log_partition!(
            error,
            partition.name(),
            from = found.from.0,
            file = %corruption.file.display(),
            position = corruption.position,
            cause = corruption.what,
            "stored records are corrupt; other replicas serve them while this one is repaired"
        );
        partition.log.segments().expect("records are stored in segments").repairer().mark_for_rewrite(found);
        self.jobs.catch_up.mark_incomplete(raft_group);
        self.wake(partition);
        self.transfer_leadership(partition, LeaderChangeCause::MissingRecords);
        self.flush();
    }

    /// Transfers leadership to the best ranked follower; false if this replica is not the leader or no
    /// follower can lead. The Raft group accepts no appends while the target catches up, so a lagging
    /// follower is chosen only at shutdown.
    pub(super) fn transfer_leadership(&self, replica: &dyn RaftReplica<B>, cause: LeaderChangeCause) -> bool {
        let is_urgent = cause == LeaderChangeCause::Shutdown;
        let mut driver = replica.driver().borrow_mut();
        let Some(driver) = driver.as_mut().filter(|driver| driver.is_leader()) else { return false };

        let is_up_to_date = |id| driver.matched(id) >= Some(driver.commit());
        let is_candidate = |id: &ReplicaId| {
            *id != driver.id() && driver.members().may_lead(*id) && (is_urgent || is_up_to_date(*id))
        };

        // Being up to date outranks the placement, because appends pause while the target catches up.
        let view = self.view.borrow();
        let ranking = Ranking::of(&view);
        let merit = |id: &ReplicaId| {
            (is_up_to_date(*id), Reverse(ranking.penalty(replica, driver, *id)), driver.matched(*id))
        };
        let Some(next) = driver.members().responsive().filter(is_candidate).max_by_key(merit) else {
            return false;
        };

        driver.transfer_leader_for(next, cause);
        self.mark_dirty(replica);
        true
    }
}
