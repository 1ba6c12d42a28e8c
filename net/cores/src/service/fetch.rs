//! Reading several partitions of one shard for one fetch, and waiting until they have enough. Batches come as the log
//! keeps them. Only partitions that have moved are read again.

use super::ShardService;
use crate::request::{CompleteFetch, Fetch, FetchPart, FetchedPart};
use bytes::Bytes;
use flumen_engine::{Partition, TailRead, Watcher};
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::batch::Batches;
use flumen_model::{Offset, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::{Future, ready};
use std::rc::Rc;
use std::time::Duration;

/// So long a client that was refused waits when it asks for the same again: some never pause by themselves.
pub const REFUSED_WAIT: Duration = Duration::from_millis(100);
/// So many partitions are read before others have a turn on this core: they take some 100 µs.
const YIELD_EVERY_PARTS: usize = 1000;

/// What the parts of a fetch have brought so far, with its sums.
struct FetchState {
    request: Fetch,
    parts: Vec<Result<FetchedPart>>,
    bytes: usize,
    refused: usize,
    truncated: usize,
    /// What of `bytes` the asker knows.
    reported: usize,
}

impl FetchState {
    /// Takes what a part has now, in place of what it had.
    fn replace(&mut self, part: usize, now: Result<FetchedPart>) {
        let counts = |part: &Result<FetchedPart>| match part {
            Ok(part) => (bytes_of(&part.records), 0, usize::from(part.is_truncated)),
            Err(_) => (0, 1, 0),
        };
        let (bytes, refused, truncated) = counts(&now);
        let (bytes_before, refused_before, truncated_before) = counts(&self.parts[part]);
        self.parts[part] = now;
        self.bytes = self.bytes + bytes - bytes_before;
        self.refused = self.refused + refused - refused_before;
        self.truncated = self.truncated + truncated - truncated_before;
    }

    /// Whether an answer is worth it now, whatever other shards have found.
    fn is_enough(&self) -> bool {
        self.bytes >= self.request.bytes_min
            || self.truncated > 0
            || (self.refused > 0 && !self.request.was_refused)
    }

    /// How much more there is than the asker knows, where that matters to him.
    fn take_delta(&mut self) -> Option<i64> {
        let delta = self.bytes as i64 - self.reported as i64;
        self.reported = self.bytes;
        (self.request.is_multi_shard && delta != 0).then_some(delta)
    }

    /// How long to wait for more in all.
    fn wait(&self) -> Duration {
        if self.refused > 0 { self.request.wait.min(REFUSED_WAIT) } else { self.request.wait }
    }
}

/// What a waiting fetch is woken for.
#[derive(Default)]
pub(super) struct FetchWaiter {
    /// The parts that have moved.
    advanced: RefCell<BTreeSet<usize>>,
    /// It shall answer with what it has.
    must_complete: Cell<bool>,
    wake: Notify,
}

impl FetchWaiter {
    pub(super) fn complete(&self) {
        self.must_complete.set(true);
        self.wake.notify_one();
    }

    pub(super) fn must_complete(&self) -> bool {
        self.must_complete.get()
    }

    /// Waits until something has moved, or it is hurried.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
        self.advanced.borrow_mut().clear();
    }
}

impl Watcher for FetchWaiter {
    fn on_progress(&self, key: u64) {
        self.advanced.borrow_mut().insert(key as usize);
        self.wake.notify_one();
    }
}

impl<B: IoBackend> ShardService<B> {
    /// From this call on it can be hurried.
    pub(crate) fn fetch(
        self: Rc<Self>,
        request: Fetch,
    ) -> impl Future<Output = Result<Vec<Result<FetchedPart>>>> + 'static {
        let waiter = Rc::new(FetchWaiter::default());
        let fetch_id = request.fetch_id;
        self.fetches.borrow_mut().insert(fetch_id, waiter.clone());
        async move {
            let all: Vec<usize> = (0..request.parts.len()).collect();
            let parts = vec![Ok(FetchedPart::default()); all.len()];
            let mut state = FetchState { request, parts, bytes: 0, refused: 0, truncated: 0, reported: 0 };
            self.read_parts(&mut state, &all).await;
            if !state.request.wait.is_zero() && !self.is_enough(&mut state) && !waiter.must_complete.get() {
                self.wait_for_more(&mut state, &waiter).await;
            }
            self.fetches.borrow_mut().remove(&fetch_id);
            Ok(state.parts)
        }
    }

    /// Whether a fetch shall be answered now. If not, and other shards belong to it, its asker adds up what there is.
    fn is_enough(&self, state: &mut FetchState) -> bool {
        let is_enough = state.is_enough();
        if !is_enough
            && let Some(delta) = state.take_delta()
            && let Some(router) = self.router.upgrade()
        {
            router.report_fetch_progress(state.request.fetch_id, delta);
        }
        is_enough
    }

    async fn wait_for_more(&self, state: &mut FetchState, waiter: &Rc<FetchWaiter>) {
        let watcher: Rc<dyn Watcher> = waiter.clone();
        let watched: Vec<_> = (0..)
            .zip(&state.request.parts)
            .filter_map(|(key, part)| {
                let partition = self.partition(part.raft_group, part.leader_epoch).ok()?;
                let watch = partition.watch(watcher.clone(), key);
                Some((partition, watch))
            })
            .collect();
        // What came between the first look and the watch would wake nobody.
        *waiter.advanced.borrow_mut() = (0..state.parts.len()).collect();
        let backend = self.shard.backend();
        let began = backend.now();
        loop {
            let parts = Vec::from_iter(waiter.advanced.take());
            self.read_parts(state, &parts).await;
            let is_enough = self.is_enough(state);
            let left = began.plus(state.wait()).since(backend.now());
            if is_enough
                || waiter.must_complete.get()
                || left.is_zero()
                || timeout(backend, left, waiter.wake.notified()).await.is_err()
            {
                break;
            }
        }
        watched.into_iter().for_each(|(partition, watch)| partition.unwatch(watch));
    }

    pub(crate) fn complete_fetch(
        self: Rc<Self>,
        CompleteFetch(fetch_id): CompleteFetch,
    ) -> impl Future<Output = Result<()>> + 'static {
        if let Some(fetch) = self.fetches.borrow().get(&fetch_id) {
            fetch.complete();
        }
        ready(Ok(()))
    }

    async fn read_parts(&self, state: &mut FetchState, parts: &[usize]) {
        // What they had makes room for what they have.
        parts.iter().for_each(|part| state.replace(*part, Ok(FetchedPart::default())));
        for some in parts.chunks(YIELD_EVERY_PARTS) {
            for &part in some {
                let now = self.read_part(state, state.request.parts[part]).await;
                state.replace(part, now);
            }
            if some.len() == YIELD_EVERY_PARTS {
                self.shard.backend().yield_now().await;
            }
        }
    }

    /// Reads one partition. Only the first one with records may exceed the limits, so that a fetch always makes
    /// progress (KIP-74).
    async fn read_part(&self, state: &FetchState, part: FetchPart) -> Result<FetchedPart> {
        let partition = self.partition(part.raft_group, part.leader_epoch)?;
        let usual = part.bytes_max.min(state.request.bytes_max);
        let bytes_max = usual.min(state.request.bytes_max.saturating_sub(state.bytes));
        let is_first = state.bytes == 0;
        // What leaves for sure.
        let capacity = match (is_first, state.request.is_multi_shard) {
            (true, false) => usize::MAX,
            (true, true) => state.request.bytes_max,
            (false, _) => bytes_max,
        };
        let mut records = match bytes_max == 0 && !is_first {
            true => partition.check_readable(part.offset).map(|()| Vec::new())?,
            false => {
                self.read(&partition, FetchPart { bytes_max, ..part }, usual, is_first, capacity).await?
            }
        };
        if !is_first && bytes_of(&records) > bytes_max {
            records.clear();
        }
        let next = match records.is_empty() {
            true => (!is_first).then_some(part.offset),
            // Only whoever waits for more needs to know.
            false if state.bytes + bytes_of(&records) < state.request.bytes_min => end_of(&records),
            false => None,
        };
        // A new leader does not know yet how far others have read: an end never falls.
        let high_watermark = partition.readable_end()?;
        let is_truncated = next.is_some_and(|next| next < high_watermark);
        Ok(FetchedPart { high_watermark, log_start: partition.log_start(), records, is_truncated })
    }

    /// Reads from memory, or what was read ahead, or from disk; then ahead of what the client will ask for next, in
    /// pieces of the `usual` size. One batch that has no `room` is kept: it may have to be asked for again.
    async fn read(
        &self,
        partition: &Rc<Partition<B>>,
        part: FetchPart,
        usual: usize,
        is_first: bool,
        capacity: usize,
    ) -> Result<Vec<Bytes>> {
        let mut records = Vec::new();
        if partition.read_tail(part.offset, part.bytes_max, &mut records)? != TailRead::OnDisk {
            return Ok(records);
        }
        if part.bytes_max < usual && !is_first {
            // The others have left too little room to go to the disk for it: this one comes first next time.
            self.read_ahead.start(&self.shard, partition, FetchPart { bytes_max: usual, ..part });
            return Ok(records);
        }
        let records = match self.read_ahead.take(&part) {
            Some(reading) => reading.await?,
            None => self.shard.read(partition, part.offset, part.bytes_max).await?,
        };
        if bytes_of(&records) > capacity {
            self.read_ahead.cache(&self.shard, part, &records);
        }
        if let Some(offset) = end_of(&records) {
            self.read_ahead.start(&self.shard, partition, FetchPart { offset, bytes_max: usual, ..part });
        }
        Ok(records)
    }
}

fn bytes_of(runs: &[Bytes]) -> usize {
    runs.iter().map(Bytes::len).sum()
}

/// The offset behind the last batch of some runs.
fn end_of(runs: &[Bytes]) -> Option<Offset> {
    Batches::new(runs.last()?).last().map(|batch| batch.next_offset())
}
