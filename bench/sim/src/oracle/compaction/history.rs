//! The history of a compacted partition: every record that was sent, and the naive model of compaction. The
//! writer retries each batch until it is acked before it sends the next, so all offsets are known in advance.

use super::violated;
use crate::oracle::{Invariant, Violation};
use flumen_model::batch::{BatchView, Batches, Stop};
use flumen_model::records;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The maximum decompressed size of a batch.
const OPEN_BYTES_MAX: usize = 64 << 20;

/// The contents of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value; `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// The value of its only header, if it has one.
    pub header: Option<Vec<u8>>,
    /// The timestamp.
    pub timestamp: i64,
}

/// The times for which a topic's settings keep records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// `min.compaction.lag.ms`.
    pub min_lag: Duration,
    /// `delete.retention.ms`.
    pub tombstones: Duration,
}

#[derive(Debug)]
struct Entry {
    record: Record,
    sent_at: u64,
    /// The offsets of the previous and the next record with the same key.
    predecessor: Option<u64>,
    successor: Option<u64>,
}

/// The header fields that compaction must not change.
#[derive(Debug, PartialEq, Eq)]
struct BatchHeader {
    next_offset: u64,
    producer: Option<i64>,
    base_sequence: i32,
    base_timestamp: i64,
    attributes: u16,
}

impl BatchHeader {
    fn of(batch: &BatchView<'_>, base_offset: u64) -> BatchHeader {
        BatchHeader {
            next_offset: base_offset + u64::from(batch.last_offset_delta()) + 1,
            producer: batch.producer_id().map(|id| id.0),
            base_sequence: batch.base_sequence(),
            base_timestamp: batch.base_timestamp().0,
            attributes: batch.attributes(),
        }
    }
}

/// Everything that was sent to one partition.
#[derive(Debug, Default)]
pub struct History {
    entries: Vec<Entry>,
    batches: BTreeMap<u64, BatchHeader>,
    latest: BTreeMap<Vec<u8>, u64>,
    /// The lower bounds on the age of a removed record.
    pub retention: Retention,
    /// The highest log start offset that a client has requested.
    pub trim_requested: u64,
}

impl History {
    /// Adds a batch with these records before it is sent, and returns its base offset.
    pub fn append(&mut self, batch: &BatchView<'_>, records: Vec<Record>, now: u64) -> u64 {
        let base_offset = self.end();
        self.batches.insert(base_offset, BatchHeader::of(batch, base_offset));
        for (offset, record) in (base_offset..).zip(records) {
            let predecessor = record.key.clone().and_then(|key| self.latest.insert(key, offset));
            if let Some(previous) = predecessor {
                self.entries[previous as usize].successor = Some(offset);
            }
            self.entries.push(Entry { record, sent_at: now, predecessor, successor: None });
        }
        base_offset
    }

    /// The offset after the last record that was sent.
    pub fn end(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The record that was sent to an offset.
    pub fn record(&self, offset: u64) -> &Record {
        &self.entries[offset as usize].record
    }

    /// The naive model: the offsets from `start` on that remain once everything is compacted. The last record
    /// always remains, so that consumers reach the end.
    pub fn compacted(&self, start: u64, keeps_tombstones: bool) -> Vec<u64> {
        let mut table = BTreeMap::new();
        let mut remaining = Vec::new();
        for offset in start..self.end() {
            match &self.record(offset).key {
                Some(key) => drop(table.insert(key, offset)),
                None => remaining.push(offset),
            }
        }
        remaining.extend(table.into_values());
        remaining.retain(|offset| keeps_tombstones || self.is_value(*offset) || offset + 1 == self.end());
        remaining.sort_unstable();
        remaining
    }

    /// Whether the record has a key and is no tombstone.
    pub(super) fn is_value(&self, offset: u64) -> bool {
        let record = self.record(offset);
        record.key.is_some() && record.value.is_some()
    }

    /// The later records of the same key, below `end`.
    pub(super) fn successors(&self, offset: u64, end: u64) -> impl Iterator<Item = u64> {
        let next = |offset: &u64| self.entries[*offset as usize].successor;
        std::iter::successors(next(&offset), next).take_while(move |offset| *offset < end)
    }

    /// The earlier records of the same key, newest first.
    pub(super) fn predecessors(&self, offset: u64) -> impl Iterator<Item = u64> {
        let previous = |offset: &u64| self.entries[*offset as usize].predecessor;
        std::iter::successors(previous(&offset), previous)
    }

    /// Checks that a missing record is old enough to be removed, and is not its key's latest value below
    /// `end`.
    pub(super) fn check_missing(&self, offset: u64, end: u64, now: u64) -> Result<(), Violation> {
        let is_latest = self.successors(offset, end).next().is_none();
        if is_latest && self.is_value(offset) {
            let what = format!("offset {offset} is missing, but is its key's latest value below {end}");
            return violated(Invariant::LatestValuePresent, what);
        }
        let age = Duration::from_nanos(now - self.entries[offset as usize].sent_at);
        let (setting, least) = match is_latest && self.record(offset).key.is_some() {
            true if self.retention.tombstones > age => ("delete.retention.ms", self.retention.tombstones),
            _ => ("min.compaction.lag.ms", self.retention.min_lag),
        };
        if age < least {
            let what = format!("offset {offset} is missing after {age:?}, but {setting} is {least:?}");
            return violated(Invariant::NoEarlyRemoval, what);
        }
        Ok(())
    }

    /// Checks that the batches hold only what was sent, in order. Returns the offsets of their records, and
    /// the range that the batches span.
    pub(super) fn check_batches(&self, run: &[u8]) -> Result<(Vec<u64>, Range<u64>), Violation> {
        let mut offsets = Vec::new();
        let mut span = None::<Range<u64>>;
        let mut batches = Batches::new(run);
        for batch in batches.by_ref() {
            let base = batch.base_offset().0;
            let next = batch.next_offset().0;
            let sent = self.batches.get(&base);
            let found = BatchHeader::of(&batch, base);
            if sent != Some(&found) || span.as_ref().is_some_and(|span| span.end > base) {
                let what = format!("the batch at {base} after {span:?} is {found:?}, but {sent:?} was sent");
                return violated(Invariant::OffsetsAreStable, what);
            }
            if batch.record_count() == 0 {
                return violated(Invariant::ConsumersReachTheEnd, format!("the batch at {base} is empty"));
            }
            self.check_records(&batch, &mut offsets)?;
            span = Some(span.map_or(base, |span| span.start)..next);
        }
        match batches.stop() {
            Some(Stop::End) | None => Ok((offsets, span.unwrap_or(0..0))),
            Some(stop) => violated(Invariant::CorruptionNotServed, format!("the batches end with {stop:?}")),
        }
    }

    fn check_records(&self, batch: &BatchView<'_>, offsets: &mut Vec<u64>) -> Result<(), Violation> {
        let corrupt = |error| Violation {
            invariant: Invariant::CorruptionNotServed,
            detail: format!("the batch at {} is invalid: {error}", batch.base_offset()),
        };
        batch.check_crc().map_err(corrupt)?;
        let mut scratch = Vec::new();
        for record in records::open(batch, &mut scratch, OPEN_BYTES_MAX).map_err(corrupt)? {
            let mut record = record.map_err(corrupt)?;
            let offset = record.offset.0;
            let sent = self.record(record.offset.0);
            let is_same = record.key == sent.key.as_deref()
                && record.value == sent.value.as_deref()
                && record.headers.next().and_then(|header| header.value) == sent.header.as_deref()
                && record.timestamp.0 == sent.timestamp
                && record.timestamp <= batch.max_timestamp();
            if !is_same {
                let what = format!("the record at offset {offset} differs from the one that was sent");
                return violated(Invariant::OffsetsAreStable, what);
            }
            offsets.push(offset);
        }
        Ok(())
    }
}
