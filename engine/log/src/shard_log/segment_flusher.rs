//! The segment flusher. It moves committed batches from the cache to segments, off the ack path, once a
//! partition has enough for a large write or the cache is over its size. It never blocks an append, and
//! evicts only batches that are placed in a segment.

use super::eviction_order::Run;
use super::{LogEvents, ShardLog, ShardLogSpec};
use crate::raft_group_log::RaftGroupLog;
use flumen_io::IoBackend;
use flumen_model::node::limits::WRITE_GROUP_BYTES_MAX;
use flumen_model::{Code, Result};
use std::rc::Rc;
use std::time::Duration;

/// The size of a flush beside large journal writes. Producers write in bulk if the scheduler allows this
/// much.
const BULK_BYTES: usize = WRITE_GROUP_BYTES_MAX / 2;
/// How often a postponed flush checks whether the burst is over.
const POSTPONE_INTERVAL: Duration = Duration::from_millis(5);
/// A burst is over if it has needed no flush for this long.
const BURST_GAP: Duration = Duration::from_millis(500);

/// A burst must fit in the cache, and in the journal before checkpoints need its flushes.
pub(super) fn postponed_bytes_max(spec: &ShardLogSpec) -> u64 {
    (spec.limits.cache_bytes as u64 / 2).min(spec.journal_file_bytes * spec.journal_files as u64 * 3 / 8)
}

impl<B: IoBackend> ShardLog<B> {
    /// Runs the segment flusher until [`ShardLog::close`]. An error is a failed write other than a full disk,
    /// and the process must exit.
    pub async fn run_segment_flusher(&self, events: Rc<dyn LogEvents>) -> Result<()> {
        // The record bytes before the current burst, and the time at which it was last seen.
        let mut burst = (0, None);
        while !self.closing.get() {
            if !self.flush_queue.borrow().is_empty() && self.is_bulk() {
                let appended = self.stats.get().record_bytes;
                let now = self.backend.now();
                burst = (
                    if burst.1.is_none_or(|seen| now.since(seen) > BURST_GAP) { appended } else { burst.0 },
                    Some(now),
                );
                if self.may_postpone(appended - burst.0) {
                    self.evict_excess(&*events).await?;
                    self.backend.sleep(POSTPONE_INTERVAL).await;
                    continue;
                }
            }
            let next = self.flush_queue.borrow_mut().pop_front();
            match next {
                Some(log) => {
                    // Building a flush step takes time, so tasks that were just woken to send acks run first.
                    self.backend.yield_now().await;
                    log.flush_queued.set(false);
                    self.flush_to_segments(&log, &*events, false).await?;
                    // Evict here too, since under load the queue is never empty.
                    self.evict_excess(&*events).await?;
                }
                None if self.is_cache_over() && self.evict(&*events).await? => {}
                None => self.flush_wake.notified().await,
            }
        }
        Ok(())
    }

    /// Whether a partition has enough for a flush. A small flush delays small journal writes least, and a
    /// large one costs the device less.
    pub(super) fn is_worth_flushing(&self, unflushed: usize) -> bool {
        unflushed >= self.spec.limits.segment_flush_bytes && (unflushed >= BULK_BYTES || !self.is_bulk())
    }

    fn is_bulk(&self) -> bool {
        self.open_files.scheduler.limit_beside_acks(self.backend.recent()) >= Some(BULK_BYTES)
    }

    /// Whether a burst of this size may still have the device to itself. The journal bypass needs the flushes
    /// at once, to extend its segments.
    fn may_postpone(&self, burst_bytes: u64) -> bool {
        burst_bytes < postponed_bytes_max(&self.spec)
            && self.stats.get().record_bytes - burst_bytes > self.bypass.wanted_at.get()
    }

    async fn evict_excess(&self, events: &dyn LogEvents) -> Result<()> {
        let mut left = self.cache_order.borrow().len();
        while left > 0 && self.is_cache_over() && self.evict(events).await? {
            left -= 1;
        }
        Ok(())
    }

    fn is_cache_over(&self) -> bool {
        self.cached_bytes.get() > self.cache_size.get()
    }

    pub(super) async fn flush_to_segments(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        events: &dyn LogEvents,
        force: bool,
    ) -> Result<()> {
        let Some(segments) = log.segments() else { return Ok(()) };
        if log.is_removed() {
            return Ok(());
        }
        let roll = events.roll_limits(log.raft_group());
        match segments
            .writer()
            .flush(&self.backend, force, roll)
            .await
            .map_err(|error| log.label().annotate(error))
        {
            Ok(done) => {
                self.bump(|stats| {
                    stats.segment_flush_bytes += done.bytes;
                    stats.segments_rolled += done.sealed;
                });
                Ok(())
            }
            Err(error) if error.code == Code::DiskFull => {
                // The journal still has the batches, and the flush is retried when there is space.
                self.space.defer_flush(log, &error);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Evicts the batches of removed replicas, each of which keeps its whole log in memory.
    pub(super) fn evict_removed(&self) {
        self.cache_order.borrow_mut().retain(|Run { log, bytes, .. }| {
            if log.is_removed() {
                self.journal.written.borrow_mut().forget(log.raft_group());
                self.cached_bytes.set(self.cached_bytes.get().saturating_sub(*bytes));
            }
            !log.is_removed()
        });
    }

    /// Evicts the next run of cached batches, flushing them first if necessary. Returns false if nothing
    /// could be evicted.
    async fn evict(&self, events: &dyn LogEvents) -> Result<bool> {
        let next = self.cache_order.borrow_mut().pop(self.cache_size.get());
        let Some(Run { log, bytes, is_read }) = next else { return Ok(false) };
        let Some(segments) = log.segments().filter(|_| !log.is_removed()) else {
            self.cached_bytes.set(self.cached_bytes.get().saturating_sub(bytes));
            return Ok(true);
        };
        let mut freed = segments.evict(bytes);
        // A follower's early turn must not force a small flush, so its rest waits with the other batches.
        if freed < bytes && is_read {
            // Less than a block needs no write: it moves to the active segment's tail, outside the cache.
            self.flush_to_segments(&log, events, true).await?;
            freed += segments.evict(bytes - freed);
        }
        self.cached_bytes.set(self.cached_bytes.get().saturating_sub(freed));
        let left = bytes.saturating_sub(freed);
        if left > 0 {
            // The rest is less than a block and cannot be flushed yet, or the disk is full.
            self.cache_order.borrow_mut().push(&log, left, true);
        }
        Ok(freed > 0 || !is_read)
    }
}
