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
const TURN_PARTS: usize = 1000;

/// What the parts of a fetch have brought so far, with its sums.
struct Found {
    request: Fetch,
    parts: Vec<Result<FetchedPart>>,
    bytes: usize,
    refused: usize,
    cut: usize,
    /// What of `bytes` the asker knows.
    reported: usize,
}

impl Found {
    /// Takes what a part has now, in place of what it had.
    fn put(&mut self, part: usize, now: Result<FetchedPart>) {
        let counts = |part: &Result<FetchedPart>| match part {
            Ok(part) => (bytes_of(&part.records), 0, usize::from(part.is_cut)),
            Err(_) => (0, 1, 0),
        };
        let (bytes, refused, cut) = counts(&now);
        let (bytes_before, refused_before, cut_before) = counts(&self.parts[part]);
        self.parts[part] = now;
        self.bytes = self.bytes + bytes - bytes_before;
        self.refused = self.refused + refused - refused_before;
        self.cut = self.cut + cut - cut_before;
    }

    /// Whether an answer is worth it now, whatever other shards have found.
    fn is_enough(&self) -> bool {
        self.bytes >= self.request.bytes_min
            || self.cut > 0
            || (self.refused > 0 && !self.request.was_refused)
    }

    /// How much more there is than the asker knows, where that matters to him.
    fn take_delta(&mut self) -> Option<i64> {
        let delta = self.bytes as i64 - self.reported as i64;
        self.reported = self.bytes;
        (self.request.is_shared && delta != 0).then_some(delta)
    }

    /// How long to wait for more in all.
    fn wait(&self) -> Duration {
        if self.refused > 0 { self.request.wait.min(REFUSED_WAIT) } else { self.request.wait }
    }
}

/// What a waiting fetch is woken for.
#[derive(Default)]
pub(super) struct Waiting {
    /// The parts that have moved.
    moved: RefCell<BTreeSet<usize>>,
    /// It shall answer with what it has.
    must_complete: Cell<bool>,
    wake: Notify,
}

impl Waiting {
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
        self.moved.borrow_mut().clear();
    }
}

impl Watcher for Waiting {
    fn moved(&self, key: u64) {
        self.moved.borrow_mut().insert(key as usize);
        self.wake.notify_one();
    }
}

impl<B: IoBackend> ShardService<B> {
    /// From this call on it can be hurried.
    pub(crate) fn fetch(
        self: Rc<Self>,
        request: Fetch,
    ) -> impl Future<Output = Result<Vec<Result<FetchedPart>>>> + 'static {
        let waiting = Rc::new(Waiting::default());
        let ticket = request.ticket;
        self.fetches.borrow_mut().insert(ticket, waiting.clone());
        async move {
            let all: Vec<usize> = (0..request.parts.len()).collect();
            let parts = vec![Ok(FetchedPart::default()); all.len()];
            let mut found = Found { request, parts, bytes: 0, refused: 0, cut: 0, reported: 0 };
            self.read_parts(&mut found, &all).await;
            if !found.request.wait.is_zero() && !self.is_enough(&mut found) && !waiting.must_complete.get() {
                self.wait_for_more(&mut found, &waiting).await;
            }
            self.fetches.borrow_mut().remove(&ticket);
            Ok(found.parts)
        }
    }

    /// Whether a fetch shall be answered now. If not, and other shards belong to it, its asker adds up what there is.
    fn is_enough(&self, found: &mut Found) -> bool {
        let is_enough = found.is_enough();
        if !is_enough
            && let Some(delta) = found.take_delta()
            && let Some(router) = self.router.upgrade()
        {
            router.report_fetch_progress(found.request.ticket, delta);
        }
        is_enough
    }

    async fn wait_for_more(&self, found: &mut Found, waiting: &Rc<Waiting>) {
        let watcher: Rc<dyn Watcher> = waiting.clone();
        let watched: Vec<_> = (0..)
            .zip(&found.request.parts)
            .filter_map(|(key, part)| {
                let partition = self.partition(part.raft_group, part.leader_epoch).ok()?;
                let watch = partition.watch(watcher.clone(), key);
                Some((partition, watch))
            })
            .collect();
        // What came between the first look and the watch would wake nobody.
        *waiting.moved.borrow_mut() = (0..found.parts.len()).collect();
        let backend = self.shard.backend();
        let began = backend.now();
        loop {
            let parts = Vec::from_iter(waiting.moved.take());
            self.read_parts(found, &parts).await;
            let is_enough = self.is_enough(found);
            let left = began.plus(found.wait()).since(backend.now());
            if is_enough
                || waiting.must_complete.get()
                || left.is_zero()
                || timeout(backend, left, waiting.wake.notified()).await.is_err()
            {
                break;
            }
        }
        watched.into_iter().for_each(|(partition, watch)| partition.unwatch(watch));
    }

    pub(crate) fn complete_fetch(
        self: Rc<Self>,
        CompleteFetch(ticket): CompleteFetch,
    ) -> impl Future<Output = Result<()>> + 'static {
        if let Some(fetch) = self.fetches.borrow().get(&ticket) {
            fetch.complete();
        }
        ready(Ok(()))
    }

    async fn read_parts(&self, found: &mut Found, parts: &[usize]) {
        // What they had makes room for what they have.
        parts.iter().for_each(|part| found.put(*part, Ok(FetchedPart::default())));
        for some in parts.chunks(TURN_PARTS) {
            for &part in some {
                let now = self.read_part(found, found.request.parts[part]).await;
                found.put(part, now);
            }
            if some.len() == TURN_PARTS {
                self.shard.backend().yield_now().await;
            }
        }
    }

    /// Reads one partition. Only the first one with records may exceed the limits, so that a fetch always makes
    /// progress (KIP-74).
    async fn read_part(&self, found: &Found, part: FetchPart) -> Result<FetchedPart> {
        let partition = self.partition(part.raft_group, part.leader_epoch)?;
        let usual = part.bytes_max.min(found.request.bytes_max);
        let bytes_max = usual.min(found.request.bytes_max.saturating_sub(found.bytes));
        let is_first = found.bytes == 0;
        // What leaves for sure.
        let capacity = match (is_first, found.request.is_shared) {
            (true, false) => usize::MAX,
            (true, true) => found.request.bytes_max,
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
            false if found.bytes + bytes_of(&records) < found.request.bytes_min => end_of(&records),
            false => None,
        };
        // A new leader does not know yet how far others have read: an end never falls.
        let high_watermark = partition.readable_end()?;
        let is_cut = next.is_some_and(|next| next < high_watermark);
        Ok(FetchedPart { high_watermark, log_start: partition.log_start(), records, is_cut })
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
            self.ahead.begin(&self.shard, partition, FetchPart { bytes_max: usual, ..part });
            return Ok(records);
        }
        let records = match self.ahead.take(&part) {
            Some(reading) => reading.await?,
            None => self.shard.read(partition, part.offset, part.bytes_max).await?,
        };
        if bytes_of(&records) > capacity {
            self.ahead.keep(&self.shard, part, &records);
        }
        if let Some(offset) = end_of(&records) {
            self.ahead.begin(&self.shard, partition, FetchPart { offset, bytes_max: usual, ..part });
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
