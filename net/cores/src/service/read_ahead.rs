//! Reading ahead: what a client will ask for next is read from disk while it still has the last answer to look at, and
//! what an answer had no room for is kept. Bounded in bytes: what nobody comes for makes room.

use crate::request::FetchPart;
use bytes::Bytes;
use flumen_engine::{Partition, Shard, TailRead};
use flumen_io::{IoBackend, Mono};
use flumen_model::{Offset, RaftGroupId, Result};
use std::cell::RefCell;
use std::future::{Future, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

/// A client that reads many partitions comes back to each after a while: so long its pieces are not given up for others.
const EVICTION_AGE: Duration = Duration::from_secs(1);

/// Records on their way from disk, or there.
pub(super) type PendingRead = Pin<Box<dyn Future<Output = Result<Vec<Bytes>>>>>;

struct Entry {
    raft_group: RaftGroupId,
    from: Offset,
    /// What was asked for, and the memory that it takes.
    bytes_max: usize,
    bytes: usize,
    since: Mono,
    read: PendingRead,
}

/// What one shard reads ahead.
#[derive(Default)]
pub(super) struct ReadAhead {
    entries: RefCell<Vec<Entry>>,
}

impl ReadAhead {
    /// Begins to read what `part` asks for, unless that is done, or memory has it, or there is no room.
    pub(super) fn start<B: IoBackend>(
        &self,
        shard: &Rc<Shard<B>>,
        partition: &Rc<Partition<B>>,
        part: FetchPart,
    ) {
        let FetchPart { offset: from, bytes_max, .. } = part;
        let is_on_disk = matches!(partition.read_tail(from, 1, &mut Vec::new()), Ok(TailRead::OnDisk));
        if is_on_disk && !self.contains(&part) && self.make_space(shard, bytes_max) {
            let (reader, partition) = (shard.clone(), partition.clone());
            let read = shard.backend().spawn(async move { reader.read(&partition, from, bytes_max).await });
            self.insert(shard, part, bytes_max, Box::pin(read));
        }
    }

    /// Keeps what was read of a part, and perhaps may not leave yet.
    pub(super) fn cache<B: IoBackend>(&self, shard: &Rc<Shard<B>>, part: FetchPart, records: &[Bytes]) {
        let bytes = records.iter().map(Bytes::len).sum();
        if !self.contains(&part) && self.make_space(shard, bytes) {
            self.insert(shard, part, bytes, Box::pin(ready(Ok(records.to_vec()))));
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

    fn insert<B: IoBackend>(&self, shard: &Shard<B>, part: FetchPart, bytes: usize, read: PendingRead) {
        let FetchPart { raft_group, offset: from, bytes_max, .. } = part;
        let since = shard.backend().now();
        self.entries.borrow_mut().push(Entry { raft_group, from, bytes_max, bytes, since, read });
    }

    /// Takes what was read ahead of a part, if that is no more than the part may have.
    pub(super) fn take(&self, part: &FetchPart) -> Option<PendingRead> {
        let mut entries = self.entries.borrow_mut();
        let matches = |entry: &Entry| (entry.raft_group, entry.from) == (part.raft_group, part.offset);
        let index = entries.iter().position(matches)?;
        let entry = entries.swap_remove(index);
        (entry.bytes_max <= part.bytes_max).then_some(entry.read)
    }

    /// Lets go of everything.
    pub(super) fn clear(&self) {
        self.entries.take();
    }
}
