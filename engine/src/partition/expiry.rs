//! The expiry of a shard's producer states. As in Kafka, each replica decides by itself, and a forgotten
//! producer continues at any sequence. Time is counted in passes, so neither a clock step nor a paused
//! process ages anything.

use super::Partition;
use crate::Shard;
use flumen_io::IoBackend;
use flumen_io::local::ScanPacer;
use flumen_replication::{Driver, Index};
use flumen_state::fair_share::fair_share;
use std::rc::Rc;
use std::time::Duration;

const PASS_SECONDS: u32 = 5;
/// The shard's limit spares a producer for this long, since it may still retry: librdkafka's delivery
/// timeout.
const RETRY_WINDOW: Duration = Duration::from_secs(300);
/// The same for a producer whose transaction has ended, which retries none of its batches.
const ENDED_WINDOW: Duration = Duration::from_secs(10);
/// Two minutes. An ended transaction must be known for as long as a stale confirmation of it can arrive.
const PASSES_PER_SWEEP: u64 = 24;
/// A pass yields the core after this many partitions and producers.
const SLICE: usize = 256;

/// The task that frees the state which the partitions of a shard no longer need.
pub(crate) struct StateExpiry<B: IoBackend> {
    shard: Rc<Shard<B>>,
    passes: u64,
}

impl<B: IoBackend> StateExpiry<B> {
    pub(crate) async fn run(shard: Rc<Shard<B>>) {
        let mut this = StateExpiry { shard, passes: 0 };
        while !this.shard.closing.get() {
            this.shard.backend.sleep(Duration::from_secs(PASS_SECONDS.into())).await;
            this.passes += 1;
            this.pass().await;
        }
    }

    async fn pass(&self) {
        let partitions = self.shard.partitions();
        let limit = self.shard.limits.producers_per_shard_max;
        let mut counts = Vec::new();
        self.scan(&partitions, |partition| {
            self.expire(partition);
            counts.push(partition.producer_count() as u64);
        })
        .await;
        let Some(share) = fair_share(counts, limit as u64) else { return };
        let mut producers = 0;
        self.scan(&partitions, |partition| {
            partition.forget_producers(ENDED_WINDOW, RETRY_WINDOW, share as usize);
            producers += partition.producer_count();
        })
        .await;
        if producers > limit && self.passes.is_multiple_of(PASSES_PER_SWEEP) {
            tracing::warn!(
                shard = self.shard.id().0,
                producers,
                limit,
                "too many producers are active to stay within limits.producers_per_shard_max; reuse \
                 producers, or raise the limit"
            );
        }
    }

    fn expire(&self, partition: &Partition<B>) {
        // A follower that needs older commands also needs batches that have left the cache.
        let evicted = partition.log.segments().map_or(0, |segments| segments.cached_after());
        partition.recent.borrow_mut().evict_to(Index(evicted));
        // A producer that waits for a leader is not idle.
        if partition.driver.borrow().as_ref().and_then(Driver::leader).is_none() {
            return;
        }
        partition.producers.borrow_mut().advance_clock(PASS_SECONDS);
        let limits = &self.shard.limits;
        let transactional_ms = limits.producer_id_retention_ms.min(limits.transactional_id_retention_ms);
        // An interrupted redrive repeats its last batch when the operator runs it again, maybe days later.
        let others_ms =
            if partition.settings().is_queue() { u64::MAX } else { limits.producer_id_retention_ms };
        partition.forget_producers(
            Duration::from_millis(transactional_ms),
            Duration::from_millis(others_ms),
            0,
        );
        if self.passes.is_multiple_of(PASSES_PER_SWEEP) {
            partition.transactions.borrow_mut().sweep_ended(&partition.producers.borrow());
        }
    }

    async fn scan(&self, partitions: &[Rc<Partition<B>>], mut visit: impl FnMut(&Partition<B>)) {
        let mut pacer = ScanPacer::new(&self.shard.backend);
        let mut work = 0;
        for partition in partitions {
            work += 1 + partition.producer_count();
            visit(partition);
            if work >= SLICE {
                work = 0;
                pacer.pause().await;
            }
        }
    }
}

impl<B: IoBackend> Partition<B> {
    /// The number of producers whose state it keeps.
    pub fn producer_count(&self) -> usize {
        self.producers.borrow().len()
    }

    /// Forgets idle producers until `keep` are left, first those whose transaction has ended.
    fn forget_producers(&self, idle_if_ended: Duration, idle: Duration, keep: usize) {
        // A batch may have come just before the clock advanced.
        let mut producers = self.producers.borrow_mut();
        let margin = Duration::from_secs(PASS_SECONDS.into());
        let mut transactional = 0;
        if let Some(transactions) = self.transactions.borrow().committed() {
            let is_transactional = |id| transactions.has_any_ended(id) || transactions.of(id).is_some();
            producers.forget_idle(idle_if_ended + margin, keep, is_transactional);
            if keep > 0 && producers.len() > keep {
                // These can go in a moment, so they must not displace the others.
                transactional = producers.describe().filter(|one| is_transactional(one.producer)).count();
            }
        }
        producers.forget_idle(idle + margin, keep + transactional, |_| true);
    }
}
