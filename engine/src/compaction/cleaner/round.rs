//! One round of a compaction pass. It maps the keys of as many dirty records as fit, and then visits the
//! segments front to back: those that lose records are replaced, and the others only get a new cleaned
//! offset. Every step leaves a valid log, so a round can end anywhere.

use super::Cleaner;
use super::pacer::Pacer;
use super::reader::BatchReader;
use super::{BadBatch, CompactedReplica};
use crate::compaction::PassSummary;
use crate::compaction::layout::{JoinLimits, needs_purge};
use crate::compaction::progress::RoundPlan;
use crate::compaction::records::{BatchFilter, Filtered, KeyMap, Mapped, loses_records};
use crate::raft_replica::is_sole_replica;
use crate::shard::ShardHandle;
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_log::segment::ReadBudget;
use flumen_log::{Cleaning, Origin, Replacement, RollLimits, SegmentInfo};
use flumen_model::batch::{BatchView, Batches};
use flumen_model::node::transactions::AbortedSet;
use flumen_model::{Code, Error, Offset, Result};
use std::ops::Range;

/// The size of a read request and of a write, of which one each is in flight. An append waits behind them in
/// the device, so their size matters more for its latency than their rate.
const IO_BYTES: usize = 64 * 1024;
/// The size of a read request and of a write while the cleaner runs at a high rate.
const UNTHROTTLED_IO_BYTES: usize = 512 * 1024;
/// Replaced files are deleted once they total this much. Each deletion costs two checkpoints.
const DELETE_BYTES_MIN: u64 = 16 << 20;

/// What a round has found and done, also if it fails.
#[derive(Default)]
pub(super) struct RoundOutcome {
    pub(super) totals: PassSummary,
    pub(super) last_tombstone: Option<Offset>,
    pub(super) bad_batch: Option<BadBatch>,
}

/// Runs a round, and returns the part of the plan that it has carried out. The caller deletes the replaced
/// files.
pub(super) async fn run<B: IoBackend>(
    cleaner: &Cleaner<B>,
    replica: &CompactedReplica<B>,
    plan: &RoundPlan,
    outcome: &mut RoundOutcome,
) -> Result<RoundPlan> {
    let shard = &*cleaner.shard;
    let backend = &shard.backend;
    let log = &replica.partition.log;
    shard.log.seal_below(log, plan.dirty.end, &*shard.log_events()).await?;
    // Before any tombstone is removed, so that no checkpoint has the removal without the horizon.
    let horizon = shard.log.raise_tombstone_horizon(log, plan.horizon).await?.min(plan.horizon);
    let secret = (u128::from(backend.entropy()) << 64 | u128::from(backend.entropy())).to_le_bytes();
    let mut map = KeyMap::new(secret, plan.dirty.clone(), shard.limits.compaction_map_bytes);
    let mut round = Round {
        cleaner,
        shard,
        replica,
        plan,
        outcome,
        done: RoundPlan { dirty: plan.dirty.clone(), horizon },
        pacer: Pacer::new(cleaner),
        filter: BatchFilter::new(),
        reads: [ReadBudget::paced(IO_BYTES), ReadBudget::paced(UNTHROTTLED_IO_BYTES)],
        unmapped: None,
        undeleted_bytes: 0,
    };
    let mut result = round.map_keys(&mut map).await;
    if result.is_ok() {
        result = round.clean_segments(&map).await;
    }
    round.pacer.run(map.release()).await?;
    if result.as_ref().is_err_and(|error| error.code == Code::Corrupt) && !is_sole_replica(log) {
        // This starts the repair. A sole replica would become read-only, so there the pass is only held.
        result = shard.check_read(&replica.partition, result).await;
    }
    result?;
    if !replica.segments().compaction().has_files_to_delete() {
        shard.log.checkpoint(log, &*shard.log_events()).await?;
    }
    Ok(round.done)
}

struct Round<'a, B: IoBackend> {
    cleaner: &'a Cleaner<B>,
    shard: &'a ShardHandle<B>,
    replica: &'a CompactedReplica<B>,
    plan: &'a RoundPlan,
    outcome: &'a mut RoundOutcome,
    /// The plan, cut to the keys that fit into the map.
    done: RoundPlan,
    pacer: Pacer<'a, B>,
    filter: BatchFilter,
    /// The read budgets for a throttled and for an unthrottled round.
    reads: [ReadBudget; 2],
    /// The base offsets of the first and the last batch whose keys are not in the map.
    unmapped: Option<(Offset, Offset)>,
    undeleted_bytes: u64,
}

/// Consecutive segments that are cleaned together.
struct SegmentRun {
    segments: Vec<SegmentInfo>,
    /// What they have been through once they are cleaned.
    cleaning: Cleaning,
    /// The batches below this offset are known to lose nothing.
    intact_to: Offset,
}

impl SegmentRun {
    fn offsets(&self) -> Range<Offset> {
        self.segments[0].base_offset..self.segments[self.segments.len() - 1].end_offset
    }

    fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Notes a batch that stays whole. It may have tombstones, and records that later ones supersede.
    fn keep_whole(&mut self, batch: Offset) {
        self.cleaning.up_to = self.cleaning.up_to.min(batch);
        self.cleaning.purged = self.cleaning.purged.min(batch);
    }
}

impl<B: IoBackend> Round<'_, B> {
    async fn map_keys(&mut self, map: &mut KeyMap) -> Result<()> {
        let dirty = self.done.dirty.clone();
        let layout = self.replica.layout();
        self.set_progress(0, layout.bytes_in(dirty.clone()) + layout.bytes_in(Offset(0)..self.reach()));
        // The range can end inside a batch, and a read returns only batches that lie within its own range.
        let last = layout.sealed.iter().rfind(|segment| segment.base_offset < dirty.end && !dirty.is_empty());
        let mut reader = self.reader(dirty.start..last.map_or(dirty.start, |last| last.end_offset));
        'reading: while let Some(runs) = self.read(&mut reader).await? {
            let aborted = self
                .replica
                .segments()
                .reader()
                .aborted_in(&self.shard.backend, &self.reads[0], &runs)
                .await?;
            let aborted = AbortedSet::new(&aborted);
            for batch in runs.iter().flat_map(|run| Batches::new(run)) {
                if batch.base_offset() >= dirty.end {
                    break 'reading;
                }
                let mapped = match aborted.contains(&batch) {
                    true => Ok(map.add_aborted(&batch)),
                    false => self.pacer.run(map.add(batch)).await,
                };
                match mapped {
                    Ok(Mapped::Added) => {}
                    Ok(Mapped::Full) => {
                        self.done.dirty.end = map.end();
                        break 'reading;
                    }
                    Err(error) => {
                        self.note_bad_batch(&batch, error)?;
                        let first = self.unmapped.map_or(batch.base_offset(), |(first, _)| first);
                        self.unmapped = Some((first, batch.base_offset()));
                    }
                }
            }
            self.set_progress(self.outcome.totals.bytes_read, 0);
        }
        self.outcome.last_tombstone = map.last_tombstone().max(self.unmapped.map(|_| self.done.dirty.end));
        Ok(())
    }

    /// The round removes no record from this offset on.
    fn reach(&self) -> Offset {
        if self.done.dirty.is_empty() { self.done.horizon } else { self.done.dirty.end }
    }

    async fn clean_segments(&mut self, map: &KeyMap) -> Result<()> {
        let partition = &self.replica.partition;
        let segments = self.replica.segments();
        let mut next = Offset(0);
        let mut visited = self.outcome.totals.bytes_read;
        let mut result = Ok(());
        while let Some(first) = segments.sealed_at(next.max(partition.log_start()))
            && first.base_offset < self.reach()
        {
            let mut run = self.run_from(first);
            next = run.offsets().end;
            if self.is_dirty(&first) || needs_purge(&first, self.done.horizon) {
                match self.clean_run(&mut run, map).await {
                    Ok(()) => {}
                    // Retention has deleted these segments meanwhile.
                    Err(_) if partition.log_start() >= next => {}
                    // The other segments can still be cleaned, which may free the space for these.
                    Err(error) if matches!(error.code, Code::DiskFull | Code::Corrupt) => {
                        result = result.and(Err(error));
                        self.undeleted_bytes = DELETE_BYTES_MIN;
                    }
                    Err(error) => return Err(error),
                }
            }
            self.check_interrupted()?;
            if self.undeleted_bytes >= DELETE_BYTES_MIN
                || (self.undeleted_bytes > 0 && self.shard.log.is_full())
            {
                self.shard.log.delete_replaced(&partition.log, &*self.shard.log_events()).await?;
                self.undeleted_bytes = 0;
            }
            visited += run.bytes();
            self.set_progress(visited, 0);
            self.shard.backend.yield_now().await;
        }
        result
    }

    /// Whether mapped records may supersede some in the segment.
    fn is_dirty(&self, segment: &SegmentInfo) -> bool {
        !self.done.dirty.is_empty() && segment.cleaned < self.done.dirty.end
    }

    /// The cleaned offset that the map justifies for a segment: every key from its present cleaned offset up
    /// to there must be in the map. `None` if there is a gap at the start.
    fn cleaned_offset(&self, segment: &SegmentInfo) -> Option<Offset> {
        let is_adjacent = segment.cleaned.max(self.replica.partition.log_start()) >= self.done.dirty.start;
        let unmapped = self.unmapped.filter(|(_, last)| segment.base_offset <= *last);
        (self.is_dirty(segment) && is_adjacent)
            .then(|| unmapped.map_or(self.done.dirty.end, |(first, _)| first))
    }

    /// A segment and the neighbours that it is joined with.
    fn run_from(&self, first: SegmentInfo) -> SegmentRun {
        let settings = self.replica.partition.settings();
        let purged = self.done.horizon;
        let cleaning = match self.cleaned_offset(&first) {
            Some(up_to) => Cleaning { mapped_from: self.done.dirty.start, up_to, purged },
            None => Cleaning { mapped_from: Offset(0), up_to: Offset(0), purged },
        };
        let period_ms = settings.segment_ms().min(settings.retention_ms().unwrap_or(u64::MAX));
        let limits = JoinLimits {
            segment_bytes: settings.segment_bytes(&self.shard.limits),
            period_ms: settings.deletes_by_retention().then_some(period_ms),
        };
        let is_joinable = |segment: &SegmentInfo| self.cleaned_offset(segment) == Some(self.done.dirty.end);
        let mut segments = vec![first];
        let mut bytes = first.bytes;
        let mut end = first.end_offset;
        // A join needs space for all of its segments at once.
        while is_joinable(&first)
            && !self.shard.log.is_full()
            && let Some(next) = self.replica.segments().sealed_at(end)
            && is_joinable(&next)
            && limits.joins(&first, bytes, &next)
        {
            bytes += next.bytes;
            end = next.end_offset;
            segments.push(next);
        }
        SegmentRun { segments, cleaning, intact_to: Offset(0) }
    }

    async fn clean_run(&mut self, run: &mut SegmentRun, map: &KeyMap) -> Result<()> {
        let shard = self.shard;
        let log = &self.replica.partition.log;
        if run.segments.len() == 1 && !self.loses_records(run, map).await? {
            self.check_interrupted()?;
            return shard.log.mark_cleaned(log, &run.segments[0], run.cleaning).await;
        }
        let segment_bytes = self.replica.partition.settings().segment_bytes(&shard.limits);
        let offsets = run.offsets();
        let roll = RollLimits { segment_bytes, segment_ms: u64::MAX };
        let mut replacement = shard.log.begin_replacement(log, offsets.start, roll).await?;
        let mut buffer = BytesMut::new();
        let mut removed = 0;
        for segment in run.segments.clone() {
            let offsets = segment.base_offset..segment.end_offset;
            removed += match self.superseded(offsets.clone(), map) {
                all if all == offsets.end.0 - offsets.start.0 => all,
                _ => self.copy_remaining(offsets, run, map, (&mut buffer, &mut replacement)).await?,
            };
        }
        self.write(&mut buffer, &mut replacement).await?;
        self.check_interrupted()?;
        let freed = run.bytes().saturating_sub(replacement.bytes());
        shard
            .log
            .commit_replacement(replacement, offsets.end, Origin::Cleaner(run.cleaning), &*shard.log_events())
            .await?;
        self.outcome.totals.bytes_freed += freed;
        self.outcome.totals.records_removed += removed;
        self.undeleted_bytes += run.bytes();
        Ok(())
    }

    /// How many of the mapped records in a range are superseded.
    fn superseded(&self, range: Range<Offset>, map: &KeyMap) -> u64 {
        let mapped = range.start.max(self.done.dirty.start)..range.end.min(self.done.dirty.end);
        if mapped.is_empty() { 0 } else { map.superseded(mapped).unwrap_or(0) }
    }

    /// Whether a single segment must be replaced. Only its records below the mapped ones have to be read.
    async fn loses_records(&mut self, run: &mut SegmentRun, map: &KeyMap) -> Result<bool> {
        let offsets = run.offsets();
        if self.superseded(offsets.clone(), map) > 0 {
            return Ok(true);
        }
        let end = self.reach().min(self.done.dirty.start);
        if offsets.start >= end {
            return Ok(false);
        }
        let mut reader = self.reader(offsets);
        while let Some(runs) = self.read(&mut reader).await? {
            for batch in runs.iter().flat_map(|run| Batches::new(run)) {
                if batch.base_offset() >= end {
                    return Ok(false);
                }
                match self.pacer.run(loses_records(batch, map, self.done.horizon)).await {
                    Ok(true) => return Ok(true),
                    Ok(false) => {}
                    Err(error) => {
                        self.note_bad_batch(&batch, error)?;
                        run.keep_whole(batch.base_offset());
                    }
                }
                run.intact_to = batch.next_offset();
            }
        }
        Ok(false)
    }

    /// Writes the records of one segment that remain, and returns the number of the others.
    async fn copy_remaining(
        &mut self,
        offsets: Range<Offset>,
        run: &mut SegmentRun,
        map: &KeyMap,
        (buffer, replacement): (&mut BytesMut, &mut Replacement<B>),
    ) -> Result<u64> {
        let mut reader = self.reader(offsets);
        let mut removed = 0;
        while let Some(runs) = self.read(&mut reader).await? {
            for batch in runs.iter().flat_map(|run| Batches::new(run)) {
                let filtered = match (run.intact_to..self.reach()).contains(&batch.base_offset()) {
                    true => self.pacer.run(self.filter.filter(batch, map, self.done.horizon)).await,
                    false => Ok(Filtered::Unchanged),
                };
                // The batches are copied, because a few small ones would pin many read buffers.
                match filtered {
                    Ok(Filtered::Unchanged) => buffer.extend_from_slice(batch.bytes()),
                    Ok(Filtered::Removed) => removed += u64::from(batch.record_count()),
                    Ok(Filtered::Rewritten(bytes)) => {
                        removed += u64::from(batch.record_count() - BatchView::parse(&bytes)?.record_count());
                        buffer.extend_from_slice(&bytes);
                    }
                    Err(error) => {
                        self.note_bad_batch(&batch, error)?;
                        run.keep_whole(batch.base_offset());
                        buffer.extend_from_slice(batch.bytes());
                    }
                }
                if buffer.len() >= if self.pacer.needs_small_io() { IO_BYTES } else { UNTHROTTLED_IO_BYTES } {
                    self.write(buffer, replacement).await?;
                }
            }
        }
        Ok(removed)
    }

    /// Remembers the first batch that cannot be filtered. Fails if the cause is transient.
    fn note_bad_batch(&mut self, batch: &BatchView<'_>, error: Error) -> Result<()> {
        if error.code == Code::Busy {
            return Err(error);
        }
        self.outcome.bad_batch.get_or_insert(BadBatch { offset: batch.base_offset(), error });
        Ok(())
    }

    fn reader(&self, range: Range<Offset>) -> BatchReader<B> {
        let budget = &self.reads[usize::from(!self.pacer.needs_small_io())];
        BatchReader::new(&self.shard.backend, budget, &self.replica.partition, range)
    }

    async fn read(&mut self, reader: &mut BatchReader<B>) -> Result<Option<Vec<Bytes>>> {
        self.pacer.wait(|| self.check_interrupted()).await?;
        let began = self.shard.backend.now();
        let runs = reader.next().await?;
        let bytes = runs.iter().flatten().map(|run| run.len() as u64).sum();
        self.outcome.totals.bytes_read += bytes;
        self.pacer.charge(began, bytes);
        self.check_interrupted().map(|()| runs)
    }

    async fn write(&mut self, buffer: &mut BytesMut, replacement: &mut Replacement<B>) -> Result<()> {
        if !buffer.is_empty() {
            self.pacer.wait(|| self.check_interrupted()).await?;
            let began = self.shard.backend.now();
            let bytes = buffer.len() as u64;
            replacement.set_chunk_pause(self.pacer.chunk_pause());
            self.shard.log.append_replacement(replacement, &[buffer.split().freeze()]).await?;
            self.outcome.totals.bytes_written += bytes;
            self.pacer.charge(began, bytes);
        }
        Ok(())
    }

    fn check_interrupted(&self) -> Result<()> {
        match self.cleaner.may_continue(self.replica, self.plan) {
            true => Ok(()),
            false => Err(Error::new(Code::NotReady, "the pass was interrupted")),
        }
    }

    /// Publishes the progress. The total only grows.
    fn set_progress(&self, bytes_done: u64, bytes_total: u64) {
        if let Some(progress) = &mut self.replica.state.borrow_mut().round {
            progress.bytes_done = bytes_done;
            progress.bytes_total = progress.bytes_total.max(bytes_total).max(bytes_done);
        }
    }
}
