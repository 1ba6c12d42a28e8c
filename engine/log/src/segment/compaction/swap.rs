//! The changes that compaction makes to the segment list: swaps, cleaned offsets and the tombstone horizon.
//! This module does no I/O, and a change that it refuses has no effect.
//!
//! It enforces the rule that keeps deleted keys from returning: **the tombstone horizon is never above the
//! cleaned offset of any segment.** A tombstone below the horizon may be gone, but then so are all older
//! records of its key.

use crate::segment::compaction::Compaction;
use crate::segment::compaction::info::SegmentInfo;
use crate::segment::files::SegmentId;
use crate::segment::format::sealed::SealedSegment;
use crate::segment::segments::Inner;
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Offset, Result};
use std::ops::Range;

/// The work that a pass has done on some segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleaning {
    /// The offset at which the key map began. The segments must have been cleaned up to here before.
    pub mapped_from: Offset,
    /// Records that a record below this offset supersedes were removed.
    pub up_to: Offset,
    /// Tombstones and records without a key below this offset were removed. The horizon rises to it.
    pub purged: Offset,
}

/// How far records from another replica were compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceOffsets {
    /// The lowest cleaned offset of the segments that they were read from.
    pub cleaned: Offset,
    /// The source's tombstone horizon.
    pub horizon: Offset,
}

/// The origin of a replacement's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A pass over the replaced segments. The replica must be complete.
    Cleaner(Cleaning),
    /// Another replica. The range may include missing records, and ends at the high watermark or before.
    Replica(SourceOffsets),
    /// The partition that a backup copies. The range may extend the log.
    Backup(SourceOffsets),
}

fn refused(cause: impl std::fmt::Display) -> Error {
    Error::new(Code::NotReady, format!("failed to update the segment list: {cause}"))
}

/// The offsets that a change sets.
struct Marks {
    cleaned: u64,
    purged: u64,
    horizon: u64,
}

impl Marks {
    fn apply(&self, segment: &mut SealedSegment) {
        segment.cleaned = self.cleaned.max(segment.base_offset);
        segment.purged = self.purged.max(segment.base_offset);
    }
}

impl<B: IoBackend> Compaction<'_, B> {
    /// Raises the horizon toward an offset, as far as the rule allows.
    pub(crate) fn raise_horizon(self, to: Offset) {
        let to = to.min(self.lowest_cleaned());
        if to > self.tombstone_horizon() {
            self.segments.inner_mut().compaction_mut().horizon = Some(to.0);
        }
    }

    /// Records that a pass found nothing to remove in a segment.
    pub(crate) fn mark_cleaned(
        self,
        segment: &SegmentInfo,
        cleaning: Cleaning,
        log_start: Offset,
    ) -> Result<()> {
        if !self
            .segments
            .is_listed(SegmentId { base_offset: segment.base_offset.0, generation: segment.generation })
        {
            return Err(refused(format_args!("segment {} was deleted or replaced", segment.base_offset)));
        }

        // The rule is checked before the first change, so that a refusal has no effect.
        let inner = &mut *self.segments.inner_mut();
        let at = inner.overlapping(segment.base_offset.0, segment.end_offset.0);
        let marks = inner.cleaned_marks(at.clone(), cleaning, log_start.0)?;
        inner.check_rule(&marks, at.clone(), &inner.sealed[at.clone()], log_start.0)?;
        inner.sealed[at].iter_mut().for_each(|segment| marks.apply(segment));
        inner.compaction_mut().horizon = Some(marks.horizon);
        Ok(())
    }
}

impl Inner {
    /// The positions of the sealed segments that overlap a half-open range.
    pub(super) fn overlapping(&self, from: u64, to: u64) -> Range<usize> {
        let first = self.sealed.partition_point(|segment| segment.end_offset <= from);
        first..first.max(self.sealed.partition_point(|segment| segment.base_offset < to))
    }

    /// Replaces all sealed segments in a range with `output`.
    pub(super) fn swap(
        &mut self,
        range: Range<u64>,
        mut output: Vec<SealedSegment>,
        origin: Origin,
        log_start: u64,
    ) -> Result<()> {
        // Records below the log start offset need no replacement.
        let (from, to) = (if range.start <= log_start { 0 } else { range.start }, range.end);
        let at = self.overlapping(from, to);
        let is_outside = |segment: &SealedSegment| segment.base_offset < from || segment.end_offset > to;
        let is_past_end = matches!(origin, Origin::Cleaner(_)) && to > self.end_offset;
        if range.start > to
            || is_past_end
            || self.sealed[at.clone()].iter().chain(&output).any(is_outside)
            || self.unsealed_from().is_some_and(|base_offset| base_offset < to)
        {
            return Err(refused(format_args!(
                "offsets {} to {to} are not whole sealed segments",
                range.start
            )));
        }
        let marks = match origin {
            Origin::Cleaner(cleaning) => self.cleaned_marks(at.clone(), cleaning, log_start)?,
            Origin::Replica(source) | Origin::Backup(source) => self.copied_marks(range, source),
        };
        self.check_rule(&marks, at.clone(), &output, log_start)?;

        let trimmed_below = self.trimmed_below;
        let trimmed = output.extract_if(.., |segment| segment.end_offset <= trimmed_below);
        let trimmed: Vec<SegmentId> = trimmed.map(|segment| segment.id()).collect();
        output.iter_mut().for_each(|segment| marks.apply(segment));
        let replaced: Vec<SegmentId> = self.sealed.splice(at, output).map(|segment| segment.id()).collect();
        self.end_offset = self.end_offset.max(to);
        self.cache.note_backfilled(to);
        self.lost.remove(from, to);
        self.repair.forget_replaced(from..to);
        let state = self.compaction_mut();
        state.horizon = Some(marks.horizon);
        state.replacements += 1;
        state.is_list_recent = true;
        state.replaced.extend(replaced);
        state.aborted.extend(trimmed);
        Ok(())
    }

    /// The offsets after a pass over some segments. What held for all of them before still holds.
    fn cleaned_marks(&self, at: Range<usize>, cleaning: Cleaning, log_start: u64) -> Result<Marks> {
        let inputs = || self.sealed[at.clone()].iter().filter(|segment| segment.end_offset > log_start);
        let cleaned = inputs().map(|segment| segment.cleaned).min();
        if let Some(cleaned) = cleaned.filter(|cleaned| log_start.max(*cleaned) < cleaning.mapped_from.0) {
            return Err(refused(format_args!(
                "the key map begins at offset {}, but a segment is cleaned only up to {cleaned}",
                cleaning.mapped_from
            )));
        }
        Ok(Marks {
            cleaned: cleaning.up_to.0.max(cleaned.unwrap_or(0)),
            purged: cleaning.purged.0.max(inputs().map(|segment| segment.purged).min().unwrap_or(0)),
            horizon: cleaning.purged.0.max(self.horizon().unwrap_or(0)),
        })
    }

    /// The offsets after storing a range from another replica, which may lack tombstones below its horizon.
    fn copied_marks(&self, range: Range<u64>, source: SourceOffsets) -> Marks {
        let lacking = if source.horizon.0 > range.start { source.horizon.0.min(range.end) } else { 0 };
        Marks { cleaned: source.cleaned.0, purged: 0, horizon: lacking.max(self.horizon().unwrap_or(0)) }
    }

    /// Checks the rule for the list in which `output` has these marks and replaces the segments at `at`.
    fn check_rule(
        &self,
        marks: &Marks,
        at: Range<usize>,
        output: &[SealedSegment],
        log_start: u64,
    ) -> Result<()> {
        // A segment counts as cleaned up to its base offset, which is all that an unsealed one has.
        let is_stale = |segment: &&SealedSegment| {
            segment.end_offset > log_start && marks.cleaned.max(segment.base_offset) < marks.horizon
        };
        let stale = output.iter().find(is_stale).map(|segment| segment.base_offset);
        let unsealed = self.unsealed_from().filter(|base_offset| *base_offset < marks.horizon);

        match stale.or(unsealed).or_else(|| self.less_cleaned(marks.horizon, at, log_start)) {
            None => Ok(()),
            Some(base_offset) => Err(refused(format_args!(
                "segment {base_offset} is not cleaned up to the tombstone horizon {}, so deleted keys could \
                 return",
                marks.horizon
            ))),
        }
    }

    /// The base offset of the first sealed segment outside `except` that does not allow this horizon.
    fn less_cleaned(&self, horizon: u64, except: Range<usize>, log_start: u64) -> Option<u64> {
        let mut others = self.sealed[..except.start].iter().chain(&self.sealed[except.end..]);
        let found = others.find(|segment| segment.end_offset > log_start && segment.cleaned < horizon);
        found.map(|segment| segment.base_offset)
    }
}
