//! Checks of the nodes' logs against each other and against the producers' acknowledgements.

use crate::replicas::producer::Written;
use bytes::Bytes;
use flumen_engine::Shard;
use flumen_io::mem::MemBackend;
use flumen_model::batch::Batches;
use flumen_model::records::Records;
use flumen_model::{Offset, RaftGroupId};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The whole log of a partition on one node, byte for byte.
pub async fn log_of(shard: &Rc<Shard<MemBackend>>, raft_group: RaftGroupId) -> Vec<u8> {
    let log = shard.log().raft_group(raft_group).unwrap();
    let segments = log.segments().unwrap();
    let end = log.high_watermark();
    let mut bytes = Vec::new();
    let mut next = log.log_start();
    while next < end {
        let runs: Vec<Bytes> =
            segments.reader().read(shard.backend(), shard.log().budget(), next, end, 1 << 20).await.unwrap();
        for run in runs {
            next = Batches::new(&run).last().unwrap().next_offset();
            bytes.extend_from_slice(&run);
        }
    }
    bytes
}

/// The value and offset of every record, in order.
fn records(log: &[u8]) -> Vec<(String, Offset)> {
    let mut all = Vec::new();
    for batch in Batches::new(log) {
        for record in Records::new(&batch, batch.payload()) {
            let record = record.unwrap();
            all.push((String::from_utf8(record.value.unwrap().to_vec()).unwrap(), record.offset));
        }
    }
    all
}

/// Checks that each record appears once, at its acknowledged offset and in its producer's order, and that
/// there are no others.
pub fn check(log: &[u8], written: &[&Written]) {
    let all = records(log);
    let hole = all.iter().zip(0..).position(|((_, offset), expected)| offset.0 != expected);
    assert_eq!(
        hole,
        None,
        "offsets are dense: {:?}",
        hole.map(|at| &all[at.saturating_sub(3)..all.len().min(at + 3)])
    );
    let mut of_producer: BTreeMap<&str, Vec<(&str, Offset)>> = BTreeMap::new();
    for (value, offset) in &all {
        let (producer, number) = value.split_once(' ').unwrap();
        of_producer.entry(producer).or_default().push((number, *offset));
    }
    for Written { producer, acked, .. } in written {
        let found = of_producer.remove(&*producer.to_string()).unwrap_or_default();
        let numbers: Vec<usize> = found.iter().map(|(number, _)| number.parse().unwrap()).collect();
        assert!(
            numbers.iter().copied().eq(0..acked.len()),
            "producer {producer}: {numbers:?} of {}",
            acked.len()
        );
        for ((number, offset), told) in found.iter().zip(acked) {
            assert!(
                told.is_none_or(|told| told == *offset),
                "producer {producer}, record {number}: {told:?}"
            );
        }
    }
    assert!(of_producer.is_empty(), "records that no producer wrote: {of_producer:?}");
}
