//! Backfill and repair of a compacted partition. Its replicas do not have equal bytes, so missing and corrupt
//! ranges are written as segment replacements, under the rule in [`crate::compacted_chunk`].
//!
//! Ranges are fetched in offset order. A chunk requires no horizon beyond its own end, and that bounds how
//! often older segments are fetched again, however fast the sources clean.

use super::{FAILURES_MAX, RETRY_INTERVAL};
use crate::CompactedChunk;
use crate::catch_up::CatchUp;
use crate::compacted_chunk::{Admission, NOTHING_STAGED, Receiver};
use crate::partition::Partition;
use crate::raft_replica::Records;
use crate::shard::event_summary::summarize;
use flumen_io::IoBackend;
use flumen_log::segment::Segments;
use flumen_log::{Origin, Replacement, RollLimits, SegmentInfo, SourceOffsets};
use flumen_model::node::limits::BACKFILL_SEGMENT_BYTES;
use flumen_model::{Code, Error, Offset, Result};
use std::time::Duration;

/// How long a chunk waits for this replica to apply its source's compaction order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(1);
const ORDER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Why a range is fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Missing,
    Corrupt,
    /// The segment may hold values whose tombstones the source has removed.
    Stale,
}

/// The next range to fetch: one segment, or missing records.
#[derive(Clone, Copy)]
struct Job {
    from: Offset,
    to: Offset,
    cause: Cause,
}

/// The state of one backfill across its jobs.
#[derive(Default)]
struct Progress {
    /// Selects the source. It stays the same until it fails.
    turn: usize,
    /// Segments with a lower cleaned offset are stale.
    cleaned_min: Offset,
    /// The number of jobs that were given up without any progress.
    setbacks: usize,
}

/// A segment replacement that is being written.
struct Staging<B: IoBackend> {
    replacement: Replacement<B>,
    /// The offset up to which its chunks reach.
    next: Offset,
    offsets: SourceOffsets,
}

fn segments<B: IoBackend>(partition: &Partition<B>) -> &Segments<B> {
    partition.log.segments().expect("a partition has segments")
}

impl<B: IoBackend> CatchUp<B> {
    /// Fetches ranges until the replica is complete. The cleaner must be paused.
    pub(super) async fn backfill_compacted(&self, partition: &Partition<B>) -> Result<()> {
        let mut progress = Progress::default();
        while !self.is_stopping(partition)
            && let Some(job) = self.next_job(partition, progress.cleaned_min).await?
        {
            let done = self.run_job(partition, job, &mut progress).await;
            let deleted = self.shard.log.delete_replaced(&partition.log, &*self.shard.log_events()).await;
            done.and(deleted)?;
        }
        Ok(())
    }

    async fn next_job(&self, partition: &Partition<B>, cleaned_min: Offset) -> Result<Option<Job>> {
        self.shard.log.seal_below(&partition.log, cleaned_min, &*self.shard.log_events()).await?;
        let corrupt = self.shard.log.segment_to_repair(&partition.log, &*self.shard.log_events()).await?;
        let log_start = partition.log_start();
        let is_stale =
            |segment: &SegmentInfo| segment.cleaned < cleaned_min && segment.end_offset > log_start;
        let stale = segments(partition).sealed_segments().into_iter().find(is_stale);
        let job =
            |segment: SegmentInfo, cause| Job { from: segment.base_offset, to: segment.end_offset, cause };
        let missing =
            partition.log.missing().first().map(|&(from, to)| Job { from, to, cause: Cause::Missing });
        let needed = [corrupt.map(|segment| job(segment, Cause::Corrupt)), missing];
        let Some(needed) = needed.into_iter().flatten().min_by_key(|job| job.from) else { return Ok(None) };
        let stale = stale.map(|segment| job(segment, Cause::Stale));
        Ok(Some(stale.filter(|stale| stale.from < needed.from).unwrap_or(needed)))
    }

    async fn run_job(&self, partition: &Partition<B>, job: Job, progress: &mut Progress) -> Result<()> {
        // Missing records are committed one segment at a time. A replaced segment may become several.
        let limit = self.shard.log_events().roll_limits(partition.raft_group()).segment_bytes;
        let (bytes_max, segment_bytes) = match job.cause {
            Cause::Missing => (limit.min(BACKFILL_SEGMENT_BYTES), u64::MAX),
            Cause::Corrupt | Cause::Stale => (u64::MAX, limit),
        };
        let roll = RollLimits { segment_bytes, segment_ms: u64::MAX };
        let replacement = self.shard.log.begin_replacement(&partition.log, job.from, roll).await?;
        let mut staging = Staging { replacement, next: job.from, offsets: NOTHING_STAGED };
        let mut staged = Ok(true);
        while staged == Ok(true) && staging.replacement.bytes() < bytes_max && !self.is_stopping(partition) {
            staging.next = staging.next.max(partition.log_start()).min(job.to);
            if staging.next == job.to {
                break;
            }
            staged = self.stage_chunk(partition, job, &mut staging, progress).await;
        }
        // A segment is replaced as a whole, but any prefix of missing records is worth keeping.
        let is_usable = staging.next == job.to || (job.cause == Cause::Missing && staging.next > job.from);
        if is_usable && !self.is_stopping(partition) {
            let Staging { replacement, next, offsets } = staging;
            let committed = self
                .shard
                .log
                .commit_replacement(replacement, next, Origin::Replica(offsets), &*self.shard.log_events())
                .await;
            if let Err(error) = committed {
                return staged.and(Err(error));
            }
            self.shard.log.checkpoint(&partition.log, &*self.shard.log_events()).await?;
            self.log_job(partition, job.cause);
        }
        staged.map(drop)
    }

    fn log_job(&self, partition: &Partition<B>, cause: Cause) {
        match cause {
            Cause::Missing => {}
            Cause::Corrupt => summarize!(
                self.shard.events,
                Info,
                partition.name(),
                "replaced a corrupt segment with the records of another replica"
            ),
            Cause::Stale => summarize!(
                self.shard.events,
                Info,
                partition.name(),
                "replaced an older segment, because other replicas have removed tombstones that it has missed"
            ),
        }
    }

    /// Fetches and appends the next chunk. Returns false if the rule refuses it, so that the next job must be
    /// chosen again.
    async fn stage_chunk(
        &self,
        partition: &Partition<B>,
        job: Job,
        staging: &mut Staging<B>,
        progress: &mut Progress,
    ) -> Result<bool> {
        let began = self.shard.backend.now();
        let from = staging.next;
        let Some(chunk) = self.fetch_with_retries(partition, job, from, progress).await? else {
            return Ok(true);
        };
        let horizon = segments(partition).compaction().tombstone_horizon();
        let receiver = Receiver {
            cleaned_min: if job.cause == Cause::Missing {
                horizon
            } else {
                horizon.max(progress.cleaned_min)
            },
            older_cleaned: segments(partition).compaction().cleaned_within(partition.log_start(), job.from),
            staged: staging.offsets,
        };
        let admission = receiver.admit(from, &chunk);
        match admission {
            Admission::Accepted(offsets) => {
                let appended =
                    self.shard.log.append_replacement(&mut staging.replacement, &chunk.records.runs).await;
                // After a failed write, not even the earlier chunks can be kept.
                appended.inspect_err(|_| staging.next = job.from)?;
                staging.next = chunk.records.end;
                staging.offsets = offsets;
            }
            Admission::StaleReceiver(required) if required > progress.cleaned_min => {
                progress.cleaned_min = required
            }
            Admission::StaleReceiver(_) if job.cause == Cause::Missing && from > job.from => {}
            Admission::StaleReceiver(_) | Admission::StaleChunk => {
                if progress.setbacks == FAILURES_MAX {
                    return Err(Error::new(
                        Code::NotReady,
                        "no other replica has compacted these records far enough, and older ones could bring \
                         deleted keys back; see `flumen topic describe` for what holds their compaction",
                    ));
                }
                *progress = Progress {
                    turn: progress.turn + 1,
                    cleaned_min: Offset(0),
                    setbacks: progress.setbacks + 1,
                };
                self.shard.backend.sleep(RETRY_INTERVAL).await;
            }
        }
        self.throttle_after(partition, chunk.bytes(), began).await;
        Ok(matches!(admission, Admission::Accepted(_)))
    }

    /// Tries the other replicas in turn. Returns `None` if the log start offset has passed `from`.
    async fn fetch_with_retries(
        &self,
        partition: &Partition<B>,
        job: Job,
        from: Offset,
        progress: &mut Progress,
    ) -> Result<Option<CompactedChunk>> {
        let mut failures = 0;
        while from >= partition.log_start() {
            match self.fetch_chunk(partition, job, from, progress.turn).await {
                Ok(chunk) => return Ok(Some(chunk)),
                Err(error) if failures == FAILURES_MAX || self.is_stopping(partition) => return Err(error),
                Err(_) => (failures, progress.turn) = (failures + 1, progress.turn + 1),
            }
            self.shard.backend.sleep(RETRY_INTERVAL).await;
        }
        Ok(None)
    }

    async fn fetch_chunk(
        &self,
        partition: &Partition<B>,
        job: Job,
        from: Offset,
        turn: usize,
    ) -> Result<CompactedChunk> {
        let raft_group = partition.raft_group();
        let (to, is_abandoned) = match job.cause {
            Cause::Missing if self.shard.log.is_full() => {
                return Err(Error::new(Code::DiskFull, "the disk is full"));
            }
            Cause::Missing => self.next_chunk(raft_group, (from, job.to)),
            Cause::Corrupt | Cause::Stale => (job.to, false),
        };
        if is_abandoned {
            summarize!(
                self.shard.events,
                Warn,
                partition.name(),
                "forced recovery skipped lost records of a compacted partition; keys that they changed or \
                 deleted may have an older value or none"
            );
            let records = Records { runs: Vec::new(), end: to };
            return Ok(CompactedChunk {
                records,
                cleaned: from,
                horizon: Offset(0),
                up_to: Offset(0),
                stored_bytes: 0,
            });
        }
        let fetched = self.call_replica(partition, turn, |sources, at| {
            sources.compacted_records(at, raft_group, (from, to))
        });
        let chunk = match fetched.await {
            // The source is corrupt too, but probably at other records than this segment is.
            Err(error) if error.code == Code::NotLeader && job.cause == Cause::Corrupt => {
                self.source.compacted_records(raft_group, (from, to)).await.map_err(|_| error)?
            }
            fetched => fetched?,
        };
        chunk.check_range((from, to))?;
        let deadline = self.shard.backend.now().plus(ORDER_TIMEOUT);
        while !chunk.is_covered_by(partition.compaction_order()) {
            if self.shard.backend.now() >= deadline {
                let message = "this replica has not applied the latest compaction order yet";
                return Err(Error::new(Code::NotReady, message));
            }
            self.shard.backend.sleep(ORDER_POLL_INTERVAL).await;
        }
        Ok(chunk)
    }
}
