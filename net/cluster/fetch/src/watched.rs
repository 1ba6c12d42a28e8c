//! The partitions that one client fetches. A shard watches each partition that it has read, also between
//! requests, and reports its next change once. So a fetch waits on the client's core, and visits only the
//! partitions that changed or lag.

use crate::calls::{fetch_from, fetch_until_first, request};
use crate::limits::{FetchBounds, REFUSED_WAIT, fetch_deadline};
use crate::shared::CoreFetches;
use flumen_engine::table::RaftGroupTable;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::{Offset, RaftGroupId, Result, ShardId};
use flumen_rpc::{ChangeListener, CompleteFetch, Fetch, FetchId, FetchPart, FetchSource, FetchedPart};
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// A fetch of so few partitions on one shard waits there, which saves two messages between cores.
const DIRECT_PARTITIONS_MAX: usize = 3;
/// A fetch that waits for `bytes_min` reads its changed partitions again this often, and once more for each
/// so many partitions. From then on it is cheaper to wait on the shards, although that reads all partitions.
const REREADS_MIN: usize = 4;
const PARTITIONS_PER_REREAD: usize = 16;

/// The changes that shards have reported to one [`WatchedFetches`].
#[derive(Default)]
pub(crate) struct Changes {
    partitions: RefCell<Vec<RaftGroupId>>,
    is_closing: Cell<bool>,
    wake: Notify,
}

impl Changes {
    pub(crate) fn wake(&self) {
        self.wake.notify_all();
    }

    pub(crate) async fn woken(&self) {
        if !self.is_closing() {
            self.wake.notified().await;
        }
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.get()
    }
}

impl ChangeListener for Changes {
    fn on_changes(&self, partitions: Vec<RaftGroupId>) {
        self.partitions.borrow_mut().extend(partitions);
        self.wake.notify_all();
    }

    fn on_close(&self) {
        self.is_closing.set(true);
        self.wake.notify_all();
    }
}

/// A partition that the client fetches or has fetched.
struct Watched {
    /// The caller's name for it; `None` once it is removed.
    key: Option<usize>,
    /// An index into [`WatchedFetches::shards`].
    shard: usize,
    part: FetchPart,
    /// The high watermark of the last read; `None` after an error or a change.
    end: Option<Offset>,
    /// The ends that the client has last received.
    last_stable: Offset,
    high_watermark: Offset,
    is_ready: bool,
    /// The last request that has read it, and the index of that result.
    result: (u64, usize),
}

/// A shard with partitions of the client, and its part in the current request.
struct ShardFetch {
    id: ShardId,
    partitions: usize,
    bytes: usize,
    /// The client is known to be behind in one of the shard's partitions.
    is_lagging: bool,
}

/// The result for one partition.
pub struct PartitionRead {
    /// As given to [`WatchedFetches::set`].
    pub key: usize,
    /// What was requested.
    pub part: FetchPart,
    /// What the shard has found.
    pub result: Result<FetchedPart>,
}

type Reads = SmallVec<PartitionRead, 1>;

/// A partition to read, after its shard's index and its rank.
type Unread = (usize, u64, RaftGroupId);

/// One client's watched partitions. Dropping it ends the watches.
pub struct WatchedFetches<B: IoBackend> {
    core: Rc<CoreFetches<B>>,
    id: FetchId,
    changes: Rc<Changes>,
    partitions: RaftGroupTable<Watched>,
    /// The partitions that may have to be read. The client is at the end of all others.
    ready: Vec<RaftGroupId>,
    shards: Vec<ShardFetch>,
    requests: u64,
}

impl Watched {
    fn mark_ready(&mut self, ready: &mut Vec<RaftGroupId>) {
        if self.key.is_some() && !std::mem::replace(&mut self.is_ready, true) {
            ready.push(self.part.raft_group);
        }
    }

    /// A follower does not report the loss of its leader as a change.
    fn is_at_end(&self) -> bool {
        self.end == Some(self.part.offset) && self.part.source == FetchSource::Leader
    }
}

impl<B: IoBackend> WatchedFetches<B> {
    /// The memory of a watched partition, here and on its shard.
    pub const PARTITION_BYTES: usize = 320;

    /// Watches nothing yet.
    pub fn new(core: &Rc<CoreFetches<B>>) -> WatchedFetches<B> {
        let changes = Rc::<Changes>::default();
        let id = core.router.add_change_listener(changes.clone());
        let (partitions, ready, shards) = Default::default();
        WatchedFetches { core: core.clone(), id, changes, partitions, ready, shards, requests: 0 }
    }

    /// The number of partitions that were ever fetched.
    pub fn partitions(&self) -> usize {
        self.partitions.len()
    }

    /// The shards of the current partitions.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.shards.iter().filter(|shard| shard.partitions > 0).map(|shard| shard.id)
    }

    /// The shard of a current partition.
    pub fn shard_of(&self, raft_group: RaftGroupId) -> Option<ShardId> {
        self.partitions.get(&raft_group).filter(|one| one.key.is_some()).map(|one| self.shards[one.shard].id)
    }

    /// Adds a partition to the following fetches, or changes it.
    pub fn set(&mut self, key: usize, id: ShardId, part: FetchPart) {
        let shard = self.shards.iter().position(|shard| shard.id == id).unwrap_or_else(|| {
            self.shards.push(ShardFetch { id, partitions: 0, bytes: 0, is_lagging: false });
            self.shards.len() - 1
        });
        let new = Watched {
            key: None,
            shard,
            part,
            end: None,
            last_stable: Offset(0),
            high_watermark: Offset(0),
            is_ready: false,
            result: (0, 0),
        };

        // A new offset or size limit leaves the watch valid. After any other change the partition must be
        // read.
        let one = self.partitions.entry(part.raft_group).or_insert(new);
        if (one.key, one.shard, one.part.leader_epoch, one.part.source)
            != (Some(key), shard, part.leader_epoch, part.source)
        {
            self.shards[one.shard].partitions -= usize::from(one.key.is_some());
            self.shards[shard].partitions += 1;
            one.key = Some(key);
            one.shard = shard;
            one.end = None;
        }
        one.part = part;
        one.mark_ready(&mut self.ready);
    }

    /// Leaves a partition out of the following fetches.
    pub fn remove(&mut self, raft_group: RaftGroupId) {
        if let Some(one) = self.partitions.get_mut(&raft_group) {
            self.shards[one.shard].partitions -= usize::from(one.key.take().is_some());
        }
    }

    /// Fetches the partitions, the lowest `rank` of a key first. One without a result is as its last result
    /// has described it, and has no records.
    pub async fn fetch(
        &mut self,
        bounds: FetchBounds,
        rank: impl Fn(usize) -> u64,
    ) -> SmallVec<PartitionRead, 1> {
        self.requests += 1;
        self.shards.iter_mut().for_each(|shard| (shard.bytes, shard.is_lagging) = (0, false));
        let count = self.shards.iter().map(|shard| shard.partitions).sum::<usize>();
        let mut reads = Reads::new();

        let is_direct = count <= DIRECT_PARTITIONS_MAX && self.shards().count() == 1;
        // A request that does not wait would miss a report that is on its way.
        let reads_all = is_direct || bounds.wait.is_zero() || bounds.bytes_min == 0;
        if reads_all && self.ready.iter().filter(|id| self.partitions[id].key.is_some()).count() < count {
            self.partitions.values_mut().for_each(|one| one.mark_ready(&mut self.ready));
        }
        let unread = self.take_unread(reads_all, &rank, &reads);
        debug_assert!(!reads_all || unread.len() == count, "every current partition is read once");

        // The crate's documentation gives the reason for each of these forms.
        if let [(shard, _, raft_group)] = unread[..]
            && count == 1
        {
            let one = &self.partitions[&raft_group];
            let (place, seen) = ((self.shards[shard].id, one.part), [one.last_stable, one.high_watermark]);
            let result = match self.core.fetch_cached(place, bounds) {
                Some(found) => Ok(found),
                None => self.core.fetch_shared(place, bounds, &self.changes, seen).await,
            };
            self.record(&unread, [result], false, &mut reads);
        } else if is_direct {
            let shard = self.shards[unread[0].0].id;
            let results = fetch_from(&self.core.router, shard, bounds, self.parts(&unread)).await;
            self.record(&unread, results, false, &mut reads);
        } else {
            // Boxed, or its state would be moved with every fetch of the forms above.
            Box::pin(self.read_and_wait(bounds, unread, &rank, &mut reads)).await;
            // The next request shows whether the client has taken the records.
            for read in &reads {
                self.partitions.entry(read.part.raft_group).and_modify(|one| one.mark_ready(&mut self.ready));
            }
        }
        reads
    }

    /// Reads `unread`, and then each partition whose change is reported, until the fetch is complete.
    async fn read_and_wait(
        &mut self,
        bounds: FetchBounds,
        mut unread: SmallVec<Unread, 4>,
        rank: &impl Fn(usize) -> u64,
        reads: &mut Reads,
    ) {
        let began = self.core.router.backend().now();
        let mut wait = bounds.wait;
        let mut rereads_left = REREADS_MIN + self.partitions.len() / PARTITIONS_PER_REREAD;
        loop {
            // Nothing is unread if the client is at the end of all partitions, or only removed ones have
            // changed.
            if !unread.is_empty() {
                let results = self.read(bounds, &unread).await;
                wait = wait_after(wait, bounds, &results);
                self.record(&unread, results, true, reads);
            }

            let left = fetch_deadline(began, wait).since(self.core.router.backend().now());
            if self.bytes() >= bounds.bytes_min || left.is_zero() {
                return;
            }
            // Without any bytes, a read repeats no work, so the reports remain the cheaper way.
            if self.bytes() > 0 && rereads_left == 0 {
                return Box::pin(self.gather(FetchBounds { wait: left, ..bounds }, rank, reads)).await;
            }

            if !self.wait_for_change(left).await {
                return;
            }
            rereads_left = rereads_left.saturating_sub(1);
            unread = self.take_unread(false, rank, reads);
        }
    }

    /// Waits for `bytes_min` on the shards, which count the appended bytes without reading them. Each waits
    /// for an equal part of the missing bytes, so the fetch cannot have enough before one of them responds.
    async fn gather(&mut self, bounds: FetchBounds, rank: &impl Fn(usize) -> u64, reads: &mut Reads) {
        let router = self.core.router.clone();
        let began = router.backend().now();
        let mut wait = bounds.wait;
        let count = self.shards().count();
        while self.bytes() < bounds.bytes_min && !self.changes.is_closing() {
            let left = began.plus(wait).since(router.backend().now());
            let missing = (bounds.bytes_min - self.bytes()).div_ceil(count);
            let found = Vec::from_iter(self.shards.iter().map(|shard| shard.bytes));
            self.partitions.values_mut().for_each(|one| one.mark_ready(&mut self.ready));
            let unread = self.take_unread(true, rank, reads);

            let requests = unread.chunk_by(|one, next| one.0 == next.0).map(|unread| {
                let shard = unread[0].0;
                // A shard must return what it has returned before, and may fill the space that is left.
                let space = bounds.bytes_max.saturating_sub(found.iter().sum());
                let bytes_max = found[shard] + space;
                let bounds =
                    FetchBounds { bytes_max, bytes_min: found[shard] + missing, wait: left, ..bounds };
                (self.shards[shard].id, request(&router, bounds, self.parts(unread)))
            });

            // The first shard to respond ends the round, since the others' parts of the missing bytes have
            // changed.
            let results = fetch_until_first(&router, requests.collect()).await;
            wait = wait_after(wait, bounds, &results);
            self.record(&unread, results, false, reads);
            if began.plus(wait) <= router.backend().now() {
                return;
            }
        }
    }

    /// The size of the records that the current request has found.
    fn bytes(&self) -> usize {
        self.shards.iter().map(|shard| shard.bytes).sum()
    }

    /// Returns false if the time is over or the node is shutting down.
    async fn wait_for_change(&self, limit: Duration) -> bool {
        let Changes { partitions, is_closing, wake } = &*self.changes;
        let has_changed = !partitions.borrow().is_empty();
        !is_closing.get()
            && (has_changed || timeout(self.core.router.backend(), limit, wake.notified()).await.is_ok())
    }

    /// Takes the reported changes and the ready partitions, and returns those to read, in order.
    fn take_unread(
        &mut self,
        reads_all: bool,
        rank: &impl Fn(usize) -> u64,
        reads: &Reads,
    ) -> SmallVec<Unread, 4> {
        for raft_group in self.changes.partitions.borrow_mut().drain(..) {
            let Some(one) = self.partitions.get_mut(&raft_group) else { continue };
            one.end = None;
            one.mark_ready(&mut self.ready);
        }

        let mut unread = SmallVec::new();
        for raft_group in self.ready.drain(..) {
            let one = self.partitions.get_mut(&raft_group).expect("no partition leaves the table");
            one.is_ready = false;
            let Some(key) = one.key.filter(|_| reads_all || !one.is_at_end()) else { continue };
            let shard = &mut self.shards[one.shard];
            match one.result {
                // The new result will replace one of this request, which must not count against its limit.
                (request, at) if request == self.requests => shard.bytes -= bytes_of(&reads[at].result),
                _ => shard.is_lagging |= one.part.offset < one.last_stable,
            }
            unread.push((one.shard, rank(key), raft_group));
        }

        // By shard, so that each gets one request.
        unread.sort_unstable();
        unread
    }

    fn parts(&self, unread: &[Unread]) -> Vec<FetchPart> {
        unread.iter().map(|(.., raft_group)| self.partitions[raft_group].part).collect()
    }

    /// Reads partitions on all their shards at once, without waiting for records.
    async fn read(&self, bounds: FetchBounds, unread: &[Unread]) -> Vec<Result<FetchedPart>> {
        let FetchBounds { bytes_max, bytes_min, was_refused, isolation, .. } = bounds;
        let shares = shares(
            bytes_max,
            self.shards().count(),
            self.shards.iter().filter(|shard| shard.is_lagging).count(),
        );
        let call = |unread: &[Unread]| {
            let shard = &self.shards[unread[0].0];
            let count = unread.len();
            let request = Fetch {
                fetch_id: self.id,
                parts: self.parts(unread),
                bytes_max: shares[usize::from(shard.is_lagging)].saturating_sub(shard.bytes),
                bytes_min,
                is_multi_shard: true,
                wait: Duration::ZERO,
                was_refused,
                isolation,
            };
            let response = self.core.router.call(shard.id, request);
            async move { response.await.unwrap_or_else(|error| vec![Err(error); count]) }
        };

        // The first shard is called from this task: most reads involve only one, and need no other task.
        let mut by_shard = unread.chunk_by(|one, next| one.0 == next.0);
        let Some(first) = by_shard.next() else { return Vec::new() };
        let others = Vec::from_iter(by_shard.map(|unread| self.core.router.backend().spawn(call(unread))));
        let mut results = call(first).await;
        for other in others {
            results.extend(other.await);
        }
        results
    }

    /// Adds results to `reads`, in place of earlier ones for the same partitions. `is_watched` means that
    /// their shards will report the next change; otherwise the next request must read them again.
    fn record(
        &mut self,
        unread: &[Unread],
        results: impl IntoIterator<Item = Result<FetchedPart>>,
        is_watched: bool,
        reads: &mut Reads,
    ) {
        let results = results.into_iter();
        debug_assert_eq!(results.size_hint().0, unread.len(), "each partition has one result");
        for ((shard, _, raft_group), result) in unread.iter().zip(results) {
            let one = self.partitions.get_mut(raft_group).expect("no partition leaves the table");
            one.end = result.as_ref().ok().filter(|_| is_watched).map(|part| part.high_watermark);
            if !is_watched {
                one.mark_ready(&mut self.ready);
            }
            if let Ok(part) = &result {
                (one.last_stable, one.high_watermark) = (part.last_stable, part.high_watermark);
            }
            self.shards[*shard].bytes += bytes_of(&result);
            if one.result.0 == self.requests {
                reads[one.result.1].result = result;
            } else {
                one.result = (self.requests, reads.len());
                reads.push(PartitionRead {
                    key: one.key.expect("a removed partition is not read"),
                    part: one.part,
                    result,
                });
            }
        }
    }
}

impl<B: IoBackend> Drop for WatchedFetches<B> {
    fn drop(&mut self) {
        self.core.router.remove_change_listener(self.id);
        self.shards.iter().for_each(|shard| drop(self.core.router.call(shard.id, CompleteFetch(self.id))));
    }
}

/// The size limits of a shard without a backlog, and of one with a backlog. They do not depend on which
/// shards have new records, because data that was read ahead for one limit is read again for a smaller one.
fn shares(bytes_max: usize, shards: usize, lagging: usize) -> [usize; 2] {
    debug_assert!(lagging <= shards, "only a shard with partitions can lag");
    // At least half of the response goes to the shards with a backlog.
    let other = bytes_max / shards.max(1) / if lagging > 0 { 2 } else { 1 };
    [other, (bytes_max - other * (shards - lagging)) / lagging.max(1)]
}

/// The total wait of a fetch after these results. An error or a partition with more records ends it.
fn wait_after(wait: Duration, bounds: FetchBounds, results: &[Result<FetchedPart>]) -> Duration {
    results.iter().fold(wait, |wait, result| match result {
        Ok(part) if !part.is_truncated => wait,
        Err(_) if bounds.was_refused => wait.min(REFUSED_WAIT),
        _ => Duration::ZERO,
    })
}

fn bytes_of(result: &Result<FetchedPart>) -> usize {
    result.iter().flat_map(|part| &part.records).map(|run| run.len()).sum()
}
