//! The batches in the buffers of completed durable writes, until they are committed. The cache then shares those buffers,
//! so that a batch is not copied for it, and it never keeps a receive buffer. No I/O.

use crate::segment::BatchRef;
use bytes::Bytes;
use flumen_model::RaftGroupId;
use flumen_model::batch::BATCH_HEADER_BYTES;
use flumen_model::node::limits::SHARED_BATCH_BYTES_MIN;
use std::collections::BTreeMap;
use std::ops::Range;

/// A batch without a quorum stops pinning its buffer after at most twice this many further bytes.
const GENERATION_BYTES: usize = 8 << 20;

/// A batch's Raft group and index.
pub(crate) type EntryKey = (RaftGroupId, u64);

/// The written batches of one shard.
#[derive(Default)]
pub(crate) struct WrittenBatches {
    /// The newer generation first. Each batch has its share of the rest of its buffer.
    generations: [BTreeMap<EntryKey, (Bytes, u32)>; 2],
    newer_bytes: usize,
}

impl WrittenBatches {
    /// Keeps a buffer of `len` bytes, if the batches at these ranges fill most of it.
    pub(crate) fn add(
        &mut self,
        len: usize,
        batches: &[(EntryKey, Range<usize>)],
        freeze: impl FnOnce() -> Bytes,
    ) {
        let used: usize = batches.iter().map(|(_, at)| at.len()).sum();
        if used < len / 4 * 3 {
            return;
        }
        let [newer, older] = &mut self.generations;
        if self.newer_bytes > GENERATION_BYTES {
            (*older, self.newer_bytes) = (std::mem::take(newer), 0);
        }
        self.newer_bytes += len;
        let buffer = freeze();
        for (key, at) in batches {
            newer.insert(*key, (buffer.slice(at.clone()), ((len - used) * at.len()).div_ceil(used) as u32));
        }
    }

    /// Moves a committed batch out of its receive buffer: to the buffer of its write, or else to a copy.
    #[inline]
    pub(crate) fn relocate(&mut self, raft_group: RaftGroupId, batch: &mut BatchRef) {
        if batch.bytes.len() < SHARED_BATCH_BYTES_MIN {
            return;
        }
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
        written.relocate(GROUP, &mut batch);
        assert!(received.is_unique() && batch.bytes == received);
        batch
    }

    #[test]
    fn the_cache_shares_a_dense_write_and_counts_all_of_it() {
        let (mut written, buffer) = (WrittenBatches::default(), Bytes::from(vec![1; 8192]));
        written.add(8192, &[((GROUP, 1), 64..3564), ((GROUP, 2), 4000..7500)], || buffer.clone());
        let [first, second] = [1, 2].map(|index| commit(&mut written, index, 1, 3500));
        assert_eq!(second.bytes.as_ptr(), buffer[4000..].as_ptr());
        assert_eq!(first.padding + second.padding, 8192 - 7000);
    }

    #[test]
    fn a_sparse_write_and_a_replaced_entry_are_not_shared() {
        let (mut written, buffer) = (WrittenBatches::default(), Bytes::from(vec![1; 8192]));
        written.add(8192, &[((GROUP, 1), 0..4200)], || buffer.clone());
        written.add(8192, &[((GROUP, 2), 0..8000)], || buffer.clone());
        let _cached = [commit(&mut written, 1, 1, 4200), commit(&mut written, 2, 2, 8000)];
        assert!(buffer.is_unique());
    }

    #[test]
    fn a_batch_that_never_commits_releases_its_buffer() {
        let (mut written, buffers) =
            (WrittenBatches::default(), [1, 2].map(|fill| Bytes::from(vec![fill; 1 << 20])));
        for index in 0..20 {
            written.add(1 << 20, &[((GROUP, index), 0..1 << 20)], || buffers[usize::from(index > 0)].clone());
        }
        assert!(buffers[0].is_unique());
    }
}
