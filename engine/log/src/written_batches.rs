//! The batches in the buffers of completed durable writes, until they are committed. The cache then shares
//! those buffers, so that a batch is not copied for it, and it never keeps a receive buffer. No I/O.

use crate::segment::BatchRef;
use bytes::Bytes;
use flumen_model::RaftGroupId;
use flumen_model::batch::BATCH_HEADER_BYTES;
use flumen_model::node::limits::SHARED_BATCH_BYTES_MIN;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A batch without a quorum stops pinning its buffer after at most twice this many further bytes.
const GENERATION_BYTES: usize = 8 << 20;

/// After a cache miss, this many bytes of writes are worth a copy that makes the cache hold more.
const BYTES_AFTER_MISS: usize = 1 << 30;

/// A batch's Raft group and index.
pub(crate) type EntryKey = (RaftGroupId, u64);

/// The written batches of one shard.
#[derive(Default)]
pub(crate) struct WrittenBatches {
    /// The newer generation first. Each batch has its share of the rest of its buffer.
    generations: [BTreeMap<EntryKey, (Bytes, u32)>; 2],
    newer_bytes: usize,
    /// The followers without consumers. Their batches leave the cache first, so the others pay for a shared
    /// buffer.
    unread: BTreeSet<RaftGroupId>,
    bytes_after_miss: usize,
}

impl WrittenBatches {
    /// Keeps a buffer of `len` bytes, if the batches at these ranges fill most of it.
    pub(crate) fn add(
        &mut self,
        len: usize,
        batches: &[(EntryKey, Range<usize>)],
        freeze: impl FnOnce() -> Bytes,
    ) {
        // One cached batch keeps the whole buffer in memory, so copies are cheaper for a buffer with few of
        // them.
        let used: usize = batches.iter().map(|(_, at)| at.len()).sum();
        if used < len / 4 * 3 {
            return;
        }

        // A batch that is never committed is never taken out. Dropping a whole generation bounds those.
        let [newer, older] = &mut self.generations;
        if self.newer_bytes > GENERATION_BYTES {
            *older = std::mem::take(newer);
            self.newer_bytes = 0;
        }
        self.newer_bytes += len;

        // Consumed batches stay longest in the cache. While it misses, they are left out, and so get copied,
        // if they would pin a buffer that they fill less than half.
        let buffer = freeze();
        let is_read = |key: &EntryKey| !self.unread.contains(&key.0);
        let read: usize = batches.iter().filter(|(key, _)| is_read(key)).map(|(_, at)| at.len()).sum();
        self.bytes_after_miss = self.bytes_after_miss.saturating_sub(len);
        let copies_read = read < len / 2 && self.bytes_after_miss > 0;

        // The rest of the buffer is charged to the batches that keep it in memory, in proportion to their
        // sizes.
        for (key, at) in batches.iter().filter(|(key, _)| !(copies_read && is_read(key))) {
            let payers = match is_read(key) {
                true => read,
                false if copies_read => used - read,
                false => used,
            };
            newer.insert(
                *key,
                (buffer.slice(at.clone()), ((len - payers) * at.len()).div_ceil(payers) as u32),
            );
        }
    }

    pub(crate) fn on_cache_miss(&mut self) {
        self.bytes_after_miss = BYTES_AFTER_MISS;
    }

    /// Forgets a removed replica.
    pub(crate) fn forget(&mut self, raft_group: RaftGroupId) {
        self.unread.remove(&raft_group);
    }

    /// Moves a committed batch out of its receive buffer: to the buffer of its write, or else to a copy.
    #[inline]
    pub(crate) fn relocate(&mut self, raft_group: RaftGroupId, is_read: bool, batch: &mut BatchRef) {
        if batch.bytes.len() < SHARED_BATCH_BYTES_MIN {
            return;
        }
        _ = if is_read { self.unread.remove(&raft_group) } else { self.unread.insert(raft_group) };
        let written =
            self.generations.iter_mut().find_map(|batches| batches.remove(&(raft_group, batch.index)));
        // Another leader may have replaced the entry. The header has the epoch, the length and the checksum.
        let same =
            written.filter(|(bytes, _)| bytes[..BATCH_HEADER_BYTES] == batch.bytes[..BATCH_HEADER_BYTES]);
        (batch.bytes, batch.padding) = same.unwrap_or_else(|| (Bytes::copy_from_slice(&batch.bytes), 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: RaftGroupId = RaftGroupId(9);

    fn commit(written: &mut WrittenBatches, index: u64, fill: u8, len: usize) -> BatchRef {
        let received = Bytes::from(vec![fill; len]);
        let bytes = received.clone();
        let mut batch =
            BatchRef { index, term: 1, base_offset: 0, last_offset: 0, max_timestamp: 0, padding: 0, bytes };
        written.relocate(GROUP, true, &mut batch);
        assert!(received.is_unique() && batch.bytes == received);
        batch
    }

    #[test]
    fn the_cache_shares_a_dense_write_and_counts_all_of_it() {
        let mut written = WrittenBatches::default();
        let buffer = Bytes::from(vec![1; 8192]);
        written.add(8192, &[((GROUP, 1), 64..3564), ((GROUP, 2), 4000..7500)], || buffer.clone());
        let [first, second] = [1, 2].map(|index| commit(&mut written, index, 1, 3500));
        assert_eq!(second.bytes.as_ptr(), buffer[4000..].as_ptr());
        assert_eq!(first.padding + second.padding, 8192 - 7000);
    }

    #[test]
    fn a_leader_pays_for_the_buffer_that_it_shares_with_followers_until_a_miss_makes_it_copy() {
        let follower = RaftGroupId(10);
        let buffer = Bytes::from(vec![1; 16_384]);
        let mut written = WrittenBatches { unread: [follower].into(), ..WrittenBatches::default() };
        for (is_shared, padding) in [(true, 12_384), (false, 0)] {
            written.add(16_384, &[((GROUP, 1), 0..4000), ((follower, 1), 4000..16_000)], || buffer.clone());
            let batch = commit(&mut written, 1, 1, 4000);
            assert_eq!((batch.bytes.as_ptr() == buffer.as_ptr(), batch.padding), (is_shared, padding));
            written.on_cache_miss();
        }
    }

    #[test]
    fn a_sparse_write_and_a_replaced_entry_are_not_shared() {
        let mut written = WrittenBatches::default();
        let buffer = Bytes::from(vec![1; 8192]);
        written.add(8192, &[((GROUP, 1), 0..4200)], || buffer.clone());
        written.add(8192, &[((GROUP, 2), 0..8000)], || buffer.clone());
        let _cached = [commit(&mut written, 1, 1, 4200), commit(&mut written, 2, 2, 8000)];
        assert!(buffer.is_unique());
    }

    #[test]
    fn a_batch_that_never_commits_releases_its_buffer() {
        let mut written = WrittenBatches::default();
        let buffers = [1, 2].map(|fill| Bytes::from(vec![fill; 1 << 20]));
        for index in 0..20 {
            written.add(1 << 20, &[((GROUP, index), 0..1 << 20)], || buffers[usize::from(index > 0)].clone());
        }
        assert!(buffers[0].is_unique());
    }
}
