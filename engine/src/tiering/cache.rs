//! A shard's downloads and their results. A lookup never waits: it starts what is missing, and the end of
//! that download wakes the partition's readers. So a slow store delays no other partition of a fetch.

use super::keys::PartitionKeys;
use super::memory::{MemoryPool, Reservation};
use super::store::REQUEST_TIMEOUT;
use super::{Context, StoreClient};
use crate::Partition;
use crate::shard::event_summary::summarize;
use crate::tiered::{Block, ObjectName};
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::{Code, Error, Mono, RaftGroupId, Result};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

const DOWNLOADS_MAX: usize = 256;
/// Readers get a failure for this long, before the download is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A block that is unused for this long gives way to one that a reader waits for.
const BLOCK_IDLE_MIN: Duration = Duration::from_secs(2);
/// Any entry may go after this time. It exceeds the interval of the retention pass, which looks a document up
/// twice.
const IDLE_MAX: Duration = Duration::from_secs(12);
/// A block stays this long unless its memory is needed. A Kafka consumer may pause as long between two polls.
const BLOCK_IDLE_MAX: Duration = Duration::from_secs(300);
/// The idle documents that stay.
const DOCUMENT_BYTES_KEPT: usize = 2 << 20;
const ENTRY_BYTES: usize = 256;
const FAILURE_SHOWN: Duration = Duration::from_secs(60);

/// Why a lookup has no result.
pub(super) enum Miss {
    Loading,
    Failed(Error),
}

pub(super) type Lookup<T> = std::result::Result<T, Miss>;

/// The part of an object to download.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Document,
    Blocks { place: Place, is_read_ahead: bool },
}

/// The position and the size of consecutive blocks.
pub(super) type Place = (u32, usize);

pub(super) fn place_of(blocks: &[Block]) -> Place {
    (blocks[0].position, blocks.iter().map(|block| block.bytes as usize).sum())
}

/// The partition, the object, and the blocks.
pub(super) type Key = (RaftGroupId, ObjectName, Option<Place>);

struct Entry {
    /// `None` during the download.
    value: Option<Result<Rc<dyn Any>>>,
    used: Mono,
    bytes: usize,
    /// Only blocks have one.
    memory: Option<Reservation>,
    /// A reader has passed the block. It stays for others that are close behind, until its memory is needed.
    is_consumed: bool,
}

impl Entry {
    fn is_spare(&self, now: Mono, for_read_ahead: bool) -> bool {
        let idle_min = if for_read_ahead { IDLE_MAX } else { BLOCK_IDLE_MIN };
        self.memory.is_some()
            && self.value.is_some()
            && (self.is_consumed || now.since(self.used) >= idle_min)
    }
}

pub(super) struct Cache<B: IoBackend> {
    entries: RefCell<BTreeMap<Key, Entry>>,
    downloads: Cell<usize>,
    /// [`MemoryPool::refusals`] at the last expiry.
    refusals: Cell<usize>,
    /// The partitions whose readers wait for memory.
    starved: RefCell<BTreeMap<RaftGroupId, Weak<Partition<B>>>>,
    failures: RefCell<BTreeMap<RaftGroupId, (Mono, ObjectName, Error)>>,
    changed: Notify,
}

impl<B: IoBackend> Default for Cache<B> {
    fn default() -> Self {
        let (entries, downloads, refusals, starved, failures, changed) = Default::default();
        Cache { entries, downloads, refusals, starved, failures, changed }
    }
}

impl<B: IoBackend> Cache<B> {
    /// Drops what is no longer used.
    pub(super) fn expire(&self, now: Mono, pool: &MemoryPool) {
        let is_memory_short = self.refusals.replace(pool.refusals()) < pool.refusals();
        // Another shard cannot evict the blocks of this one.
        let block_idle_max = if is_memory_short { IDLE_MAX } else { BLOCK_IDLE_MAX };
        let mut entries = self.entries.borrow_mut();
        entries.retain(|_, entry| !entry.is_consumed);
        let mut idle = Vec::from_iter(
            entries
                .iter()
                .filter(|(_, entry)| {
                    entry.value.is_some()
                        && now.since(entry.used)
                            > if entry.memory.is_some() { block_idle_max } else { IDLE_MAX }
                })
                .map(|(key, entry)| (entry.used, *key, entry.bytes)),
        );
        idle.sort_unstable();
        let mut kept = 0;
        for (_, key, bytes) in idle.into_iter().rev() {
            kept += if key.2.is_none() { bytes + ENTRY_BYTES } else { 0 };
            if key.2.is_some() || kept > DOCUMENT_BYTES_KEPT {
                entries.remove(&key);
            }
        }
        drop(entries);
        self.failures.borrow_mut().retain(|_, (at, ..)| now.since(*at) < FAILURE_SHOWN);
        self.wake_starved();
    }

    /// Notes that a block was read to its end, or that a manifest was replaced.
    pub(super) fn release(&self, key: Key) {
        self.entries.borrow_mut().entry(key).and_modify(|entry| entry.is_consumed = true);
        self.wake_starved();
    }

    /// Adds a document that this shard has written.
    pub(super) fn insert(&self, key: Key, document: Rc<dyn Any>, bytes: usize, used: Mono) {
        self.entries
            .borrow_mut()
            .insert(key, Entry { value: Some(Ok(document)), used, bytes, memory: None, is_consumed: false });
    }

    /// A value that is there already.
    pub(super) fn get<T: 'static>(&self, key: Key) -> Option<Rc<T>> {
        self.entries.borrow().get(&key)?.value.clone()?.ok()?.downcast().ok()
    }

    /// Whether a download is running or has succeeded.
    pub(super) fn has(&self, key: Key) -> bool {
        self.entries.borrow().get(&key).is_some_and(|entry| !matches!(entry.value, Some(Err(_))))
    }

    /// A partition's recent failure, and its object.
    pub(super) fn failure(&self, partition: RaftGroupId) -> Option<(ObjectName, Error)> {
        self.failures.borrow().get(&partition).map(|(_, name, error)| (*name, error.clone()))
    }

    /// Forgets that failure, because its cause is repaired.
    pub(super) fn forget_failure(&self, partition: RaftGroupId) {
        self.failures.borrow_mut().remove(&partition);
    }

    fn wake_starved(&self) {
        self.starved
            .take()
            .values()
            .filter_map(Weak::upgrade)
            .for_each(|partition| partition.wake_watchers());
        self.changed.notify_all();
    }
}

impl<B: IoBackend> Context<B> {
    /// A cached value. Otherwise it starts `download`, which returns the value and its size.
    pub(super) fn look_up<T: 'static>(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        name: ObjectName,
        part: Part,
        download: impl AsyncFnOnce(StoreClient<B>, PartitionKeys) -> Result<(T, usize)> + 'static,
    ) -> Lookup<Rc<T>> {
        let cache = &self.cache;
        let now = self.shard.backend.now();
        let key = (
            partition.raft_group(),
            name,
            if let Part::Blocks { place, .. } = part { Some(place) } else { None },
        );
        if let Some(entry) = cache.entries.borrow_mut().get_mut(&key) {
            match &entry.value {
                None => return Err(Miss::Loading),
                Some(Err(error)) if now.since(entry.used) < RETRY_INTERVAL => {
                    return Err(Miss::Failed(error.clone()));
                }
                Some(Err(_)) => {}
                Some(Ok(value)) => {
                    entry.used = now;
                    entry.is_consumed = false;
                    return value.clone().downcast().map_err(|_| {
                        Miss::Failed(
                            partition.error(Code::ReadFailed, "two objects in its manifest have one name"),
                        )
                    });
                }
            }
        }
        let memory = self.admit(partition, part)?;
        let (client, keys) = self.client_for(partition).map_err(Miss::Failed)?;
        cache
            .entries
            .borrow_mut()
            .insert(key, Entry { value: None, used: now, bytes: 0, memory, is_consumed: false });
        cache.downloads.update(|count| count + 1);
        let this = self.clone();
        let partition = partition.clone();
        self.shard.spawn(async move {
            let result = download(client, keys).await;
            this.finish(&partition, key, result.map(|(value, bytes)| (Rc::new(value) as Rc<dyn Any>, bytes)));
        });
        Err(Miss::Loading)
    }

    /// Admits a download. Read-ahead gets only half of the memory, and a shard without a block always gets
    /// one.
    fn admit(&self, partition: &Rc<Partition<B>>, part: Part) -> Lookup<Option<Reservation>> {
        let pool = &self.node.borrow().read_memory;
        let now = self.shard.backend.now();
        let limit = self.shard.limits.tiering_cache_bytes;
        let admitted = match part {
            _ if self.cache.downloads.get() >= DOWNLOADS_MAX => None,
            Part::Document => Some(None),
            Part::Blocks { place: (_, bytes), is_read_ahead } => {
                let limit = if is_read_ahead { limit / 2 } else { limit };
                pool.reserve(bytes, limit)
                    .or_else(|| {
                        let mut entries = self.cache.entries.borrow_mut();
                        while let Some((_, oldest)) = entries
                            .iter()
                            .filter(|(_, entry)| entry.is_spare(now, is_read_ahead))
                            .map(|(key, entry)| ((!entry.is_consumed, entry.used), *key))
                            .min()
                        {
                            entries.remove(&oldest);
                            if let reserved @ Some(_) = pool.reserve(bytes, limit) {
                                return reserved;
                            }
                        }
                        let is_first = !is_read_ahead && entries.values().all(|entry| entry.memory.is_none());
                        pool.reserve(bytes, if is_first { usize::MAX } else { limit })
                    })
                    .map(Some)
            }
        };
        if admitted.is_none() && !matches!(part, Part::Blocks { is_read_ahead: true, .. }) {
            self.cache.starved.borrow_mut().insert(partition.raft_group(), Rc::downgrade(partition));
        }
        admitted.ok_or(Miss::Loading)
    }

    fn finish(&self, partition: &Partition<B>, key: Key, result: Result<(Rc<dyn Any>, usize)>) {
        let cache = &self.cache;
        let now = self.shard.backend.now();
        if let Some(entry) = cache.entries.borrow_mut().get_mut(&key) {
            match &result {
                Ok((_, bytes)) => entry.bytes = *bytes,
                Err(error) => {
                    summarize!(
                        self.shard.events,
                        Warn,
                        partition.name(),
                        "failed to read from the object store",
                        error = error
                    );
                    cache.failures.borrow_mut().insert(key.0, (now, key.1, error.clone()));
                    entry.memory = None;
                }
            }
            entry.value = Some(result.map(|(value, _)| value).map_err(|error| partition.named(error)));
            entry.used = now;
        }
        cache.downloads.update(|count| count - 1);
        partition.wake_watchers();
        cache.changed.notify_all();
    }

    /// Repeats a lookup until it has a result.
    pub(super) async fn wait<T>(&self, lookup: impl Fn() -> Lookup<T>) -> Result<T> {
        let result = async {
            loop {
                match lookup() {
                    Ok(value) => return Ok(value),
                    Err(Miss::Failed(error)) => return Err(error),
                    Err(Miss::Loading) => self.cache.changed.notified().await,
                }
            }
        };
        let late = |_| {
            Error::new(Code::ReadFailed, "the object store is slow; retry, or see `flumen tiering status`")
        };
        timeout(&self.shard.backend, REQUEST_TIMEOUT, result).await.map_err(late)?
    }
}
