//! Backfill: fetches, in background chunks from other replicas, the records that a replica is missing after a
//! snapshot install or corruption. Until it has them all, the replica votes but neither leads nor serves.

mod compacted;

use super::CatchUp;
use super::snapshot::REQUEST_TIMEOUT;
use crate::metadata::{MetadataView, PartitionReassignment, ShardAddress, ThrottleSide};
use crate::partition::Partition;
use crate::raft_replica::{CatchUpSource, RaftReplica, Records, ResponseFuture};
use crate::shard::event_summary::summarize;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_log::Backfill;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result};
use flumen_replication::Driver;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

/// The pause after a failed fetch.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// After this many consecutive failures, another partition gets its turn.
const FAILURES_MAX: usize = 8;

/// A shard backfills one replica per lane at a time, so that a repair never waits for a reassignment, which
/// may be large and throttled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BackfillLane {
    Repair,
    Reassignment,
    /// For replicas that [block their partition](blocks_partition), which must wait for neither.
    Urgent,
}

impl<B: IoBackend> CatchUp<B> {
    /// Starts a backfill in each idle lane.
    pub(crate) fn start_backfills(self: &Rc<Self>) {
        if !self.incomplete.borrow().is_empty() && self.sources.borrow().is_some() {
            [BackfillLane::Urgent, BackfillLane::Repair, BackfillLane::Reassignment]
                .into_iter()
                .for_each(|lane| self.start_next_backfill(lane));
        }
    }

    /// The reassignment that brings a replica here, unless it replaces a lost one.
    fn planned_reassignment<'v>(
        &self,
        view: &'v MetadataView,
        raft_group: RaftGroupId,
    ) -> Option<&'v PartitionReassignment> {
        let reassignment = view.partition(raft_group)?.1.reassignment.as_deref()?;
        (!reassignment.original.contains(&(self.shard.node, self.shard.id))
            && !view.is_any_offline(&reassignment.original))
        .then_some(reassignment)
    }

    fn start_next_backfill(self: &Rc<Self>, lane: BackfillLane) {
        let (last, is_busy) = self.lanes[lane as usize].get();
        if is_busy {
            return;
        }
        let next = {
            let incomplete = self.incomplete.borrow();
            let view = self.shard.view();
            let round_robin =
                incomplete.range((Bound::Excluded(last), Bound::Unbounded)).chain(incomplete.range(..=last));
            let fits = |raft_group: RaftGroupId| match lane {
                BackfillLane::Urgent => self.shard.with_replica(raft_group, blocks_partition) == Some(true),
                _ => {
                    self.planned_reassignment(&view, raft_group).is_some()
                        == (lane == BackfillLane::Reassignment)
                }
            };
            round_robin.copied().find(|raft_group| fits(*raft_group) && !self.is_backfilling(*raft_group))
        };
        let Some(next) = next else { return };
        self.incomplete.borrow_mut().remove(&next);
        let Ok(partition) = self.shard.partition(next) else { return };
        self.lanes[lane as usize].set((next, true));
        let this = self.clone();
        self.shard.spawn(async move {
            let pause = this.shard.pause_cleaner(next).await;
            let segments = partition.log.segments().expect("a partition has segments");
            if let Err(error) = this.backfill(&partition).await {
                summarize!(
                    this.shard.events,
                    Warn,
                    partition.name(),
                    "failed to backfill missing records; retrying",
                    error = error
                );
                this.shard.backend.sleep(RETRY_INTERVAL).await;
                // Delete files that were fetched but not attached.
                drop(segments.retention().remove_orphans(&this.shard.backend).await);
                // Requeue it here, because the clock does not visit a quiesced Raft group.
                this.mark_incomplete(next);
            }
            drop(segments.retention().remove_postponed_orphans(&this.shard.backend).await);
            drop(pause);
            this.lanes[lane as usize].set((next, false));
        });
    }

    /// Rewrites corrupt records in place with copies from other replicas.
    async fn repair_corrupt_records(&self, partition: &Partition<B>) -> Result<()> {
        let mut failures = 0;
        while partition.compaction_order().is_none()
            && let Some(range) = self.shard.log.next_rewrite_range(&partition.log).await?
            && !self.is_stopping(partition)
        {
            let began = self.shard.backend.now();
            let piece = async {
                let Records { runs, end } = self.fetch_from_replica(partition, range, failures).await?;
                self.shard.log.rewrite(&partition.log, range, (&runs, end)).await?;
                Ok(runs.iter().map(|run| run.len()).sum())
            };
            match piece.await {
                Ok(bytes) => {
                    failures = 0;
                    self.throttle_after(partition, bytes, began).await;
                }
                Err(error) if failures == FAILURES_MAX => return Err(error),
                Err(_) => {
                    failures += 1;
                    self.shard.backend.sleep(RETRY_INTERVAL).await;
                }
            }
        }
        Ok(())
    }

    fn is_stopping(&self, partition: &Partition<B>) -> bool {
        partition.closed.get() || self.shard.is_closing()
    }

    async fn backfill(&self, partition: &Partition<B>) -> Result<()> {
        if partition.compaction_order().is_none() {
            self.backfill_uncompacted(partition).await?;
        }
        if partition.compaction_order().is_some() {
            Box::pin(self.backfill_compacted(partition)).await?;
        }
        if !self.is_stopping(partition) {
            summarize!(
                self.shard.events,
                Info,
                partition.name(),
                "backfill finished; the replica has all records"
            );
        }
        Ok(())
    }

    /// Returns early if the partition gets its first compaction order.
    async fn backfill_uncompacted(&self, partition: &Partition<B>) -> Result<()> {
        self.repair_corrupt_records(partition).await?;
        let mut progress = self.shard.log.begin_backfill(&partition.log).await;
        // Keep using a replica that has responded: another may be new too, or offline.
        let (mut failures, mut turn) = (0, 0);
        while let Some(range) = progress.next_range()
            && partition.compaction_order().is_none()
            && !self.is_stopping(partition)
        {
            let began = self.shard.backend.now();
            match self.backfill_chunk(partition, &mut progress, range, turn).await {
                Ok(bytes) => {
                    failures = 0;
                    self.throttle_after(partition, bytes, began).await;
                }
                Err(error) if failures == FAILURES_MAX => {
                    self.shard.log.commit_backfill(&progress, &*self.shard.log_events()).await?;
                    return Err(error);
                }
                Err(_) => {
                    failures += 1;
                    turn += 1;
                    self.shard.backend.sleep(RETRY_INTERVAL).await;
                }
            }
        }
        if self.is_stopping(partition) {
            return Ok(());
        }
        self.shard.log.commit_backfill(&progress, &*self.shard.log_events()).await
    }

    async fn backfill_chunk(
        &self,
        partition: &Partition<B>,
        progress: &mut Backfill<B>,
        range: (Offset, Offset),
        turn: usize,
    ) -> Result<usize> {
        if self.shard.log.is_full() {
            return Err(Error::new(Code::DiskFull, "the disk is full"));
        }
        let (end, is_abandoned) = self.next_chunk(partition.raft_group(), range);
        let Records { runs, end } = match is_abandoned {
            true => Records { runs: Vec::new(), end },
            false => self.fetch_from_replica(partition, (range.0, end), turn).await?,
        };
        self.shard.log.backfill(progress, (&runs, end), &*self.shard.log_events()).await?;
        Ok(runs.iter().map(|run| run.len()).sum())
    }

    async fn fetch_from_replica(
        &self,
        partition: &Partition<B>,
        range: (Offset, Offset),
        turn: usize,
    ) -> Result<Records> {
        self.call_replica(partition, turn, |sources, at| sources.records(at, partition.raft_group(), range))
            .await
    }

    /// Sends a request to one of the other replicas, chosen by `turn`.
    async fn call_replica<T>(
        &self,
        partition: &Partition<B>,
        turn: usize,
        request: impl FnOnce(&dyn CatchUpSource, ShardAddress) -> ResponseFuture<T>,
    ) -> Result<T> {
        let unavailable = || Error::new(Code::NotReady, "no other replica responds");
        let mut others = partition.other_replicas();
        let sources = self.sources.borrow().clone();
        let view = self.shard.view();
        let reassignment =
            view.partition(partition.raft_group()).and_then(|(_, placed)| placed.reassignment.as_ref());
        others.sort_by_key(|place| {
            (
                view.node(place.0).is_some_and(|node| node.offline),
                reassignment.is_some_and(|reassignment| !reassignment.original.contains(place)),
            )
        });
        let at = others.get(turn % others.len().max(1)).copied().ok_or_else(unavailable)?;
        let response = request(&*sources.ok_or_else(unavailable)?, at);
        timeout(&self.shard.backend, REQUEST_TIMEOUT, response).await.map_err(|_| unavailable())?
    }

    /// Applies the rate limit after a chunk, so that live writes have priority. The throttle may be lifted or
    /// the replica removed during the wait.
    async fn throttle_after(&self, partition: &Partition<B>, bytes: usize, began: Mono) {
        if blocks_partition(partition) {
            return;
        }
        let time_at = |rate: u64| Duration::from_micros(bytes as u64 * 1_000_000 / rate.max(1));
        let paced = self
            .paced_until
            .get()
            .max(began)
            .plus(time_at(self.shard.live().limits.catch_up_bytes_per_second));
        self.paced_until.set(paced);
        while !self.is_stopping(partition) && !blocks_partition(partition) {
            let until = self
                .reassignment_rate(partition.raft_group())
                .map_or(paced, |rate| paced.max(began.plus(time_at(rate))));
            match until.since(self.shard.backend.now()) {
                Duration::ZERO => return,
                left => self.shard.backend.sleep(left.min(RETRY_INTERVAL)).await,
            }
        }
    }

    /// This shard's share of the reassignment throttle set by Kafka's tools, in bytes per second.
    fn reassignment_rate(&self, raft_group: RaftGroupId) -> Option<u64> {
        let view = self.shard.view();
        let reassignment = self.planned_reassignment(&view, raft_group)?;
        let own = view.node(self.shard.node)?;
        let sources = reassignment.original.iter().filter_map(|(node, _)| view.node(*node));
        let rates = sources
            .map(|node| node.throttles[ThrottleSide::Leader as usize])
            .chain([own.throttles[ThrottleSide::Follower as usize]]);
        rates.filter(|rate| *rate > 0).min().map(|rate| rate / u64::from(own.shards))
    }
}

/// Whether a replica leads while it is missing records, which happens when no complete replica is left. Its
/// partition is unavailable until the backfill ends, so no rate limit applies.
pub(crate) fn blocks_partition<B: IoBackend>(replica: &dyn RaftReplica<B>) -> bool {
    replica.log().has_holes() && replica.driver().borrow().as_ref().is_some_and(Driver::is_leader)
}
