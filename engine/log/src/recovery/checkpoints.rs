//! The first recovery pass. It finds the checkpoint that each Raft group starts from, and the log start
//! offset, which tells what segments may have been deleted since that checkpoint.

use super::Replay;
use super::references::{FoundReference, References};
use crate::frames;
use crate::journal::{FileSpan, Frame, FrameKind, JournalCorruption, ScanVisitor, ScannedFrame};
use crate::raft_group_state::RaftGroupState;
use crate::recovery_paths;
use crate::segment::{OpenFiles, Segments, SegmentsState};
use crate::shard_log::{ShardLogSpec, join_parts};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Lsn, Offset, RaftGroupId, Result};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The visitor of the first pass. It collects each Raft group's newest complete checkpoint and highest log
/// start offset.
pub(super) struct CheckpointScan<'a, R> {
    bases: BTreeMap<RaftGroupId, BaseCheckpoint>,
    resets: BTreeMap<RaftGroupId, Reset>,
    log_starts: BTreeMap<RaftGroupId, Offset>,
    parts: BTreeMap<RaftGroupId, Parts>,
    references: References,
    file_seq: u64,
    /// The error for a frame that this build cannot read.
    unsupported: Option<Error>,
    replay: &'a R,
}

/// The last reset of a Raft group, which invalidates its earlier frames.
pub(super) struct Reset {
    lsn: Lsn,
    /// The sequence number of the checkpoint whose parts stay valid.
    checkpoint: u64,
}

impl Reset {
    /// Whether this reset invalidates a frame of its Raft group. That includes the `Reset` frame itself,
    /// which needs no further handling.
    pub(super) fn voids(&self, lsn: Lsn, frame: &Frame) -> bool {
        let outlives = frame.kind == FrameKind::CheckpointPart && frame.base_offset == self.checkpoint;
        lsn <= self.lsn && !outlives
    }
}

/// The parts of a checkpoint whose last part was not seen yet.
struct Parts {
    sequence: u64,
    /// The journal file of the first part.
    file_seq: u64,
    pieces: Vec<Bytes>,
}

/// The checkpoint that a Raft group is recovered from, and its location.
pub(super) struct BaseCheckpoint {
    pub(super) lsn: Lsn,
    /// The journal file of its first part. Freeing that file destroys the checkpoint.
    pub(super) file_seq: u64,
    pub(super) state: Bytes,
    /// The highest log start offset that any entry in the journal requests.
    pub(super) log_start: Offset,
    /// The Raft group's references to batches that bypassed the journal, including those before the
    /// checkpoint.
    pub(super) references: Vec<FoundReference>,
}

impl<R: Replay> ScanVisitor for CheckpointScan<'_, R> {
    fn on_file(&mut self, span: FileSpan) {
        self.file_seq = span.seq;
    }

    fn on_write(&mut self, _: Lsn, frames: &[ScannedFrame]) {
        for scanned in frames {
            let frame = &scanned.frame;
            if frame.kind.is_entry()
                && let Err(error) = self.references.entry(frame)
            {
                self.unsupported.get_or_insert(error);
            }
            match frame.kind {
                FrameKind::CheckpointPart => self.part(frame),
                FrameKind::Checkpoint => self.checkpoint(scanned.lsn, frame),
                FrameKind::Command => self.command(frame),
                FrameKind::Reset => self.reset(scanned.lsn, frame),
                _ => {}
            }
        }
    }

    fn on_corruption(&mut self, _: &JournalCorruption) {}

    async fn after_write(&mut self) -> Result<()> {
        self.unsupported.take().map_or(Ok(()), Err)
    }
}

impl<'a, R: Replay> CheckpointScan<'a, R> {
    pub(super) fn new(replay: &'a R) -> CheckpointScan<'a, R> {
        CheckpointScan {
            bases: BTreeMap::new(),
            resets: BTreeMap::new(),
            log_starts: BTreeMap::new(),
            parts: BTreeMap::new(),
            references: References::default(),
            file_seq: 0,
            unsupported: None,
            replay,
        }
    }

    /// Returns each Raft group's newest complete checkpoint and last reset.
    pub(super) fn finish(mut self) -> (BTreeMap<RaftGroupId, BaseCheckpoint>, BTreeMap<RaftGroupId, Reset>) {
        for (raft_group, log_start) in self.log_starts {
            self.bases.entry(raft_group).and_modify(|base| base.log_start = log_start);
        }
        self.bases
            .iter_mut()
            .for_each(|(raft_group, base)| base.references = self.references.take(*raft_group));
        (self.bases, self.resets)
    }

    fn reset(&mut self, lsn: Lsn, frame: &Frame) {
        self.bases.remove(&frame.raft_group);
        self.log_starts.remove(&frame.raft_group);
        self.references.take(frame.raft_group);
        let reset = Reset { lsn, checkpoint: frame.base_offset };
        if self.parts.get(&frame.raft_group).is_some_and(|parts| parts.sequence != reset.checkpoint) {
            self.parts.remove(&frame.raft_group);
        }
        self.resets.insert(frame.raft_group, reset);
    }

    fn command(&mut self, frame: &Frame) {
        let entry = frames::to_entry(frame).expect("a command is an entry");
        if let Some(to) = self.replay.log_start(frame.raft_group, &entry) {
            let highest = self.log_starts.entry(frame.raft_group).or_default();
            *highest = to.max(*highest);
        }
    }

    fn part(&mut self, frame: &Frame) {
        let fresh = || Parts { sequence: frame.base_offset, file_seq: self.file_seq, pieces: Vec::new() };
        let parts = self.parts.entry(frame.raft_group).or_insert_with(fresh);
        if parts.sequence != frame.base_offset {
            *parts = fresh();
        }
        if parts.pieces.len() == frame.last_offset_delta as usize {
            parts.pieces.push(Bytes::copy_from_slice(&frame.payload));
        }
    }

    fn checkpoint(&mut self, lsn: Lsn, frame: &Frame) {
        let parts = self.parts.remove(&frame.raft_group).filter(|parts| parts.sequence == frame.base_offset);
        let (file_seq, pieces) =
            parts.map_or((self.file_seq, Vec::new()), |parts| (parts.file_seq, parts.pieces));
        // A checkpoint with missing parts is ignored, and the previous one stays in effect.
        if pieces.len() == frame.last_offset_delta as usize {
            if !pieces.is_empty() {
                recovery_paths::record(recovery_paths::PARTS_JOINED);
            }
            let state = join_parts(&pieces, &Bytes::copy_from_slice(&frame.payload));
            self.bases.insert(
                frame.raft_group,
                BaseCheckpoint { lsn, file_seq, state, log_start: Offset(0), references: Vec::new() },
            );
        } else {
            recovery_paths::record(recovery_paths::PARTS_MISSING);
        }
    }
}

/// Restores a partition's segments from its checkpoint. `log_start` is the highest log start offset requested
/// since then: segments below it may have been deleted.
pub(super) fn restore_segments<B: IoBackend>(
    spec: &ShardLogSpec,
    open_files: &Rc<OpenFiles<B>>,
    id: RaftGroupId,
    state: &RaftGroupState,
    log_start: Offset,
) -> Result<Segments<B>> {
    let segments_spec = spec.segments_spec(id, state.topic, state.partition, open_files);
    if state.segments.is_empty() {
        return Ok(Segments::empty(segments_spec));
    }
    let segments = SegmentsState::decode(state.segments.clone())
        .map_err(|error| segments_spec.label.annotate(Error::new(Code::Corrupt, error.message)))?;
    let segments = Segments::restore(segments_spec, &segments);
    segments.log_start_moved(state.log_start.max(log_start));
    Ok(segments)
}
