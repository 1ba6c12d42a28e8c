//! The removal of the finished jobs that a scheduled or blocked one keeps in its queue. Each replica decides
//! by its own ledger, since a committed acknowledgement is final. The leader's order only says that the
//! replicas' bytes may differ.

use super::pacer::Pacer;
use super::{Cleaner, CompactedReplica, ReplicaState};
use crate::compaction::CompactionOrder;
use crate::compaction::layout::Layout;
use crate::compaction::queue_space::{FinishedJobs, Pressure, unfinished_bytes};
use crate::compaction::records::{BatchFilter, Filtered, FinishedRule};
use crate::partition::{Partition, QueueSize, UnfinishedBytes};
use crate::shard::ShardHandle;
use crate::shares::JobOrder;
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_log::segment::ReadBudget;
use flumen_log::{Cleaning, Origin, Replacement, RollLimits};
use flumen_model::batch::Batches;
use flumen_model::node::features::Feature;
use flumen_model::{Code, Offset, Result};
use std::ops::Range;

const READ_BYTES: usize = 256 << 10;
/// Rewrites that free little pause for this many checks, and for this many times the duration of the last
/// one.
const THOROUGH_PAUSE: u32 = 10;
/// No key is compacted, so the cleaned offsets stay.
const NO_CLEANING: Cleaning = Cleaning { mapped_from: Offset(0), up_to: Offset(0), purged: Offset(0) };

/// `None` unless a partition's finished jobs may be removed. A standby follows the bound of its source.
pub(super) fn pressure_on<B: IoBackend>(
    shard: &ShardHandle<B>,
    partition: &Partition<B>,
) -> Option<Pressure> {
    let own = partition.settings();
    if !own.names_job_order() || own.is_tiered() || own.is_compacted() {
        return None;
    }
    let view = shard.view();
    let settings =
        view.topic_by_id(partition.topic())?.active_link().map_or(&*own, |link| &link.source_settings);
    (Feature::FinishedJobs.is_in(view.features()) && JobOrder::of(settings) != JobOrder::NONE).then(|| {
        Pressure { bound: settings.retention_bytes().unwrap_or(u64::MAX), is_disk_low: shard.is_disk_low() }
    })
}

/// The rewrites of one replica that are due.
pub(super) struct Reclamation<'a, B: IoBackend> {
    cleaner: &'a Cleaner<B>,
    replica: &'a CompactedReplica<B>,
    finished: FinishedJobs,
    ranges: Vec<Range<Offset>>,
}

impl<'a, B: IoBackend> Reclamation<'a, B> {
    /// Plans the rewrites that remove a replica's finished jobs; `None` if none is due, or if the partition
    /// has no committed compaction order yet.
    ///
    /// It has two side effects. It updates the estimate of the queue's size. And on a leader with due
    /// rewrites and no order, it proposes the order as a Raft command, so the caller must flush the shard.
    pub(super) fn due(
        cleaner: &'a Cleaner<B>,
        replica: &'a CompactedReplica<B>,
        state: &mut ReplicaState,
        layout: &Layout,
    ) -> Option<Self> {
        let shard = &*cleaner.shard;
        let partition = &*replica.partition;
        let pressure = pressure_on(shard, partition);
        QueueSize::of(partition)
            .set_unfinished_bytes(pressure.map_or(UnfinishedBytes::All, |_| UnfinishedBytes::Unmeasured));
        let pressure = pressure.filter(|pressure| pressure.affects(partition.bytes()))?;
        let (start, mut removable) =
            partition.finished_jobs(|ledger| (ledger.start(), ledger.acknowledged().clone()))?;
        if removable.is_empty() {
            return None;
        }
        // The last record stays, so that every consumer reaches the end of the log.
        removable.remove(Offset(partition.last_stable_offset().0.saturating_sub(1))..Offset(u64::MAX));
        let finished = FinishedJobs { start: start.max(layout.start), removable };
        let estimate = state.space.estimate(layout, &finished);
        // During a backup, no rewrite can correct an estimate that is too high.
        let unfinished =
            if shard.has_backup_hold(partition.raft_group()) { 0 } else { unfinished_bytes(&estimate) };
        QueueSize::of(partition).set_unfinished_bytes(UnfinishedBytes::Estimate(unfinished));
        let ranges = state.space.plan(
            &estimate,
            pressure,
            partition.settings().segment_bytes(&shard.limits),
            shard.backend.now(),
        );
        let due = Some(Reclamation { cleaner, replica, finished, ranges })
            .filter(|due| !due.ranges.is_empty() && due.may_continue())?;
        if partition.compaction_order().is_none()
            && partition.is_serving()
            && !replica.has_order_in_flight(state)
        {
            state.proposed = partition.propose_command(CompactionOrder::default().encode()).ok();
            shard.mark_dirty(partition);
        }
        partition.compaction_order().map(|_| due)
    }

    /// A backup needs the jobs that were unfinished at its moment, and must start over if they are missing.
    fn may_continue(&self) -> bool {
        let shard = &self.cleaner.shard;
        let partition = &self.replica.partition;
        self.cleaner.may_clean(partition)
            && !shard.has_backup_hold(partition.raft_group())
            && pressure_on(shard, partition).is_some()
    }

    pub(super) async fn run(&self) -> Result<()> {
        let shard = &*self.cleaner.shard;
        let partition = &*self.replica.partition;
        let began = shard.backend.now();
        let mut result = Ok(());
        for range in self.ranges.iter().take_while(|_| self.may_continue()) {
            match Box::pin(self.rewrite(range.clone())).await {
                Err(_)
                    if partition.log_start() > self.finished.start.max(range.start)
                        || !self.may_continue() => {}
                // The other ranges can still be rewritten, which may free the space for this one.
                rewritten => result = result.and(rewritten),
            }
        }
        let now = shard.backend.now();
        self.replica.state.borrow_mut().space.thorough_at =
            now.plus(THOROUGH_PAUSE * self.cleaner.check_interval().max(now.since(began)));
        result
    }

    async fn rewrite(&self, range: Range<Offset>) -> Result<()> {
        let shard = &*self.cleaner.shard;
        let partition = &*self.replica.partition;
        let segments = self.replica.segments();
        shard.log.seal_below(&partition.log, range.end, &*shard.log_events()).await?;
        // The active segment may have grown since the plan.
        let Some(last) =
            segments.sealed_at(Offset(range.end.0 - 1)).filter(|last| last.base_offset < range.end)
        else {
            return Ok(());
        };
        let roll = RollLimits {
            segment_bytes: partition.settings().segment_bytes(&shard.limits),
            segment_ms: u64::MAX,
        };
        let mut replacement = shard.log.begin_replacement(&partition.log, range.start, roll).await?;
        if !self.copy_unfinished(range.start..last.end_offset, &mut replacement).await? {
            return Ok(());
        }
        shard
            .log
            .commit_replacement(
                replacement,
                last.end_offset,
                Origin::Cleaner(NO_CLEANING),
                &*shard.log_events(),
            )
            .await?;
        let output =
            std::iter::successors(segments.sealed_at(range.start), |one| segments.sealed_at(one.end_offset));
        for segment in output.take_while(|one| one.base_offset < last.end_offset) {
            self.replica.state.borrow_mut().space.add_rewritten(&segment, &self.finished);
        }
        shard.log.delete_replaced(&partition.log, &*shard.log_events()).await
    }

    /// Returns false if it was interrupted.
    async fn copy_unfinished(
        &self,
        mut range: Range<Offset>,
        replacement: &mut Replacement<B>,
    ) -> Result<bool> {
        let shard = &*self.cleaner.shard;
        let partition = &*self.replica.partition;
        let mut pacer = Pacer::new(self.cleaner);
        let mut filter = BatchFilter::new();
        let budget = ReadBudget::paced(READ_BYTES);
        while self.may_continue() {
            pacer.wait(|| Ok(())).await?;
            range.start = range.start.max(partition.log_start()).min(range.end);
            // Only abort markers make it necessary to read finished offsets.
            if !partition.has_transactions() {
                range.start =
                    self.finished.removable.gaps(range.clone()).next().map_or(range.end, |next| next.start);
            }
            if range.is_empty() {
                return Ok(self.may_continue());
            }
            let began = shard.backend.now();
            let runs = self
                .replica
                .segments()
                .reader()
                .read(&shard.backend, &budget, range.start, range.end, READ_BYTES)
                .await?;
            range.start = runs
                .last()
                .and_then(|run| Batches::new(run).last())
                .map_or(range.end, |last| last.next_offset());
            let kept = self.filter(&runs, &mut filter, &mut pacer).await?;
            pacer.charge(began, runs.iter().chain([&kept]).map(|run| run.len() as u64).sum());
            if !kept.is_empty() {
                shard.log.append_replacement(replacement, &[kept]).await?;
            }
        }
        Ok(false)
    }

    async fn filter(
        &self,
        runs: &[Bytes],
        filter: &mut BatchFilter,
        pacer: &mut Pacer<'_, B>,
    ) -> Result<Bytes> {
        let mut kept = BytesMut::new();
        let mut finished = Vec::new();
        for batch in runs.iter().flat_map(|run| Batches::new(run)) {
            finished.clear();
            finished.extend(self.finished.removable.within(batch.base_offset()..batch.next_offset()));
            match pacer.run(filter.filter_by(batch, FinishedRule(&finished))).await {
                Ok(Filtered::Removed) => {}
                Ok(Filtered::Rewritten(bytes)) => kept.extend_from_slice(&bytes),
                Err(error) if error.code == Code::Busy => return Err(error),
                // A batch that cannot be read stays until all of its jobs are finished.
                Ok(Filtered::Unchanged) | Err(_) => kept.extend_from_slice(batch.bytes()),
            }
        }
        self.cleaner.shard.backend.yield_now().await;
        Ok(kept.freeze())
    }
}
