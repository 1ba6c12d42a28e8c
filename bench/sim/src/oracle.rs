//! The oracle: it records everything that clients requested, sent, got acked and read, and checks it against
//! Flumen's guarantees. It sends no requests, and makes no exemptions beyond those in SAFETY.md. Each
//! invariant has its own file.

mod acked;
mod bounded;
mod commit;
pub mod compaction;
mod corruption;
mod delivery;
mod duplicates;
mod groups;
mod invariant;
mod ledger;
mod liveness;
mod offsets;
mod order;
mod partition;
mod subscriptions;
mod topics;
pub mod transactions;

pub use bounded::{Memory, Recovery};
pub use corruption::Health;
pub use delivery::ReaderId;
pub use groups::{CommitId, Credentials, Groups, PartitionName};
pub use invariant::{Findings, Invariant, Violation};
pub use ledger::{ProducerKind, SentRecord};
pub use liveness::RECOVERY_TIMEOUT;
pub use partition::{Evidence, KnownBounds, PartitionKey};
pub use topics::{ListedTopic, TopicConfig, TopicIncarnation, TopicKey, TopicState};

use crate::payload::{FetchedBatches, RecordId};
use delivery::Readers;
use ledger::Ledger;
use subscriptions::SubscriptionOffsets;
use topics::Topics;

/// All observations of a run.
#[derive(Debug, Default)]
pub struct Oracle {
    /// The topics, one entry per incarnation.
    pub topics: Topics,
    /// The records that were sent.
    pub ledger: Ledger,
    /// The committed offsets of native subscriptions.
    pub subscriptions: SubscriptionOffsets,
    /// Consumer groups.
    pub groups: Groups,
    readers: Readers,
    findings: Findings,
}

/// A read of a whole partition, for [`Oracle::verified`].
#[derive(Clone, Debug)]
pub struct FullRead {
    /// The log start offset before the read.
    pub log_start: u64,
    /// The high watermark before the read.
    pub high_watermark: u64,
    /// Everything from the log start on, in response order.
    pub reading: FetchedBatches,
    /// The offset that the read reached: the high watermark, unless it failed.
    pub read_to: u64,
    /// The partition's condition according to the node.
    pub health: Health,
    /// The bounds known before the read began. Only records within them must be present.
    pub known: KnownBounds,
}

impl Oracle {
    /// An oracle for a node whose disk silently loses or misplaces writes. It checks fewer invariants.
    pub fn for_lying_disk() -> Oracle {
        let mut oracle = Oracle::default();
        oracle.findings.only(invariant::WITH_LYING_DISK);
        oracle
    }

    /// The first violation.
    pub fn violation(&self) -> Option<&Violation> {
        self.findings.first()
    }

    /// Records a violation that the caller detected.
    pub fn report(&mut self, invariant: Invariant, what: String) {
        self.findings.report(invariant, what);
    }

    /// A record was acked, with its offset if the ack had one.
    pub fn acked(&mut self, id: RecordId, name: &str, number: u32, offset: Option<u64>, now: u64) {
        let Some(sent) = self.ledger.settle(id, now) else {
            return self
                .findings
                .report(Invariant::NoPhantomRecords, format!("{id} was acked but never sent"));
        };
        let at = self.topics.candidates(name, number, sent.at, now);
        let key = match (sent.home, at.as_slice()) {
            (Some(home), _) => home,
            (None, [one]) => *one,
            (None, []) => {
                let what = format!("{id} was acked by {name}/{number}, which did not exist");
                return self.findings.report(Invariant::TopicExistence, what);
            }
            // A later read will show which incarnation of the topic has the record.
            (None, _) => return,
        };
        let run = self.topics.run(key.topic);
        let evidence = if run.config.memory { Evidence::MemoryAck(now) } else { Evidence::Durable };
        self.ledger.set_partition(id, key);
        let part = self.topics.part_mut(key);
        match offset {
            Some(offset) => part.place(offset, &sent, evidence, &mut self.findings),
            None => part.acked_somewhere(id, evidence),
        }
    }

    /// The time of the latest request or send, on the clients' clock.
    pub fn latest(&self) -> u64 {
        self.topics.latest().max(self.ledger.latest())
    }

    /// A record failed. It may or may not be in the log.
    pub fn failed(&mut self, id: RecordId, now: u64) {
        self.ledger.settle(id, now);
    }

    /// A producer got an out-of-order sequence error although all its earlier records were acked. Only a
    /// topic that may lose acked records may return that.
    pub fn producer_forgotten(&mut self, id: RecordId, why: &str) {
        let Some(sent) = self.ledger.sent(id) else { return };
        if !self.topics.may_forget(&sent.topic) {
            self.findings.report(
                Invariant::NoDuplicates,
                format!("{} lost the producer state for {id}: {why}", sent.topic),
            );
        }
    }

    /// Checks the batches returned by a fetch from offset `wanted`.
    pub fn fetched(
        &mut self,
        key: PartitionKey,
        wanted: u64,
        high_watermark: u64,
        reading: &FetchedBatches,
        now: u64,
    ) {
        if let Some(what) = &reading.broken {
            let what = format!("{key} served corrupt bytes at {wanted}: {what}");
            self.findings.report(Invariant::CorruptionNotServed, what);
        }
        offsets::dense(key, wanted, reading, &mut self.findings);
        commit::read(key, high_watermark, reading, &mut self.findings);
        order::of(key, &reading.records, &self.ledger, &mut self.findings);
        for seen in &reading.records {
            self.seen(key, seen.offset, seen.id, now);
        }
    }

    /// A record was read at a known partition and offset.
    fn seen(&mut self, key: PartitionKey, offset: u64, id: Option<RecordId>, now: u64) {
        let Some(id) = id else {
            let what = format!("{key} has a value at {offset} that matches no record");
            return self.findings.report(Invariant::CorruptionNotServed, what);
        };
        let Some(sent) = self.ledger.sent(id).cloned() else {
            let what = format!("{key} has {id} at {offset}, which was never sent");
            return self.findings.report(Invariant::NoPhantomRecords, what);
        };
        let run = self.topics.run(key.topic);
        if let Some(what) = ledger::misplaced(&sent, key, run) {
            return self
                .findings
                .report(Invariant::NoDataFromDeletedTopic, format!("{key} at {offset}: {what}"));
        }
        if !run.could_hold(sent.at, now) {
            let what = format!("{key} has {id} at {offset}, which was sent after the topic was deleted");
            return self.findings.report(Invariant::TopicExistence, what);
        }
        self.ledger.set_partition(id, key);
        self.topics.part_mut(key).place(offset, &sent, Evidence::Durable, &mut self.findings);
    }

    /// A subscriber received a record.
    pub fn delivered(
        &mut self,
        reader: ReaderId,
        (name, number): (&str, u32),
        offset: u64,
        id: Option<RecordId>,
        now: u64,
    ) {
        let key = self.partition_of_delivery(reader, (name, number), offset, id, now);
        if let Some(key) = key {
            self.seen(key, offset, id, now);
            let part = self.topics.part_mut(key);
            self.readers.got(reader, key, offset, part, &mut self.findings);
            if let Some(subscription) = self.readers.subscription(reader) {
                self.subscriptions.delivered(&subscription, key, offset + 1);
            }
        }
    }

    /// The topic incarnation that a delivered record belongs to; `None` while that is ambiguous.
    fn partition_of_delivery(
        &mut self,
        reader: ReaderId,
        (name, number): (&str, u32),
        offset: u64,
        id: Option<RecordId>,
        now: u64,
    ) -> Option<PartitionKey> {
        let of_reader = self.topics.candidates(name, number, self.readers.since(reader), now);
        let sent = id.and_then(|id| self.ledger.sent(id));
        match sent {
            Some(SentRecord { home: Some(home), .. }) if of_reader.contains(home) => Some(*home),
            Some(SentRecord { home: Some(home), id, .. }) => {
                let what = format!("a subscriber of {name}/{number} received {id} of {home}");
                self.findings.report(Invariant::NoDataFromDeletedTopic, what);
                None
            }
            Some(sent) => {
                let of_record = self.topics.candidates(name, number, sent.at, now);
                let both: Vec<_> = of_reader.into_iter().filter(|key| of_record.contains(key)).collect();
                if let [one] = both.as_slice() {
                    return Some(*one);
                }
                // The record came from one of these incarnations, and it will never be known which. Allow a
                // gap and a commit in each.
                for key in both {
                    self.readers.seek(reader, key);
                    if let Some(subscription) = self.readers.subscription(reader) {
                        self.subscriptions.delivered(&subscription, key, offset + 1);
                    }
                }
                None
            }
            // The record was never sent; any candidate will do for reporting that.
            None => of_reader.first().copied(),
        }
    }

    /// A subscriber starts, with or without a subscription name.
    pub fn reader_begins(&mut self, subscription: Option<&str>, now: u64) -> ReaderId {
        let kept = subscription.map(|name| self.subscriptions.certain(name)).unwrap_or_default();
        self.readers.begin(subscription, kept, now)
    }

    /// The partitions that a subscriber may mean by a topic name and a number.
    pub fn reader_candidates(
        &self,
        reader: ReaderId,
        name: &str,
        number: u32,
        now: u64,
    ) -> Vec<PartitionKey> {
        self.topics.candidates(name, number, self.readers.since(reader), now)
    }

    /// A subscriber seeks in a partition, so its next record may have any offset.
    pub fn reader_seeks(&mut self, reader: ReaderId, name: &str, number: u32, now: u64) {
        let since = self.readers.since(reader);
        for key in self.topics.candidates(name, number, since, now) {
            self.readers.seek(reader, key);
        }
    }

    /// Checks a full read of a partition. Each response must have been passed to [`Oracle::fetched`] before.
    pub fn verified(&mut self, key: PartitionKey, whole: &FullRead) {
        order::of(key, &whole.reading.records, &self.ledger, &mut self.findings);
        let bounded = self.topics.run(key.topic).config.bounded;
        let part = self.topics.part_mut(key);
        offsets::log_start(part, bounded, whole.health.is_corrupt(), whole.log_start, &mut self.findings);
        corruption::check(part, whole, &mut self.findings);
        commit::watermark(part, whole, &mut self.findings);
        acked::nothing_lost(part, whole, &mut self.findings);
        // With a lying disk an offset may be reused for another record, so earlier deliveries prove nothing.
        if self.findings.is_all() {
            offsets::no_gap_delivered(part, whole, &mut self.findings);
        }
        part.prune(whole.log_start);
    }

    /// Checks retention after a full read that returned `bytes` of batches, for an intact partition on a node
    /// without clock faults. Call it before [`Oracle::verified`].
    pub fn retained(&mut self, key: PartitionKey, log_start: u64, bytes: u64, now: u64) {
        let run = self.topics.run(key.topic);
        if run.config.bounded {
            let young = |id| self.ledger.sent(id).is_some_and(|sent| sent.at + offsets::RETENTION > now);
            let part = self.topics.part(key);
            offsets::retained(part, run.timed, log_start, bytes, young, &mut self.findings);
        }
    }

    /// The node's process is gone. A crash may lose `quorum-memory` acks younger than `memory_bound`, or all
    /// of them if there is no reliable bound.
    pub fn process_gone(&mut self, crashed: bool, now: u64, memory_bound: Option<u64>) {
        if crashed {
            let safe_before = memory_bound.map_or(0, |bound| now.saturating_sub(bound));
            self.topics.parts_mut().for_each(|part| part.crash(safe_before));
        }
    }

    /// Checks a subscription's committed offsets, given by Raft group.
    pub fn subscription_offsets_found(&mut self, subscription: &str, found: &[(u64, u64)], strict: bool) {
        let mut by_key = std::collections::BTreeMap::new();
        for (group, offset) in found {
            match self.topics.of_raft_group(*group) {
                Some(key) => drop(by_key.insert(key, *offset)),
                None => {
                    let what =
                        format!("{subscription} has a committed offset for the unknown Raft group {group}");
                    self.findings.report(Invariant::SubscriptionOffsetKept, what);
                }
            }
        }
        let topics = &self.topics;
        let live = |key: PartitionKey| topics.run(key.topic).state == TopicState::Live;
        let log_start = |key: PartitionKey| topics.part(key).log_start;
        self.subscriptions.found(subscription, &by_key, strict, live, log_start, &mut self.findings);
    }

    /// Checks the node's topic list. `settled` means that no request can still be in flight.
    pub fn listed(&mut self, listing: &[ListedTopic], settled: bool, now: u64) {
        self.topics.listed(listing, settled, now, &mut self.findings);
    }

    /// Checks the cost of a completed recovery.
    pub fn recovered(&mut self, recovery: &Recovery) {
        bounded::recovery(recovery, &mut self.findings);
    }

    /// Checks a shard's reported memory use.
    pub fn memory_reported(&mut self, memory: &Memory) {
        bounded::memory(memory, &mut self.findings);
    }

    /// Checks the result of a write to an intact partition after all faults have ended.
    pub fn final_produce_result(&mut self, key: PartitionKey, refused: Option<String>) {
        liveness::check(key, refused, &mut self.findings);
    }
}
