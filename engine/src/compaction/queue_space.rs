//! A replica's estimate of the space that a queue's finished jobs take, and its decision which segments to
//! rewrite. It assumes that the jobs of one segment have equal sizes, so it needs no I/O. A rewrite makes it
//! exact.

use super::layout::Layout;
use crate::shares::OffsetRanges;
use flumen_log::SegmentInfo;
use flumen_model::{Mono, Offset};
use std::collections::BTreeMap;
use std::ops::Range;

/// A segment below this size is rewritten together with the next one.
const SMALL_BYTES: u64 = 1 << 20;

/// A queue's finished jobs at one moment.
pub(crate) struct FinishedJobs {
    /// The log start offset has reached this offset, or is about to.
    pub(crate) start: Offset,
    /// The finished jobs after `start` that may be removed.
    pub(crate) removable: OffsetRanges,
}

impl FinishedJobs {
    /// How many offsets of a range can be removed, and how many must stay.
    fn split(&self, offsets: &Range<Offset>) -> (u64, u64) {
        let offsets = offsets.start.max(self.start).min(offsets.end)..offsets.end;
        let removable = self.removable.count(offsets.clone());
        (removable, offsets.end.0 - offsets.start.0 - removable)
    }
}

/// The estimate for one segment.
pub(crate) struct SegmentSpace {
    offsets: Range<Offset>,
    bytes: u64,
    unfinished_bytes: u64,
    removable_bytes: u64,
    is_sealed: bool,
}

/// What can call for space.
#[derive(Clone, Copy)]
pub(crate) struct Pressure {
    /// The queue's `retention.bytes`.
    pub(crate) bound: u64,
    pub(crate) is_disk_low: bool,
}

impl Pressure {
    /// Whether a replica of this size needs an estimate.
    pub(crate) fn affects(self, bytes: u64) -> bool {
        self.is_disk_low || bytes >= self.bound / 2
    }
}

#[derive(Default)]
pub(crate) struct QueueSpace {
    /// By base offset and generation, the offsets that a rewrite has left in a segment. After a restart, such
    /// a segment looks almost finished, and is rewritten once more.
    rewritten: BTreeMap<(Offset, u64), u64>,
    /// Until this time, only rewrites that free much are due.
    pub(crate) thorough_at: Mono,
}

impl QueueSpace {
    pub(crate) fn estimate(&mut self, layout: &Layout, finished: &FinishedJobs) -> Vec<SegmentSpace> {
        let id = |segment: &SegmentInfo| (segment.base_offset, segment.generation);
        self.rewritten.retain(|known, _| layout.sealed.binary_search_by_key(known, id).is_ok());
        let space = |offsets: Range<Offset>, bytes: u64, stored: Option<&u64>, is_sealed| {
            let (removable, unfinished) = finished.split(&offsets);
            let unfinished_bytes = match stored.copied().unwrap_or(offsets.end.0 - offsets.start.0) {
                stored if unfinished >= stored => bytes,
                stored => (u128::from(bytes) * u128::from(unfinished) / u128::from(stored)) as u64,
            };
            let removable_bytes = if removable > 0 { bytes - unfinished_bytes } else { 0 };
            SegmentSpace { offsets, bytes, unfinished_bytes, removable_bytes, is_sealed }
        };
        let sealed = layout.sealed.iter().filter(|one| one.end_offset > finished.start);
        let sealed = sealed
            .map(|one| space(one.base_offset..one.end_offset, one.bytes, self.rewritten.get(&id(one)), true));
        sealed
            .chain(layout.unsealed.map(|one| space(one.base_offset..layout.end, one.bytes, None, false)))
            .collect()
    }

    /// The ranges of offsets to rewrite now. Each becomes at most about one segment.
    pub(crate) fn plan(
        &self,
        all: &[SegmentSpace],
        pressure: Pressure,
        segment_bytes: u64,
        now: Mono,
    ) -> Vec<Range<Offset>> {
        let is_thorough = now >= self.thorough_at;
        let step = (pressure.bound / 4).max(1);
        let is_at_bound = all.iter().map(|one| one.bytes).sum::<u64>() >= pressure.bound;
        let is_urgent = is_thorough && (is_at_bound || pressure.is_disk_low);
        let is_selected = |one: &SegmentSpace| match is_thorough && is_at_bound {
            // The estimate is too low if the finished jobs are the large ones.
            true => one.removable_bytes > 0,
            false => {
                4 * one.removable_bytes > one.bytes
                    && (one.is_sealed || is_urgent || one.removable_bytes >= step)
            }
        };
        if !is_urgent
            && all.iter().filter(|one| is_selected(one)).map(|one| one.removable_bytes).sum::<u64>() < step
        {
            return Vec::new();
        }
        let mut ranges = Vec::new();
        let mut open = None;
        for one in all {
            if !is_selected(one) && one.bytes >= SMALL_BYTES.min(segment_bytes / 4) {
                open = None;
                continue;
            }
            let fits = |(_, bytes): &(Offset, u64)| bytes + one.unfinished_bytes <= segment_bytes;
            let (start, bytes) = open.filter(fits).unwrap_or((one.offsets.start, 0));
            open = Some((start, bytes + one.unfinished_bytes));
            if is_selected(one) {
                ranges.pop_if(|last: &mut Range<Offset>| last.start == start);
                ranges.push(start..one.offsets.end);
            }
        }
        ranges
    }

    /// Notes a segment from which these jobs were removed.
    pub(crate) fn add_rewritten(&mut self, segment: &SegmentInfo, finished: &FinishedJobs) {
        let (_, left) = finished.split(&(segment.base_offset..segment.end_offset));
        self.rewritten.insert((segment.base_offset, segment.generation), left);
    }
}

pub(crate) fn unfinished_bytes(all: &[SegmentSpace]) -> u64 {
    all.iter().map(|one| one.unfinished_bytes).sum()
}
