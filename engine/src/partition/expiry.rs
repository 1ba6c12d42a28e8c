//! The expiry of a shard's producer states. As in Kafka, each replica decides by itself, and a forgotten
//! producer continues at any sequence. Time is counted in passes, so neither a clock step nor a paused
//! process ages anything.

use super::{EarlyEviction, Partition};
use crate::Shard;
use flumen_io::IoBackend;
use flumen_io::local::ScanPacer;
use flumen_model::node::limits::{PRODUCER_RETRY_WINDOW, PRODUCERS_PER_PARTITION_GUARANTEED};
use flumen_replication::{Driver, Index};
use flumen_state::fair_share::fair_share;
use std::rc::Rc;
use std::time::Duration;

const PASS_SECONDS: u32 = 5;
/// The shard's limit spares a producer whose transaction has ended for this long. It retries none of its
/// batches.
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
        self.scan(&partitions, |partition| self.age(partition), |partition| self.forget_expired(partition))
            .await;

        // Expiry comes first, so that the limit evicts only if that was not enough.
        let counts = || partitions.iter().map(|partition| partition.producer_count() as u64);
        let Some(share) = fair_share(counts().collect(), limit as u64) else { return };
        let shrink = |partition: &Partition<B>| {
            partition.forget_producers(ENDED_WINDOW, PRODUCER_RETRY_WINDOW, share as usize);
            self.enforce_budget(partition);
        };
        self.scan(&partitions, |_| {}, shrink).await;

        // The producers that are left may still retry. They stay, since a retry would otherwise be stored
        // twice.
        let producers = counts().sum::<u64>();
        if producers > limit as u64 && self.passes.is_multiple_of(PASSES_PER_SWEEP) {
            tracing::warn!(
                shard = self.shard.id().0,
                producers,
                limit,
                "too many producers are active to stay within limits.producers_per_shard_max; reuse \
                 producers, or raise the limit"
            );
        }
    }

    fn age(&self, partition: &Partition<B>) {
        // A follower that needs older commands also needs batches that have left the cache.
        let evicted = partition.log.segments().map_or(0, |segments| segments.cached_after());
        partition.recent.borrow_mut().evict_to(Index(evicted));
        self.report_evictions(partition);
        // A producer that waits for a leader is not idle.
        if partition.driver.borrow().as_ref().and_then(Driver::leader).is_none() {
            return;
        }
        partition.producers.borrow_mut().advance_clock(PASS_SECONDS);
        if self.passes.is_multiple_of(PASSES_PER_SWEEP) {
            partition.transactions.borrow_mut().sweep_ended(&partition.producers.borrow());
        }
    }

    fn forget_expired(&self, partition: &Partition<B>) {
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
    }

    /// Shrinks a large table while the shard is above its hard limit, which only a restored table can cause.
    fn enforce_budget(&self, partition: &Partition<B>) {
        let mut producers = partition.producers.borrow_mut();
        let excess = self.shard.producer_budget.excess().min(SLICE);
        let keep = producers.len().saturating_sub(excess).max(PRODUCERS_PER_PARTITION_GUARANTEED);
        producers.forget_idle(Duration::ZERO, keep, |_| true);
    }

    fn report_evictions(&self, partition: &Partition<B>) {
        let count = partition.producers.borrow_mut().take_early_evictions();
        if count == 0 {
            return;
        }

        let setting = if partition.producer_count() >= self.shard.limits.producers_per_partition_max {
            "limits.producers_per_partition_max"
        } else {
            "limits.producers_per_shard_max"
        };

        // The log gets one warning until evictions have stopped for a while. The counter gets all of them.
        let name = partition.name();
        if self.shard.recent_eviction().is_none() {
            tracing::warn!(
                topic = name.topic(),
                partition = name.partition(),
                setting,
                "evicted idempotent producers that may still retry, so a retry would be stored twice; raise \
                 the setting"
            );
        }
        let eviction = EarlyEviction { partition: name, setting };
        self.shard.producer_budget.record_evictions(count, eviction, self.shard.backend.now());
    }

    /// Visits each partition once, and then calls `forget` until that removes no more producers.
    async fn scan(
        &self,
        partitions: &[Rc<Partition<B>>],
        visit: impl Fn(&Partition<B>),
        forget: impl Fn(&Partition<B>),
    ) {
        let mut pacer = ScanPacer::new(&self.shard.backend);
        let mut work = 0;
        for partition in partitions {
            visit(partition);
            loop {
                let before = partition.producer_count();
                forget(partition);
                partition.producer_budget.update(&mut partition.producers.borrow_mut());
                // One call removes at most a slice, so that a large table does not block the core.
                let is_done = partition.producer_count() == before;
                work += 1 + before;
                if work >= SLICE {
                    work = 0;
                    pacer.pause().await;
                }
                if is_done {
                    break;
                }
            }
        }
    }
}

impl<B: IoBackend> Partition<B> {
    /// The number of producers whose state it keeps.
    pub fn producer_count(&self) -> usize {
        self.producers.borrow().len()
    }

    /// Forgets up to [`SLICE`] idle producers while more than `keep` are left, first those whose transaction has
    /// ended.
    fn forget_producers(&self, idle_if_ended: Duration, idle: Duration, keep: usize) {
        // A batch may have come just before the clock advanced.
        let mut producers = self.producers.borrow_mut();
        let margin = Duration::from_secs(PASS_SECONDS.into());
        let end_of_slice = producers.len().saturating_sub(SLICE);
        let mut transactional = 0;
        if let Some(transactions) = self.transactions.borrow().committed() {
            let is_transactional = |id| transactions.has_any_ended(id) || transactions.of(id).is_some();
            producers.forget_idle(idle_if_ended + margin, keep.max(end_of_slice), is_transactional);
            if producers.len() == end_of_slice {
                return;
            }
            if keep > 0 && producers.len() > keep {
                // These can go in a moment, so they must not displace the others.
                transactional = producers.describe().filter(|one| is_transactional(one.producer)).count();
            }
        }
        producers.forget_idle(idle + margin, (keep + transactional).max(end_of_slice), |_| true);
    }
}
