//! The fetches of one client over several shards. A shard watches each partition that it has read, also between requests,
//! and reports its next change once. So a fetch waits on the client's core, and calls only the shards that have something new.

use crate::fetch::{FetchBounds, FetchId, REFUSED_WAIT, fetch_deadline};
use crate::request::{CompleteFetch, Fetch, FetchPart, FetchSource, FetchedPart};
use crate::router::Router;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::{Offset, RaftGroupId, Result, ShardId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The changes that shards have reported to one [`WatchedFetches`].
#[derive(Default)]
pub(crate) struct Changes {
    partitions: RefCell<BTreeSet<RaftGroupId>>,
    is_closing: Cell<bool>,
    wake: Notify,
}

impl Changes {
    pub(crate) fn add(&self, partitions: Vec<RaftGroupId>) {
        self.partitions.borrow_mut().extend(partitions);
        self.wake.notify_all();
    }

    /// Ends the wait, because the node shuts down.
    pub(crate) fn close(&self) {
        self.is_closing.set(true);
        self.wake.notify_all();
    }
}

/// A partition as of its last read.
#[derive(Default)]
struct Watched {
    /// The shard and the leader epoch of that read; `None` after an error or a change.
    valid_for: Option<(ShardId, Option<u32>)>,
    high_watermark: Offset,
    log_start: Offset,
    last_stable: Offset,
    /// The last request that named it, and its shard's index and its own there.
    position: (u64, usize, usize),
}

/// One shard's part of a request.
struct ShardFetch {
    shard: ShardId,
    parts: Vec<FetchPart>,
    results: Vec<Result<FetchedPart>>,
    bytes: usize,
    /// The indexes of the partitions that must be read.
    unread: BTreeSet<usize>,
    /// The client is known to be behind in one of them.
    is_lagging: bool,
}

/// One client's watched partitions. Dropping it ends the watches.
pub struct WatchedFetches<B: IoBackend> {
    router: Rc<Router<B>>,
    id: FetchId,
    changes: Rc<Changes>,
    partitions: BTreeMap<RaftGroupId, Watched>,
    shards: BTreeSet<ShardId>,
    requests: u64,
}

impl<B: IoBackend> WatchedFetches<B> {
    /// The memory of a watched partition, here and on its shard.
    pub const PARTITION_BYTES: usize = 256;

    /// Watches nothing yet.
    pub fn new(router: &Rc<Router<B>>) -> WatchedFetches<B> {
        let (id, changes) = (router.next_fetch_id(), Rc::<Changes>::default());
        router.watched_fetches.borrow_mut().insert(id.number, changes.clone());
        WatchedFetches {
            router: router.clone(),
            id,
            changes,
            partitions: BTreeMap::new(),
            shards: BTreeSet::new(),
            requests: 0,
        }
    }

    /// The number of partitions that were ever fetched.
    pub fn partitions(&self) -> usize {
        self.partitions.len()
    }

    /// Fetches partitions, grouped by shard and in the order in which they are to be served. The results are in the same order.
    pub async fn fetch(
        &mut self,
        bounds: FetchBounds,
        by_shard: Vec<(ShardId, Vec<FetchPart>)>,
    ) -> Vec<Vec<Result<FetchedPart>>> {
        let (began, mut wait) = (self.router.backend().now(), bounds.wait);
        self.requests += 1;
        self.take_changes(&mut []);
        // A request that does not wait would miss a report that is on its way.
        let waits = !wait.is_zero() && bounds.bytes_min > 0;
        let mut fetches = Vec::from_iter(
            by_shard.into_iter().enumerate().map(|(index, of_shard)| self.plan(index, of_shard, waits)),
        );
        loop {
            wait = wait.min(self.read(bounds, &mut fetches).await);
            let left = fetch_deadline(began, wait).since(self.router.backend().now());
            let is_enough = fetches.iter().map(|fetch| fetch.bytes).sum::<usize>() >= bounds.bytes_min;
            if is_enough || left.is_zero() || !self.wait_for_change(left).await {
                return fetches.into_iter().map(|fetch| fetch.results).collect();
            }
            self.take_changes(&mut fetches);
        }
    }

    /// Fills in the results of the unchanged partitions that the client has read to their end.
    fn plan(
        &mut self,
        index: usize,
        (shard, parts): (ShardId, Vec<FetchPart>),
        may_skip: bool,
    ) -> ShardFetch {
        let (mut results, mut unread, mut is_lagging) =
            (Vec::with_capacity(parts.len()), BTreeSet::new(), false);
        for (number, part) in parts.iter().enumerate() {
            let watched = self.partitions.entry(part.raft_group).or_default();
            watched.position = (self.requests, index, number);
            let Watched { valid_for, high_watermark, log_start, last_stable, .. } = *watched;
            // A follower does not report the loss of its leader as a change.
            let may_skip = may_skip && part.source == FetchSource::Leader;
            if !may_skip || valid_for != Some((shard, part.leader_epoch)) || part.offset != high_watermark {
                unread.insert(number);
            }
            is_lagging |= part.offset < last_stable;
            results.push(Ok(FetchedPart {
                high_watermark,
                log_start,
                last_stable,
                ..FetchedPart::default()
            }));
        }
        self.shards.insert(shard);
        ShardFetch { shard, parts, results, bytes: 0, unread, is_lagging }
    }

    async fn wait_for_change(&self, limit: Duration) -> bool {
        let Changes { partitions, is_closing, wake } = &*self.changes;
        let has_changed = !partitions.borrow().is_empty();
        !is_closing.get()
            && (has_changed || timeout(self.router.backend(), limit, wake.notified()).await.is_ok())
    }

    fn take_changes(&mut self, fetches: &mut [ShardFetch]) {
        for raft_group in self.changes.partitions.take() {
            let Some(watched) = self.partitions.get_mut(&raft_group) else { continue };
            watched.valid_for = None;
            let (request, index, number) = watched.position;
            if request == self.requests && fetches[index].unread.insert(number) {
                fetches[index].bytes -= bytes_of(&fetches[index].results[number]);
            }
        }
    }

    /// Reads the unread partitions on all their shards at once. Returns the longest wait that the results allow.
    async fn read(&mut self, bounds: FetchBounds, fetches: &mut [ShardFetch]) -> Duration {
        let FetchBounds { bytes_max, bytes_min, mut wait, was_refused, isolation } = bounds;
        let shares =
            shares(bytes_max, fetches.len(), fetches.iter().filter(|fetch| fetch.is_lagging).count());
        let calls = fetches.iter_mut().filter(|fetch| !fetch.unread.is_empty()).map(|fetch| {
            let parts = fetch.unread.iter().map(|number| fetch.parts[*number]).collect();
            let bytes_max = shares[usize::from(fetch.is_lagging)].saturating_sub(fetch.bytes);
            let request = Fetch {
                fetch_id: self.id,
                parts,
                bytes_max,
                bytes_min,
                is_multi_shard: true,
                wait: Duration::ZERO,
                was_refused,
                isolation,
            };
            (self.router.backend().spawn(self.router.call(fetch.shard, request)), fetch)
        });
        for (call, fetch) in Vec::from_iter(calls) {
            let results = call.await.unwrap_or_else(|error| vec![Err(error); fetch.unread.len()]);
            for (number, result) in std::mem::take(&mut fetch.unread).into_iter().zip(results) {
                let watched = self.partitions.entry(fetch.parts[number].raft_group).or_default();
                watched.valid_for = result.is_ok().then_some((fetch.shard, fetch.parts[number].leader_epoch));
                if let Ok(FetchedPart { high_watermark, log_start, last_stable, .. }) = result {
                    *watched = Watched { high_watermark, log_start, last_stable, ..*watched };
                }
                wait = match &result {
                    Ok(part) if !part.is_truncated => wait,
                    Err(_) if was_refused => wait.min(REFUSED_WAIT),
                    _ => Duration::ZERO,
                };
                fetch.bytes += bytes_of(&result);
                fetch.results[number] = result;
            }
        }
        wait
    }
}

impl<B: IoBackend> Drop for WatchedFetches<B> {
    fn drop(&mut self) {
        self.router.watched_fetches.borrow_mut().remove(&self.id.number);
        self.shards.iter().for_each(|shard| drop(self.router.call(*shard, CompleteFetch(self.id))));
    }
}

/// The size limits of a shard without a backlog, and of one with a backlog. They do not depend on which shards have new
/// records, because data that was read ahead for one limit is read again for a smaller one.
fn shares(bytes_max: usize, shards: usize, lagging: usize) -> [usize; 2] {
    let other = bytes_max / shards.max(1) / if lagging > 0 { 2 } else { 1 };
    [other, (bytes_max - other * (shards - lagging)) / lagging.max(1)]
}

fn bytes_of(result: &Result<FetchedPart>) -> usize {
    result.iter().flat_map(|part| &part.records).map(|run| run.len()).sum()
}
