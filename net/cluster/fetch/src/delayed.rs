//! Delayed fetch on one shard: reads several partitions and waits until they have enough data. Batches are
//! returned as the log stores them. It reads again only when enough bytes may have arrived, and only the
//! partitions that advanced.

use crate::limits::{REFUSED_WAIT, fetch_deadline};
use crate::read::{bytes_of, partition_in_epoch};
use crate::read_ahead::ReadAhead;
use crate::waiter::FetchWaiter;
use crate::watches::Watches;
use flumen_engine::{Shard, Watcher};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::Result;
use flumen_rpc::{CompleteFetch, Fetch, FetchId, FetchedPart, Router};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The core is yielded after reading this many partitions, which takes about 100 µs.
const YIELD_EVERY_PARTS: usize = 1000;
/// The core is yielded after a fetch has collected this many bytes.
const YIELD_EVERY_BYTES: usize = 4 << 20;

/// The results of a fetch so far, with running totals.
pub(crate) struct FetchState {
    pub(crate) request: Fetch,
    parts: Vec<Result<FetchedPart>>,
    pub(crate) bytes: usize,
    failed: usize,
    truncated: usize,
    /// The sum of [`flumen_engine::Partition::notifications`] before each read.
    pub(crate) notifications: Cell<u64>,
}

impl FetchState {
    /// Replaces the result of one partition.
    fn replace(&mut self, part: usize, now: Result<FetchedPart>) {
        let counts = |part: &Result<FetchedPart>| match part {
            Ok(part) => (bytes_of(&part.records), 0, usize::from(part.is_truncated)),
            Err(_) => (0, 1, 0),
        };
        let (bytes, failed, truncated) = counts(&now);
        let (bytes_before, failed_before, truncated_before) = counts(&self.parts[part]);
        self.parts[part] = now;
        self.bytes = self.bytes + bytes - bytes_before;
        self.failed = self.failed + failed - failed_before;
        self.truncated = self.truncated + truncated - truncated_before;
    }

    /// Whether the fetch can complete now.
    fn is_enough(&self) -> bool {
        self.bytes >= self.request.bytes_min
            || self.truncated > 0
            || (self.failed > 0 && !self.request.was_refused)
    }

    /// The least that must be appended before the fetch can complete: by `bytes_min`, or because a partition
    /// then has more than its own limit.
    fn bytes_missing(&self) -> usize {
        let spaces = self.parts.iter().zip(&self.request.parts).map(|(found, part)| match found {
            Ok(found) => part.bytes_max.saturating_sub(bytes_of(&found.records)),
            Err(_) => 0,
        });
        spaces.fold(self.request.bytes_min.saturating_sub(self.bytes), usize::min)
    }

    /// The total time to wait for more data.
    fn wait(&self) -> Duration {
        if self.failed > 0 { self.request.wait.min(REFUSED_WAIT) } else { self.request.wait }
    }
}

/// The delayed fetches of one shard, and what it keeps between fetches.
pub struct ShardFetches<B: IoBackend> {
    pub(crate) shard: Rc<Shard<B>>,
    /// For reports of changes. Weak, because the router owns the shard's handlers.
    pub(crate) router: Weak<Router<B>>,
    /// The running fetches and acquire requests.
    waiters: RefCell<BTreeMap<FetchId, Rc<FetchWaiter>>>,
    /// An unused waiter, which saves the next fetch an allocation.
    spare_waiter: Cell<Option<Rc<FetchWaiter>>>,
    pub(crate) watches: Watches<B>,
    pub(crate) read_ahead: ReadAhead<B>,
}

impl<B: IoBackend> ShardFetches<B> {
    /// Creates the state of a shard, and spawns the task that reports changes.
    pub fn start(shard: &Rc<Shard<B>>, router: &Rc<Router<B>>) -> Rc<ShardFetches<B>> {
        let fetches = Rc::new(ShardFetches {
            shard: shard.clone(),
            router: Rc::downgrade(router),
            waiters: RefCell::default(),
            spare_waiter: Cell::new(None),
            watches: Watches::new(),
            read_ahead: ReadAhead::new(shard),
        });
        drop(router.backend().spawn(fetches.clone().report_changes()));
        fetches
    }

    /// Registers a request that waits, so that a [`CompleteFetch`] or the shutdown completes it.
    pub fn add_waiter(&self, fetch_id: FetchId) -> Rc<FetchWaiter> {
        let waiter = self.spare_waiter.take().unwrap_or_default();
        debug_assert!(!waiter.must_complete(), "a completed waiter is never reused");
        self.waiters.borrow_mut().insert(fetch_id, waiter.clone());
        waiter
    }

    /// Unregisters a request that has ended.
    pub fn remove_waiter(&self, fetch_id: FetchId) {
        self.waiters.borrow_mut().remove(&fetch_id);
    }

    /// Completes all waiting requests, ends the reports and frees the cache.
    pub fn close(&self) {
        self.watches.close();
        self.read_ahead.clear();
        self.waiters.borrow().values().for_each(|waiter| waiter.complete());
    }

    /// The fetch is registered when this returns, so a later [`CompleteFetch`] finds it.
    pub fn fetch(
        self: Rc<Self>,
        request: Fetch,
    ) -> impl Future<Output = Result<Vec<Result<FetchedPart>>>> + 'static {
        let fetch_id = request.fetch_id;
        let waiter = self.add_waiter(fetch_id);
        // Reports travel only between the cores of one node.
        if request.is_multi_shard && fetch_id.node == self.shard.node() {
            self.watches.begin(fetch_id);
        }

        async move {
            // A consumer must see every record whose producer has its ack.
            self.shard.wait_for_acked(|_| true).await;
            let all = 0..request.parts.len();
            let parts = vec![Ok(FetchedPart::default()); all.len()];
            let mut state =
                FetchState { request, parts, bytes: 0, failed: 0, truncated: 0, notifications: Cell::new(0) };
            self.read_parts(&mut state, all).await;

            if !state.request.wait.is_zero() && !state.is_enough() && !waiter.must_complete() {
                // Boxed, or its state would be moved with every fetch that need not wait.
                Box::pin(self.wait_for_more(&mut state, &waiter)).await;
            } else if !waiter.must_complete() {
                // It has watched nothing, so it is as good as a new one.
                self.spare_waiter.set(Some(waiter));
            }

            debug_assert_eq!(
                state.bytes,
                state.parts.iter().flatten().map(|part| bytes_of(&part.records)).sum::<usize>()
            );
            self.remove_waiter(fetch_id);
            Ok(state.parts)
        }
    }

    /// Waits until the fetch has enough, its time is over, or it must complete.
    async fn wait_for_more(&self, state: &mut FetchState, waiter: &Rc<FetchWaiter>) {
        let watcher: Rc<dyn Watcher> = waiter.clone();
        let watched: Vec<_> = (0..)
            .zip(&state.request.parts)
            .filter_map(|(key, part)| {
                let partition = partition_in_epoch(&self.shard, part.raft_group, part.leader_epoch).ok()?;
                let watch = partition.watch(watcher.clone(), key);
                Some((partition, watch))
            })
            .collect();

        // A change between the first read and the watch has caused no wake-up.
        let notifications = watched.iter().map(|(partition, _)| partition.notifications()).sum::<u64>();
        if watched.len() != state.parts.len() || notifications != state.notifications.get() {
            (0..state.parts.len()).for_each(|part| waiter.on_progress(part as u64));
        }

        let backend = self.shard.backend();
        let began = backend.now();
        while !state.is_enough() && !waiter.must_complete() {
            // An error that the client has just received does not end the wait, but shortens it.
            let left = fetch_deadline(began, state.wait()).since(backend.now());
            waiter.sleep_through(state.bytes_missing());
            let is_over = left.is_zero() || timeout(backend, left, waiter.woken()).await.is_err();

            // This includes the appends that were too small for a wake-up.
            let parts = waiter.take_changed();
            // Clear the old results first, so that they do not count against the size limit.
            parts.iter().for_each(|part| state.replace(*part, Ok(FetchedPart::default())));
            self.read_parts(state, parts).await;
            if is_over {
                break;
            }
        }

        watched.into_iter().for_each(|(partition, watch)| partition.unwatch(watch));
    }

    /// Completes a waiting request now, and ends the watches under its id.
    pub fn complete_fetch(
        self: Rc<Self>,
        CompleteFetch(fetch_id): CompleteFetch,
    ) -> impl Future<Output = Result<()>> + 'static {
        if let Some(fetch) = self.waiters.borrow().get(&fetch_id) {
            fetch.complete();
        }
        self.watches.end(fetch_id);
        ready(Ok(()))
    }

    async fn read_parts(&self, state: &mut FetchState, parts: impl IntoIterator<Item = usize>) {
        for (count, part) in (1..).zip(parts) {
            let now = self.read_part(state, &state.request.parts[part]).await;
            let before = state.bytes;
            state.replace(part, now);
            if count % YIELD_EVERY_PARTS == 0 || state.bytes / YIELD_EVERY_BYTES > before / YIELD_EVERY_BYTES
            {
                self.shard.backend().yield_now().await;
            }
        }
    }
}
