//! The locks that a shard's partitions have inherited from earlier leaders, for the task that extends them.

use super::SharePartitions;
use crate::partition::{Partition, offer_jobs_again};
use crate::shares::{Holder, Liveness, Member};
use flumen_io::IoBackend;
use flumen_model::{Offset, RaftGroupId};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// Locks that a member may resume are seen several times within this time, for as long as they exist.
const RESUMABLE_FOR: Duration = Duration::from_secs(3);

impl<B: IoBackend> SharePartitions<B> {
    /// Notes that a partition has locks from an earlier leader, or perhaps from an earlier session.
    pub(super) fn note_resumable_locks(&self) {
        self.resumable_until.set(self.shard.backend.now().plus(RESUMABLE_FOR));
    }

    /// A Kafka member's partitions, starting with those from which it gets jobs again. On a backlog, any other
    /// would fill its fetch, and the keys of those jobs would wait. `None` if the order need not change.
    pub fn resumable_first(
        &self,
        raft_groups: &[RaftGroupId],
        share: &str,
        member: Holder,
    ) -> Option<Vec<RaftGroupId>> {
        if raft_groups.len() < 2 || self.shard.backend.now() >= self.resumable_until.get() {
            return None;
        }
        let resumes = |raft_group: &RaftGroupId| {
            self.shard.partition(*raft_group).is_ok_and(|partition| {
                self.with_index(&partition, share, |jobs| jobs.can_resume(member)) == Ok(Some(true))
            })
        };
        let (mut ordered, others): (Vec<_>, Vec<_>) = raft_groups.iter().copied().partition(resumes);
        ordered.extend(others);
        Some(ordered)
    }

    /// Waits until partitions have inherited locks, and returns those partitions by share group. `None`
    /// when the shard ends.
    pub async fn wait_for_inherited_locks(&self) -> Option<BTreeMap<Box<str>, Vec<Rc<Partition<B>>>>> {
        while !self.shard.is_closing() {
            let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
            let raft_groups = self.raft_groups.borrow().clone();
            for partition in
                raft_groups.iter().filter_map(|raft_group| self.shard.partition(*raft_group).ok())
            {
                for share in partition.share_names() {
                    if self.has_inherited_locks(&partition, &share) {
                        found.entry(share).or_default().push(partition.clone());
                    }
                }
            }
            if !found.is_empty() {
                return Some(found);
            }
            self.locks_inherited.notified().await;
        }
        None
    }

    fn has_inherited_locks(&self, partition: &Partition<B>, share: &str) -> bool {
        let now = self.delivery_time();
        let has =
            partition.with_acquisitions(share, now, |acquisitions, _, _| acquisitions.has_inherited_locks());
        matches!(has, Ok(Some(true)))
    }

    /// Notes that a Kafka worker's acknowledgement is refused. Its client then no longer has the jobs.
    pub fn record_refusal(
        &self,
        partition: &Partition<B>,
        share: &str,
        member: Member,
        jobs: &Range<Offset>,
    ) {
        offer_jobs_again(partition, share, member, jobs);
    }

    /// Notes that a Kafka worker has renewed these jobs, and so still has them.
    pub fn record_renewal(
        &self,
        partition: &Partition<B>,
        share: &str,
        member: Member,
        jobs: &Range<Offset>,
    ) {
        let now = self.delivery_time();
        if partition
            .with_acquisitions(share, now, |acquisitions, _, _| acquisitions.confirm_jobs(jobs))
            .is_err()
        {
            self.record_refusal(partition, share, member, jobs);
        }
    }

    /// Notes that the jobs which a worker has got within `age` may stay in its buffer for `valid_for`.
    pub fn mark_busy(
        &self,
        partition: &Partition<B>,
        share: &str,
        member: Member,
        age: Duration,
        valid_for: Duration,
    ) {
        let now = self.delivery_time();
        // After an error, the worker's next renewal reaches the new leader.
        let _ = partition.with_acquisitions(share, now, |acquisitions, _, _| {
            acquisitions.mark_busy(member, now.mono, age, valid_for)
        });
    }

    /// Extends inherited locks by the time for which their members count as alive.
    pub fn extend_inherited_locks(
        &self,
        partition: &Partition<B>,
        share: &str,
        liveness: impl Fn(Member) -> Liveness,
    ) {
        let now = self.delivery_time();
        // After an error the partition has another leader, which inherits the locks in turn.
        let _ = partition.with_acquisitions(share, now, |acquisitions, _, _| {
            acquisitions.extend_inherited_locks(liveness, now)
        });
    }
}
