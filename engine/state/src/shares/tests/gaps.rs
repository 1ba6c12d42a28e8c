//! Tests of share groups in a log with gaps.

use super::*;
use std::collections::BTreeSet;

/// What a read at `from` finds in a log of these records.
fn stored(records: impl IntoIterator<Item = u64>, from: Offset) -> StoredOffsets {
    let mut stored = StoredOffsets::new(from);
    records.into_iter().for_each(|offset| stored.add_records(run(offset, offset + 1)));
    stored
}

/// The ledger and acquisitions of one leader, whose commands commit at once.
struct Leader {
    ledger: Ledger,
    acquisitions: Acquisitions,
    end: Offset,
}

impl Leader {
    fn new(ledger: Ledger, end: u64) -> Leader {
        Leader { acquisitions: Acquisitions::new(&ledger, &Rules::KAFKA, Mono(0)), ledger, end: Offset(end) }
    }

    fn bounds(&self) -> PartitionBounds {
        PartitionBounds { log_start: Offset(0), end: self.end, start: self.ledger.start(), now: at(0) }
    }

    fn commit(&mut self, states: Vec<(std::ops::Range<Offset>, RecordState)>) {
        let acquired_to = self.acquisitions.acquired_to();
        let acknowledge = Acknowledge { name: "jobs".into(), acquired_to, log_start: Offset(0), states };
        self.ledger.acknowledge(&acknowledge);
        self.acquisitions.apply_committed(&acknowledge);
    }

    /// Acquires records. `commits_gaps` is false if the proposal for the gaps fails.
    fn acquire(&mut self, log: &BTreeSet<u64>, records_max: u64, commits_gaps: bool) -> Vec<u64> {
        let bounds = self.bounds();
        let Some(first) = self.acquisitions.first_free(&bounds, &RULES) else { return Vec::new() };
        let stored = stored(log.iter().copied(), first);
        let acquired = self.acquisitions.acquire(holder(1), &stored, records_max, &bounds, &RULES);
        if commits_gaps {
            self.commit(self.acquisitions.resolve_gaps(&stored));
        }
        acquired.iter().flat_map(|one| one.first.0..one.end.0).collect()
    }

    fn acknowledge(&mut self, offset: u64, ack_type: AcknowledgeType) {
        let range = run(offset, offset + 1);
        self.acquisitions.check_held(Member(1), &range, &self.bounds()).unwrap();
        let states =
            self.acquisitions.resolve_acknowledgements(Member(1), &[(range, ack_type)], &RULES, at(0));
        self.commit(states.unwrap());
    }
}

#[test]
fn records_are_counted_across_gaps() {
    let stored = stored([1, 4, 5, 6, 9], Offset(2));
    assert_eq!((stored.runs(), stored.count(run(5, 10)), stored.has_gaps()), (2, 3, true));
    let ends: Vec<_> = (1..5).map(|count| stored.end_of(Offset(5), count).map(|end| end.0)).collect();
    assert_eq!(ends, [Some(6), Some(7), Some(10), None]);
    assert!(!StoredOffsets::from(run(3, 8)).has_gaps());
}

#[test]
fn a_gap_of_any_length_takes_one_place_in_the_window() {
    let log: BTreeSet<u64> = (1..100).map(|number| number * 1_000).collect();
    let mut leader = Leader::new(Ledger::new(Offset(0), false), 99_001);
    let acquired = [leader.acquire(&log, 99, true), leader.acquire(&log, 99, true)].concat();
    assert_eq!(acquired, Vec::from_iter(log.iter().copied().take(RULES.window as usize / 2)));
    leader.acknowledge(1_000, AcknowledgeType::Accept);
    assert_eq!((leader.ledger.start(), leader.acquire(&log, 99, true)), (Offset(2_000), vec![21_000]));
}

#[test]
fn a_removed_record_is_left_to_its_worker_and_is_not_redelivered() {
    let mut log = BTreeSet::from_iter(0..4);
    let mut leader = Leader::new(Ledger::new(Offset(0), false), 4);
    assert_eq!(leader.acquire(&log, 3, true), [0, 1, 2]);
    leader.acknowledge(0, AcknowledgeType::Release(Some(0)));
    log.retain(|offset| *offset == 3);
    assert_eq!((leader.acquire(&log, 3, true), leader.ledger.start()), (vec![3], Offset(1)));
    leader.acknowledge(1, AcknowledgeType::Accept);
    leader.acknowledge(2, AcknowledgeType::Release(Some(0)));
    assert_eq!((leader.acquire(&log, 3, true), leader.ledger.start()), (vec![], Offset(3)));
}

#[test]
fn a_gap_at_the_start_of_a_batch_does_not_end_its_delivery_delay() {
    let mut leader = Leader::new(Ledger::new(Offset(0), true), 9);
    let rules = Rules { delay_ms: 500, ..RULES };
    let bounds = leader.bounds();
    leader.acquisitions.note_times([(run(3, 9), bounds.now.wall)].into_iter(), &bounds, &rules);
    assert_eq!(leader.acquisitions.acquire(holder(1), &stored([8], Offset(0)), 9, &bounds, &rules), []);
}

proptest! {
    #[test]
    fn a_group_gets_every_remaining_record_and_reaches_the_end(
        mut log in prop::collection::btree_set(0..1_000_u64, 0..80),
        steps in prop::collection::vec((1..9_u64, any::<bool>(), 0..8_u8, 0..1_000_u64), 0..40),
    ) {
        log.insert(1_000);
        let mut leader = Leader::new(Ledger::new(Offset(0), false), 1_001);
        let mut accepted = BTreeSet::new();
        let calm = std::iter::repeat_n((8, true, 7, 0), 100);
        for (records_max, commits_gaps, event, removed) in steps.into_iter().chain(calm) {
            let acquired = leader.acquire(&log, records_max, commits_gaps);
            prop_assert!(acquired.len() as u64 <= records_max);
            prop_assert!(acquired.iter().all(|offset| log.contains(offset) && !accepted.contains(offset)));
            match event {
                0 => leader = Leader::new(leader.ledger.clone(), 1_001),
                1 => {
                    acquired.iter().for_each(|offset| leader.acknowledge(*offset, AcknowledgeType::Return));
                    log.retain(|offset| *offset == 1_000 || !(removed..removed + 200).contains(offset));
                }
                _ => {
                    acquired.iter().for_each(|offset| leader.acknowledge(*offset, AcknowledgeType::Accept));
                    accepted.extend(acquired);
                }
            }
        }
        prop_assert!(log.is_subset(&accepted));
        prop_assert_eq!(leader.ledger.start(), Offset(1_001));
    }
}
