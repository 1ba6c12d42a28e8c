//! Tests of the oracle on hand-written histories: each violation is detected under the right invariant, and
//! valid histories pass.

use flumen_sim::oracle::{
    FullRead, Health, Invariant, KnownBounds, ListedTopic, Memory, Oracle, PartitionKey, ProducerKind,
    Recovery, SentRecord, TopicConfig, TopicKey,
};
use flumen_sim::payload::{FetchedBatches, RecordId, SeenRecord};
use std::time::Duration;

mod compaction;
mod groups;

const PRODUCER: u32 = 1;

/// A history with one topic of one partition, and its oracle.
struct History {
    oracle: Oracle,
    key: PartitionKey,
    now: u64,
}

fn config() -> TopicConfig {
    TopicConfig { partitions: 1, ..TopicConfig::default() }
}

impl History {
    fn of(config: TopicConfig) -> History {
        let mut oracle = Oracle::default();
        let topic = oracle.topics.requested("t", config, 1);
        oracle.listed(&[listed("t", 16)], false, 2);
        History { oracle, key: PartitionKey { topic, number: 0 }, now: 10 }
    }

    fn send(&mut self, kind: ProducerKind) -> RecordId {
        self.now += 1;
        let id = self.oracle.ledger.next_id();
        self.oracle.ledger.sending(SentRecord {
            id,
            producer: PRODUCER,
            kind,
            topic: "t".to_string(),
            number: None,
            at: self.now,
            settled_at: None,
            home: None,
        });
        id
    }

    fn sent(&mut self) -> RecordId {
        self.send(ProducerKind::Idempotent)
    }

    fn acked(&mut self, offset: u64) -> RecordId {
        let id = self.sent();
        self.ack(id, offset);
        id
    }

    fn ack(&mut self, id: RecordId, offset: u64) {
        self.now += 1;
        self.oracle.acked(id, "t", 0, Some(offset), self.now);
    }

    fn read(&mut self, from: u64, ids: &[RecordId]) {
        let end = from + ids.len() as u64;
        self.oracle.fetched(self.key, from, end, &reading(from, ids), self.now);
    }

    fn verify(&mut self, from: u64, ids: &[RecordId]) {
        self.verify_with(from, ids, Health::Intact);
    }

    fn verify_with(&mut self, from: u64, ids: &[RecordId], health: Health) {
        let end = from + ids.len() as u64;
        self.read(from, ids);
        let whole = FullRead {
            log_start: from,
            high_watermark: end,
            reading: reading(from, ids),
            read_to: end,
            health,
            known: self.known(),
        };
        self.oracle.verified(self.key, &whole);
    }

    fn known(&self) -> KnownBounds {
        self.oracle.topics.part(self.key).known(true)
    }

    fn found(&self) -> Option<Invariant> {
        self.oracle.violation().map(|violation| violation.invariant)
    }
}

fn listed(name: &str, group: u64) -> ListedTopic {
    ListedTopic { name: name.to_string(), raft_groups: vec![(group, 0)] }
}

/// One batch of records from an offset on.
fn reading(from: u64, ids: &[RecordId]) -> FetchedBatches {
    let end = from + ids.len() as u64;
    let seen = |(place, id): (usize, &RecordId)| SeenRecord {
        offset: from + place as u64,
        id: Some(*id),
        timestamp: 0,
    };
    FetchedBatches {
        batches: if ids.is_empty() { Vec::new() } else { vec![(from, end)] },
        records: ids.iter().enumerate().map(seen).collect(),
        broken: None,
    }
}

#[test]
fn a_valid_history_passes() {
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1), history.acked(2)];
    history.verify(0, &ids);
    history.oracle.process_gone(true, history.now, None);
    history.verify(0, &ids);
    history.oracle.topics.trim_requested(history.key, 2);
    history.verify(2, &ids[2..]);
    assert_eq!(history.found(), None, "{:?}", history.oracle.violation());
}

#[test]
fn a_lost_ack_is_found() {
    let mut history = History::of(config());
    let first = history.acked(0);
    history.acked(1);
    history.oracle.process_gone(true, history.now, None);
    history.verify(0, &[first]);
    // The end offset moved back too; that is the same loss, detected first.
    assert!(matches!(history.found(), Some(Invariant::CommitIndex | Invariant::AckedRecordsPresent)));
}

#[test]
fn a_lost_ack_in_the_middle_is_reported_as_a_lost_ack() {
    let mut history = History::of(config());
    let (first, second) = (history.acked(0), history.acked(1));
    let other = history.sent();
    let whole = FullRead {
        log_start: 0,
        high_watermark: 2,
        reading: FetchedBatches {
            batches: vec![(0, 1)],
            records: vec![SeenRecord { offset: 0, id: Some(first), timestamp: 0 }],
            broken: None,
        },
        read_to: 2,
        health: Health::Intact,
        known: history.known(),
    };
    history.oracle.verified(history.key, &whole);
    assert_eq!(history.found(), Some(Invariant::AckedRecordsPresent), "{second} and {other}");
}

#[test]
fn an_ack_without_an_offset_must_be_somewhere() {
    let mut history = History::of(config());
    let first = history.acked(0);
    let id = history.sent();
    history.oracle.acked(id, "t", 0, None, history.now);
    history.verify(0, &[first]);
    assert_eq!(history.found(), Some(Invariant::AckedRecordsPresent));
}

#[test]
fn a_record_of_an_idempotent_producer_that_is_there_twice_is_found() {
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1)];
    history.read(0, &[ids[0], ids[1], ids[1]]);
    assert!(matches!(history.found(), Some(Invariant::NoDuplicates | Invariant::ProducerOrder)));
    let mut history = History::of(config());
    let id = history.acked(0);
    history.ack(id, 1);
    assert_eq!(history.found(), Some(Invariant::NoDuplicates));
}

#[test]
fn a_plain_producer_may_duplicate_but_not_reorder() {
    let mut history = History::of(config());
    let ids: Vec<_> = (0..3).map(|_| history.send(ProducerKind::InOrder)).collect();
    history.read(0, &[ids[0], ids[1], ids[0], ids[1], ids[2]]);
    assert_eq!(history.found(), None);
    let mut history = History::of(config());
    let ids: Vec<_> = (0..3).map(|_| history.send(ProducerKind::InOrder)).collect();
    history.read(0, &[ids[0], ids[2], ids[1]]);
    assert_eq!(history.found(), Some(Invariant::ProducerOrder));
}

#[test]
fn a_gap_between_batches_and_one_within_are_found() {
    for broken in [vec![(0, 1), (2, 3)], vec![(1, 3)]] {
        let mut history = History::of(config());
        let ids = [history.acked(0), history.acked(1)];
        let mut reading = reading(0, &ids);
        reading.batches = broken;
        history.oracle.fetched(history.key, 0, 3, &reading, history.now);
        assert_eq!(history.found(), Some(Invariant::OffsetsAreDense));
    }
}

#[test]
fn reordering_is_found() {
    let mut history = History::of(config());
    let (first, second) = (history.sent(), history.sent());
    history.read(0, &[second, first]);
    assert_eq!(history.found(), Some(Invariant::ProducerOrder));
}

#[test]
fn an_offset_that_holds_something_else_later_is_found() {
    let mut history = History::of(config());
    let (first, second) = (history.sent(), history.sent());
    history.read(0, &[first]);
    history.read(0, &[second]);
    assert_eq!(history.found(), Some(Invariant::OffsetsAreStable));
}

#[test]
fn unsent_records_and_corrupt_values_are_found() {
    let mut history = History::of(config());
    history.read(0, &[RecordId(99)]);
    assert_eq!(history.found(), Some(Invariant::NoPhantomRecords));
    let mut history = History::of(config());
    let mut reading = reading(0, &[RecordId(1)]);
    reading.records[0].id = None;
    history.oracle.fetched(history.key, 0, 1, &reading, 20);
    assert_eq!(history.found(), Some(Invariant::CorruptionNotServed));
}

#[test]
fn a_read_beyond_the_commit_index_is_found() {
    let mut history = History::of(config());
    let ids = [history.sent(), history.sent()];
    history.oracle.fetched(history.key, 0, 1, &reading(0, &ids), history.now);
    assert_eq!(history.found(), Some(Invariant::CommitIndex));
}

#[test]
fn a_log_start_that_moves_back_or_without_a_cause_is_found() {
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1)];
    history.verify(1, &ids[1..]);
    assert_eq!(history.found(), Some(Invariant::LogStart));
    let mut history = History::of(TopicConfig { bounded: true, ..config() });
    let ids = [history.acked(0), history.acked(1)];
    history.verify(1, &ids[1..]);
    assert_eq!(history.found(), None, "retention may");
    history.verify(0, &ids);
    assert_eq!(history.found(), Some(Invariant::LogStart));
}

#[test]
fn only_acks_from_memory_may_be_lost_and_only_in_a_crash() {
    let memory = TopicConfig { memory: true, ..config() };
    let mut history = History::of(memory);
    history.acked(0);
    history.oracle.process_gone(true, history.now, None);
    history.verify(0, &[]);
    assert_eq!(history.found(), None, "a crash may");
    let mut history = History::of(memory);
    history.acked(0);
    history.oracle.process_gone(false, history.now, None);
    history.verify(0, &[]);
    assert_eq!(history.found(), Some(Invariant::AckedRecordsPresent), "a clean shutdown may not");
    let mut history = History::of(memory);
    history.acked(0);
    history.oracle.process_gone(true, history.now + 1_000, Some(500));
    history.verify(0, &[]);
    assert!(history.found().is_some(), "records flushed long ago may not be lost");
    let mut history = History::of(memory);
    let id = history.acked(0);
    history.read(0, &[id]);
    history.oracle.process_gone(true, history.now, None);
    history.verify(0, &[]);
    assert!(history.found().is_some(), "records that were read may not be lost");
}

#[test]
fn a_deleted_topic_that_comes_back_is_found() {
    let mut history = History::of(config());
    history.oracle.topics.delete_requested(history.key.topic);
    history.oracle.topics.deleted(history.key.topic, 50);
    history.oracle.listed(&[listed("t", 16)], false, 60);
    assert_eq!(history.found(), Some(Invariant::TopicExistence));
}

#[test]
fn a_topic_that_is_gone_without_being_deleted_is_found() {
    let mut history = History::of(config());
    history.oracle.listed(&[], true, 60);
    assert_eq!(history.found(), Some(Invariant::TopicExistence));
}

#[test]
fn a_new_topic_with_an_old_raft_group_is_found() {
    let mut history = History::of(config());
    history.oracle.topics.deleted(history.key.topic, 50);
    history.oracle.topics.requested("t", config(), 60);
    history.oracle.listed(&[listed("t", 16)], false, 70);
    assert_eq!(history.found(), Some(Invariant::TopicExistence));
}

fn recreate_topic(history: &mut History) -> TopicKey {
    history.oracle.topics.deleted(history.key.topic, 50);
    let topic = history.oracle.topics.requested("t", config(), 60);
    history.oracle.listed(&[listed("t", 17)], false, 70);
    assert_eq!(history.found(), None);
    topic
}

#[test]
fn old_data_under_a_new_topic_of_the_same_name_is_found_by_fetch_and_by_push() {
    let mut history = History::of(config());
    let id = history.acked(0);
    let topic = recreate_topic(&mut history);
    history.oracle.fetched(PartitionKey { topic, number: 0 }, 0, 1, &reading(0, &[id]), 80);
    assert_eq!(history.found(), Some(Invariant::NoDataFromDeletedTopic));
    let mut history = History::of(config());
    let id = history.acked(0);
    recreate_topic(&mut history);
    let reader = history.oracle.reader_begins(None, 75);
    history.oracle.delivered(reader, ("t", 0), 0, Some(id), 80);
    assert_eq!(history.found(), Some(Invariant::NoDataFromDeletedTopic));
}

#[test]
fn a_subscriber_that_gets_a_record_twice_or_misses_one_is_found() {
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1), history.acked(2)];
    let reader = history.oracle.reader_begins(None, 5);
    history.oracle.delivered(reader, ("t", 0), 0, Some(ids[0]), 80);
    history.oracle.delivered(reader, ("t", 0), 2, Some(ids[2]), 80);
    assert_eq!(history.found(), None, "the log start decides");
    history.verify(0, &ids);
    assert_eq!(history.found(), Some(Invariant::OffsetsAreDense));
    let mut history = History::of(config());
    let id = history.acked(0);
    let reader = history.oracle.reader_begins(None, 5);
    history.oracle.delivered(reader, ("t", 0), 0, Some(id), 80);
    history.oracle.delivered(reader, ("t", 0), 0, Some(id), 80);
    assert_eq!(history.found(), Some(Invariant::NoDuplicates));
}

/// A subscriber received the first of two records and committed `requested`; the node returns `kept`.
fn positions(requested: u64, acked: bool, kept: Option<u64>) -> Option<Invariant> {
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1)];
    let reader = history.oracle.reader_begins(Some("s"), 5);
    history.oracle.delivered(reader, ("t", 0), 0, Some(ids[0]), 80);
    history.oracle.subscriptions.requested("s", history.key, requested);
    if acked {
        history.oracle.subscriptions.acked("s", history.key, requested);
    }
    let found: Vec<_> = kept.map(|offset| (16, offset)).into_iter().collect();
    history.oracle.subscription_offsets_found("s", &found, true);
    history.found()
}

#[test]
fn committed_offsets_match_the_commit_and_are_never_ahead_of_delivery() {
    assert_eq!(positions(1, true, Some(1)), None);
    assert_eq!(positions(1, false, Some(1)), None, "the commit may or may not take effect");
    assert_eq!(positions(1, false, None), None);
    for (requested, acked, kept) in
        [(1, true, None), (1, true, Some(0)), (2, true, Some(2)), (1, false, Some(2))]
    {
        let found = positions(requested, acked, kept);
        assert_eq!(found, Some(Invariant::SubscriptionOffsetKept), "{requested} {acked} {kept:?}");
    }
}

#[test]
fn corruption_must_be_reported_and_then_excuses_later_records() {
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1)];
    history.verify_with(0, &ids[..1], Health::Corrupt("from 1 on".to_string()));
    assert_eq!(history.found(), None, "the corruption was reported");
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1)];
    let mut whole = FullRead {
        log_start: 0,
        high_watermark: 2,
        reading: reading(0, &ids[..1]),
        read_to: 1,
        health: Health::Unreadable("silence".to_string()),
        known: history.known(),
    };
    history.oracle.verified(history.key, &whole);
    assert_eq!(history.found(), Some(Invariant::CorruptionReported));
    let mut history = History::of(config());
    let ids = [history.acked(0), history.acked(1)];
    whole.health = Health::Corrupt("everything".to_string());
    whole.reading = reading(1, &ids[1..]);
    whole.read_to = 2;
    history.oracle.verified(history.key, &whole);
    assert_eq!(
        history.found(),
        Some(Invariant::AckedRecordsPresent),
        "corruption does not excuse earlier records"
    );
}

#[test]
fn a_partition_that_accepts_nothing_after_the_last_fault_is_found() {
    let mut history = History::of(config());
    history.oracle.final_produce_result(history.key, None);
    assert_eq!(history.found(), None);
    history.oracle.final_produce_result(history.key, Some("no response".to_string()));
    assert_eq!(history.found(), Some(Invariant::RecoversAfterFaults));
}

#[test]
fn memory_and_recovery_beyond_their_bounds_are_found() {
    let found = |oracle: Oracle| oracle.violation().map(|violation| violation.invariant);
    let well =
        Recovery { bytes_read: 200, journal_bytes: 100, took: Duration::from_millis(50), unhindered: true };
    let slow = Duration::from_secs(60);
    let cases = [
        (well, None),
        (Recovery { bytes_read: 1_000, ..well }, Some(Invariant::BoundedResources)),
        (Recovery { took: slow, ..well }, Some(Invariant::BoundedResources)),
        (Recovery { took: slow, unhindered: false, ..well }, None),
    ];
    for (recovery, expected) in cases {
        let mut oracle = Oracle::default();
        oracle.recovered(&recovery);
        assert_eq!(found(oracle), expected, "{recovery:?}");
    }
    for (cached_bytes, expected) in [(10, None), (11, Some(Invariant::BoundedResources))] {
        let mut oracle = Oracle::default();
        oracle.memory_reported(&Memory { cached_bytes, allowed_bytes: 10 });
        assert_eq!(found(oracle), expected, "{cached_bytes}");
    }
}

#[test]
fn a_lying_disk_excuses_losses_but_not_foreign_bytes() {
    let mut oracle = Oracle::for_lying_disk();
    oracle.report(Invariant::AckedRecordsPresent, "the disk has lost it".to_string());
    assert_eq!(oracle.violation(), None);
    oracle.report(Invariant::CorruptionNotServed, "foreign bytes".to_string());
    assert!(oracle.violation().is_some());
}
