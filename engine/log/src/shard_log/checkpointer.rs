//! The checkpointer. It frees the oldest journal file by writing a new checkpoint for every Raft group that
//! still needs it. A file is freed only after those checkpoints are durable.

use super::appends::Append;
use super::{AppendPurpose, LogEvents, ShardLog};
use crate::journal::{Frame, FrameKind, frame_bytes};
use crate::raft_group_log::RaftGroupLog;
use crate::raft_group_state::RaftGroupState;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_io::local::{select2, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::{CHECKPOINT_INLINE_BYTES_MAX, WRITE_GROUP_BYTES_MAX};
use flumen_model::{RaftGroupId, Result};
use flumen_replication::SnapshotPoint;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// A larger checkpoint is split into several frames.
pub(super) const PART_BYTES_MAX: usize = WRITE_GROUP_BYTES_MAX / 2;
/// How long the oldest journal file waits for its entries to reach a quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of concurrent checkpoints. It is normally low, because acks wait behind their fsyncs. It is
/// high when the journal is about to block appends, because concurrent fsyncs share one device flush.
const CONCURRENCY: usize = 4;
const CONCURRENCY_UNDER_PRESSURE: usize = 32;

impl<B: IoBackend> ShardLog<B> {
    /// Checkpointing starts below this many free files: half the ring, so that segment flushes stay ahead of
    /// appends.
    pub(super) fn free_files_wanted(&self) -> usize {
        (self.spec.journal_files / 2).max(3)
    }

    /// The ring size that leaves as much space for appends as the checkpoints of all Raft groups take. In a
    /// smaller ring, freeing one file would fill the next with checkpoints, indefinitely.
    fn files_needed(&self) -> usize {
        let bytes: usize = self.raft_groups.borrow().values().map(|log| log.checkpoint_bytes.get()).sum();
        self.free_files_wanted() + (2 * bytes as u64).div_ceil(self.spec.journal_file_bytes) as usize
    }

    /// Whether a partition has more unflushed bytes than its checkpoint may store inline. All partitions
    /// together store at most one journal file's worth.
    pub(super) fn exceeds_inline_limit(&self, log: &RaftGroupLog<B>) -> bool {
        let share = self.spec.journal_file_bytes / self.raft_groups.borrow().len().max(1) as u64;
        log.segments()
            .is_some_and(|segments| segments.unflushed_bytes() > share.min(CHECKPOINT_INLINE_BYTES_MAX))
    }

    /// Runs the checkpointer until [`ShardLog::close`]. It frees the oldest journal files whenever few are
    /// free, and immediately checkpoints the Raft groups that are due.
    pub async fn run_checkpointer(self: Rc<Self>, events: Rc<dyn LogEvents>) -> Result<()> {
        while !self.closing.get() {
            let logs: Vec<_> =
                self.due.take().into_iter().filter_map(|raft_group| self.raft_group(raft_group)).collect();
            self.checkpoint_all(&logs, u64::MAX, &events).await?;
            let is_done =
                self.journal.free_files() >= self.free_files_wanted() || !self.free_oldest(&events).await?;
            if is_done && self.due.borrow().is_empty() && !self.closing.get() {
                self.journal.record_releases();
                select2(self.checkpoint_wake.notified(), self.journal.file_started.notified()).await;
            }
        }
        Ok(())
    }

    pub(super) fn checkpoint_soon(&self, raft_group: RaftGroupId) {
        if self.due.borrow_mut().insert(raft_group) {
            self.checkpoint_wake.notify_all();
        }
    }

    /// Frees the oldest journal file. Returns false if the only live file is the one being written.
    pub async fn free_oldest(self: &Rc<Self>, events: &Rc<dyn LogEvents>) -> Result<bool> {
        let Some(oldest) = self.journal.oldest().filter(|oldest| oldest.seq != self.journal.current_seq())
        else {
            return Ok(false);
        };
        let raft_groups = self.by_file.borrow_mut().remove(&oldest.seq).unwrap_or_default();
        let logs: Vec<_> =
            raft_groups.into_iter().filter_map(|raft_group| self.raft_group(raft_group)).collect();
        let mut unapplied = logs.clone();
        let mut since = self.backend.now();
        while logs.iter().any(|log| log.needs(oldest.seq)) {
            // A checkpoint cannot cover an uncommitted entry, so its Raft group is checkpointed once the
            // entry is applied or replaced.
            let applied: Vec<_> = unapplied.extract_if(.., |log| log.has_applied(oldest.seq)).collect();
            self.checkpoint_all(&applied, oldest.seq, events).await?;
            if self.closing.get() {
                return Ok(true);
            }
            if applied.is_empty() {
                self.awaits_commits.set(!unapplied.is_empty());
                self.wait_for_commits(&unapplied, &mut since, &**events).await?;
            }
        }
        self.awaits_commits.set(false);
        self.journal.release(oldest.seq);
        self.journal.allow_files(self.files_needed());
        self.bump(|stats| stats.files_freed += 1);
        self.capacity_freed.notify_all();
        Ok(true)
    }

    /// Waits until an entry is committed or an append is durable. After a timeout, the uncommitted entries of
    /// Raft groups without a quorum are rewritten at the end of the journal.
    async fn wait_for_commits(
        &self,
        unapplied: &[Rc<RaftGroupLog<B>>],
        since: &mut Mono,
        events: &dyn LogEvents,
    ) -> Result<()> {
        let woken = self.checkpoint_wake.notified();
        if !unapplied.iter().any(|log| Self::has_other_voters(log)) {
            woken.await;
            return Ok(());
        }
        // The elapsed time is checked after either outcome, since under load the wake-ups never let the
        // timeout expire.
        let _ = timeout(&self.backend, QUORUM_TIMEOUT, woken).await;
        if self.backend.now().since(*since) >= QUORUM_TIMEOUT && !self.closing.get() {
            for log in unapplied.iter().filter(|log| Self::has_other_voters(log)) {
                self.checkpoint_uncommitted(log, events).await?;
            }
            *since = self.backend.now();
        }
        Ok(())
    }

    /// Checkpoints the Raft groups that still need a file, with a bound on the concurrent segment fsyncs.
    async fn checkpoint_all(
        self: &Rc<Self>,
        logs: &[Rc<RaftGroupLog<B>>],
        file_seq: u64,
        events: &Rc<dyn LogEvents>,
    ) -> Result<()> {
        let mut running = VecDeque::new();
        for log in logs.iter().filter(|log| log.needs(file_seq)) {
            let this = self.clone();
            let log = log.clone();
            let events = events.clone();
            running.push_back(Box::pin(
                self.backend.spawn(async move { this.checkpoint(&log, &*events).await }),
            ));

            // The limit is read each time, because it rises when the journal runs short of free files.
            while running.len() >= self.checkpoint_concurrency() {
                running.pop_front().expect("the queue is not empty").await?;
            }
        }

        for one in running {
            one.await?;
        }
        Ok(())
    }

    fn checkpoint_concurrency(&self) -> usize {
        match self.journal.free_files() <= self.free_files_wanted() / 2 {
            // Each checkpoint holds a few file descriptors, and may wait for one more.
            true => (self.open_files.allowed() / 4).clamp(CONCURRENCY, CONCURRENCY_UNDER_PRESSURE),
            false => CONCURRENCY,
        }
    }

    /// Flushes a partition's batches unless they fit inline, fsyncs its segments, and queues its checkpoint.
    pub async fn checkpoint(&self, log: &Rc<RaftGroupLog<B>>, events: &dyn LogEvents) -> Result<()> {
        let incarnation = log.incarnation();
        if let Some(machine) = events.large_machine(log.raft_group()) {
            log.checkpoint_bytes.set(machine.bytes);
            self.checkpoint_in_parts(log, machine).await;
            return Ok(());
        }

        if self.exceeds_inline_limit(log) {
            self.flush_to_segments(log, events, true).await?;
        }
        let Some(machine) = events.machine_snapshot(log.raft_group()).filter(|_| !log.is_removed()) else {
            return Ok(());
        };

        // The applied point, the segment state and the machine snapshot must be captured without an await in
        // between.
        let mut state = log.state().clone();
        if let Some(segments) = log.segments() {
            state.segments = segments.state().encode();
            segments.writer().sync(&self.backend).await?;
        }
        state.machine = machine;
        // After a reset during the fsync, this state belongs to a log that no longer exists.
        if !log.is_removed() && log.incarnation() == incarnation {
            // Use the current hard state, so that this checkpoint does not revert a vote or term that was
            // queued during the fsync.
            state.hard_state = log.state().hard_state;
            self.append_state(log.raft_group(), &state);
        }
        Ok(())
    }

    /// Writes two checkpoints of a partition, each in its own journal write, and waits until they are
    /// durable. Recovery falls back to the previous checkpoint if the newest is corrupt, so only then is it
    /// certain that no earlier segment list returns. Returns false if the log closes or the partition is
    /// removed first.
    pub(super) async fn checkpoint_twice(
        &self,
        log: &Rc<RaftGroupLog<B>>,
        events: &dyn LogEvents,
    ) -> Result<bool> {
        // Checkpoints that captured an earlier list are waiting for their fsync, and are queued before this
        // one returns.
        log.segments().expect("only partitions replace segments").writer().sync(&self.backend).await?;
        let mut durable = 0;
        while durable < 2 {
            if self.closing.get() || log.is_removed() {
                return Ok(false);
            }
            let queued = log.checkpoints_queued.get();
            let incarnation = log.incarnation();
            self.checkpoint(log, events).await?;
            if log.checkpoints_queued.get() != queued {
                self.expedite();
                self.written().await;
                durable += 1;
            } else if log.incarnation() == incarnation {
                return Ok(false);
            }
        }
        Ok(!self.closing.get() && !log.is_removed())
    }

    /// Queues a checkpoint. A large one is split into parts, so that appends of other Raft groups can
    /// interleave.
    pub(super) fn append_state(&self, raft_group: RaftGroupId, state: &RaftGroupState) {
        let last = self.append_parts(raft_group, state);
        self.append(Append::new(
            vec![last],
            AppendPurpose::Checkpoint { raft_group, point: state.start.clone() },
        ));
    }

    /// Queues all parts of a checkpoint but the last, which it returns.
    pub(super) fn append_parts(&self, raft_group: RaftGroupId, state: &RaftGroupState) -> Frame {
        let whole = state.encode();
        if let Some(log) = self.raft_group(raft_group) {
            log.checkpoint_bytes.set(frame_bytes(whole.len()));
            log.checkpoints_queued.set(log.checkpoints_queued.get().wrapping_add(1));
        }
        let point = state.start.clone();
        let sequence = self.next_checkpoint();
        let frame = |kind, part, payload| part_frame(kind, raft_group, &point, sequence, part, payload);
        let part_bytes = PART_BYTES_MAX;
        let parts = whole.len().div_ceil(part_bytes).max(1);
        for part in 0..parts - 1 {
            let piece = whole.slice(part * part_bytes..(part + 1) * part_bytes);
            let frames = vec![frame(FrameKind::CheckpointPart, part as u32, piece)];
            self.append(Append::new(frames, AppendPurpose::Part { raft_group }));
        }
        frame(FrameKind::Checkpoint, parts as u32 - 1, whole.slice((parts - 1) * part_bytes..))
    }

    /// Allocates the sequence number that links the parts of one checkpoint.
    pub(super) fn next_checkpoint(&self) -> u64 {
        let sequence = self.checkpoint_sequence.get();
        self.checkpoint_sequence.set(sequence.wrapping_add(1));
        sequence
    }
}

/// The frame for one part of a checkpoint.
pub(super) fn part_frame(
    kind: FrameKind,
    raft_group: RaftGroupId,
    point: &SnapshotPoint,
    sequence: u64,
    part: u32,
    payload: Bytes,
) -> Frame {
    Frame {
        kind,
        raft_group,
        index: point.index.0,
        term: point.term.0,
        base_offset: sequence,
        last_offset_delta: part,
        payload,
    }
}

/// Concatenates the parts of a checkpoint.
pub(crate) fn join_parts(parts: &[Bytes], last: &Bytes) -> Bytes {
    if parts.is_empty() {
        return last.clone();
    }
    let mut whole = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum::<usize>() + last.len());
    parts.iter().for_each(|part| whole.put_slice(part));
    whole.put_slice(last);
    whole.freeze()
}
