//! Synthetic replicas and fetches that violate each invariant of compaction.

use flumen_log::SegmentInfo;
use flumen_model::batch::{BatchBuilder, BatchView, Compression, assign};
use flumen_model::{Offset, RaftGroupId, UnixMillis};
use flumen_sim::oracle::Invariant;
use flumen_sim::oracle::compaction::{Consumer, History, Record, Retention, check_replica};
use flumen_simulated_node::StoredReplica;
use std::time::Duration;

const SECOND: u64 = 1_000_000_000;
/// The key and value of each offset. All are sent at time 0, one per batch.
const RECORDS: [(&str, Option<&str>); 6] =
    [("a", Some("1")), ("b", Some("1")), ("a", Some("2")), ("b", None), ("c", Some("1")), ("c", None)];

fn batch(offset: u64, value: Option<&str>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(1 << 10, Compression::None).expect("no codec is needed");
    let key = RECORDS[offset as usize].0.as_bytes();
    builder.append(UnixMillis(7), Some(key), value.map(str::as_bytes), &[]).expect("it fits");
    let mut batch = builder.finish().to_vec();
    assign(&mut batch, Offset(offset), 1);
    batch
}

fn batches(offsets: &[u64]) -> Vec<u8> {
    offsets.iter().flat_map(|offset| batch(*offset, RECORDS[*offset as usize].1)).collect()
}

fn history() -> History {
    let mut history = History::default();
    history.retention = Retention { min_lag: Duration::from_secs(1), tombstones: Duration::from_secs(5) };
    for (offset, (key, value)) in (0..).zip(RECORDS) {
        let record =
            Record { key: Some(key.into()), value: value.map(Vec::from), header: None, timestamp: 7 };
        history.append(&BatchView::parse(&batch(offset, value)).expect("it is valid"), vec![record], 0);
    }
    history
}

/// A replica with these records, which has carried out an order up to its end with the horizon 5.
fn replica(offsets: &[u64]) -> StoredReplica {
    StoredReplica {
        raft_group: RaftGroupId(9),
        log_start: Offset(0),
        end: Offset(6),
        holes: Vec::new(),
        ordered_up_to: Offset(6),
        ordered_horizon: Offset(5),
        horizon: Offset(5),
        segments: Vec::new(),
        unsealed_from: None,
        batches: Ok(batches(offsets)),
    }
}

fn violated(replica: &StoredReplica, seconds: u64) -> Option<Invariant> {
    check_replica(&history(), replica, seconds * SECOND).err().map(|violation| violation.invariant)
}

#[test]
fn the_model_keeps_latest_values_and_the_last_record() {
    assert_eq!(history().compacted(0, true), [2, 3, 5]);
    assert_eq!(history().compacted(0, false), [2, 5]);
    assert_eq!(history().compacted(3, false), [5]);
}

#[test]
fn each_wrong_set_of_records_violates_its_invariant() {
    for (offsets, invariant) in [
        (&[0, 1, 2, 3, 4, 5][..], None),
        (&[2, 5], None),
        (&[0, 3, 5], Some(Invariant::LatestValuePresent)),
        (&[1, 2, 5], Some(Invariant::NoDeletedKeyReturns)),
        (&[2], Some(Invariant::ConsumersReachTheEnd)),
        (&[5, 2], Some(Invariant::OffsetsAreStable)),
    ] {
        assert_eq!(violated(&replica(offsets), 9), invariant, "{offsets:?}");
    }
    let changed =
        StoredReplica { batches: Ok([batch(2, Some("3")), batch(5, None)].concat()), ..replica(&[]) };
    assert_eq!(violated(&changed, 9), Some(Invariant::OffsetsAreStable));
    assert_eq!(violated(&StoredReplica { holes: vec![(Offset(2), Offset(4))], ..replica(&[1, 5]) }, 9), None);
}

#[test]
fn a_removal_needs_an_order_and_must_not_be_early() {
    let without_order = Some(Invariant::NoRemovalWithoutOrder);
    assert_eq!(violated(&StoredReplica { ordered_up_to: Offset(5), ..replica(&[2, 5]) }, 9), without_order);
    assert_eq!(violated(&StoredReplica { ordered_horizon: Offset(3), ..replica(&[2, 5]) }, 9), without_order);
    assert_eq!(violated(&replica(&[2, 3, 5]), 0), Some(Invariant::NoEarlyRemoval));
    assert_eq!(violated(&replica(&[2, 3, 5]), 2), None);
    assert_eq!(violated(&replica(&[2, 5]), 2), Some(Invariant::NoEarlyRemoval));
}

#[test]
fn the_horizon_and_the_cleaned_offsets_must_be_true() {
    let wrong = Some(Invariant::TombstoneHorizonHolds);
    assert_eq!(violated(&StoredReplica { horizon: Offset(3), ..replica(&[2, 5]) }, 9), wrong);
    let cleaned_to = |cleaned, offsets| {
        let segment = SegmentInfo {
            base_offset: Offset(0),
            end_offset: Offset(6),
            bytes: 0,
            max_timestamp: UnixMillis(7),
            generation: 1,
            cleaned: Offset(cleaned),
            purged: Offset(0),
        };
        violated(&StoredReplica { segments: vec![segment], ..replica(offsets) }, 9)
    };
    assert_eq!(cleaned_to(5, &[2, 4, 5]), None);
    assert_eq!(cleaned_to(6, &[2, 4, 5]), wrong);
    assert_eq!(cleaned_to(4, &[2, 5]), wrong);
}

#[test]
fn a_consumer_that_keeps_up_must_receive_the_tombstone_of_its_value() {
    let second_fetch = |first_at: u64, offsets: &[u64]| {
        let history = history();
        let mut consumer = Consumer::at(0);
        consumer.fetched(&history, &batches(&[0, 1]), (first_at * SECOND, first_at * SECOND)).unwrap();
        consumer
            .fetched(&history, &batches(offsets), (9 * SECOND, 9 * SECOND))
            .map_err(|found| found.invariant)
    };
    assert_eq!(second_fetch(1, &[2, 5]), Ok(2));
    assert_eq!(second_fetch(8, &[2, 3, 5]), Ok(1));
    assert_eq!(second_fetch(8, &[2, 5]), Err(Invariant::NoDeletedKeyReturns));
    assert_eq!(second_fetch(1, &[3, 5]), Err(Invariant::LatestValuePresent));
}
