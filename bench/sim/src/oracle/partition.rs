//! The oracle's history of one partition: which record is at which offset, and the evidence for it.

use super::invariant::{Findings, Invariant};
use super::ledger::{ProducerKind, SentRecord};
use super::topics::TopicKey;
use crate::payload::RecordId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A partition of one topic incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionKey {
    /// The topic incarnation.
    pub topic: TopicKey,
    /// The partition's number.
    pub number: u32,
}

impl fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {} of topic incarnation {}", self.number, self.topic.0)
    }
}

/// The evidence that a record is at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// Acked from memory at this time: a crash may lose it.
    MemoryAck(u64),
    /// Acked durably, or read.
    Durable,
}

/// A record whose offset is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacedRecord {
    /// The record.
    pub id: RecordId,
    /// The evidence for its offset.
    pub evidence: Evidence,
}

/// A partition's known bounds at some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownBounds {
    /// A lower bound of the high watermark.
    pub end: u64,
    /// The offset after the last record known to be present.
    pub placed_to: u64,
    /// No other client is active during the read.
    pub quiet: bool,
}

/// Everything that is known about a partition.
#[derive(Debug)]
pub struct PartitionHistory {
    /// The partition.
    pub key: PartitionKey,
    /// The records by offset, from the log start on.
    pub placed: BTreeMap<u64, PlacedRecord>,
    /// The offsets of the records of idempotent producers.
    pub place_of: BTreeMap<RecordId, u64>,
    /// Records that were acked without an offset.
    pub somewhere: BTreeSet<RecordId>,
    /// A lower bound of the high watermark from now on.
    pub end: u64,
    /// The highest log start offset observed.
    pub log_start: u64,
    /// The highest log start offset requested.
    pub trim_requested: u64,
    /// Half-open offset ranges that a subscriber skipped. They must be below the log start.
    pub skipped: Vec<(u64, u64)>,
    /// The node has reported the partition as corrupt.
    pub corrupt: bool,
}

impl PartitionHistory {
    /// A new partition.
    pub fn new(key: PartitionKey) -> PartitionHistory {
        PartitionHistory {
            key,
            placed: BTreeMap::new(),
            place_of: BTreeMap::new(),
            somewhere: BTreeSet::new(),
            end: 0,
            log_start: 0,
            trim_requested: 0,
            skipped: Vec::new(),
            corrupt: false,
        }
    }

    /// The current bounds, for a read that starts now.
    pub fn known(&self, quiet: bool) -> KnownBounds {
        let placed_to = self.placed.last_key_value().map_or(0, |(offset, _)| offset + 1);
        KnownBounds { end: self.end, placed_to, quiet }
    }

    /// Records that a record is at an offset.
    pub fn place(&mut self, offset: u64, sent: &SentRecord, evidence: Evidence, findings: &mut Findings) {
        let key = self.key;
        let id = sent.id;
        let placed = self.placed.entry(offset).or_insert(PlacedRecord { id, evidence });
        if placed.id != id {
            let what = format!("{key} had {} at {offset}, but has {id} there now", placed.id);
            return findings.report(Invariant::OffsetsAreStable, what);
        }
        if evidence == Evidence::Durable {
            placed.evidence = evidence;
            self.end = self.end.max(offset + 1);
        }
        self.somewhere.remove(&id);
        if sent.kind == ProducerKind::Idempotent {
            super::duplicates::check(self, offset, id, findings);
        }
    }

    /// Records an ack without an offset.
    pub fn acked_somewhere(&mut self, id: RecordId, evidence: Evidence) {
        if evidence == Evidence::Durable && !self.place_of.contains_key(&id) {
            self.somewhere.insert(id);
        }
    }

    /// The process crashed: forgets records acked from memory at or after `safe_before`.
    pub fn crash(&mut self, safe_before: u64) {
        for placed in self.placed.values_mut() {
            if matches!(placed.evidence, Evidence::MemoryAck(at) if at < safe_before) {
                placed.evidence = Evidence::Durable;
            }
        }
        self.placed.retain(|_, placed| placed.evidence == Evidence::Durable);
        let end = self.placed.last_key_value().map_or(0, |(offset, _)| offset + 1);
        self.end = self.end.max(end);
    }

    /// Forgets the records below the log start.
    pub fn prune(&mut self, log_start: u64) {
        self.log_start = self.log_start.max(log_start);
        self.placed = self.placed.split_off(&log_start);
    }
}
