//! The rules for which records a round removes, and the search for the first such record of a batch.

use super::{Filtered, Job, JobStep, KeyMap};
use crate::record_reader::{RecordReader, Step, StoredRecord};
use flumen_model::batch::BatchView;
use flumen_model::error::Result;
use flumen_model::ids::Offset;
use flumen_model::node::transactions::Decision;
use std::ops::Range;

/// The decision which records a round removes.
pub(crate) trait Rule {
    /// The result for a batch whose records need not be read.
    fn judge_by_header(&self, batch: &BatchView<'_>) -> Option<Filtered>;

    fn removes(&self, record: &StoredRecord<'_>) -> bool;
}

/// The finished jobs of one batch of a queue, in offset order.
pub(crate) struct FinishedRule<'a>(pub(crate) &'a [Range<Offset>]);

impl Rule for FinishedRule<'_> {
    fn judge_by_header(&self, batch: &BatchView<'_>) -> Option<Filtered> {
        match self.0 {
            // Another replica may still have the records of an abort marker.
            _ if batch.is_control() && Decision::of_marker(batch) != Some(Decision::Commit) => {
                Some(Filtered::Unchanged)
            }
            [] => Some(Filtered::Unchanged),
            [all] if *all == (batch.base_offset()..batch.next_offset()) => Some(Filtered::Removed),
            _ => None,
        }
    }

    fn removes(&self, record: &StoredRecord<'_>) -> bool {
        let at = self.0.partition_point(|range| range.end <= record.offset);
        self.0.get(at).is_some_and(|range| range.start <= record.offset)
    }
}

/// The rule of a compacted topic.
pub(super) struct KeyRule<'a> {
    map: &'a KeyMap,
    horizon: Offset,
}

impl<'a> KeyRule<'a> {
    pub(super) fn new(map: &'a KeyMap, horizon: Offset) -> KeyRule<'a> {
        // A tombstone in the dirty range must outlast this round: a crash could leave the older values of its
        // key in place.
        KeyRule { map, horizon: horizon.min(map.start()) }
    }
}

impl Rule for KeyRule<'_> {
    fn judge_by_header(&self, batch: &BatchView<'_>) -> Option<Filtered> {
        if batch.is_control() {
            // A marker goes like a tombstone, so an abort marker outlasts its records on every replica.
            return Some(if batch.base_offset() < self.horizon {
                Filtered::Removed
            } else {
                Filtered::Unchanged
            });
        }
        // A map without keys may still have aborted records in its dirty range.
        if self.map.keys() == 0
            && batch.base_offset() >= self.horizon
            && batch.next_offset() <= self.map.start()
        {
            return Some(Filtered::Unchanged);
        }
        match self.map.superseded(batch.base_offset()..batch.next_offset())? {
            0 => Some(Filtered::Unchanged),
            // Compared with the offsets and not the record count, in case the map saw another replica's copy
            // of the batch.
            superseded if superseded > u64::from(batch.last_offset_delta()) => Some(Filtered::Removed),
            _ => None,
        }
    }

    #[inline]
    fn removes(&self, record: &StoredRecord<'_>) -> bool {
        let is_expired = record.offset < self.horizon && (record.is_tombstone || record.key.is_none());
        is_expired || self.map.supersedes(record)
    }
}

/// Whether [`super::BatchFilter::filter`] would remove a record. The job stops at the first such record, and
/// fails if the batch is corrupt or unreadable.
pub(crate) fn loses_records<'a>(
    batch: BatchView<'a>,
    map: &'a KeyMap,
    horizon: Offset,
) -> impl Job<Output = bool> + 'a {
    Search::new(batch, KeyRule::new(map, horizon))
}

/// The search for the first record that the rule removes.
pub(super) struct Search<'a, R> {
    pub(super) batch: BatchView<'a>,
    pub(super) rule: R,
    /// Absent if the header was enough.
    pub(super) reader: Option<RecordReader<'a>>,
    /// The records below this offset stay.
    pub(super) first_removed: Offset,
}

impl<'a, R> Search<'a, R> {
    pub(super) fn new(batch: BatchView<'a>, rule: R) -> Self {
        Search { batch, rule, reader: None, first_removed: batch.base_offset() }
    }
}

impl<R: Rule> Job for Search<'_, R> {
    type Output = bool;

    #[inline]
    fn step(&mut self) -> Result<JobStep<bool>> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            none => match self.rule.judge_by_header(&self.batch) {
                Some(filtered) => return Ok(JobStep::Done(filtered != Filtered::Unchanged)),
                None => none.insert(RecordReader::new(self.batch)?),
            },
        };
        Ok(match reader.step()? {
            Step::Record(record) if self.rule.removes(&record) => {
                self.first_removed = record.offset;
                JobStep::Done(true)
            }
            Step::Record(record) => JobStep::Worked(record.nanos()),
            Step::Progress { nanos } => JobStep::Worked(nanos),
            Step::End => JobStep::Done(false),
        })
    }
}
