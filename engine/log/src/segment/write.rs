//! The write path of segments: flushes of committed batches, their fsync, journal-bypass writes, and the
//! staging of backfilled records.

pub(super) mod batch_stream;
pub(super) mod bypass;
pub(super) mod bypass_state;
pub(super) mod flush;
mod in_place;
pub(super) mod staging;
mod sync;

use crate::RollLimits;
use crate::segment::files::FileKind;
use crate::segment::files::dir_syncs::SyncEpoch;
use crate::segment::segments::Segments;
use flumen_io::IoBackend;
use std::path::PathBuf;

/// Flushes, seals and fsyncs segments, and merges backfilled ones.
pub struct Writer<'a, B: IoBackend> {
    segments: &'a Segments<B>,
}

impl<B: IoBackend> Copy for Writer<'_, B> {}

impl<B: IoBackend> Clone for Writer<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B: IoBackend> Segments<B> {
    /// The write path of this partition.
    pub fn writer(&self) -> Writer<'_, B> {
        Writer { segments: self }
    }
}

/// The state of a partition's [`Writer`].
#[derive(Default)]
pub(super) struct WriterState {
    /// The base offset of an active segment that accepts no more batches, because its file may be deleted or
    /// holds replaced entries.
    closed: Option<u64>,
    /// The ends of the ranges that are waiting for a backfill. A new segment starts at each.
    cuts: Vec<u64>,
    /// The roll limits of the last flush.
    roll: Option<RollLimits>,
    /// The allocated size of the active segment's file; `None` until it is opened.
    allocated: Option<u64>,
    /// A crash or a failed flush may have left files of the segment that the next flush starts.
    may_have_next_files: bool,
    /// The files written since the last fsync.
    dirty: Vec<(u64, FileKind)>,
    /// The directories with new entries since the last fsync.
    dirty_dirs: Vec<(PathBuf, SyncEpoch)>,
    /// The partition's directory exists, and is either durable or in `dirty_dirs`.
    dir_made: bool,
    /// An fsync failed, so the state on disk is unknown.
    failed: bool,
    /// The partition is being deleted, and nothing more is written.
    retired: bool,
}

impl WriterState {
    pub(super) fn new(dir_made: bool) -> WriterState {
        WriterState { dir_made, ..WriterState::default() }
    }

    pub(super) fn is_dir_made(&self) -> bool {
        self.dir_made
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed
    }

    pub(super) fn is_retired(&self) -> bool {
        self.retired
    }

    pub(super) fn retire(&mut self) {
        self.retired = true;
    }

    /// Sets the active segment that accepts no more batches.
    pub(super) fn set_closed(&mut self, base_offset: Option<u64>) {
        self.closed = base_offset;
    }

    pub(super) fn may_have_next_files(&self) -> bool {
        self.may_have_next_files
    }

    /// Records that the directory has files, which may include those of the next segment.
    pub(super) fn note_existing_files(&mut self) {
        self.may_have_next_files = true;
    }

    /// Forgets the files of an active segment that was trimmed.
    pub(super) fn forget_active(&mut self) {
        self.allocated = None;
        self.may_have_next_files = false;
    }

    /// Excludes deleted or replaced files from the next fsync.
    pub(super) fn forget_dirty(&mut self, is_gone: impl Fn(u64, FileKind) -> bool) {
        self.dirty.retain(|&(base_offset, kind)| !is_gone(base_offset, kind));
    }
}
