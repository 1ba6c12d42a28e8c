//! The storage side of log compaction: the replacement of segments by new files, and the offsets that say how
//! far each segment is cleaned. Which records a replacement has is the caller's decision.

mod delete;
pub(super) mod info;
mod output;
pub(super) mod swap;

use crate::segment::files::SegmentId;
use crate::segment::segments::{Inner, Segments};
use flumen_io::IoBackend;

/// Replaces segments, and tracks their cleaned offsets and the tombstone horizon.
pub struct Compaction<'a, B: IoBackend> {
    segments: &'a Segments<B>,
}

impl<B: IoBackend> Copy for Compaction<'_, B> {}

impl<B: IoBackend> Clone for Compaction<'_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B: IoBackend> Segments<B> {
    /// The compaction of this partition.
    pub fn compaction(&self) -> Compaction<'_, B> {
        Compaction { segments: self }
    }
}

/// The compaction state of one partition. Only the horizon is durable.
#[derive(Default)]
pub(super) struct CompactionState {
    /// The tombstone horizon; `None` until the first segment is replaced or marked as cleaned.
    horizon: Option<u64>,
    /// The number of swaps since startup.
    replacements: u64,
    /// The highest generation in use; `None` until the directory was listed.
    generation_max: Option<u64>,
    /// One of the last two checkpoints may list files that the partition no longer has.
    pub(super) is_list_recent: bool,
    /// Orphans were found while `is_list_recent` was set.
    pub(super) has_orphans: bool,
    /// Orphans are kept while this segment is listed, because its file is missing.
    pub(super) orphans_kept_for: Option<SegmentId>,
    /// The replaced segments whose files still exist.
    replaced: Vec<SegmentId>,
    /// The output of aborted replacements, which no checkpoint lists.
    aborted: Vec<SegmentId>,
}

impl CompactionState {
    /// The state after a restart, which may have come between the two checkpoints of a swap.
    pub(super) fn restored(horizon: u64) -> CompactionState {
        CompactionState { horizon: Some(horizon), is_list_recent: true, ..CompactionState::default() }
    }

    /// The segments whose files are waiting for deletion.
    pub(super) fn to_delete(&self) -> impl Iterator<Item = SegmentId> {
        self.replaced.iter().chain(&self.aborted).copied()
    }
}

impl Inner {
    pub(super) fn compaction_mut(&mut self) -> &mut CompactionState {
        self.compaction.get_or_insert_default()
    }

    /// The tombstone horizon; `None` if the partition was never compacted.
    pub(super) fn horizon(&self) -> Option<u64> {
        self.compaction.as_ref()?.horizon
    }
}
