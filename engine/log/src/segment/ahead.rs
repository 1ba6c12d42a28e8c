//! What of a partition lies in its files ahead of the spreader, as a value: the batches that the journal refers to. While it
//! does, their blocks are neither written again, nor cut off, nor deleted. Never does I/O.

use super::BatchRef;
use super::trim::Trimmed;
use crate::reference::BatchLocation;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// A batch that the journal refers to.
#[derive(Clone, Debug)]
pub(super) struct ReferencedBatch {
    /// A durable checkpoint of this index ends the reference.
    pub(crate) index: u64,
    /// None once another entry has taken its place.
    pub(crate) term: Option<u32>,
    pub(crate) location: BatchLocation,
    /// The blocks that the spreader need not write for it.
    pub(crate) written: Range<u64>,
}

/// See the head of this file. Empty for a partition without long runs.
#[derive(Default)]
pub(super) struct BypassState {
    /// By segment and first block; they never overlap.
    referenced: BTreeMap<(u64, u64), ReferencedBatch>,
    bytes: u64,
    /// Batches that are not committed yet, since a long run came: they say where the next one will lie.
    pub(super) uncommitted: VecDeque<BatchRef>,
    /// No entry in here is newer.
    last_index: u64,
    /// Runs on their way to the disk.
    pub(super) writing: usize,
    /// A long run came since the spreader last looked.
    pub(super) is_wanted: bool,
    /// Segments that were trimmed while they were referred to.
    pub(super) deferred_deletes: Vec<Trimmed>,
}

impl BypassState {
    /// Bytes that a start would read back.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn add_reference(&mut self, one: ReferencedBatch) {
        self.bytes += one.location.bytes;
        self.last_index = self.last_index.max(one.index);
        self.referenced.insert((one.location.segment, one.location.referenced().start), one);
    }

    /// A batch did not get there, and nothing will refer to it.
    pub(super) fn withdraw(&mut self, location: BatchLocation) {
        let gone = self.referenced.remove(&(location.segment, location.referenced().start));
        self.bytes -= gone.map_or(0, |gone| gone.location.bytes);
    }

    pub(super) fn track_uncommitted(&mut self, batch: BatchRef) {
        self.last_index = self.last_index.max(batch.index);
        self.uncommitted.push_back(batch);
    }

    pub(super) fn committed(&mut self, index: u64) {
        while self.uncommitted.pop_front_if(|batch| batch.index <= index).is_some() {}
    }

    /// The log goes on at this index, whatever it had there. True when that takes batches away that lie in a segment: they are
    /// referred to until a checkpoint has what took their place.
    pub(super) fn replace_from(&mut self, index: u64, segment: Option<u64>) -> bool {
        if index > self.last_index {
            return false;
        }
        self.last_index = index;
        self.uncommitted.retain(|batch| batch.index < index);
        let mut is_hit = false;
        for one in self.referenced.values_mut().filter(|one| one.index >= index) {
            (one.index, one.term) = (index, None);
            is_hit |= Some(one.location.segment) == segment;
        }
        is_hit
    }

    /// A checkpoint of this index is durable.
    pub(super) fn checkpointed(&mut self, index: u64) {
        let ended = self.referenced.extract_if(.., |_, one| one.index <= index);
        self.bytes -= ended.map(|(_, one)| one.location.bytes).sum::<u64>();
    }

    /// The reference to the last of the blocks under a spot.
    fn under(&self, location: BatchLocation) -> Option<&ReferencedBatch> {
        let (_, one) =
            self.referenced.range((location.segment, 0)..(location.segment, location.end())).next_back()?;
        (one.location.referenced().end > location.position).then_some(one)
    }

    /// The blocks that are written already for a batch at a spot.
    pub(super) fn written(&self, batch: &BatchRef, location: BatchLocation) -> Option<Range<u64>> {
        let is_own = |one: &&ReferencedBatch| {
            (one.index, one.term, one.location) == (batch.index, Some(batch.term), location)
        };
        self.under(location).filter(is_own).map(|one| one.written.clone())
    }

    /// Whether a batch at a spot would be written over another one that is referred to.
    pub(super) fn is_taken(&self, batch: &BatchRef, location: BatchLocation) -> bool {
        self.under(location).is_some() && self.written(batch, location).is_none()
    }

    /// How much of a segment's file must stay; none when nothing refers to it.
    pub(super) fn kept_bytes(&self, segment: u64) -> Option<u64> {
        let (_, last) = self.referenced.range((segment, 0)..=(segment, u64::MAX)).next_back()?;
        Some(last.location.referenced().end)
    }

    /// The segments that are referred to, each as often.
    pub(super) fn segments(&self) -> impl Iterator<Item = u64> {
        self.referenced.keys().map(|(segment, _)| *segment)
    }

    /// The checkpoint that ends all references of now into some segments.
    pub(super) fn last_into(&self, is_meant: impl Fn(u64) -> bool) -> Option<u64> {
        self.referenced.values().filter(|one| is_meant(one.location.segment)).map(|one| one.index).max()
    }
}
