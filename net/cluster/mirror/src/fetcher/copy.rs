//! The copy of one partition, for one term of its leader: where to fetch, and what to append from a response.

use super::batches::{AbortedProducers, next_batch, offset_of};
use super::broker::not_committed;
use super::error::{CopyError, CopyResult};
use super::pacer::Pacer;
use super::progress::{Progress, RequestTime, Route, TombstoneRetention};
use crate::source::{check_code, within};
use crate::{Context, advice};
use bytes::BytesMut;
use flumen_engine::Partition;
use flumen_engine::metadata::MirrorLink;
use flumen_engine::mirrored::{MirrorCommand, MirroredState};
use flumen_engine::offset_gaps::OFFSET_STEP;
use flumen_engine::partition::MirrorLog;
use flumen_io::IoBackend;
use flumen_kafka::source::FetchedPartition;
use flumen_model::batch::BatchView;
use flumen_model::node::transactions::Decision;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

/// Only a forced promotion or a recovery at the source skips this many offsets.
const RECOVERY_GAP_MIN: u64 = OFFSET_STEP / 2;
/// The bounds of the interval at which the time of the last complete copy is replicated.
const SYNCED_INTERVAL_MS: (u64, u64) = (10_000, 300_000);

/// What the batches of one fetch response have in common.
struct ResponseScope {
    route: Route,
    requested: RequestTime,
    /// The source's log start offset.
    source_start: Offset,
    /// A response is one snapshot of the source, so only records of earlier responses can miss their
    /// tombstones.
    has_earlier_records: bool,
}

/// What the copy needs to know of a batch, once its bytes are split off the response.
struct SourceBatch {
    offsets: Range<Offset>,
    leader_epoch: i32,
    has_gaps: bool,
    is_aborted: bool,
}

/// Some clients cannot skip the empty batches that Kafka's cleaner leaves, so the copy omits them.
fn is_stored(batch: &BatchView<'_>) -> bool {
    if batch.is_control() { Decision::of_marker(batch).is_some() } else { batch.record_count() > 0 }
}

pub(super) struct PartitionCopy<B: IoBackend> {
    context: Rc<Context<B>>,
    pacer: Rc<Pacer<B>>,
    pub(super) partition: Rc<Partition<B>>,
    epoch: u32,
    mirror: String,
    pub(super) topic: String,
    pub(super) link: RefCell<Arc<MirrorLink>>,
    pub(super) progress: RefCell<Progress>,
    proposed_log_start: Cell<Offset>,
}

impl<B: IoBackend> PartitionCopy<B> {
    pub(super) fn new(
        pacer: &Rc<Pacer<B>>,
        partition: &Rc<Partition<B>>,
        (mirror, topic): (&str, &str),
        link: &Arc<MirrorLink>,
    ) -> Rc<Self> {
        let state = pacer.context.shard.jobs().mirrors.committed(partition);
        let mut progress = Progress::default();
        progress.start_at(if state.generation == link.generation { state.synced_at } else { link.since });
        Rc::new(PartitionCopy {
            context: pacer.context.clone(),
            pacer: pacer.clone(),
            partition: partition.clone(),
            epoch: partition.leader_epoch().0,
            mirror: mirror.to_owned(),
            topic: topic.to_owned(),
            link: RefCell::new(link.clone()),
            progress: RefCell::new(progress),
            proposed_log_start: Cell::default(),
        })
    }

    pub(super) fn continues(&self, partition: &Rc<Partition<B>>, link: &MirrorLink) -> bool {
        Rc::ptr_eq(&self.partition, partition)
            && self.epoch == partition.leader_epoch().0
            && self.link.borrow().generation == link.generation
    }

    pub(super) fn number(&self) -> i32 {
        self.partition.number().0 as i32
    }

    /// False once the copy was interrupted, paused or ended.
    pub(super) fn has_route(&self, route: Route) -> bool {
        self.progress.borrow().route == Some(route) && !self.context.is_closed.get()
    }

    pub(super) fn fail(&self, error: impl Into<CopyError>) {
        let error: CopyError = error.into();
        if self.progress.borrow_mut().fail(error.clone(), self.context.now()) && self.pacer.may_log() {
            tracing::warn!(
                topic = self.topic,
                partition = self.number(),
                error = ?error.message(),
                "a mirrored partition has stopped; `flumen mirror status` shows all"
            );
        }
    }

    /// The error of a copy that cannot continue.
    pub(super) fn ended(&self, code: Code, cause: &str) -> Error {
        Error::new(code, format!("{cause}; {}", advice::keep_or_delete(&self.mirror, &self.topic)))
    }

    fn diverged(&self, how: &str) -> Error {
        self.ended(Code::InvalidBatch, &format!("the source was truncated, and {how}"))
    }

    fn lost(&self, cause: &str) -> CopyError {
        CopyError::Loss(format!("{cause}; {}", advice::skip_or_delete(&self.mirror, &self.topic)))
    }

    fn with_log<T>(&self, access: impl FnOnce(&MirrorLog<'_, B>) -> Result<T>) -> Result<T> {
        self.context.shard.jobs().mirrors.with_log(&self.partition, self.epoch, access)
    }

    /// The partition's state; `None` until the copy has begun.
    fn state(&self) -> Result<Option<MirroredState>> {
        let link = self.link.borrow();
        let end = self.partition.log_end();
        self.with_log(|log| match (log.state(), link.end_of(self.partition.number())) {
            (state, _) if state.generation == link.generation && state.copy_end.is_none() => Ok(Some(state)),
            (state, _) if state.generation >= link.generation => {
                Err(self.ended(Code::InvalidRequest, "this partition is already promoted"))
            }
            (_, expected) if (end == expected || end == Offset(0)) && log.open_transactions() == 0 => {
                Ok(None)
            }
            (_, expected) => {
                let message = format!(
                    "it has local records from offset {expected} on; {}",
                    advice::delete(&self.topic)
                );
                Err(Error::new(Code::InvalidRequest, message))
            }
        })
    }

    pub(super) fn fetch_offset(&self) -> Result<Offset> {
        let progress = self.progress.borrow();
        let end = self.partition.log_end();
        if progress.is_verified {
            return Ok(end.max(progress.source_start));
        }
        if self.partition.high_watermark() < end {
            return Err(not_committed());
        }
        Ok(self
            .state()?
            .and_then(|state| state.last)
            .map_or(end, |last| last.base_offset)
            .max(progress.source_start))
    }

    /// Handles a fetch offset that the source has rejected, given its log start offset.
    pub(super) fn out_of_range(&self, offset: Offset, log_start: i64) -> Result<()> {
        let mut progress = self.progress.borrow_mut();
        let log_start = offset_of(log_start)?;
        progress.source_start = log_start;
        if offset < log_start {
            return Ok(());
        }
        progress.was_truncated = true;
        Err(self.diverged(&format!("ends before offset {offset}")))
    }

    /// Appends the new batches of a fetch response.
    pub(super) async fn apply(
        &self,
        route: Route,
        part: FetchedPartition,
        mut records: BytesMut,
        requested: RequestTime,
    ) -> CopyResult<()> {
        if !self.has_route(route) {
            return Ok(());
        }
        check_code(part.error, "Read on the topic")?;
        let source_end = offset_of(part.high_watermark)?;
        let source_start = offset_of(part.log_start)?.min(source_end);
        let source_stable = offset_of(part.last_stable)?;
        let at_end = |error| self.failed_at_end(source_start, error);
        let first = next_batch(&records).map_err(at_end)?;
        if !self.continues_source(source_start..source_end, source_stable, first)? {
            return Ok(());
        }

        let end = self.partition.log_end();
        let has_earlier_records = end > self.partition.log_start();
        let scope = ResponseScope { route, requested, source_start, has_earlier_records };
        let mut aborted = AbortedProducers::new(part.aborted);
        let mut last_time = requested.wall;
        // An empty source sends no batch, but the copy must still reach its end.
        let mut reached = if source_start == source_end { source_end } else { end };
        while let Some(view) = next_batch(&records).map_err(at_end)? {
            view.check_crc().map_err(at_end)?;
            let batch = SourceBatch {
                offsets: view.base_offset()..view.next_offset(),
                leader_epoch: view.leader_epoch(),
                has_gaps: view.has_gaps(),
                is_aborted: aborted.advance(&view),
            };
            if view.max_timestamp().0 >= 0 {
                last_time = view.max_timestamp();
            }
            reached = reached.max(batch.offsets.end);
            // After an interruption, the response repeats the last copied batch.
            let is_needed = is_stored(&view) && batch.offsets.end > end;
            let size = view.total_bytes();
            let bytes = records.split_to(size);
            if is_needed && !self.append(&scope, batch, bytes).await? {
                return Ok(());
            }
        }
        if reached > self.partition.log_end() && !self.skip_to(&scope, reached, last_time).await? {
            return Ok(());
        }
        Ok(self.confirm(requested)?)
    }

    fn failed_at_end(&self, source_start: Offset, error: Error) -> Error {
        within(format_args!("failed to copy offset {}", self.partition.log_end().max(source_start)), error)
    }

    /// Appends one batch. Returns false if it must be fetched again.
    async fn append(&self, scope: &ResponseScope, batch: SourceBatch, bytes: BytesMut) -> CopyResult<bool> {
        let mirrors = &self.context.shard.jobs().mirrors;
        let Range { start, end } = batch.offsets;
        let is_backlog = self.progress.borrow_mut().take_backlog(end.0 - start.0);
        self.pacer.wait(bytes.len(), is_backlog).await;
        let admitted = mirrors.admit(&self.partition, bytes.len()).await;
        admitted.map_err(|error| self.failed_at_end(scope.source_start, error))?;
        if !self.may_continue(scope, start, batch.has_gaps)? {
            return Ok(false);
        }
        self.prepare(start, scope.requested)?;
        self.note_source(batch.leader_epoch, start)?;
        let copied = mirrors.copy(&self.partition, self.epoch, bytes, batch.is_aborted);
        copied.map_err(|error| match error.code {
            Code::InvalidBatch => self.ended(error.code, &error.message),
            _ => error,
        })?;
        self.progress.borrow_mut().clear_problem();
        Ok(true)
    }

    /// Moves the log end past offsets that have no batch to store. Returns false if they must be fetched
    /// again.
    async fn skip_to(&self, scope: &ResponseScope, next: Offset, time: UnixMillis) -> CopyResult<bool> {
        self.context.shard.jobs().mirrors.admit(&self.partition, 0).await?;
        if !self.may_continue(scope, next, false)? {
            return Ok(false);
        }
        self.prepare(next, scope.requested)?;
        self.with_log(|log| log.skip_to(next, time))?;
        Ok(true)
    }

    /// Whether the log may continue at `next`.
    fn may_continue(&self, scope: &ResponseScope, next: Offset, has_gaps: bool) -> CopyResult<bool> {
        // The mirror may have been paused or promoted while the caller waited for capacity.
        if !self.has_route(scope.route) {
            return Ok(false);
        }
        debug_assert!(self.progress.borrow().is_verified, "a copy continues only its own history");
        if scope.has_earlier_records && (has_gaps || self.is_compacted_before(next)) {
            return self.check_tombstones();
        }
        Ok(true)
    }

    /// Takes the bounds and the first batch of a response. Returns whether the source is known to have the
    /// copy's history.
    fn continues_source(
        &self,
        log: Range<Offset>,
        stable: Offset,
        first: Option<BatchView<'_>>,
    ) -> Result<bool> {
        let mut progress = self.progress.borrow_mut();
        let end = self.partition.log_end();
        let now = self.context.now();
        progress.source_start = log.start;
        progress.is_isolated = false;
        progress.observe(log.end, stable, now);
        if log.end < end {
            let how = format!("ends at offset {} instead of {end}", log.end);
            return Err(match progress.has_doubt_lasted(now) {
                true => self.diverged(&how),
                false => {
                    Error::new(Code::NotReady, format!("the source {how}, as a new leader can for a moment"))
                }
            });
        }
        if !progress.is_verified {
            progress.verify(self.state()?.unwrap_or_default(), first).map_err(|how| self.diverged(&how))?;
        }
        Ok(progress.is_verified)
    }

    /// Stores what the next leader needs for a batch of the source's leader epoch at `next`.
    fn note_source(&self, leader_epoch: i32, next: Offset) -> Result<()> {
        let source_end = self.progress.borrow().source_end.unwrap_or_default();
        match self.context.has_options() {
            true => self.with_log(|log| {
                log.note_source_end(source_end).and_then(|()| log.note_source_epoch(leader_epoch, next))
            }),
            false => Ok(()),
        }
    }

    /// Prepares the log for a batch at `next`.
    fn prepare(&self, next: Offset, requested: RequestTime) -> CopyResult<()> {
        let state = self.state()?;
        let end = self.partition.log_end();
        let mut progress = self.progress.borrow_mut();
        if next < end {
            return Err(self
                .diverged(&format!("has a batch at offset {next} that overlaps the copy"))
                .into());
        }
        let start = progress.source_start;
        let generation = self.link.borrow().generation;
        let is_overtaken = start.min(next) > end;
        // A copy that began at offset 0 has missed the records below the source's log start, even if it is
        // empty.
        let has_missed =
            is_overtaken && !progress.may_skip && state.is_some_and(|state| state.log_start == Offset(0));
        let continues = self.with_log(|log| {
            if (end == Offset(0) && !has_missed) || (is_overtaken && self.follows_log_start()) {
                progress.start_at(requested.wall);
                log.move_log_start(end)?;
                log.command(MirrorCommand::Begin { generation, log_start: start, time: requested.wall })?;
                return Ok(true);
            }
            if state.is_none() {
                log.command(MirrorCommand::Begin {
                    generation,
                    log_start: Offset(0),
                    time: progress.complete.at,
                })?;
            }
            if !is_overtaken || self.is_gap_of_promotion(end..start) {
                return Ok(true);
            }
            log.release_committed()?;
            // The markers of the open transactions may be among the deleted records, and new ones must fit
            // the gap.
            if progress.may_skip && end.plus(log.open_transactions() as u64) <= start.min(next) {
                log.abort_open(requested.wall)?;
                return Ok(true);
            }
            Ok(false)
        })?;
        if continues {
            return Ok(());
        }
        Err(self
            .lost(&format!("the source deleted the offsets from {end} to {start} before they were copied")))
    }

    /// Whether the source was promoted from this log at the start of the range, and has skipped its offsets.
    fn is_gap_of_promotion(&self, offsets: Range<Offset>) -> bool {
        let promoted_at = self.link.borrow().ends.get(self.number() as usize).copied();
        promoted_at == Some(offsets.start) && offsets.end.0.is_multiple_of(OFFSET_STEP)
    }

    /// Only their consumers delete the records of a queue, and of a repartition topic of Kafka Streams.
    fn follows_log_start(&self) -> bool {
        let settings = &self.link.borrow().source_settings;
        settings.is_queue() || (self.topic.ends_with("-repartition") && settings.retention_ms().is_none())
    }

    fn tombstone_ms(&self) -> Option<u64> {
        self.link.borrow().source_settings.compaction()?.delete_retention_ms
    }

    /// Whether compaction may have removed offsets between the log end and `next`. The known cleanup policy
    /// can be outdated.
    fn is_compacted_before(&self, next: Offset) -> bool {
        let end = self.partition.log_end();
        next > end
            && (self.tombstone_ms().is_some()
                || (next > self.progress.borrow().source_start && next.0 - end.0 < RECOVERY_GAP_MIN))
    }

    /// Checks that what compaction has removed at the source cannot be the tombstone of a copied record.
    /// Returns false if the fetcher must first read the source's `delete.retention.ms`.
    fn check_tombstones(&self) -> CopyResult<bool> {
        // A queue only loses finished jobs.
        if self.link.borrow().source_settings.is_queue() {
            return Ok(true);
        }
        let mut progress = self.progress.borrow_mut();
        let TombstoneRetention::Known(current_ms) = progress.tombstone_retention else {
            progress.tombstone_retention = TombstoneRetention::Needed;
            return Ok(false);
        };
        let kept_ms = current_ms.min(self.tombstone_ms().unwrap_or(u64::MAX));
        let lag_ms = self.context.wall().0.saturating_sub(progress.stable.at.0).max(0) as u64;
        if lag_ms > kept_ms && !progress.may_skip {
            return Err(self.lost(&format!(
                "the copy is behind by more than the source's delete.retention.ms of {kept_ms}, so it may \
                 miss tombstones, and keep deleted keys"
            )));
        }
        Ok(true)
    }

    fn move_log_start(&self, to: Offset) -> Result<()> {
        debug_assert!(to <= self.partition.log_end(), "the log start offset never passes the copied records");
        if to > self.partition.log_start().max(self.proposed_log_start.get()) {
            self.with_log(|log| log.move_log_start(to))?;
            self.proposed_log_start.set(to);
        }
        Ok(())
    }

    /// Completes a successful fetch, also one in which the source has reported no change.
    pub(super) fn confirm(&self, requested: RequestTime) -> Result<()> {
        let mut progress = self.progress.borrow_mut();
        let end = self.partition.log_end();
        if !progress.is_verified {
            return Ok(());
        }
        progress.confirm(end, requested);
        if !self.context.shard.admits(0) {
            return Ok(());
        }
        let state = self.state()?;
        // A former source has no state until it copies a record, but its jobs can be finished before that.
        let log_start = match self.follows_log_start() {
            true => progress.source_start,
            false => state.as_ref().map_or(Offset(0), |state| state.log_start),
        };
        self.move_log_start(log_start.min(end))?;
        let Some(state) = state else {
            let generation = self.link.borrow().generation;
            let time = progress.complete.at;
            // From now on, the copy of an empty partition must get all of its records.
            return match progress.source_end == Some(Offset(0)) {
                true => self.with_log(|log| {
                    log.command(MirrorCommand::Begin { generation, log_start: Offset(0), time })
                }),
                false => Ok(()),
            };
        };
        let interval =
            (self.tombstone_ms().unwrap_or(u64::MAX) / 8).clamp(SYNCED_INTERVAL_MS.0, SYNCED_INTERVAL_MS.1);
        self.with_log(|log| {
            if progress.complete.at.0.abs_diff(state.synced_at.0) >= interval {
                log.command(MirrorCommand::Synced(progress.complete.at))?;
            }
            if let Some(source_end) = progress.source_end
                && self.context.has_options()
            {
                log.note_source_end(source_end)?;
            }
            if progress.source_end == Some(end) { log.release_committed() } else { Ok(()) }
        })
    }
}
