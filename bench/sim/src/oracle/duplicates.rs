//! Invariant: an idempotent producer's record is stored once, regardless of reconnects and restarts.

use super::invariant::{Findings, Invariant};
use super::partition::PartitionHistory;
use crate::payload::RecordId;

/// Checks a record of an idempotent producer that was observed at an offset.
pub(super) fn check(part: &mut PartitionHistory, offset: u64, id: RecordId, findings: &mut Findings) {
    let first = *part.place_of.entry(id).or_insert(offset);
    if first != offset {
        let what = format!("{} has {id} at {first} and at {offset}", part.key);
        findings.report(Invariant::NoDuplicates, what);
    }
}
