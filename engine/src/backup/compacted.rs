//! The backup of a compacted partition. The source no longer has the values that newer records supersede, so
//! a partial copy could lack live keys. The records are therefore staged, and become the backup's in one
//! checkpoint, together with their snapshot.

use super::removed_jobs::{finished_in, missing_from};
use super::{
    BackupShard, BackupSource, DEFER_COMPACTION, RESUME_COMPACTION, check_history, check_may_advance,
    with_consumption_of,
};
use crate::CompactedChunk;
use crate::compacted_chunk::{Admission, NOTHING_STAGED, Receiver, order_of};
use crate::compaction::CompactionOrder;
use crate::shares::OffsetRanges;
use flumen_io::IoBackend;
use flumen_log::{LogEvents, Origin, RaftGroupLog, RaftGroupState};
use flumen_model::node::limits::BACKFILL_SEGMENT_BYTES;
use flumen_model::{Code, Error, Offset, Result};
use std::rc::Rc;

/// How often the source's compaction may invalidate a snapshot or a copy before the partition is skipped.
const RETRIES_MAX: usize = 16;
/// Each incremental run adds a segment. With this many more than its size needs, a partition is copied again.
const SMALL_SEGMENTS_MAX: u64 = 1_000;

/// One run's copy of one partition.
pub(super) struct CompactedCopy<'a, B: IoBackend> {
    shard: &'a BackupShard<B>,
    log: &'a Rc<RaftGroupLog<B>>,
    source: &'a mut dyn BackupSource,
    /// The state that the copy ends at. A newer compaction order at the source requires a newer one.
    snapshot: RaftGroupState,
    order: Option<CompactionOrder>,
    retries: usize,
}

impl<'a, B: IoBackend> CompactedCopy<'a, B> {
    pub(super) fn new(
        shard: &'a BackupShard<B>,
        log: &'a Rc<RaftGroupLog<B>>,
        source: &'a mut dyn BackupSource,
        snapshot: RaftGroupState,
    ) -> Result<Self> {
        Ok(CompactedCopy { shard, log, source, order: order_of(&snapshot)?, snapshot, retries: 0 })
    }

    /// Durably copies the partition. After an error the backup has its previous records.
    pub(super) async fn run(mut self) -> Result<()> {
        let segments = self.log.segments().expect("a partition has segments");
        let source_bytes =
            self.source.compacted_records(self.log.raft_group(), DEFER_COMPACTION).await?.stored_bytes;
        let mut is_whole = segments.stored_bytes() > source_bytes.saturating_mul(2)
            || segments.segments() as u64 > SMALL_SEGMENTS_MAX + source_bytes / BACKFILL_SEGMENT_BYTES;
        loop {
            let copied = self.copy(is_whole).await;
            let deleted = segments.compaction().delete_aborted(&self.shard.backend).await;
            if deleted.and(copied)? {
                break;
            }
            self.count_retry()?;
            is_whole = true;
        }
        // This only lets the source resume compaction early.
        drop(self.source.compacted_records(self.log.raft_group(), RESUME_COMPACTION).await);
        Ok(())
    }

    /// Copies the new records, or all of them. Returns false, and changes nothing, if that could bring a
    /// deleted key back.
    async fn copy(&mut self, is_whole: bool) -> Result<bool> {
        let shard = self.shard;
        let log = self.log;
        let segments = log.segments().expect("a partition has segments");
        let from = if is_whole { log.log_start() } else { log.high_watermark() };
        if from >= self.snapshot.next_offset {
            return shard.finish(log, &self.snapshot).await.map(|()| true);
        }
        let roll = shard.machines.roll_limits(log.raft_group());
        let mut replacement = shard.log.begin_replacement(log, from, roll).await?;
        let mut next = from;
        let mut staged = NOTHING_STAGED;
        let finished = finished_in(&self.snapshot)?;
        while next < self.snapshot.next_offset {
            let chunk = self.fetch(next).await?;
            // An order that compacts no key is a queue's, whose ledger may be newer than the snapshot.
            if finished.is_some() || chunk.up_to == Offset(0) {
                self.check_jobs(next, &chunk, finished.as_ref().unwrap_or(&OffsetRanges::default())).await?;
            }
            // A copy from the log start offset also replaces the segment that contains that offset.
            let older_cleaned = segments
                .compaction()
                .cleaned_within(log.log_start(), from)
                .filter(|_| from > log.log_start());
            let receiver =
                Receiver { cleaned_min: segments.compaction().tombstone_horizon(), older_cleaned, staged };
            staged = match receiver.admit(next, &chunk) {
                Admission::Accepted(staged) => staged,
                Admission::StaleReceiver(_) => return Ok(false),
                Admission::StaleChunk => {
                    return Err(Error::new(
                        Code::OffsetOutOfRange,
                        "the leader has not compacted the partition as far as the backup has",
                    ));
                }
            };
            shard.log.append_replacement(&mut replacement, &chunk.records.runs).await?;
            next = chunk.records.end;
        }
        shard.log.commit_replacement(replacement, next, Origin::Backup(staged), &*shard.machines).await?;
        // There is no await between the swap and the adoption of the snapshot, so a checkpoint has both or
        // neither.
        shard.finish(log, &self.snapshot).await.map(|()| true)
    }

    /// Fails if the source has removed a job of the snapshot, so that the run takes a later one.
    async fn check_jobs(
        &mut self,
        from: Offset,
        chunk: &CompactedChunk,
        finished: &OffsetRanges,
    ) -> Result<()> {
        let missing =
            missing_from(&self.shard.backend, &chunk.records, from.max(self.snapshot.log_start), finished)
                .await;
        if missing.is_empty() {
            return Ok(());
        }
        // A gap that is still unfinished is from a repair or a mirror, and no job was removed there.
        let raft_group = self.log.raft_group();
        let latest = RaftGroupState::decode(self.source.snapshot(raft_group).await?, raft_group)?;
        let finished = finished_in(&latest)?.unwrap_or_default();
        match missing.into_iter().any(|jobs| finished.count(jobs) > 0) {
            true => Err(Error::new(Code::OffsetOutOfRange, "the queue has removed jobs during the backup")),
            false => Ok(()),
        }
    }

    /// The chunk at an offset.
    async fn fetch(&mut self, from: Offset) -> Result<CompactedChunk> {
        let range = (from, self.snapshot.next_offset);
        let chunk = self.source.compacted_records(self.log.raft_group(), range).await?;
        chunk.check_range(range)?;
        while !chunk.is_covered_by(self.order) {
            self.count_retry()?;
            self.renew_snapshot().await?;
        }
        Ok(chunk)
    }

    async fn renew_snapshot(&mut self) -> Result<()> {
        let raft_group = self.log.raft_group();
        let snapshot = RaftGroupState::decode(self.source.snapshot(raft_group).await?, raft_group)?;
        check_history(&self.snapshot, &snapshot)?;
        check_may_advance(&self.snapshot, &snapshot)?;
        let snapshot = with_consumption_of(&self.snapshot, snapshot)?;
        self.shard.log.follow_snapshot(self.log, &snapshot, self.log.high_watermark());
        self.order = order_of(&snapshot)?;
        self.snapshot = snapshot;
        Ok(())
    }

    fn count_retry(&mut self) -> Result<()> {
        self.retries += 1;
        let message = "the source compacts the partition faster than it is copied; run the backup again with \
            a higher --rate";
        if self.retries <= RETRIES_MAX { Ok(()) } else { Err(Error::new(Code::NotReady, message)) }
    }
}
