//! The history checker: consumes the events of a run and finds violated invariants. It keeps 8 bytes per
//! record and a few numbers per writer, however long the run is. It uses no clock or socket.

use super::findings::{Anomaly, Findings, Kind};
use super::record_id::RecordId;
use super::spans::Spans;
use std::collections::BTreeMap;
use std::ops::Range;

/// Minimum interval between the offsets whose time is recorded, in milliseconds.
const TIMES_APART_MS: u32 = 100;

/// The source of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    /// A Kafka consumer that reads from the first record while the load runs.
    Tail,
    /// A native subscriber that reads from the first record while the load runs.
    Subscriber,
    /// A Kafka consumer that reads everything after the load has ended.
    Fresh,
    /// The data directory of a stopped node.
    Disk(u32),
}

impl Reader {
    fn name(self) -> String {
        match self {
            Reader::Tail => "the tailing consumer".to_owned(),
            Reader::Subscriber => "the subscriber".to_owned(),
            Reader::Fresh => "the final consumer".to_owned(),
            Reader::Disk(node) => format!("the disk of node {node}"),
        }
    }
}

/// An event in the history of a run.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// A writer starts on a partition. Writers are numbered from 0.
    Began { writer: u32, partition: usize },
    /// All record numbers below `below` may be in flight.
    Sent { writer: u32, below: u32 },
    /// Records were acknowledged, starting at `offset`. The offset of a retried batch may be unknown.
    Acked { writer: u32, numbers: Range<u32>, offset: Option<u64> },
    /// The writer learned that a record was not stored, and continues without it.
    Refused { writer: u32, number: u32 },
    /// A record was read. `mark` is `None` if the record is not one of the benchmark's.
    Read { by: Reader, partition: usize, offset: u64, mark: Option<RecordId> },
    /// A reader reached the end of the partition.
    AtEnd { by: Reader, partition: usize },
    /// A reader got an out-of-range error for its next offset.
    OutOfRange { by: Reader, partition: usize },
    /// A leader reported the log end offset `reported`. The log was known to reach `known` when the request
    /// was sent.
    End { partition: usize, known: u64, reported: u64 },
    /// The consumer group sent an offset commit, which may or may not succeed.
    Committing { partition: usize, position: u64 },
    /// The commit succeeded.
    Committed { partition: usize, position: u64 },
    /// The coordinator returned the group's committed offset.
    OffsetFetched { partition: usize, reported: u64 },
}

struct Writer {
    partition: usize,
    sent: u32,
    acked: Spans,
    refused: Spans,
}

#[derive(Default)]
struct Partition {
    name: String,
    /// The record at each offset, according to an ack or a reader.
    known: Vec<Option<RecordId>>,
    /// A sample of offsets with the time at which they became known.
    times: Vec<(u64, u32)>,
    committing: u64,
    committed: u64,
}

/// What a reader has seen of a partition.
#[derive(Default)]
struct Reading {
    next_offset: u64,
    seen: BTreeMap<u32, Spans>,
}

/// Checks the history of a run.
pub(super) struct Checker {
    partitions: Vec<Partition>,
    writers: Vec<Writer>,
    readings: BTreeMap<(Reader, usize), Reading>,
    findings: Findings,
    acked: u64,
    commits: u64,
}

impl Checker {
    /// Creates a checker for the named partitions.
    pub(super) fn new(names: impl IntoIterator<Item = String>) -> Checker {
        let partition = |name| Partition { name, ..Partition::default() };
        Checker {
            partitions: names.into_iter().map(partition).collect(),
            writers: Vec::new(),
            readings: BTreeMap::new(),
            findings: Findings::default(),
            acked: 0,
            commits: 0,
        }
    }

    pub(super) fn findings(&self) -> &Findings {
        &self.findings
    }

    /// The numbers of acknowledged records and of offset commits.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.acked, self.commits)
    }

    /// The number of the next writer.
    pub(super) fn next_writer(&self) -> u32 {
        self.writers.len() as u32
    }

    /// The offset after the last one that an ack or a reader reported.
    pub(super) fn end(&self, partition: usize) -> u64 {
        self.partitions[partition].known.len() as u64
    }

    /// A reader's next offset.
    pub(super) fn position(&self, by: Reader, partition: usize) -> u64 {
        self.readings.get(&(by, partition)).map_or(0, |reading| reading.next_offset)
    }

    /// Resets a reader to the start.
    pub(super) fn forget(&mut self, by: Reader) {
        self.readings.retain(|(reader, _), _| *reader != by);
    }

    /// Records an event that happened `at_ms` into the run.
    pub(super) fn record(&mut self, at_ms: u32, event: Event) {
        match event {
            Event::Began { writer, partition } => {
                assert_eq!(writer, self.next_writer(), "writers are counted");
                let acked = Spans::default();
                let refused = Spans::default();
                self.writers.push(Writer { partition, sent: 0, acked, refused });
            }
            Event::Sent { writer, below } => self.writers[writer as usize].sent = below,
            Event::Acked { writer, numbers, offset } => self.ack(at_ms, writer, numbers, offset),
            Event::Refused { writer, number } => {
                self.writers[writer as usize].refused.add(number..number + 1);
            }
            Event::Read { by, partition, offset, mark } => self.read(at_ms, by, partition, offset, mark),
            Event::AtEnd { by, partition } => self.check_missing(at_ms, by, partition),
            Event::OutOfRange { by, partition } => {
                let offset = self.position(by, partition);
                let what = format!("{} got an out-of-range error at offset {offset}", by.name());
                self.add_anomaly(at_ms, Kind::RanBack, partition, offset, what);
            }
            Event::End { partition, known, reported } if reported < known => {
                let what = format!("the log end offset went back from {known} to {reported}");
                self.add_anomaly(at_ms, Kind::RanBack, partition, reported, what);
            }
            Event::End { .. } => {}
            Event::Committing { partition, position } => {
                let known = &mut self.partitions[partition].committing;
                *known = position.max(*known);
            }
            Event::Committed { partition, position } => {
                self.commits += 1;
                self.partitions[partition].committed = position;
            }
            Event::OffsetFetched { partition, reported } => {
                self.check_committed_offset(at_ms, partition, reported)
            }
        }
    }

    /// Records an anomaly that was detected outside the checker.
    pub(super) fn report_anomaly(&mut self, at_ms: u32, kind: Kind, place: &str, what: String) {
        self.findings.add(at_ms.into(), Anomaly { kind, place: place.to_owned(), what, at_ms });
    }

    fn add_anomaly(&mut self, at_ms: u32, kind: Kind, partition: usize, key: u64, what: String) {
        let place = self.partitions[partition].name.clone();
        self.findings.add(key, Anomaly { kind, place, what, at_ms });
    }

    fn ack(&mut self, at_ms: u32, writer: u32, numbers: Range<u32>, offset: Option<u64>) {
        self.acked += u64::from(numbers.end - numbers.start);
        let known = &mut self.writers[writer as usize];
        known.acked.add(numbers.clone());
        let partition = known.partition;
        for (offset, number) in offset.into_iter().flat_map(|first| first..).zip(numbers) {
            self.learn(at_ms, partition, offset, RecordId { writer, number }, "an ack");
        }
    }

    /// Records which record is at an offset. Once acknowledged or read, that must never change.
    fn learn(&mut self, at_ms: u32, partition: usize, offset: u64, mark: RecordId, from: &str) {
        let part = &mut self.partitions[partition];
        let at = offset as usize;
        if part.known.len() <= at {
            part.known.resize(at + 1, None);
            if part.times.last().is_none_or(|(_, last)| at_ms >= last + TIMES_APART_MS) {
                part.times.push((offset, at_ms));
            }
        }
        match part.known[at] {
            Some(known) if known != mark => {
                let what = format!(
                    "offset {offset} had {}, but has {} according to {from}",
                    name(known),
                    name(mark)
                );
                let at_ms = part.known_at(offset).unwrap_or(at_ms);
                self.add_anomaly(at_ms, Kind::Differs, partition, offset, what);
            }
            _ => part.known[at] = Some(mark),
        }
    }

    fn read(&mut self, at_ms: u32, by: Reader, partition: usize, offset: u64, mark: Option<RecordId>) {
        let reading = self.readings.entry((by, partition)).or_default();
        let expected = std::mem::replace(&mut reading.next_offset, offset + 1);
        if offset != expected {
            let kind = if offset < expected { Kind::RanBack } else { Kind::Hole };
            let what = format!("{} got offset {offset} instead of {expected}", by.name());
            self.add_anomaly(at_ms, kind, partition, expected, what);
        }
        let is_sent = |mark: &RecordId| {
            let writer = self.writers.get(mark.writer as usize);
            writer.is_some_and(|writer| writer.partition == partition && mark.number < writer.sent)
        };
        let Some(mark) = mark.filter(is_sent) else {
            let is = mark.map_or("an unknown record".to_owned(), name);
            let what =
                format!("{} has {is} at offset {offset}, which no writer sent to this partition", by.name());
            return self.add_anomaly(at_ms, Kind::Phantom, partition, offset, what);
        };
        self.learn(at_ms, partition, offset, mark, &by.name());
        let reading = self.readings.get_mut(&(by, partition)).expect("it was made above");
        let seen = reading.seen.entry(mark.writer).or_default();
        let is_again = seen.has(mark.number);
        let end = seen.end();
        seen.add(mark.number..mark.number + 1);
        if is_again || mark.number < end {
            let (kind, how) = match is_again {
                true => (Kind::Duplicate, "again".to_owned()),
                false => (Kind::Reordered, format!("after record {}", end - 1)),
            };
            let what = format!("{} has {} {how}, at offset {offset}", by.name(), name(mark));
            self.add_anomaly(at_ms, kind, partition, offset, what);
        }
    }

    /// Finds the records that are missing after a reader has reached the end.
    fn check_missing(&mut self, at_ms: u32, by: Reader, partition: usize) {
        let reading = self.readings.remove(&(by, partition)).unwrap_or_default();
        let mut missing = Vec::new();
        let writers = self.writers.iter().enumerate().filter(|(_, writer)| writer.partition == partition);
        for (number, writer) in writers {
            let number = number as u32;
            let unseen = Spans::default();
            let seen = reading.seen.get(&number).unwrap_or(&unseen);
            for gap in seen.gaps(writer.sent) {
                let lost: Vec<_> = writer.acked.within(gap.clone()).collect();
                let was_told = writer.refused.within(gap.clone()).eq([gap.clone()]);
                let skipped = lost.is_empty() && gap.end <= seen.end() && !was_told;
                missing.extend(lost.into_iter().map(|range| (Kind::Lost, number, range)));
                missing.extend(skipped.then_some((Kind::Skipped, number, gap)));
            }
        }
        for (kind, writer, numbers) in missing {
            let first = RecordId { writer, number: numbers.start };
            let offset = self.partitions[partition].offset_of(first);
            let known_at = offset.and_then(|offset| self.partitions[partition].known_at(offset));
            let what = match numbers.end - numbers.start {
                1 => name(first),
                _ => format!("records {} to {} of writer {writer}", numbers.start, numbers.end - 1),
            };
            let at = offset.map_or(String::new(), |offset| format!(", once at offset {offset}"));
            let what = match kind {
                Kind::Lost => format!("{what}, acked{at}, is gone: {} does not have it", by.name()),
                _ => format!(
                    "{what}, never acked, is missing before later records of its writer, according to {}",
                    by.name()
                ),
            };
            let key = u64::from(writer) << 32 | u64::from(numbers.start);
            self.add_anomaly(known_at.unwrap_or(at_ms), kind, partition, key, what);
        }
        // Keep the reader's state, so that its position can still be queried.
        self.readings.insert((by, partition), reading);
    }

    fn check_committed_offset(&mut self, at_ms: u32, partition: usize, reported: u64) {
        let Partition { committing, committed, .. } = self.partitions[partition];
        if reported < committed {
            let what = format!("the committed offset went back from {committed} to {reported}");
            self.add_anomaly(at_ms, Kind::RanBack, partition, committed, what);
        } else if reported > committing {
            let what = format!("the committed offset is {reported}, but the highest commit was {committing}");
            self.add_anomaly(at_ms, Kind::Phantom, partition, reported, what);
        }
    }
}

impl Partition {
    /// When an offset became known, to a tenth of a second.
    fn known_at(&self, offset: u64) -> Option<u32> {
        let at = self.times.partition_point(|(known, _)| *known <= offset);
        at.checked_sub(1).map(|at| self.times[at].1)
    }

    fn offset_of(&self, mark: RecordId) -> Option<u64> {
        self.known.iter().position(|known| *known == Some(mark)).map(|at| at as u64)
    }
}

fn name(mark: RecordId) -> String {
    format!("record {} of writer {}", mark.number, mark.writer)
}

#[cfg(test)]
#[path = "checker_tests.rs"]
mod tests;
