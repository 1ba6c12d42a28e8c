//! The oracle: everything that was asked, sent, acked and seen, and whether it fits what Flumen promises. It takes
//! facts and gives findings; it asks nobody and exempts nothing that SAFETY.md does not name. Each promise has a file.

mod acked;
mod bounded;
mod commit;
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

/// Everything that is known.
#[derive(Debug, Default)]
pub struct Oracle {
    /// Topics, each life of a name on its own.
    pub topics: Topics,
    /// What was sent.
    pub ledger: Ledger,
    /// What subscriptions keep.
    pub subscriptions: SubscriptionOffsets,
    /// Consumer groups.
    pub groups: Groups,
    readers: Readers,
    findings: Findings,
}

/// A whole partition as it was read, for [`Oracle::verified`].
#[derive(Clone, Debug)]
pub struct FullRead {
    /// Its log start before the reading.
    pub log_start: u64,
    /// Its high watermark before the reading.
    pub high_watermark: u64,
    /// Everything from the log start on, in the order of the answers.
    pub reading: FetchedBatches,
    /// The offset that the reading came to: the high watermark, unless something kept it.
    pub read_to: u64,
    /// What the node says of it.
    pub health: Health,
    /// What was known of it before it was asked: only that must be there.
    pub known: KnownBounds,
}

impl Oracle {
    /// The judge of a node whose disk lies: of it less is promised.
    pub fn for_lying_disk() -> Oracle {
        let mut oracle = Oracle::default();
        oracle.findings.only(invariant::WITH_LYING_DISK);
        oracle
    }

    /// The first promise that was broken.
    pub fn violation(&self) -> Option<&Violation> {
        self.findings.first()
    }

    /// Takes note of something that only the caller can see.
    pub fn report(&mut self, invariant: Invariant, what: String) {
        self.findings.report(invariant, what);
    }

    /// A record's fate was told: it is acked, with its offset where that is known.
    pub fn acked(&mut self, id: RecordId, name: &str, number: u32, offset: Option<u64>, now: u64) {
        let Some(sent) = self.ledger.settle(id, now) else {
            return self
                .findings
                .report(Invariant::NoPhantomRecords, format!("{id} was acked and nobody sent it"));
        };
        let at = self.topics.candidates(name, number, sent.at, now);
        let key = match (sent.home, at.as_slice()) {
            (Some(home), _) => home,
            (None, [one]) => *one,
            (None, []) => {
                let what = format!("{id} was acked by {name} {number}, and there was no such partition");
                return self.findings.report(Invariant::TopicExistence, what);
            }
            // Which life of the name has it will show when it is read.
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

    /// The latest moment, on the clients' clock, at which anything was asked or sent.
    pub fn latest(&self) -> u64 {
        self.topics.latest().max(self.ledger.latest())
    }

    /// A record's fate was told: it failed. It may be in the log or not.
    pub fn failed(&mut self, id: RecordId, now: u64) {
        self.ledger.settle(id, now);
    }

    /// A client core that had acks for everything before a record was told that something before it is missing. Only a
    /// topic that may lose its acks may say so.
    pub fn producer_forgotten(&mut self, id: RecordId, why: &str) {
        let Some(sent) = self.ledger.sent(id) else { return };
        if !self.topics.may_forget(&sent.topic) {
            self.findings.report(
                Invariant::NoDuplicates,
                format!("{} forgot the producer of {id}: {why}", sent.topic),
            );
        }
    }

    /// Batches of a partition came for a fetch from `wanted`.
    pub fn fetched(
        &mut self,
        key: PartitionKey,
        wanted: u64,
        high_watermark: u64,
        reading: &FetchedBatches,
        now: u64,
    ) {
        if let Some(what) = &reading.broken {
            let what = format!("{key} served broken bytes at {wanted}: {what}");
            self.findings.report(Invariant::CorruptionNotServed, what);
        }
        offsets::dense(key, wanted, reading, &mut self.findings);
        commit::read(key, high_watermark, reading, &mut self.findings);
        order::of(key, &reading.records, &self.ledger, &mut self.findings);
        for seen in &reading.records {
            self.seen(key, seen.offset, seen.id, now);
        }
    }

    /// A record was seen at a place that is known for certain.
    fn seen(&mut self, key: PartitionKey, offset: u64, id: Option<RecordId>, now: u64) {
        let Some(id) = id else {
            let what = format!("{key} has bytes at {offset} that no record has");
            return self.findings.report(Invariant::CorruptionNotServed, what);
        };
        let Some(sent) = self.ledger.sent(id).cloned() else {
            let what = format!("{key} has {id} at {offset}, and nobody sent it");
            return self.findings.report(Invariant::NoPhantomRecords, what);
        };
        let run = self.topics.run(key.topic);
        if let Some(what) = ledger::misplaced(&sent, key, run) {
            return self
                .findings
                .report(Invariant::NoDataFromDeletedTopic, format!("{key} at {offset}: {what}"));
        }
        if !run.could_hold(sent.at, now) {
            let what = format!("{key} shows {id} at {offset}, which was sent after it was gone");
            return self.findings.report(Invariant::TopicExistence, what);
        }
        self.ledger.set_partition(id, key);
        self.topics.part_mut(key).place(offset, &sent, Evidence::Durable, &mut self.findings);
    }

    /// A subscriber got a record.
    pub fn delivered(
        &mut self,
        reader: ReaderId,
        (name, number): (&str, u32),
        offset: u64,
        id: Option<RecordId>,
        now: u64,
    ) {
        let key = self.home_of_delivery(reader, (name, number), offset, id, now);
        if let Some(key) = key {
            self.seen(key, offset, id, now);
            let part = self.topics.part_mut(key);
            self.readers.got(reader, key, offset, part, &mut self.findings);
            if let Some(subscription) = self.readers.subscription(reader) {
                self.subscriptions.delivered(&subscription, key, offset + 1);
            }
        }
    }

    /// The life of a name that a subscriber's record is of; none while more than one could be.
    fn home_of_delivery(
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
                let what = format!("a subscriber of {name} {number} got {id} of {home}");
                self.findings.report(Invariant::NoDataFromDeletedTopic, what);
                None
            }
            Some(sent) => {
                let of_record = self.topics.candidates(name, number, sent.at, now);
                let both: Vec<_> = of_reader.into_iter().filter(|key| of_record.contains(key)).collect();
                if let [one] = both.as_slice() {
                    return Some(*one);
                }
                // It was got in one of them; in which it was not skipped will not show, and a position may follow in both.
                for key in both {
                    self.readers.seek(reader, key);
                    if let Some(subscription) = self.readers.subscription(reader) {
                        self.subscriptions.delivered(&subscription, key, offset + 1);
                    }
                }
                None
            }
            // Nobody's record: any place will do to say so.
            None => of_reader.first().copied(),
        }
    }

    /// A subscriber begins, under a name whose positions are kept or none.
    pub fn reader_begins(&mut self, subscription: Option<&str>, now: u64) -> ReaderId {
        let kept = subscription.map(|name| self.subscriptions.certain(name)).unwrap_or_default();
        self.readers.begin(subscription, kept, now)
    }

    /// The partitions that a subscriber may mean by a name and a number.
    pub fn reader_candidates(
        &self,
        reader: ReaderId,
        name: &str,
        number: u32,
        now: u64,
    ) -> Vec<PartitionKey> {
        self.topics.candidates(name, number, self.readers.since(reader), now)
    }

    /// A subscriber goes on somewhere else in a partition: what it gets next may be anything up to `bound`.
    pub fn reader_seeks(&mut self, reader: ReaderId, name: &str, number: u32, now: u64) {
        let since = self.readers.since(reader);
        for key in self.topics.candidates(name, number, since, now) {
            self.readers.seek(reader, key);
        }
    }

    /// A partition was read whole; each answer was told to [`Oracle::fetched`] before.
    pub fn verified(&mut self, key: PartitionKey, whole: &FullRead) {
        order::of(key, &whole.reading.records, &self.ledger, &mut self.findings);
        let bounded = self.topics.run(key.topic).config.bounded;
        let part = self.topics.part_mut(key);
        offsets::log_start(part, bounded, whole.health.is_corrupt(), whole.log_start, &mut self.findings);
        corruption::check(part, whole, &mut self.findings);
        commit::watermark(part, whole, &mut self.findings);
        acked::nothing_lost(part, whole, &mut self.findings);
        // Over a disk that lies an offset may come to be another record's: then a reading has no history.
        if self.findings.is_all() {
            offsets::no_gap_delivered(part, whole, &mut self.findings);
        }
        part.prune(whole.log_start);
    }

    /// A partition was read whole that is not damaged, on a node whose clocks hold: so many bytes of batches are left of
    /// it. Comes before [`Oracle::verified`].
    pub fn retained(&mut self, key: PartitionKey, log_start: u64, bytes: u64, now: u64) {
        let run = self.topics.run(key.topic);
        if run.config.bounded {
            let young = |id| self.ledger.sent(id).is_some_and(|sent| sent.at + offsets::RETENTION > now);
            let part = self.topics.part(key);
            offsets::retained(part, run.timed, log_start, bytes, young, &mut self.findings);
        }
    }

    /// The process is gone. A crash takes what was in memory: acks of quorum-memory that are younger than
    /// `memory_bound`, or all of them when there is no bound to rely on.
    pub fn process_gone(&mut self, crashed: bool, now: u64, memory_bound: Option<u64>) {
        if crashed {
            let safe_before = memory_bound.map_or(0, |bound| now.saturating_sub(bound));
            self.topics.parts_mut().for_each(|part| part.crash(safe_before));
        }
    }

    /// What the node keeps of a subscription, by group.
    pub fn subscription_offsets_found(&mut self, subscription: &str, found: &[(u64, u64)], strict: bool) {
        let mut by_key = std::collections::BTreeMap::new();
        for (group, offset) in found {
            match self.topics.of_raft_group(*group) {
                Some(key) => drop(by_key.insert(key, *offset)),
                None => {
                    let what =
                        format!("{subscription} keeps a position of group {group}, which nobody knows");
                    self.findings.report(Invariant::SubscriptionOffsetKept, what);
                }
            }
        }
        let topics = &self.topics;
        let live = |key: PartitionKey| topics.run(key.topic).state == TopicState::Live;
        let log_start = |key: PartitionKey| topics.part(key).log_start;
        self.subscriptions.found(subscription, &by_key, strict, live, log_start, &mut self.findings);
    }

    /// All topics of the node. `settled` says that nothing can be under way any more.
    pub fn listed(&mut self, listing: &[ListedTopic], settled: bool, now: u64) {
        self.topics.listed(listing, settled, now, &mut self.findings);
    }

    /// A node has become ready.
    pub fn recovered(&mut self, recovery: &Recovery) {
        bounded::recovery(recovery, &mut self.findings);
    }

    /// A shard tells of its memory.
    pub fn memory_reported(&mut self, memory: &Memory) {
        bounded::memory(memory, &mut self.findings);
    }

    /// A partition that is not damaged was asked to take a record after all faults had ended.
    pub fn final_produce_result(&mut self, key: PartitionKey, refused: Option<String>) {
        liveness::check(key, refused, &mut self.findings);
    }
}
