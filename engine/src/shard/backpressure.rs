//! Backpressure: when a batch must wait for the journal or for its partition's followers.

use super::Shard;
use flumen_io::IoBackend;
use flumen_model::node::limits::{BLOCK_BYTES, ORDINARY_BATCH_BYTES_MAX};
use flumen_model::{Error, RaftGroupId};
use std::time::Duration;

/// The longest time for which a partition with unresponsive followers may delay appends to other partitions.
const FOLLOWER_STALL_TIMEOUT: Duration = Duration::from_secs(1);

impl<B: IoBackend> Shard<B> {
    /// Whether the journal has capacity for an append of this size. If not, wait with
    /// [`Shard::wait_for_capacity`].
    pub fn admits(&self, bytes: usize) -> bool {
        self.log.admits(bytes + BLOCK_BYTES)
    }

    /// Waits until appends become durable or the journal has capacity; may wake early.
    pub async fn wait_for_capacity(&self) {
        self.log.wait_for_capacity().await;
    }

    /// Whether a batch does not need [`Shard::wait_to_produce`].
    pub fn can_produce(&self, raft_group: RaftGroupId, bytes: usize) -> bool {
        bytes <= ORDINARY_BATCH_BYTES_MAX.min(self.batch_bytes_max)
            && self.admits(bytes)
            && self
                .partitions
                .borrow()
                .get(&raft_group)
                .is_none_or(|one| one.has_capacity(bytes, &self.limits))
    }

    /// Waits until the journal and the partition have capacity for a batch, and enables large batches in the
    /// journal if it needs them. Flushes earlier proposals while it waits. Returns at once for a batch that
    /// could never fit, so that it gets its error.
    pub async fn wait_to_produce(&self, raft_group: RaftGroupId, bytes: usize) {
        if bytes > self.batch_bytes_max {
            return;
        }
        if bytes > ORDINARY_BATCH_BYTES_MAX {
            self.enable_large_batches(raft_group, bytes);
        }

        let until = self.backend.now().plus(FOLLOWER_STALL_TIMEOUT);
        loop {
            let is_journal_full = !self.admits(bytes);
            let partition = self.partitions.borrow().get(&raft_group).cloned();
            if self.closing.get()
                || !(is_journal_full
                    || partition
                        .as_ref()
                        .is_some_and(|partition| !partition.has_capacity(bytes, &self.limits)))
            {
                return;
            }

            // Unresponsive followers must not hold up the appends of other partitions. A stalled partition
            // fails its batch instead. A full journal affects all of them, so that wait has no limit.
            if !is_journal_full && self.backend.now() > until {
                partition.iter().for_each(|partition| partition.mark_stalled());
            }

            // The earlier proposals can commit, and so free capacity, only once they are written.
            self.flush();
            match is_journal_full {
                true => self.wait_for_capacity().await,
                false => self.progress.notified().await,
            }
        }
    }

    /// Whether a partition cannot accept a batch until its followers store more. Unlike
    /// [`Shard::can_produce`], this still holds after the partition has stalled.
    pub fn is_backlogged(&self, raft_group: RaftGroupId, bytes: usize) -> bool {
        let is_reachable = |place| self.liveness.is_reachable(place, self.now_ticks());
        let partitions = self.partitions.borrow();
        partitions
            .get(&raft_group)
            .is_some_and(|partition| partition.is_backlogged(bytes, &self.limits, is_reachable))
            && bytes <= self.batch_bytes_max
            && !self.closing.get()
    }

    /// Waits until a backlogged partition may have made progress; may wake early.
    pub async fn wait_for_followers(&self) {
        self.flush();
        self.progress.notified().await;
    }

    /// The retriable error for a batch that would have to wait behind a stalled backlog.
    pub fn backlog_error(&self, raft_group: RaftGroupId) -> Error {
        self.partition(raft_group).map_or_else(|error| error, |partition| partition.backlog_error())
    }
}
