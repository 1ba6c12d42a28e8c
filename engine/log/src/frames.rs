//! Conversion between Raft entries or hard state and journal frames. The frames of one Raft `Ready` form one
//! atomic append.

use crate::journal::{Frame, FrameKind};
use bytes::Bytes;
use flumen_model::batch::BatchView;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_replication::{Conf, Entry, EntryKind, HardState, Index, ReplicaId, SnapshotPoint, Term, Write};

/// The frames of one `Ready`, excluding its snapshot point.
pub(crate) fn of_write(raft_group: RaftGroupId, write: &Write) -> impl Iterator<Item = Frame> {
    let hard_state = write.hard_state.iter().map(move |hard_state| of_hard_state(raft_group, hard_state));
    write.entries.iter().map(move |entry| of_entry(raft_group, entry)).chain(hard_state)
}

fn bare(kind: FrameKind, raft_group: RaftGroupId, index: u64, term: Term) -> Frame {
    Frame {
        kind,
        raft_group,
        index,
        term: term.0,
        base_offset: 0,
        last_offset_delta: 0,
        payload: Bytes::new(),
    }
}

/// A `Reset` frame, which invalidates all earlier frames of a Raft group except the parts of the given
/// checkpoint.
pub(crate) fn of_reset(raft_group: RaftGroupId, checkpoint: u64) -> Frame {
    Frame { base_offset: checkpoint, ..bare(FrameKind::Reset, raft_group, 0, Term(0)) }
}

fn of_entry(raft_group: RaftGroupId, entry: &Entry) -> Frame {
    let kind = match entry.kind {
        EntryKind::Batch => FrameKind::Batch,
        EntryKind::Command => FrameKind::Command,
        EntryKind::Conf => FrameKind::Conf,
        EntryKind::Noop => FrameKind::Noop,
    };
    let mut frame = bare(kind, raft_group, entry.index.0, entry.term);
    if entry.kind == EntryKind::Batch {
        let batch = BatchView::parse(&entry.data).expect("only validated batches are proposed");
        frame.base_offset = batch.base_offset().0;
        frame.last_offset_delta = batch.last_offset_delta();
    }
    frame.payload = entry.data.clone();
    frame
}

fn of_hard_state(raft_group: RaftGroupId, hard_state: &HardState) -> Frame {
    let mut frame = bare(FrameKind::HardState, raft_group, hard_state.commit.0, hard_state.term);
    frame.base_offset = hard_state.vote.0;
    frame
}

/// Converts a frame to a Raft entry without copying the payload. `None` if the frame is not an entry.
pub(crate) fn to_entry(frame: &Frame) -> Option<Entry> {
    let kind = match frame.kind {
        FrameKind::Batch => EntryKind::Batch,
        FrameKind::Command => EntryKind::Command,
        FrameKind::Conf => EntryKind::Conf,
        FrameKind::Noop => EntryKind::Noop,
        _ => return None,
    };
    Some(Entry { index: Index(frame.index), term: Term(frame.term), kind, data: frame.payload.clone() })
}

/// Decodes a `HardState` frame.
pub(crate) fn to_hard_state(frame: &Frame) -> HardState {
    HardState { term: Term(frame.term), vote: ReplicaId(frame.base_offset), commit: Index(frame.index) }
}

/// Decodes a `Point` frame.
pub(crate) fn to_point(frame: &Frame) -> Result<SnapshotPoint> {
    let conf = Conf::decode(&frame.payload).map_err(|why| {
        Error::new(
            Code::Corrupt,
            format!("failed to decode the initial configuration of Raft group {}: {why}", frame.raft_group),
        )
    })?;
    Ok(SnapshotPoint { index: Index(frame.index), term: Term(frame.term), conf })
}
