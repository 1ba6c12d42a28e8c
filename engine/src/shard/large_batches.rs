//! Batches over 4 MiB. The topic must allow them, and the journal must be large enough.

use super::{Shard, UNFLUSHED_BYTES_MAX};
use crate::partition::Partition;
use flumen_io::IoBackend;
use flumen_model::node::limits::{
    BATCH_BYTES_HARD_MAX, BLOCK_BYTES, JOURNAL_FILES, ORDINARY_BATCH_BYTES_MAX,
};
use flumen_model::{Code, Error, RaftGroupId, Result};

impl<B: IoBackend> Shard<B> {
    /// Makes the journal keep space for a large batch, if the topic allows one of this size.
    pub(super) fn enable_large_batches(&self, raft_group: RaftGroupId, bytes: usize) {
        if self.partition(raft_group).is_ok_and(|partition| self.lacks_large_appends(&partition, bytes)) {
            self.log.journal().allow_large_appends();
        }
    }

    /// The largest batch that every node's journal accepts.
    pub fn largest_batch(&self) -> usize {
        self.view.borrow().batch_bytes_max().map_or(self.batch_bytes_max, |bytes| bytes as usize)
    }

    fn lacks_large_appends(&self, partition: &Partition<B>, bytes: usize) -> bool {
        bytes > ORDINARY_BATCH_BYTES_MAX
            && !self.log.journal().allows_large_appends()
            && bytes <= partition.settings().batch_bytes_max(&self.limits)
    }

    /// Rejects a batch that the directory cannot store, regardless of the topic's settings.
    pub(super) fn check_size(&self, partition: &Partition<B>, bytes: usize) -> Result<()> {
        if bytes > BATCH_BYTES_HARD_MAX {
            let message = format!(
                "a batch of {bytes} bytes exceeds {BATCH_BYTES_HARD_MAX}, the limit for any topic; \
                 send smaller batches"
            );
            return Err(Error::new(Code::BatchTooLarge, message));
        }
        // Every replica must be able to store it.
        let of_cluster = self.view.borrow().batch_bytes_max().map_or(usize::MAX, |bytes| bytes as usize);
        if bytes > of_cluster {
            let message = format!(
                "a batch of {bytes} bytes exceeds {of_cluster}, the limit of the smallest journal in \
                 the cluster; send smaller batches"
            );
            return Err(Error::new(Code::BatchTooLarge, message));
        }
        if bytes > self.batch_bytes_max {
            let message = format!(
                "a batch of {bytes} bytes exceeds {}, the limit of this directory's journal; send \
                 smaller batches, or format a directory with journal_bytes of {} MiB or more",
                self.batch_bytes_max,
                journal_bytes_for(bytes).div_ceil(1 << 20)
            );
            return Err(Error::new(Code::BatchTooLarge, message));
        }
        if self.lacks_large_appends(partition, bytes) {
            let message = "the topic has only just allowed batches over 4 MiB; retry";
            return Err(Error::new(Code::NotReady, message));
        }
        Ok(())
    }
}

/// The smallest journal that accepts such a batch: each of its files must hold two appends.
fn journal_bytes_for(batch_bytes: usize) -> usize {
    let append_bytes = batch_bytes + UNFLUSHED_BYTES_MAX + 64 * 1024 + 64 * BLOCK_BYTES;
    2 * append_bytes * JOURNAL_FILES
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_log::recovery::append_bytes_max;

    #[test]
    fn the_journal_size_that_the_error_suggests_accepts_the_batch() {
        for bytes in [4 << 20, 9_000_000, 15_000_000, BATCH_BYTES_HARD_MAX] {
            let largest_batch = |journal_bytes: usize| {
                append_bytes_max((journal_bytes / JOURNAL_FILES) as u64) - UNFLUSHED_BYTES_MAX - 64 * 1024
            };
            let named = journal_bytes_for(bytes);
            assert!(
                largest_batch(named) >= bytes && largest_batch(named - (1 << 20)) < bytes,
                "{bytes} bytes, {named}"
            );
        }
    }
}
