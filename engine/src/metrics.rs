//! Connection metrics of one shard, in counters that are local to its core. Only the metrics endpoint reads
//! them. They use no clock, and memory for client names is bounded.

mod refused_clients;

pub use refused_clients::{RefusedClient, RefusedClients};

use crate::offset_gaps::OffsetGaps;
use flumen_model::node::latency::LatencyHistogram;
use flumen_model::node::limits::CLOSED_NAMES_MAX;
use flumen_model::{Code, Error, Offset};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The label for client software names beyond the limit.
const OTHERS: &str = "other";

/// A consumer's lag in a partition: the next offset that it will read, and the number of records from there.
/// Records that were deleted unread do not count.
pub fn unread(committed_offset: Offset, log: Range<Offset>, gaps: Option<&OffsetGaps>) -> (Offset, u64) {
    let next = committed_offset.max(log.start);
    (next, gaps.unwrap_or(&OffsetGaps::default()).count(next..log.end))
}

/// Whether [`unread`] counts all records. It leaves out those before a gap whose start is unknown.
pub fn is_lag_complete(unread: Range<Offset>, gaps: Option<&OffsetGaps>) -> bool {
    gaps.unwrap_or(&OffsetGaps::default()).is_complete_in(unread)
}

/// The stages of an append, from request to response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// From the read that completed the request until its offsets were assigned.
    Accept,
    /// From the assignment of the offsets until the request's `acks` setting was met.
    Commit,
    /// From the moment that `acks` was met until the kernel accepted the response.
    Respond,
}

impl Stage {
    /// All stages, with their metric labels.
    pub const ALL: [(Stage, &'static str); 3] =
        [(Stage::Accept, "accept"), (Stage::Commit, "commit"), (Stage::Respond, "answer")];
}

/// The counter values for the connections of one protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Bytes received.
    pub received_bytes: u64,
    /// Bytes sent.
    pub sent_bytes: u64,
    /// Append latency, from the read that completed the request until its `acks` setting was met.
    pub appends: LatencyHistogram,
    /// Append latency by stage, if the protocol measures stages.
    pub stages: [LatencyHistogram; Stage::ALL.len()],
    /// Connections that were refused before anything was read from them.
    pub refused_connections: u64,
    /// Error responses, by code.
    pub errors: BTreeMap<Code, u64>,
    /// Connections that the node closed, by client software and reason.
    pub closed: BTreeMap<(String, Code), u64>,
}

impl Counts {
    /// Adds the values of another shard.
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
    /// The current values.
    pub fn counts(&self) -> Counts {
        self.0.borrow().clone()
    }

    /// Counts received bytes.
    #[inline]
    pub fn received(&self, bytes: usize) {
        self.0.borrow_mut().received_bytes += bytes as u64;
    }

    /// Counts sent bytes.
    pub fn sent(&self, bytes: usize) {
        self.0.borrow_mut().sent_bytes += bytes as u64;
    }

    /// Records the latency of an append.
    #[inline]
    pub fn appended(&self, time: Duration) {
        self.0.borrow_mut().appends.count(time);
    }

    /// Records the latency of one stage of an append.
    #[inline]
    pub fn stage_completed(&self, stage: Stage, time: Duration) {
        self.0.borrow_mut().stages[stage as usize].count(time);
    }

    /// Counts a connection that the acceptor refused.
    pub fn connection_refused(&self) {
        self.0.borrow_mut().refused_connections += 1;
    }

    /// Counts an error response to a request, or to its part for one partition.
    pub fn error_sent(&self, error: &Error) {
        *self.0.borrow_mut().errors.entry(error.code).or_default() += 1;
    }

    /// Counts a connection that was closed because of the client's behavior.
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
    /// Native protocol connections.
    pub native: Counters,
    /// Kafka protocol connections.
    pub kafka: Counters,
    /// The Kafka clients whose requests are not supported.
    pub refused_clients: RefusedClients,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_only_records_that_still_exist() {
        let unread = |committed_offset, start, end| {
            let (next, records) = unread(Offset(committed_offset), Offset(start)..Offset(end), None);
            (next.0, records)
        };
        assert_eq!(unread(7, 0, 10), (7, 3));
        assert_eq!(unread(7, 9, 10), (9, 1), "two were deleted before they were read");
        assert_eq!(unread(7, 10, 10), (10, 0), "nothing is left to read");
        assert_eq!(unread(12, 0, 10), (12, 0), "lag is never negative");
    }

    #[test]
    fn unbounded_client_names_use_bounded_memory_and_all_are_counted() {
        let counters = Counters::default();
        (0..10_000).for_each(|name| counters.closed(&format!("{name}"), Code::InvalidRequest));
        let closed = counters.counts().closed;
        assert_eq!(closed.len(), CLOSED_NAMES_MAX + 1);
        assert_eq!(closed.values().sum::<u64>(), 10_000);
    }
}
