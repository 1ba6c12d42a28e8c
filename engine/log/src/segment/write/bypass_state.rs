//! The journal-bypass state of a partition: the batches that were written to its segment files ahead of the
//! segment flusher. While the journal references a batch, its blocks must not be overwritten, truncated or
//! deleted. This module does no I/O.

use crate::reference::BatchLocation;
use crate::segment::BatchRef;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// A batch that the journal references.
#[derive(Clone, Debug)]
pub(in crate::segment) struct ReferencedBatch {
    /// The reference ends when a checkpoint that covers this index is durable.
    pub(crate) index: u64,
    /// `None` once another entry has replaced it.
    pub(crate) term: Option<u32>,
    pub(crate) location: BatchLocation,
    /// The blocks that the segment flusher can skip for this batch.
    pub(crate) written: Range<u64>,
}

/// The journal-bypass state of one partition. It is empty unless the partition receives large batches.
#[derive(Default)]
pub(in crate::segment) struct BypassState {
    /// Keyed by segment and first block. The ranges never overlap.
    referenced: BTreeMap<(u64, u64), ReferencedBatch>,
    bytes: u64,
    /// The uncommitted batches since a large write arrived. They determine the location of the next batch.
    pub(super) uncommitted: VecDeque<BatchRef>,
    /// An upper bound on the Raft indexes in this structure.
    last_index: u64,
    /// The number of bypass writes in flight.
    pub(super) writing: u32,
    /// A write large enough for the bypass arrived since the segment flusher last checked.
    pub(super) is_wanted: bool,
}

impl BypassState {
    /// The bytes that recovery would have to read back.
    pub(in crate::segment) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(in crate::segment) fn add_reference(&mut self, one: ReferencedBatch) {
        self.bytes += one.location.bytes;
        self.last_index = self.last_index.max(one.index);
        self.referenced.insert((one.location.segment, one.location.referenced().start), one);
    }

    /// Removes the reference to a batch whose write failed.
    pub(in crate::segment) fn withdraw(&mut self, location: BatchLocation) {
        let gone = self.referenced.remove(&(location.segment, location.referenced().start));
        self.bytes -= gone.map_or(0, |gone| gone.location.bytes);
    }

    pub(in crate::segment) fn track_uncommitted(&mut self, batch: BatchRef) {
        self.last_index = self.last_index.max(batch.index);
        self.uncommitted.push_back(batch);
    }

    #[inline]
    pub(in crate::segment) fn committed(&mut self, index: u64) {
        while self.uncommitted.pop_front_if(|batch| batch.index <= index).is_some() {}
    }

    /// Handles the replacement of the log from `index` on. Returns true if this replaces batches in
    /// `segment`. They stay referenced until a checkpoint covers their replacement.
    pub(in crate::segment) fn replace_from(&mut self, index: u64, segment: Option<u64>) -> bool {
        if index > self.last_index {
            return false;
        }
        self.last_index = index;
        self.uncommitted.retain(|batch| batch.index < index);
        let mut is_hit = false;
        for one in self.referenced.values_mut().filter(|one| one.index >= index) {
            one.index = index;
            one.term = None;
            is_hit |= Some(one.location.segment) == segment;
        }
        is_hit
    }

    /// Drops the references that a durable checkpoint at `index` covers.
    pub(in crate::segment) fn checkpointed(&mut self, index: u64) {
        let ended = self.referenced.extract_if(.., |_, one| one.index <= index);
        self.bytes -= ended.map(|(_, one)| one.location.bytes).sum::<u64>();
    }

    /// The last reference that overlaps a location.
    #[inline]
    fn under(&self, location: BatchLocation) -> Option<&ReferencedBatch> {
        let (_, one) =
            self.referenced.range((location.segment, 0)..(location.segment, location.end())).next_back()?;
        (one.location.referenced().end > location.position).then_some(one)
    }

    /// The blocks that are already written for this batch at this location.
    pub(in crate::segment) fn written(
        &self,
        batch: &BatchRef,
        location: BatchLocation,
    ) -> Option<Range<u64>> {
        let is_own = |one: &&ReferencedBatch| {
            (one.index, one.term, one.location) == (batch.index, Some(batch.term), location)
        };
        self.under(location).filter(is_own).map(|one| one.written.clone())
    }

    /// Whether writing this batch at this location would overwrite another referenced batch.
    pub(in crate::segment) fn is_taken(&self, batch: &BatchRef, location: BatchLocation) -> bool {
        self.under(location).is_some() && self.written(batch, location).is_none()
    }

    /// The length of a segment file that must be kept; `None` if the segment is not referenced.
    pub(in crate::segment) fn kept_bytes(&self, segment: u64) -> Option<u64> {
        let (_, last) = self.referenced.range((segment, 0)..=(segment, u64::MAX)).next_back()?;
        Some(last.location.referenced().end)
    }

    /// The segment of each reference, with duplicates.
    pub(in crate::segment) fn segments(&self) -> impl Iterator<Item = u64> {
        self.referenced.keys().map(|(segment, _)| *segment)
    }

    /// The index that a checkpoint must cover to end all current references into the selected segments.
    pub(in crate::segment) fn last_into(&self, is_selected: impl Fn(u64) -> bool) -> Option<u64> {
        self.referenced.values().filter(|one| is_selected(one.location.segment)).map(|one| one.index).max()
    }
}
