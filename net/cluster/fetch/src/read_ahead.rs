//! The cache of a shard's disk reads. The data that a client will fetch next is read while it processes the
//! last response, and clients at the same offset share one read. The cache is bounded in bytes. An entry is
//! not served once compaction has replaced a segment of its partition: it could hold a value whose tombstone
//! is gone.

use bytes::Bytes;
use flumen_engine::{Partition, Shard, TailRead};
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::CHUNK_BYTES;
use flumen_model::{Offset, Result};
use flumen_rpc::FetchPart;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// An entry that a client still needs is not evicted before this age: a client that reads many partitions
/// needs a while to return to each.
const EVICTION_AGE: Duration = Duration::from_secs(1);

/// A disk read, in progress or complete.
struct Entry<B: IoBackend> {
    partition: Weak<Partition<B>>,
    from: Offset,
    /// The size limit of the read, and the memory that it uses.
    bytes_max: usize,
    bytes: Cell<usize>,
    since: Mono,
    /// The partition's [`generation`] before the read.
    generation: (u64, u32),
    /// The client for which it was read has got it.
    is_served: Cell<bool>,
    result: OnceCell<Result<Vec<Bytes>>>,
    completed: Notify,
}

/// A value that changes when earlier reads of a partition become invalid.
fn generation<B: IoBackend>(partition: &Partition<B>) -> (u64, u32) {
    (partition.segment_replacements(), partition.snapshots_installed())
}

fn bytes_of(result: &Result<Vec<Bytes>>) -> usize {
    result.iter().flatten().map(Bytes::len).sum()
}

/// The cache of one shard.
pub(crate) struct ReadAhead<B: IoBackend> {
    shard: Rc<Shard<B>>,
    /// Oldest first.
    entries: RefCell<Vec<Rc<Entry<B>>>>,
}

impl<B: IoBackend> ReadAhead<B> {
    pub(crate) fn new(shard: &Rc<Shard<B>>) -> Self {
        ReadAhead { shard: shard.clone(), entries: RefCell::default() }
    }

    /// Starts to read `part`, unless it is already cached, is in the partition's in-memory tail, or the cache
    /// is full.
    pub(crate) fn start(&self, partition: &Rc<Partition<B>>, part: FetchPart) {
        if partition.read_tail(part.offset, 1, &mut Vec::new(), part.source.replica()) == Ok(TailRead::OnDisk)
        {
            self.find_or_start(partition, part);
        }
    }

    /// Reads `part`. More bytes than `capacity` may not fit the response, so the client still needs them.
    pub(crate) async fn read(
        &self,
        partition: &Rc<Partition<B>>,
        part: FetchPart,
        capacity: usize,
    ) -> Result<Vec<Bytes>> {
        let Some(entry) = self.find_or_start(partition, part) else {
            return self.shard.read(partition, part.offset, part.bytes_max, part.source.replica()).await;
        };
        loop {
            if let Some(result) = entry.result.get() {
                entry.is_served.set(bytes_of(result) <= capacity);
                return result.clone();
            }
            entry.completed.notified().await;
        }
    }

    fn find_or_start(&self, partition: &Rc<Partition<B>>, part: FetchPart) -> Option<Rc<Entry<B>>> {
        // Downloads have their own cache, and a queue deletes what its readers have read.
        if partition.remote().serves(part.offset) || part.offset < partition.log_start() {
            return None;
        }

        // A read for a smaller limit also serves. One for less than half does so only for the client for
        // which it was read ahead, or other clients would get small responses. A failed or empty read is
        // repeated.
        let FetchPart { offset: from, bytes_max, source, .. } = part;
        let matches = |entry: &&Rc<Entry<B>>| {
            (entry.from, entry.partition.as_ptr()) == (from, Rc::as_ptr(partition))
                && entry.bytes_max <= bytes_max
                && (entry.bytes_max > bytes_max / 2 || !entry.is_served.get())
                && entry.generation == generation(partition)
                && entry.result.get().is_none_or(|result| bytes_of(result) > 0)
        };
        if let Some(entry) = self.entries.borrow().iter().rfind(matches) {
            return Some(entry.clone());
        }

        // The disk is read in whole chunks, so a small read holds that much memory.
        let bytes = Some(bytes_max.max(CHUNK_BYTES)).filter(|bytes| self.make_space(*bytes))?;
        let entry = Rc::new(Entry {
            partition: Rc::downgrade(partition),
            from,
            bytes_max,
            bytes: Cell::new(bytes),
            since: self.shard.backend().now(),
            generation: generation(partition),
            is_served: Cell::new(false),
            result: OnceCell::new(),
            completed: Notify::new(),
        });
        self.entries.borrow_mut().push(entry.clone());

        // A task of its own, because no client may be waiting for it yet.
        let shard = self.shard.clone();
        let partition = partition.clone();
        let reading = entry.clone();
        drop(self.shard.backend().spawn(async move {
            let result = shard.read(&partition, from, bytes_max, source.replica()).await;
            reading.bytes.set(bytes.max(bytes_of(&result)));
            reading.result.get_or_init(|| result);
            reading.completed.notify_all();
        }));
        Some(entry)
    }

    /// Evicts the oldest entries that no client waits for.
    fn make_space(&self, bytes: usize) -> bool {
        let mut entries = self.entries.borrow_mut();
        let now = self.shard.backend().now();
        let wanted = bytes + entries.iter().map(|entry| entry.bytes.get()).sum::<usize>();
        let mut excess = wanted.saturating_sub(self.shard.limits().read_ahead_bytes_max);
        entries.retain(|entry| {
            let goes = excess > 0 && (entry.is_served.get() || now.since(entry.since) >= EVICTION_AGE);
            excess = excess.saturating_sub(if goes { entry.bytes.get() } else { 0 });
            !goes
        });
        excess == 0
    }

    /// Drops all entries.
    pub(crate) fn clear(&self) {
        self.entries.take();
    }
}
