//! The parked batches of a shard: `acks=0` batches that wait for their partition's followers.
//!
//! A producer without acks never retries, so a rejected batch would be lost. Parked batches wait without a
//! timeout and outside the appender's queue, so that they delay no other partition. Their sender stops
//! reading from its client until they are proposed ([`AwaitParked`](flumen_rpc::AwaitParked)).

use bytes::BytesMut;
use flumen_engine::oneshot::{Receiver, Sender, oneshot};
use flumen_model::RaftGroupId;
use std::collections::{BTreeMap, VecDeque};

/// The memory of a parked batch apart from its bytes, mostly the tasks that wait for it.
const OVERHEAD_BYTES: usize = 1024;

pub(crate) struct ParkedBatch {
    pub(crate) batch: BytesMut,
    /// Dropping them wakes the requests that wait for this batch.
    waiters: Vec<Sender<()>>,
}

#[derive(Default)]
struct PartitionQueue {
    batches: VecDeque<ParkedBatch>,
    is_stalled: bool,
}

pub(crate) struct ParkedBatches {
    /// No queue is empty.
    partitions: BTreeMap<RaftGroupId, PartitionQueue>,
    bytes: usize,
    bytes_max: usize,
}

impl ParkedBatches {
    pub(crate) fn new(bytes_max: usize) -> ParkedBatches {
        ParkedBatches { partitions: BTreeMap::new(), bytes: 0, bytes_max }
    }

    #[inline]
    pub(crate) fn contains(&self, raft_group: RaftGroupId) -> bool {
        self.partitions.contains_key(&raft_group)
    }

    pub(crate) fn has_capacity(&self, bytes: usize) -> bool {
        self.bytes + bytes + OVERHEAD_BYTES <= self.bytes_max
    }

    /// Returns whether the batch is the first of its partition.
    pub(crate) fn push(&mut self, raft_group: RaftGroupId, batch: BytesMut) -> bool {
        self.bytes += batch.len() + OVERHEAD_BYTES;
        let batches = &mut self.partitions.entry(raft_group).or_default().batches;
        batches.push_back(ParkedBatch { batch, waiters: Vec::new() });
        batches.len() == 1
    }

    /// The size of a partition's oldest batch.
    pub(crate) fn first_bytes(&self, raft_group: RaftGroupId) -> Option<usize> {
        Some(self.partitions.get(&raft_group)?.batches.front()?.batch.len())
    }

    /// Removes a partition's oldest batch.
    pub(crate) fn pop(&mut self, raft_group: RaftGroupId) -> Option<ParkedBatch> {
        let queue = self.partitions.get_mut(&raft_group)?;
        let first = queue.batches.pop_front()?;
        queue.is_stalled = false;
        if queue.batches.is_empty() {
            self.partitions.remove(&raft_group);
        }
        self.bytes -= first.batch.len() + OVERHEAD_BYTES;
        Some(first)
    }

    /// Records that the oldest batch has waited for as long as a batch with acks may.
    pub(crate) fn mark_stalled(&mut self, raft_group: RaftGroupId) {
        if let Some(queue) = self.partitions.get_mut(&raft_group) {
            queue.is_stalled = true;
        }
    }

    /// Whether a partition has parked batches that are worth waiting for.
    pub(crate) fn is_draining(&self, raft_group: RaftGroupId) -> bool {
        self.partitions.get(&raft_group).is_some_and(|queue| !queue.is_stalled)
    }

    /// A receiver that ends once the batches that a partition has parked now are gone.
    pub(crate) fn watch(&mut self, raft_group: RaftGroupId) -> Option<Receiver<()>> {
        let last = self.partitions.get_mut(&raft_group)?.batches.back_mut()?;
        let (sender, receiver) = oneshot();
        last.waiters.push(sender);
        Some(receiver)
    }
}
