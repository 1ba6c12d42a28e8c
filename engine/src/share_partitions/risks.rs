//! What a shard knows of the ways in which a queue's order or due times do not work as their user expects.

use super::SharePartitions;
use crate::metadata::Topic;
use crate::partition::QueueSize;
use flumen_io::IoBackend;
use std::collections::BTreeSet;

/// The findings in the partitions of a queue that this shard leads.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct QueueRisks {
    /// The share groups that read it without owning it.
    pub other_groups: BTreeSet<Box<str>>,
    /// The partitions that deliver no new job, because too many are blocked or scheduled.
    pub stalled: Vec<u32>,
    /// The partitions that refuse producers. Their jobs may all be scheduled, so that they look idle.
    pub full: Vec<u32>,
    /// The partitions that deliver no job until a deleted one has ended.
    pub awaiting_deleted: Vec<u32>,
    /// The partitions of an ordered queue whose locks keep expiring or being exceeded.
    pub expiring_locks: Vec<u32>,
    /// The partitions in which a Kafka worker has held the jobs of one fetch for over five minutes.
    pub long_fetches: Vec<u32>,
    /// The partitions in which a Kafka worker holds jobs although it has left its group.
    pub departed_workers: Vec<u32>,
    /// The partitions in which a Kafka worker holds jobs although it has no connection.
    pub unreachable_workers: Vec<u32>,
    /// Hashes of recent keys, each with its partition.
    pub keys: Vec<(u32, u32)>,
}

impl QueueRisks {
    /// Collects them without I/O.
    pub fn of<B: IoBackend>(shares: &SharePartitions<B>, queue: &Topic) -> QueueRisks {
        let keys = shares.key_samples.borrow().of(queue, shares.shard.backend.now());
        let mut risks = QueueRisks { keys, ..QueueRisks::default() };
        let owner = queue.name.as_str();
        let here =
            queue.partitions.iter().filter_map(|placed| shares.shard.partition(placed.raft_group).ok());
        for partition in here.filter(|partition| partition.is_serving()) {
            risks.other_groups.extend(partition.share_names().into_iter().filter(|name| **name != *owner));
            risks.full.extend(QueueSize::of(&partition).is_full().then_some(partition.number().0));
            if shares.lock_expiries.borrow().are_frequent(partition.raft_group(), shares.shard.backend.now())
            {
                risks.expiring_locks.push(partition.number().0);
            }
            let now = shares.delivery_time();
            let workers = partition
                .with_acquisitions(owner, now, |acquisitions, _, _| acquisitions.worker_risks(now.mono));
            let workers = workers.ok().flatten().unwrap_or_default();
            risks.long_fetches.extend(workers.has_long_fetch.then_some(partition.number().0));
            risks.departed_workers.extend(workers.has_departed_worker.then_some(partition.number().0));
            risks.unreachable_workers.extend(workers.has_unreachable_worker.then_some(partition.number().0));
            if shares.with_index(&partition, owner, |jobs| jobs.has_unknown_key()) == Ok(Some(true)) {
                risks.awaiting_deleted.push(partition.number().0);
            }
            if shares.with_index(&partition, owner, |jobs| jobs.is_stalled()) == Ok(Some(true)) {
                risks.stalled.push(partition.number().0);
            }
        }
        risks
    }
}
