//! The rule for which records a round removes, and the search for the first such record of a batch.

use super::{Filtered, Job, JobStep, KeyMap};
use crate::record_reader::{RecordReader, Step, StoredRecord};
use flumen_model::batch::BatchView;
use flumen_model::error::Result;
use flumen_model::ids::Offset;

/// The decision which records a round removes.
pub(super) struct Rule<'a> {
    map: &'a KeyMap,
    horizon: Offset,
}

impl<'a> Rule<'a> {
    pub(super) fn new(map: &'a KeyMap, horizon: Offset) -> Rule<'a> {
        // A tombstone in the dirty range must outlast this round: a crash could leave the older values of its key in place.
        Rule { map, horizon: horizon.min(map.start()) }
    }

    /// The result for a batch whose records need not be read.
    pub(super) fn judge_by_header(&self, batch: &BatchView<'_>) -> Option<Filtered> {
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
            // Compared with the offsets and not the record count, in case the map saw another replica's copy of the batch.
            superseded if superseded > u64::from(batch.last_offset_delta()) => Some(Filtered::Removed),
            _ => None,
        }
    }

    #[inline]
    pub(super) fn removes(&self, record: &StoredRecord<'_>) -> bool {
        let is_expired = record.offset < self.horizon && (record.is_tombstone || record.key.is_none());
        is_expired || self.map.supersedes(record)
    }
}

/// Whether [`super::BatchFilter::filter`] would remove a record. The job stops at the first such record, and fails if the batch
/// is corrupt or unreadable.
pub(crate) fn loses_records<'a>(
    batch: BatchView<'a>,
    map: &'a KeyMap,
    horizon: Offset,
) -> impl Job<Output = bool> + 'a {
    Search::new(batch, Rule::new(map, horizon))
}

/// The search for the first record that the rule removes.
pub(super) struct Search<'a> {
    pub(super) batch: BatchView<'a>,
    pub(super) rule: Rule<'a>,
    /// Absent if the header was enough.
    pub(super) reader: Option<RecordReader<'a>>,
    /// The records below this offset stay.
    pub(super) first_removed: Offset,
}

impl<'a> Search<'a> {
    pub(super) fn new(batch: BatchView<'a>, rule: Rule<'a>) -> Search<'a> {
        Search { batch, rule, reader: None, first_removed: batch.base_offset() }
    }
}

impl Job for Search<'_> {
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
