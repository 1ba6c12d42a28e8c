//! The checker: takes the history of a run, event by event, and finds each broken promise. It keeps 8 bytes for each
//! record and a few numbers for each writer, however long a run is. Pure: no clock, no socket.

use super::findings::{Anomaly, Findings, Kind};
use super::record_id::RecordId;
use super::spans::Spans;
use std::collections::BTreeMap;
use std::ops::Range;

/// Between two offsets whose time is kept, in milliseconds.
const TIMES_APART_MS: u32 = 100;

/// Who reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reader {
    /// From the first record on, while others are written.
    Tail,
    /// The same, pushed by our own protocol.
    Subscriber,
    /// Everything, when all is written.
    Fresh,
    /// What a stopped node has on its disk.
    Disk(u32),
}

impl Reader {
    fn name(self) -> String {
        match self {
            Reader::Tail => "the reader beside the load".to_owned(),
            Reader::Subscriber => "the subscriber".to_owned(),
            Reader::Fresh => "the reader behind the load".to_owned(),
            Reader::Disk(node) => format!("the disk of node {node}"),
        }
    }
}

/// What happened.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// Somebody begins to write to a partition. Writers are counted from 0.
    Began { writer: u32, partition: usize },
    /// All numbers below this may be on their way.
    Sent { writer: u32, below: u32 },
    /// Records are acked, from this offset on. A repeat may be known to be there, but not where.
    Acked { writer: u32, numbers: Range<u32>, offset: Option<u64> },
    /// The writer was told that a record is not in the log, and goes on without it.
    Refused { writer: u32, number: u32 },
    /// A record was read, as far as it is one of ours.
    Read { by: Reader, partition: usize, offset: u64, mark: Option<RecordId> },
    /// A reader has come to the end.
    AtEnd { by: Reader, partition: usize },
    /// A reader was told that there is no such offset as the one it has come to.
    OutOfRange { by: Reader, partition: usize },
    /// Where a leader says that the log ends. It was known to reach to `known` when that was asked.
    End { partition: usize, known: u64, reported: u64 },
    /// A consumer group wants to keep a position; it may come to that.
    Committing { partition: usize, position: u64 },
    /// It is kept.
    Committed { partition: usize, position: u64 },
    /// What the group is told to go on from.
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
    /// What an ack or a reader said stands at each offset.
    known: Vec<Option<RecordId>>,
    /// Some offsets with the time when they became known.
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

/// See the head of this file.
pub(super) struct Checker {
    partitions: Vec<Partition>,
    writers: Vec<Writer>,
    readings: BTreeMap<(Reader, usize), Reading>,
    findings: Findings,
    acked: u64,
    commits: u64,
}

impl Checker {
    /// Over these partitions.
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

    /// Records acked, and positions committed.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.acked, self.commits)
    }

    /// The number of the next writer.
    pub(super) fn next_writer(&self) -> u32 {
        self.writers.len() as u32
    }

    /// Behind the last offset that an ack or a reader told of.
    pub(super) fn end(&self, partition: usize) -> u64 {
        self.partitions[partition].known.len() as u64
    }

    /// How far a reader has come.
    pub(super) fn position(&self, by: Reader, partition: usize) -> u64 {
        self.readings.get(&(by, partition)).map_or(0, |reading| reading.next_offset)
    }

    /// Lets a reader begin anew.
    pub(super) fn forget(&mut self, by: Reader) {
        self.readings.retain(|(reader, _), _| *reader != by);
    }

    /// Takes what happened at a time of the run.
    pub(super) fn record(&mut self, at_ms: u32, event: Event) {
        match event {
            Event::Began { writer, partition } => {
                assert_eq!(writer, self.next_writer(), "writers are counted");
                let (acked, refused) = (Spans::default(), Spans::default());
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
                let what =
                    format!("{} has come to offset {offset}, and is told that there is none", by.name());
                self.add_anomaly(at_ms, Kind::RanBack, partition, offset, what);
            }
            Event::End { partition, known, reported } if reported < known => {
                let what = format!("the log ended at {known} and is said to end at {reported}");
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

    /// Something else went wrong at a place.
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

    /// An offset that was acked or read once holds the same record for ever.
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
                let what = format!("offset {offset} had {} and has {} by {from}", name(known), name(mark));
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
            let what = format!("{} got offset {offset} where {expected} comes next", by.name());
            self.add_anomaly(at_ms, kind, partition, expected, what);
        }
        let is_sent = |mark: &RecordId| {
            let writer = self.writers.get(mark.writer as usize);
            writer.is_some_and(|writer| writer.partition == partition && mark.number < writer.sent)
        };
        let Some(mark) = mark.filter(is_sent) else {
            let is = mark.map_or("a record that is none of ours".to_owned(), name);
            let what = format!("{} has {is} at offset {offset}, which nobody sent there", by.name());
            return self.add_anomaly(at_ms, Kind::Phantom, partition, offset, what);
        };
        self.learn(at_ms, partition, offset, mark, &by.name());
        let reading = self.readings.get_mut(&(by, partition)).expect("it was made above");
        let seen = reading.seen.entry(mark.writer).or_default();
        let (is_again, end) = (seen.has(mark.number), seen.end());
        seen.add(mark.number..mark.number + 1);
        if is_again || mark.number < end {
            let (kind, how) = match is_again {
                true => (Kind::Duplicate, "once more".to_owned()),
                false => (Kind::Reordered, format!("behind record {}", end - 1)),
            };
            let what = format!("{} has {} {how}, at offset {offset}", by.name(), name(mark));
            self.add_anomaly(at_ms, kind, partition, offset, what);
        }
    }

    /// A reader has seen all there is: what is missing?
    fn check_missing(&mut self, at_ms: u32, by: Reader, partition: usize) {
        let reading = self.readings.remove(&(by, partition)).unwrap_or_default();
        let mut missing = Vec::new();
        let writers = self.writers.iter().enumerate().filter(|(_, writer)| writer.partition == partition);
        for (number, writer) in writers {
            let (number, unseen) = (number as u32, Spans::default());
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
                _ => format!("{what}, never acked, is missing in front of later ones: {} saw it", by.name()),
            };
            let key = u64::from(writer) << 32 | u64::from(numbers.start);
            self.add_anomaly(known_at.unwrap_or(at_ms), kind, partition, key, what);
        }
        // Whoever asks still learns how far it came.
        self.readings.insert((by, partition), reading);
    }

    fn check_committed_offset(&mut self, at_ms: u32, partition: usize, reported: u64) {
        let Partition { committing, committed, .. } = self.partitions[partition];
        if reported < committed {
            let what = format!("the group had committed {committed}, and goes on from {reported}");
            self.add_anomaly(at_ms, Kind::RanBack, partition, committed, what);
        } else if reported > committing {
            let what =
                format!("the group goes on from {reported}, and nobody committed more than {committing}");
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
