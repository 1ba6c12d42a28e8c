//! Delayed fetch on one shard: reads several partitions and waits until they have enough data. Batches are
//! returned as the log stores them. It reads again only when enough bytes may have arrived, and only the
//! partitions that advanced.

use crate::ShardService;
use crate::fetch_waiter::FetchWaiter;
use bytes::Bytes;
use flumen_engine::stored_offsets::end_of_exhausted_batch;
use flumen_engine::{Partition, StableRead, TailRead, Watcher};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::batch::Batches;
use flumen_model::node::transactions::{Isolation, upgrade_gap_markers};
use flumen_model::{Offset, Result};
use flumen_rpc::{CompleteFetch, Fetch, FetchPart, FetchSource, FetchedPart, REFUSED_WAIT, fetch_deadline};
use std::cell::Cell;
use std::future::{Future, ready};
use std::rc::Rc;
use std::time::Duration;

/// The core is yielded after reading this many partitions, which takes about 100 µs.
const YIELD_EVERY_PARTS: usize = 1000;
/// The core is yielded after a fetch has collected this many bytes.
const YIELD_EVERY_BYTES: usize = 4 << 20;

/// The results of a fetch so far, with running totals.
struct FetchState {
    request: Fetch,
    parts: Vec<Result<FetchedPart>>,
    bytes: usize,
    failed: usize,
    truncated: usize,
    /// The sum of [`Partition::notifications`] before each read.
    notifications: Cell<u64>,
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

impl<B: IoBackend> ShardService<B> {
    /// The fetch is registered when this returns, so a later [`CompleteFetch`] finds it.
    pub(crate) fn fetch(
        self: Rc<Self>,
        request: Fetch,
    ) -> impl Future<Output = Result<Vec<Result<FetchedPart>>>> + 'static {
        // A fetch that completed at once has left its waiter unused.
        let waiter = self.spare_waiter.take().unwrap_or_default();
        let fetch_id = request.fetch_id;
        self.fetches.borrow_mut().insert(fetch_id, waiter.clone());
        if request.is_multi_shard && fetch_id.node == self.shard.node() {
            self.watches.begin(fetch_id);
        }
        async move {
            self.shard.wait_for_acked(|_| true).await;
            let all = 0..request.parts.len();
            let parts = vec![Ok(FetchedPart::default()); all.len()];
            let mut state =
                FetchState { request, parts, bytes: 0, failed: 0, truncated: 0, notifications: Cell::new(0) };
            self.read_parts(&mut state, all).await;
            if !state.request.wait.is_zero() && !state.is_enough() && !waiter.must_complete() {
                Box::pin(self.wait_for_more(&mut state, &waiter)).await;
            } else if !waiter.must_complete() {
                self.spare_waiter.set(Some(waiter));
            }
            self.fetches.borrow_mut().remove(&fetch_id);
            Ok(state.parts)
        }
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
        // A change between the first read and the watch has caused no wake-up.
        let notifications = watched.iter().map(|(partition, _)| partition.notifications()).sum::<u64>();
        if watched.len() != state.parts.len() || notifications != state.notifications.get() {
            (0..state.parts.len()).for_each(|part| waiter.on_progress(part as u64));
        }
        let backend = self.shard.backend();
        let began = backend.now();
        while !state.is_enough() && !waiter.must_complete() {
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

    pub(crate) fn complete_fetch(
        self: Rc<Self>,
        CompleteFetch(fetch_id): CompleteFetch,
    ) -> impl Future<Output = Result<()>> + 'static {
        if let Some(fetch) = self.fetches.borrow().get(&fetch_id) {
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

    /// Reads one partition. Only the first one with records may exceed the limits, so that a fetch always
    /// makes progress (KIP-74).
    async fn read_part(&self, state: &FetchState, part: &FetchPart) -> Result<FetchedPart> {
        let partition = self.partition(part.raft_group, part.leader_epoch)?;
        state.notifications.set(state.notifications.get() + partition.notifications());
        self.watches.watch(state.request.fetch_id, &partition);
        if state.request.is_multi_shard && partition.is_acked_ahead() {
            // The client's next request must not reuse this result.
            self.watches.report(state.request.fetch_id, part.raft_group);
        }
        let usual = part.bytes_max.min(state.request.bytes_max);
        let bytes_max = usual.min(state.request.bytes_max.saturating_sub(state.bytes));
        let is_first = state.bytes == 0;
        // The size up to which the records are certain to fit the response.
        let capacity = match (is_first, state.request.is_multi_shard) {
            (true, false) => usize::MAX,
            (true, true) => state.request.bytes_max,
            (false, _) => bytes_max,
        };
        let read = async || {
            let mut part = FetchPart { bytes_max, ..*part };
            loop {
                let records = self.read(&partition, &part, usual, is_first, capacity).await?;
                match end_of_exhausted_batch(self.shard.backend(), &records, part.offset).await {
                    Some(end) if end < partition.high_watermark() => part.offset = end,
                    _ => break Ok(records),
                }
            }
        };
        let isolation = state.request.isolation;
        let replica = part.source.replica();
        let snapshots = partition.snapshots_installed();
        if part.source == FetchSource::AnyReplica {
            partition.admit_reader(part.offset, self.shard.backend().now())?;
        }
        let is_redirected = match part.source {
            FetchSource::Redirect(node) => {
                partition.may_redirect_to(node) && part.offset <= partition.high_watermark()
            }
            _ => false,
        };
        let is_downloading = !is_redirected
            && partition.remote().serves(part.offset)
            && self.is_downloading(state, &partition, part)?;
        let mut found = match is_redirected || is_downloading || (bytes_max == 0 && !is_first) {
            true => partition.check_readable(part.offset, replica).map(|()| StableRead::default())?,
            false => self.shard.read_stable(&partition, part.offset, isolation, read, replica).await?,
        };
        if (!is_first && bytes_of(&found.runs) > bytes_max) || partition.snapshots_installed() != snapshots {
            found = StableRead::default();
        }
        if partition.has_transactions() {
            found.runs.iter_mut().for_each(upgrade_gap_markers);
        }
        let StableRead { runs: records, aborted } = found;
        let next = match records.is_empty() {
            true => (!is_first && !is_downloading).then_some(part.offset),
            // Only needed if the fetch would otherwise wait for more.
            false if state.bytes + bytes_of(&records) < state.request.bytes_min => end_of(&records),
            false => None,
        };
        // A new leader does not know the previous high watermark yet, and a client must never see it
        // decrease.
        let high_watermark = partition.end_for(replica)?;
        let is_truncated =
            is_redirected || next.is_some_and(|next| next < partition.visible_end(isolation, high_watermark));
        let last_stable = partition.visible_end(Isolation::Committed, high_watermark);
        Ok(FetchedPart {
            high_watermark,
            log_start: partition.log_start(),
            records,
            is_truncated,
            last_stable,
            aborted,
        })
    }

    /// Whether the records are still being downloaded. A native request for one partition waits instead,
    /// because its client would take an empty result for a gap.
    fn is_downloading(
        &self,
        state: &FetchState,
        partition: &Rc<Partition<B>>,
        part: &FetchPart,
    ) -> Result<bool> {
        partition.check_readable(part.offset, part.source.replica())?;
        let waits = state.request.isolation == Isolation::Filtered && state.parts.len() == 1;
        Ok(!waits && !self.shard.jobs().tiering.reader.is_ready(partition, part.offset)?)
    }

    /// Reads from the in-memory tail, the read-ahead cache or the disk, then reads ahead in chunks of the
    /// `usual` size. A batch that exceeds `capacity` is cached, since the client may have to fetch it again.
    async fn read(
        &self,
        partition: &Rc<Partition<B>>,
        part: &FetchPart,
        usual: usize,
        is_first: bool,
        capacity: usize,
    ) -> Result<Vec<Bytes>> {
        let mut records = Vec::new();
        if partition.read_tail(part.offset, part.bytes_max, &mut records, part.source.replica())?
            != TailRead::OnDisk
        {
            return Ok(records);
        }
        // Boxed, or its state would be moved with every fetch.
        Box::pin(self.read_from_disk(partition, *part, usual, is_first, capacity)).await
    }

    async fn read_from_disk(
        &self,
        partition: &Rc<Partition<B>>,
        part: FetchPart,
        usual: usize,
        is_first: bool,
        capacity: usize,
    ) -> Result<Vec<Bytes>> {
        if part.bytes_max < usual && !is_first {
            // The remaining budget is too small to justify a disk read. This partition comes first in the
            // next fetch.
            self.read_ahead.start(partition, FetchPart { bytes_max: usual, ..part });
            return Ok(Vec::new());
        }
        let records = self.read_ahead.read(partition, part, capacity).await?;
        if let Some(offset) = end_of(&records) {
            self.read_ahead.start(partition, FetchPart { offset, bytes_max: usual, ..part });
        }
        Ok(records)
    }
}

fn bytes_of(runs: &[Bytes]) -> usize {
    runs.iter().map(Bytes::len).sum()
}

/// The offset after the last batch.
fn end_of(runs: &[Bytes]) -> Option<Offset> {
    Batches::new(runs.last()?).last().map(|batch| batch.next_offset())
}
