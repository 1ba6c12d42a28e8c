//! The key map of one round: the newest offset of each key in the dirty range, and a bitmap of the offsets
//! that later records supersede. With the bitmap, the filter hashes no dirty key a second time, and skips
//! batches and segments that lose all or none of their records.

use super::key_table::{Insertion, KeyHash, KeyTable, LOOKUP_NANOS};
use super::offset_set::OffsetSet;
use super::{Job, JobStep};
use crate::record_reader::{RecordReader, Step, StoredRecord};
use flumen_model::batch::BatchView;
use flumen_model::error::Result;
use flumen_model::ids::Offset;
use std::ops::Range;

/// The most records that wait for the rest of their batch to prove readable. A batch with more is read twice.
const STAGED_RECORDS_MAX: usize = 32 * 1024;
const INSERTS_PER_STEP: usize = 32;
/// The estimated cost of freeing a page of the bitmap.
const RELEASE_PAGE_NANOS: usize = 200;

/// The result of [`KeyMap::add`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mapped {
    /// The batch is mapped.
    Added,
    /// The map is full, and the round ends at [`KeyMap::end`].
    Full,
}

/// A record that is read but not yet mapped.
struct StagedRecord {
    offset: Offset,
    key: Option<KeyHash>,
    is_tombstone: bool,
}

/// The keys of one round of a pass.
pub(crate) struct KeyMap {
    dirty: Range<Offset>,
    /// The offset that the table and the bitmap are relative to: the start of the first batch.
    base: Option<Offset>,
    end: Offset,
    /// The number of offsets that the bitmap may cover.
    span_max: u64,
    is_full: bool,
    last_tombstone: Option<Offset>,
    table: KeyTable,
    superseded: OffsetSet,
    staged: Vec<StagedRecord>,
}

impl KeyMap {
    /// Creates an empty map for the records in `dirty`, which starts at the lowest cleaned offset. It grows
    /// to about `bytes_max`, and always has space for one key. `secret` must be random and unknown to
    /// producers.
    pub(crate) fn new(secret: [u8; 16], dirty: Range<Offset>, bytes_max: usize) -> KeyMap {
        let bitmap_bytes = bytes_max / 8;
        KeyMap {
            base: None,
            end: dirty.start,
            dirty,
            span_max: (bitmap_bytes as u64 * 8).clamp(64, u64::from(u32::MAX)),
            is_full: false,
            last_tombstone: None,
            table: KeyTable::new(secret, bytes_max - bitmap_bytes),
            superseded: OffsetSet::default(),
            staged: Vec::new(),
        }
    }

    /// Maps the next batch. Batches must come in offset order. Records outside the dirty range are ignored.
    ///
    /// # Errors
    /// The batch is corrupt or unreadable. None of its keys are mapped, so its records neither go nor make
    /// others go. The caller may continue with the next batch, but must not count this one as cleaned.
    pub(crate) fn add<'a>(&'a mut self, batch: BatchView<'a>) -> impl Job<Output = Mapped> + 'a {
        let range = batch.base_offset().max(self.end)..batch.next_offset().min(self.dirty.end);
        Addition { map: self, batch, range, reader: None, phase: Phase::Reading }
    }

    /// Maps the next batch as aborted: the round removes its records, and they supersede no others.
    pub(crate) fn add_aborted(&mut self, batch: &BatchView<'_>) -> Mapped {
        let range = batch.base_offset().max(self.end)..batch.next_offset().min(self.dirty.end);
        if !self.is_full && !range.is_empty() && self.admit(batch, &range) {
            let base = self.base.unwrap_or(range.start);
            self.end = range.end.min(base.plus(self.span_max));
            self.is_full = self.end < range.end;
            (range.start.0..self.end.0).for_each(|offset| self.superseded.insert((offset - base.0) as usize));
        }
        if self.is_full { Mapped::Full } else { Mapped::Added }
    }

    /// The offset up to which the dirty range is mapped. In a full map it is above the start of the range,
    /// and is the end of a batch unless the first batch alone did not fit.
    pub(crate) fn end(&self) -> Offset {
        self.end
    }

    /// The number of distinct keys.
    pub(crate) fn keys(&self) -> usize {
        self.table.keys()
    }

    /// The memory of the table and the bitmap.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.table.bytes() + self.superseded.bytes()
    }

    /// The newest mapped record that is a tombstone or a marker, or has no key.
    pub(crate) fn last_tombstone(&self) -> Option<Offset> {
        self.last_tombstone
    }

    /// The number of records in `range` that this round removes. `None` if the range starts below the dirty
    /// range, where only the records themselves can tell.
    pub(crate) fn superseded(&self, range: Range<Offset>) -> Option<u64> {
        let count = |base: Offset| {
            let relative = |offset: Offset| offset.0.saturating_sub(base.0).min(self.span_max) as usize;
            self.superseded.count(relative(range.start)..relative(range.end)) as u64
        };
        (range.start >= self.dirty.start).then(|| self.base.map_or(0, count))
    }

    /// Frees the memory in slices. Dropping a large map takes milliseconds.
    pub(crate) fn release(self) -> impl Job<Output = ()> {
        Release(self)
    }

    /// The start of the dirty range.
    pub(super) fn start(&self) -> Offset {
        self.dirty.start
    }

    /// Whether the map has a later record with the same key.
    #[inline]
    pub(super) fn supersedes(&self, record: &StoredRecord<'_>) -> bool {
        if record.offset < self.dirty.start {
            return self.keys() > 0
                && record.key.is_some_and(|key| self.table.contains(self.table.hash(key)));
        }
        let relative = self.base.and_then(|base| record.offset.0.checked_sub(base.0));
        relative.is_some_and(|relative| self.superseded.contains(relative as usize))
    }

    /// Whether the batch with these offsets may be mapped. The first one is mapped as far as it fits, so that
    /// every round makes progress.
    fn admit(&mut self, batch: &BatchView<'_>, range: &Range<Offset>) -> bool {
        self.is_full = self.base.is_some_and(|base| {
            batch.record_count() as usize > self.table.keys_left() || range.end.0 - base.0 > self.span_max
        });
        self.base.get_or_insert(range.start);
        self.staged.clear();
        !self.is_full
    }

    /// Maps a staged record and returns the work that it took, or `None` if the record does not fit.
    #[inline]
    fn insert(&mut self, index: usize) -> Option<usize> {
        let StagedRecord { offset, key, is_tombstone } = self.staged[index];
        let relative = Some(offset.0 - self.base?.0).filter(|relative| *relative < self.span_max)?;
        let mut work_nanos = LOOKUP_NANOS;
        match key.map(|key| self.table.insert(key, relative as u32)) {
            Some(Insertion::Refused) => return None,
            Some(Insertion::Replaced(previous)) => self.superseded.insert(previous as usize),
            Some(Insertion::New { nanos }) => work_nanos += nanos,
            None => {}
        }
        if is_tombstone || key.is_none() {
            self.last_tombstone = Some(offset);
        }
        self.end = offset.plus(1);
        Some(work_nanos)
    }
}

#[derive(Clone, Copy)]
enum Phase {
    /// The first reading of a batch with too many records to stage.
    Validating,
    Reading,
    /// A separate phase also lets the CPU overlap the cache misses of consecutive keys.
    Inserting {
        index: usize,
        is_last: bool,
    },
}

/// The job of [`KeyMap::add`]. It maps no key before the whole batch has proved readable: a value must not be
/// removed in favor of one that consumers cannot read.
struct Addition<'a> {
    map: &'a mut KeyMap,
    batch: BatchView<'a>,
    /// The offsets of the batch that are to be mapped.
    range: Range<Offset>,
    reader: Option<RecordReader<'a>>,
    phase: Phase,
}

impl Job for Addition<'_> {
    type Output = Mapped;

    #[inline]
    fn step(&mut self) -> Result<JobStep<Mapped>> {
        match self.phase {
            Phase::Inserting { index, is_last } => Ok(self.insert(index, is_last)),
            _ => self.read().inspect_err(|_| self.map.end = self.range.end),
        }
    }
}

impl Addition<'_> {
    fn start(&mut self) -> Result<JobStep<Mapped>> {
        if self.map.is_full || self.range.is_empty() || !self.map.admit(&self.batch, &self.range) {
            return Ok(JobStep::Done(if self.map.is_full { Mapped::Full } else { Mapped::Added }));
        }
        if self.batch.is_control() {
            self.map.last_tombstone = Some(self.batch.base_offset());
            return Ok(self.complete());
        }
        self.reader = Some(RecordReader::new(self.batch)?);
        if self.batch.record_count() as usize > STAGED_RECORDS_MAX {
            self.phase = Phase::Validating;
        }
        Ok(JobStep::Worked(0))
    }

    #[inline]
    fn read(&mut self) -> Result<JobStep<Mapped>> {
        let Some(reader) = &mut self.reader else { return self.start() };
        let map = &mut *self.map;
        let is_validating = matches!(self.phase, Phase::Validating);
        Ok(JobStep::Worked(match reader.step()? {
            Step::Record(record) if is_validating || !self.range.contains(&record.offset) => record.nanos(),
            Step::Record(record) => {
                let key = record.key.map(|key| map.table.hash(key));
                map.staged.push(StagedRecord {
                    offset: record.offset,
                    key,
                    is_tombstone: record.is_tombstone,
                });
                if map.staged.len() > STAGED_RECORDS_MAX {
                    self.phase = Phase::Inserting { index: 0, is_last: false };
                }
                record.nanos()
            }
            Step::Progress { nanos } => nanos,
            Step::End if is_validating => {
                self.phase = Phase::Reading;
                reader.rewind().map(|()| 0)?
            }
            Step::End => {
                self.phase = Phase::Inserting { index: 0, is_last: true };
                0
            }
        }))
    }

    fn insert(&mut self, first: usize, is_last: bool) -> JobStep<Mapped> {
        let map = &mut *self.map;
        let mut total_nanos = 0;
        let end = map.staged.len().min(first + INSERTS_PER_STEP);
        map.table.prefetch(map.staged[first..end].iter().filter_map(|record| record.key));
        for index in first..end {
            let Some(nanos) = map.insert(index) else {
                (map.is_full, map.end) = (true, map.staged[index].offset);
                return JobStep::Done(Mapped::Full);
            };
            total_nanos += nanos;
        }
        if first < end {
            self.phase = Phase::Inserting { index: end, is_last };
        } else if is_last {
            return self.complete();
        } else {
            map.staged.clear();
            self.phase = Phase::Reading;
        }
        JobStep::Worked(total_nanos)
    }

    fn complete(&mut self) -> JobStep<Mapped> {
        self.map.end = self.range.end;
        JobStep::Done(Mapped::Added)
    }
}

/// The job of [`KeyMap::release`].
struct Release(KeyMap);

impl Job for Release {
    type Output = ();

    fn step(&mut self) -> Result<JobStep<()>> {
        let KeyMap { table, superseded, .. } = &mut self.0;
        let nanos = table.release_part().or_else(|| superseded.release_page().then_some(RELEASE_PAGE_NANOS));
        Ok(nanos.map_or(JobStep::Done(()), JobStep::Worked))
    }
}
