//! Verification: reads a whole node back and compares it with the ledger. The operator pauses meanwhile; the
//! writers and the named subscription do not.

use super::ledger::{Ledger, Snapshot};
use super::operator::Operator;
use super::{PARTITIONS, reader, settings};
use flumen_client::blocking::{Admin, Client};
use flumen_client::model::Code;
use flumen_client::wire::OffsetOf;
use flumen_client::{Record, SubscriberSettings};
use flumen_io::rng::Rng;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// A read that waits this long for existing records is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// A partition by topic and number.
type PartitionKey = (String, u32);

/// Reads everything and compares.
pub(crate) fn verify(
    addr: SocketAddr,
    ledger: &Ledger,
    operator: &mut Operator,
    snapshot: &[Snapshot],
    rng: &mut Rng,
) {
    topics(operator);
    positions(&mut operator.admin, ledger, snapshot);
    let small = operator.topics.iter().map(|(name, topic)| (name.as_str(), topic.records.len()));
    let all: Vec<(String, usize)> =
        small.chain([("load", PARTITIONS)]).map(|(name, count)| (name.to_owned(), count)).collect();
    let mut ends = BTreeMap::new();
    for (name, count) in all {
        for partition in 0..count as u32 {
            let bounds = bounds(&mut operator.admin, &name, partition);
            ends.insert((name.clone(), partition), bounds);
        }
    }
    let read = read_back(addr, &ends, rng);
    for ((name, partition), records) in &read {
        let (start, end) = ends[&(name.clone(), *partition)];
        let number = *partition as usize;
        match operator.topics.get(name) {
            Some(topic) => {
                let values = records.iter().map(|record| record.value.as_deref().unwrap_or_default());
                let wanted = &topic.records[number];
                assert_eq!((start, end), (0, wanted.len() as u64), "{name}/{partition}");
                assert!(values.eq(wanted.iter().map(Vec::as_slice)), "{name}/{partition} has other records");
            }
            None => {
                let mark = |record: &Record| {
                    let value = record.value.as_deref().unwrap_or_default();
                    (record.offset.0, ledger.mark_of(number, value))
                };
                let records: Vec<_> = records.iter().map(mark).collect();
                ledger.check(number, start, &records, end, &snapshot[number]);
            }
        }
    }
}

/// Exactly the expected topics exist.
fn topics(operator: &mut Operator) {
    let listed = operator.admin.list_topics().unwrap().into_iter();
    let mut listed: BTreeMap<_, _> = listed.map(|topic| (topic.name.clone(), topic)).collect();
    assert_eq!(listed.remove("load").map(|topic| topic.partitions.len()), Some(PARTITIONS));
    assert!(
        listed.keys().eq(operator.topics.keys()),
        "{:?} are there, not {:?}",
        listed.keys(),
        operator.topics
    );
    for (name, topic) in &listed {
        let wanted = &operator.topics[name];
        assert_eq!((topic.id, topic.partitions.len()), (wanted.id, wanted.records.len()), "{name}");
    }
}

/// Each committed offset is between the last acked and the last requested one.
fn positions(admin: &mut Admin, ledger: &Ledger, snapshot: &[Snapshot]) {
    let kept = match admin.committed_offsets(reader::NAME) {
        Ok(subscription) => subscription.positions,
        Err(error) if error.code == Code::UnknownGroup => Vec::new(),
        Err(error) => panic!("{error}"),
    };
    let kept: BTreeMap<usize, u64> =
        kept.into_iter().map(|(_, number, position)| (number.0 as usize, position.offset.0)).collect();
    for (partition, part) in ledger.parts().iter().enumerate() {
        let position = kept.get(&partition).copied().unwrap_or_default();
        // A consumer that a trim has overtaken commits the log start offset, even before it knows that
        // offset.
        let possible = snapshot[partition].committed_offset
            ..=part.committed_offset.requested.max(part.trimmed.requested);
        assert!(possible.contains(&position), "partition {partition}: position {position}, not {possible:?}");
    }
}

fn bounds(admin: &mut Admin, topic: &str, partition: u32) -> (u64, u64) {
    let mut offset = |of| admin.offset(topic, partition, of).unwrap().expect("an end has an offset").0;
    // Read the start first: it cannot change while the operator is paused.
    (offset(OffsetOf::Earliest), offset(OffsetOf::Latest))
}

/// The records of all these partitions, from start to end.
fn read_back(
    addr: SocketAddr,
    ends: &BTreeMap<PartitionKey, (u64, u64)>,
    rng: &mut Rng,
) -> BTreeMap<PartitionKey, Vec<Record>> {
    let client = Client::new(&addr.to_string(), settings(rng));
    let mut subscriber = client.subscriber(SubscriberSettings::default()).unwrap();
    let mut read: BTreeMap<PartitionKey, Vec<Record>> =
        ends.keys().map(|place| (place.clone(), Vec::new())).collect();
    let mut open = 0;
    for ((topic, partition), (start, end)) in ends {
        if start < end {
            subscriber.add_partition(topic, *partition);
            open += 1;
        }
    }
    while open > 0 {
        let record = subscriber.next(Some(STUCK_AFTER)).unwrap();
        let record = record
            .unwrap_or_else(|| panic!("{open} partitions are stuck: {:?}", subscriber.connection_error()));
        let place = (record.topic.to_string(), record.partition.0);
        let end = ends[&place].1;
        // The writers continue, so records after the end are left for the next round.
        if record.offset.0 < end {
            open -= usize::from(record.offset.0 == end - 1);
            read.get_mut(&place).expect("it was asked for").push(record);
        }
    }
    read
}
