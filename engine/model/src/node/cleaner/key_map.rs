//! The key map of one round: the newest offset of each key in the dirty range, and a bitmap of the offsets that later
//! records supersede. With the bitmap, the filter hashes no dirty key a second time, and skips batches and segments that
//! lose all or none of their records.

use super::WorkBudget;
use super::key_table::{Insertion, KeyHash, KeyTable, LOOKUP_NANOS};
use super::offset_set::OffsetSet;
use super::reader::{RecordReader, Step, StoredRecord};
use crate::batch::BatchView;
use crate::error::Result;
use crate::ids::Offset;
use std::ops::{ControlFlow, Range};

/// The default size of a key map. It holds 2.25 million keys, within 67 million offsets.
pub const KEY_MAP_BYTES: usize = 64 << 20;
/// The most records that wait for the rest of their batch to prove readable. A batch with more is read twice.
const STAGED_RECORDS_MAX: usize = 32 * 1024;
/// The estimated cost of freeing a page of the bitmap.
const RELEASE_PAGE_NANOS: usize = 200;

/// The result of [`KeyMap::add`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mapped {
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
pub struct KeyMap {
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
    /// Creates an empty map for the records in `dirty`, which starts at the lowest cleaned offset. It grows to about
    /// `bytes_max`, and always has space for one key. `secret` must be random and unknown to producers.
    pub fn new(secret: [u8; 16], dirty: Range<Offset>, bytes_max: usize) -> KeyMap {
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
    /// The batch is corrupt, unreadable or transactional. None of its keys are mapped, so its records neither go nor make
    /// others go. The caller may continue with the next batch, but must not count this one as cleaned.
    pub async fn add(
        &mut self,
        batch: BatchView<'_>,
        budget: &mut WorkBudget<impl AsyncFnMut()>,
    ) -> Result<Mapped> {
        let range = batch.base_offset().max(self.end)..batch.next_offset().min(self.dirty.end);
        if !self.is_full && !range.is_empty() {
            // The first batch is mapped as far as it fits, so that every round makes progress.
            self.is_full = self.base.is_some_and(|base| {
                batch.record_count() as usize > self.table.keys_left() || range.end.0 - base.0 > self.span_max
            });
            if !self.is_full {
                self.base.get_or_insert(range.start);
                let result = self.add_records(batch, &range, budget).await;
                if !self.is_full {
                    self.end = range.end;
                }
                result?;
            }
        }
        Ok(if self.is_full { Mapped::Full } else { Mapped::Added })
    }

    /// The offset up to which the dirty range is mapped. In a full map it is above the start of the range, and is the end
    /// of a batch unless the first batch alone did not fit.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The number of distinct keys.
    pub fn keys(&self) -> usize {
        self.table.keys()
    }

    /// The memory of the table and the bitmap.
    pub fn bytes(&self) -> usize {
        self.table.bytes() + self.superseded.bytes()
    }

    /// The newest mapped record that is a tombstone or has no key.
    pub fn last_tombstone(&self) -> Option<Offset> {
        self.last_tombstone
    }

    /// The number of records in `range` that this round removes. `None` if the range starts below the dirty range, where
    /// only the records themselves can tell.
    pub fn superseded(&self, range: Range<Offset>) -> Option<u64> {
        let count = |base: Offset| {
            let relative = |offset: Offset| offset.0.saturating_sub(base.0).min(self.span_max) as usize;
            self.superseded.count(relative(range.start)..relative(range.end)) as u64
        };
        (range.start >= self.dirty.start).then(|| self.base.map_or(0, count))
    }

    /// Frees the memory in slices. Dropping a large map takes milliseconds.
    pub async fn release(mut self, budget: &mut WorkBudget<impl AsyncFnMut()>) {
        while let Some(capacity) = self.table.release_part() {
            budget.spend(capacity).await;
        }
        while self.superseded.release_page() {
            budget.spend(RELEASE_PAGE_NANOS).await;
        }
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

    /// Maps no key before the whole batch has proved readable: a value must not go in favor of one that consumers cannot read.
    async fn add_records(
        &mut self,
        batch: BatchView<'_>,
        range: &Range<Offset>,
        budget: &mut WorkBudget<impl AsyncFnMut()>,
    ) -> Result<()> {
        if batch.is_control() {
            return Ok(());
        }
        let mut reader = RecordReader::open(batch, budget).await?;
        if batch.record_count() as usize > STAGED_RECORDS_MAX {
            reader.find(budget, |_| false).await?;
            reader.rewind()?;
        }
        self.staged.clear();
        loop {
            let nanos = match reader.step()? {
                Step::Record(record) if range.contains(&record.offset) => {
                    self.staged.push(StagedRecord {
                        offset: record.offset,
                        key: record.key.map(|key| self.table.hash(key)),
                        is_tombstone: record.is_tombstone,
                    });
                    record.nanos()
                }
                Step::Record(record) => record.nanos(),
                Step::Progress { nanos } => nanos,
                Step::End => break,
            };
            if budget.count(nanos) {
                budget.pause().await;
            }
            if self.staged.len() > STAGED_RECORDS_MAX && self.insert_staged(budget).await.is_break() {
                return Ok(());
            }
        }
        let _ = self.insert_staged(budget).await;
        Ok(())
    }

    /// Breaks when the map is full. A separate loop also lets the CPU overlap the cache misses of consecutive keys.
    async fn insert_staged(&mut self, budget: &mut WorkBudget<impl AsyncFnMut()>) -> ControlFlow<()> {
        for index in 0..self.staged.len() {
            let Some(nanos) = self.insert(index) else {
                (self.is_full, self.end) = (true, self.staged[index].offset);
                return ControlFlow::Break(());
            };
            if budget.count(nanos) {
                budget.pause().await;
            }
        }
        self.staged.clear();
        ControlFlow::Continue(())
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
