//! The ledger of all records that were sent, by id. A record that is not in it was never sent.

use super::partition::PartitionKey;
use super::topics::TopicIncarnation;
use crate::payload::RecordId;
use std::collections::BTreeMap;

/// The guarantees that a producer expects for its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProducerKind {
    /// No duplicates, in order.
    Idempotent,
    /// In order, but a retry may duplicate the last batch: one batch in flight.
    InOrder,
    /// No guarantee: several batches in flight, or no acks.
    Free,
}

/// A record as it was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentRecord {
    /// The record's id. A producer's ids increase in send order.
    pub id: RecordId,
    /// The producer's number.
    pub producer: u32,
    /// The guarantees of the producer.
    pub kind: ProducerKind,
    /// The topic.
    pub topic: String,
    /// The partition; `None` if the client core chose it.
    pub number: Option<u32>,
    /// The send time, on the clients' clock.
    pub at: u64,
    /// When the client got the result.
    pub settled_at: Option<u64>,
    /// The partition that holds the record, once that is known.
    pub home: Option<PartitionKey>,
}

/// All records that were sent.
#[derive(Debug, Default)]
pub struct Ledger {
    sent: BTreeMap<RecordId, SentRecord>,
}

impl Ledger {
    /// The id of the next record.
    pub fn next_id(&self) -> RecordId {
        RecordId(self.sent.last_key_value().map_or(1, |(id, _)| id.0 + 1))
    }

    pub(super) fn latest(&self) -> u64 {
        self.sent.last_key_value().map_or(0, |(_, sent)| sent.at)
    }

    /// Adds a record that is about to be sent.
    pub fn sending(&mut self, sent: SentRecord) {
        self.sent.insert(sent.id, sent);
    }

    /// Looks a record up.
    pub fn sent(&self, id: RecordId) -> Option<&SentRecord> {
        self.sent.get(&id)
    }

    /// The number of records.
    pub fn count(&self) -> usize {
        self.sent.len()
    }

    pub(super) fn settle(&mut self, id: RecordId, now: u64) -> Option<SentRecord> {
        let sent = self.sent.get_mut(&id)?;
        sent.settled_at.get_or_insert(now);
        Some(sent.clone())
    }

    pub(super) fn set_partition(&mut self, id: RecordId, key: PartitionKey) {
        if let Some(sent) = self.sent.get_mut(&id) {
            sent.home.get_or_insert(key);
        }
    }
}

/// The reason why a record cannot be in this partition, if there is one.
pub(super) fn misplaced(sent: &SentRecord, key: PartitionKey, run: &TopicIncarnation) -> Option<String> {
    let id = sent.id;
    if sent.topic != run.name {
        return Some(format!("{id} was sent to {}, not to {}", sent.topic, run.name));
    }
    if sent.number.is_some_and(|number| number != key.number) {
        return Some(format!("{id} was sent to another partition"));
    }
    if let Some(home) = sent.home.filter(|home| *home != key) {
        return Some(format!("{id} belongs to {home}"));
    }
    let over = sent.settled_at.filter(|at| *at < run.requested_at);
    over.map(|_| format!("{id} had its result before this topic was created"))
}
