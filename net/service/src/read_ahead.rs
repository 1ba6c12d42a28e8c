//! The read-ahead cache. The data that a client will fetch next is read from disk while it processes the last
//! response, and data that did not fit a response is kept. The cache is bounded in bytes: unclaimed entries
//! are evicted. An entry is not served once compaction has replaced a segment of its partition: it could hold a
//! value whose tombstone is gone.

use bytes::Bytes;
use flumen_engine::{Partition, Shard, TailRead};
use flumen_io::{IoBackend, Mono};
use flumen_model::{Offset, RaftGroupId, Result};
use flumen_rpc::FetchPart;
use std::cell::RefCell;
use std::future::{Future, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// An entry is not evicted before this age: a client that reads many partitions needs a while to return to
/// each.
const EVICTION_AGE: Duration = Duration::from_secs(1);

/// A disk read, in progress or complete.
pub(crate) type PendingRead = Pin<Box<dyn Future<Output = Result<Vec<Bytes>>>>>;

struct Entry {
    raft_group: RaftGroupId,
    from: Offset,
    /// The size limit of the read; `bytes` is the memory that it uses.
    bytes_max: usize,
    bytes: usize,
    since: Mono,
    /// [`Partition::segment_replacements`] before the read.
    replacements: u64,
    read: PendingRead,
}

/// The read-ahead cache of one shard.
#[derive(Default)]
pub(crate) struct ReadAhead {
    entries: RefCell<Vec<Entry>>,
}

impl ReadAhead {
    /// Starts to read `part`, unless it is already cached, is in the partition's in-memory tail, or the cache
    /// is full.
    pub(crate) fn start<B: IoBackend>(
        &self,
        shard: &Rc<Shard<B>>,
        partition: &Rc<Partition<B>>,
        part: FetchPart,
    ) {
        let FetchPart { offset: from, bytes_max, .. } = part;
        let is_on_disk = matches!(
            partition.read_tail(from, 1, &mut Vec::new(), part.source.replica()),
            Ok(TailRead::OnDisk)
        );
        if is_on_disk
            && !partition.remote().serves(from)
            && !self.contains(&part)
            && self.make_space(shard, bytes_max)
        {
            let replacements = partition.segment_replacements();
            let (reader, partition) = (shard.clone(), partition.clone());
            let read = shard
                .backend()
                .spawn(async move { reader.read(&partition, from, bytes_max, part.source.replica()).await });
            self.insert(shard, part, replacements, bytes_max, Box::pin(read));
        }
    }

    /// Caches records that were read for `part` but may not fit the response.
    pub(crate) fn cache<B: IoBackend>(
        &self,
        shard: &Rc<Shard<B>>,
        part: FetchPart,
        replacements: u64,
        records: &[Bytes],
    ) {
        let bytes = records.iter().map(Bytes::len).sum();
        if !self.contains(&part) && self.make_space(shard, bytes) {
            self.insert(shard, part, replacements, bytes, Box::pin(ready(Ok(records.to_vec()))));
        }
    }

    fn contains(&self, part: &FetchPart) -> bool {
        self.entries
            .borrow()
            .iter()
            .any(|entry| (entry.raft_group, entry.from) == (part.raft_group, part.offset))
    }

    fn make_space<B: IoBackend>(&self, shard: &Shard<B>, bytes: usize) -> bool {
        let mut entries = self.entries.borrow_mut();
        let has_space = |entries: &[Entry]| {
            entries.iter().map(|entry| entry.bytes).sum::<usize>() + bytes
                <= shard.limits().read_ahead_bytes_max
        };
        if !has_space(&entries) {
            let now = shard.backend().now();
            entries.retain(|entry| now.since(entry.since) < EVICTION_AGE);
        }
        has_space(&entries)
    }

    fn insert<B: IoBackend>(
        &self,
        shard: &Shard<B>,
        part: FetchPart,
        replacements: u64,
        bytes: usize,
        read: PendingRead,
    ) {
        let FetchPart { raft_group, offset: from, bytes_max, .. } = part;
        let since = shard.backend().now();
        self.entries.borrow_mut().push(Entry {
            raft_group,
            from,
            bytes_max,
            bytes,
            since,
            replacements,
            read,
        });
    }

    /// Removes the entry for `part` and returns it, if it is current and within the part's size limit.
    pub(crate) fn take(&self, part: &FetchPart, replacements: u64) -> Option<PendingRead> {
        let mut entries = self.entries.borrow_mut();
        let matches = |entry: &Entry| (entry.raft_group, entry.from) == (part.raft_group, part.offset);
        let index = entries.iter().position(matches)?;
        let entry = entries.swap_remove(index);
        (entry.bytes_max <= part.bytes_max && entry.replacements == replacements).then_some(entry.read)
    }

    /// Drops all entries.
    pub(crate) fn clear(&self) {
        self.entries.take();
    }
}
