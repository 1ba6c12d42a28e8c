//! What the connections of one shard brought and cost, in counters that live on its core. Read by metrics; decides
//! nothing, knows no clock and takes memory for a bounded number of names.

use flumen_model::node::limits::CLOSED_NAMES_MAX;
use flumen_model::{Code, Error, Offset};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// Buckets of a histogram of times; the last one has no upper bound.
pub const BUCKETS: usize = 40;
/// The upper bound of the first bucket, in microseconds. The bounds go 32, 48, 64, 96, 128 and so on, to 16.8 s.
const FIRST_US: u64 = 32;
/// Stands for the software that would be one name too many.
const OTHERS: &str = "other";

/// What a reader at a position has yet to read of a partition: from which offset on, and how many records. What was deleted
/// before it was read is not waited for.
pub fn unread(committed_offset: Offset, log_start: Offset, high_watermark: Offset) -> (Offset, u64) {
    let next = committed_offset.max(log_start);
    (next, high_watermark.0.saturating_sub(next.0))
}

/// How long something took, by buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatencyHistogram {
    /// How many times fell into each bucket.
    pub buckets: [u64; BUCKETS],
    /// All of them together, in nanoseconds.
    pub sum_ns: u64,
}

impl Default for LatencyHistogram {
    fn default() -> LatencyHistogram {
        LatencyHistogram { buckets: [0; BUCKETS], sum_ns: 0 }
    }
}

impl LatencyHistogram {
    /// The longest time of a bucket, in microseconds; none for the last one.
    pub fn bound_us(bucket: usize) -> Option<u64> {
        let octave = FIRST_US << (bucket / 2);
        (bucket + 1 < BUCKETS).then_some(octave + (bucket as u64 % 2) * octave / 2)
    }

    /// Adds what has been counted elsewhere.
    fn add(&mut self, other: &LatencyHistogram) {
        self.sum_ns = self.sum_ns.wrapping_add(other.sum_ns);
        self.buckets.iter_mut().zip(other.buckets).for_each(|(own, more)| *own += more);
    }

    /// Counts a time.
    pub fn count(&mut self, time: Duration) {
        let ns = time.as_nanos() as u64;
        // The bounds belong to their buckets.
        let us = ns.saturating_sub(1) / 1000;
        let bucket = match us < FIRST_US {
            true => 0,
            false => {
                let octave = us.ilog2();
                let upper_half = (us >> (octave - 1)) & 1;
                1 + 2 * (octave - FIRST_US.ilog2()) as usize + upper_half as usize
            }
        };
        self.buckets[bucket.min(BUCKETS - 1)] += 1;
        self.sum_ns = self.sum_ns.wrapping_add(ns);
    }
}

/// The stages of an append, from its request to its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// From the read that completed the request until its place in the log was fixed.
    Accept,
    /// Until it was as durable as was asked for.
    Commit,
    /// Until the kernel had taken the answer.
    Respond,
}

impl Stage {
    /// All of them, with their names.
    pub const ALL: [(Stage, &'static str); 3] =
        [(Stage::Accept, "accept"), (Stage::Commit, "commit"), (Stage::Respond, "answer")];
}

/// What has been counted of the connections that speak one protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Bytes that came.
    pub received_bytes: u64,
    /// Bytes that left.
    pub sent_bytes: u64,
    /// Appends, from the read that completed the request until they were as durable as was asked for.
    pub appends: LatencyHistogram,
    /// The same by their stages, where the protocol tells them apart.
    pub stages: [LatencyHistogram; Stage::ALL.len()],
    /// Connections that were turned away before anything was read of them.
    pub refused_connections: u64,
    /// Errors that were answered.
    pub errors: BTreeMap<Code, u64>,
    /// Connections that the node ended, by the client's software and the reason.
    pub closed: BTreeMap<(String, Code), u64>,
}

impl Counts {
    /// Adds what another shard has counted.
    pub fn add(&mut self, other: &Counts) {
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.refused_connections += other.refused_connections;
        self.appends.add(&other.appends);
        self.stages.iter_mut().zip(&other.stages).for_each(|(own, more)| own.add(more));
        for (&code, count) in &other.errors {
            *self.errors.entry(code).or_default() += count;
        }
        for ((software, code), count) in &other.closed {
            *self.closed.entry((software.clone(), *code)).or_default() += count;
        }
    }
}

/// The counters of one protocol.
#[derive(Debug, Default)]
pub struct Counters(RefCell<Counts>);

impl Counters {
    /// What has been counted.
    pub fn counts(&self) -> Counts {
        self.0.borrow().clone()
    }

    /// So many bytes came.
    pub fn received(&self, bytes: usize) {
        self.0.borrow_mut().received_bytes += bytes as u64;
    }

    /// So many bytes left.
    pub fn sent(&self, bytes: usize) {
        self.0.borrow_mut().sent_bytes += bytes as u64;
    }

    /// An append took so long.
    pub fn appended(&self, time: Duration) {
        self.0.borrow_mut().appends.count(time);
    }

    /// A stage of an append took so long.
    pub fn stage_completed(&self, stage: Stage, time: Duration) {
        self.0.borrow_mut().stages[stage as usize].count(time);
    }

    /// A connection was turned away at the door.
    pub fn connection_refused(&self) {
        self.0.borrow_mut().refused_connections += 1;
    }

    /// A request, or its part for one partition, is answered with an error.
    pub fn error_sent(&self, error: &Error) {
        *self.0.borrow_mut().errors.entry(error.code).or_default() += 1;
    }

    /// A connection is ended because of its client.
    pub fn closed(&self, software: &str, reason: Code) {
        let closed = &mut self.0.borrow_mut().closed;
        let key = (software.to_owned(), reason);
        let has_capacity = closed.len() < CLOSED_NAMES_MAX || closed.contains_key(&key);
        let key = if has_capacity { key } else { (OTHERS.to_owned(), reason) };
        *closed.entry(key).or_default() += 1;
    }
}

/// The counters of a shard's connections.
#[derive(Debug, Default)]
pub struct ConnectionMetrics {
    /// Of the native protocol.
    pub native: Counters,
    /// Of Kafka's.
    pub kafka: Counters,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_falls_into_the_first_bucket_that_is_not_below_it() {
        for ns in [0, 1, 31_999, 32_000, 32_001, 48_000, 48_001, 64_000, 300_000, 1_000_001, 16_777_216_001] {
            let mut times = LatencyHistogram::default();
            times.count(Duration::from_nanos(ns));
            let found = times.buckets.iter().position(|count| *count == 1);
            let fits = |bucket| LatencyHistogram::bound_us(bucket).is_none_or(|bound| ns <= bound * 1000);
            assert_eq!(found, (0..BUCKETS).find(|bucket| fits(*bucket)), "{ns} ns");
        }
    }

    #[test]
    fn a_reader_waits_for_what_is_still_there_and_for_nothing_else() {
        let unread = |committed_offset, start, end| {
            let (next, records) = unread(Offset(committed_offset), Offset(start), Offset(end));
            (next.0, records)
        };
        assert_eq!(unread(7, 0, 10), (7, 3));
        assert_eq!(unread(7, 9, 10), (9, 1), "two were deleted before they were read");
        assert_eq!(unread(7, 10, 10), (10, 0), "nothing is left to read");
        assert_eq!(unread(12, 0, 10), (12, 0), "nobody is ahead of the log");
    }

    #[test]
    fn strangers_with_ever_new_names_take_bounded_memory_and_all_are_counted() {
        let counters = Counters::default();
        (0..10_000).for_each(|name| counters.closed(&format!("{name}"), Code::InvalidRequest));
        let closed = counters.counts().closed;
        assert_eq!(closed.len(), CLOSED_NAMES_MAX + 1);
        assert_eq!(closed.values().sum::<u64>(), 10_000);
    }
}
