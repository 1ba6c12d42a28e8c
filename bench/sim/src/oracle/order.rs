//! Invariant: a producer's records are stored in send order. A producer without idempotence may duplicate its
//! last batch, and has no ordering guarantee with several batches in flight.

use super::invariant::{Findings, Invariant};
use super::ledger::{Ledger, ProducerKind};
use super::partition::PartitionKey;
use crate::payload::{RecordId, SeenRecord};
use std::collections::{BTreeMap, BTreeSet};

/// Checks records that are given in offset order.
pub(super) fn of(key: PartitionKey, records: &[SeenRecord], ledger: &Ledger, findings: &mut Findings) {
    let mut newest: BTreeMap<u32, RecordId> = BTreeMap::new();
    let mut seen_before: BTreeSet<RecordId> = BTreeSet::new();
    // Telling a duplicate from a reordering requires that its first copy is within the read.
    let from_the_start = records.first().is_some_and(|seen| seen.offset == 0);
    for seen in records {
        let Some(sent) = seen.id.and_then(|id| ledger.sent(id)) else { continue };
        let before = newest.get(&sent.producer).copied();
        let wrong = match (sent.kind, before) {
            (ProducerKind::Idempotent, Some(before)) => sent.id <= before,
            (ProducerKind::InOrder, Some(before)) => {
                from_the_start && sent.id < before && !seen_before.contains(&sent.id)
            }
            _ => false,
        };
        if wrong {
            let before = before.expect("there is an earlier record");
            let what =
                format!("{key} has {} at {} after {before} of the same producer", sent.id, seen.offset);
            return findings.report(Invariant::ProducerOrder, what);
        }
        seen_before.insert(sent.id);
        let newest = newest.entry(sent.producer).or_insert(sent.id);
        *newest = (*newest).max(sent.id);
    }
}
