//! The first pass over the journal: which checkpoint each group starts from, and what of it may be gone since. It reads
//! frames and decides nothing else.

use super::Replay;
use super::references::{FoundReference, References};
use crate::frames;
use crate::journal::{FileSpan, Frame, FrameKind, JournalCorruption, ScanVisitor, ScannedFrame};
use crate::raft_group_state::RaftGroupState;
use crate::recovery_paths;
use crate::segment::{OpenFiles, Segments, SegmentsSpec, SegmentsState};
use crate::shard_log::{ShardLogSpec, join_parts};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Lsn, Offset, RaftGroupId, Result};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The first pass: each group's newest whole checkpoint, and how far its log start has come.
pub(super) struct CheckpointScan<'a, R> {
    bases: BTreeMap<RaftGroupId, BaseCheckpoint>,
    resets: BTreeMap<RaftGroupId, Reset>,
    log_starts: BTreeMap<RaftGroupId, Offset>,
    parts: BTreeMap<RaftGroupId, Parts>,
    references: References,
    file_seq: u64,
    /// What this build cannot read.
    unsupported: Option<Error>,
    replay: &'a R,
}

/// Where a group began anew for the last time: what the journal has of it from before is void.
pub(super) struct Reset {
    lsn: Lsn,
    /// The number of the checkpoint whose parts outlive it.
    checkpoint: u64,
}

impl Reset {
    /// Whether a frame of the group counts no more. The frame that says so has no other meaning.
    pub(super) fn voids(&self, lsn: Lsn, frame: &Frame) -> bool {
        let outlives = frame.kind == FrameKind::CheckpointPart && frame.base_offset == self.checkpoint;
        lsn <= self.lsn && !outlives
    }
}

/// The parts of a checkpoint whose last one is still to come.
struct Parts {
    sequence: u64,
    /// The file of the first.
    file_seq: u64,
    pieces: Vec<Bytes>,
}

/// A checkpoint and where it lies.
pub(super) struct BaseCheckpoint {
    pub(super) lsn: Lsn,
    /// The journal file of its first part: with that file the checkpoint is gone.
    pub(super) file_seq: u64,
    pub(super) state: Bytes,
    /// The highest log start that the journal asks for.
    pub(super) log_start: Offset,
    /// What the journal refers to, before the checkpoint too.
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

    /// Each group's newest whole checkpoint, and where groups began anew.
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
        // A checkpoint whose parts are not all here is none: the one before it counts.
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

/// A partition's segments as of its checkpoint. `log_start` is the highest that was asked for since: what lay below it then
/// may be deleted.
pub(super) fn restore_segments<B: IoBackend>(
    spec: &ShardLogSpec,
    open_files: &Rc<OpenFiles<B>>,
    id: RaftGroupId,
    state: &RaftGroupState,
    log_start: Offset,
) -> Result<Segments<B>> {
    let segments_spec = SegmentsSpec {
        dir: spec.partition_dir(state.topic, state.partition),
        seed: spec.segment_seed(id),
        open_files: open_files.clone(),
    };
    if state.segments.is_empty() {
        return Ok(Segments::empty(segments_spec));
    }
    let segments = SegmentsState::decode(state.segments.clone())
        .map_err(|error| Error::new(Code::Corrupt, format!("the checkpoint of group {id}: {error}")))?;
    let segments = Segments::restore(segments_spec, &segments);
    segments.log_start_moved(state.log_start.max(log_start));
    Ok(segments)
}
