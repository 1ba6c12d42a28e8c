//! The checks of what a disk holds of a compacted partition. They apply at every moment, to replicas and to
//! backups.

use super::{History, violated};
use crate::oracle::{Invariant, Violation};
use flumen_simulated_node::StoredReplica;

/// The offsets of a replica's records from its log start offset on.
///
/// # Errors
/// It is unreadable, or holds something that was not sent.
pub fn stored_offsets(history: &History, replica: &StoredReplica) -> Result<Vec<u64>, Violation> {
    let batches = replica.batches.as_ref().map_err(|error| Violation {
        invariant: Invariant::LatestValuePresent,
        detail: format!("failed to read the records: {error}"),
    })?;
    let (mut offsets, _) = history.check_batches(batches)?;
    offsets.retain(|offset| *offset >= replica.log_start.0);
    Ok(offsets)
}

/// Checks a replica against the history, and against the compaction order that it has applied.
///
/// # Errors
/// The first violation.
pub fn check_replica(history: &History, replica: &StoredReplica, now: u64) -> Result<(), Violation> {
    let (start, end) = (replica.log_start.0, replica.end.0);
    if end > history.end() {
        return violated(Invariant::NoPhantomRecords, format!("the log ends at {end} of {}", history.end()));
    }
    if start > history.trim_requested {
        let what = format!("the log starts at {start}, but no client deleted those records");
        return violated(Invariant::NoUnrequestedDeletion, what);
    }
    let present = stored_offsets(history, replica)?;
    let is_present = |offset: &u64| present.binary_search(offset).is_ok();
    let is_in_hole = |offset: &u64| replica.holes.iter().any(|(from, to)| (from.0..to.0).contains(offset));
    let missing = || (start..end).filter(|offset| !is_present(offset) && !is_in_hole(offset));
    for offset in missing().filter(|offset| history.successors(*offset, end).next().is_none()) {
        history.check_missing(offset, end, now)?;
        if let Some(value) = history.predecessors(offset).find(is_present).filter(|at| history.is_value(*at))
        {
            let what = format!("the value at offset {value} is stored, and its tombstone at {offset} is not");
            return violated(Invariant::NoDeletedKeyReturns, what);
        }
        if offset + 1 == end {
            let what = format!("the last record, at offset {offset}, is missing");
            return violated(Invariant::ConsumersReachTheEnd, what);
        }
    }
    for offset in missing() {
        check_ordered(history, replica, offset)?;
        history.check_missing(offset, end, now)?;
    }
    check_cleaned_offsets(history, replica, &present)
}

/// Checks that the order allows the removal of a record, and that the replica's horizon accounts for it.
fn check_ordered(history: &History, replica: &StoredReplica, offset: u64) -> Result<(), Violation> {
    let up_to = replica.ordered_up_to.0;
    let horizon = replica.ordered_horizon.0;
    if history.successors(offset, up_to).next().is_some() {
        return Ok(());
    }
    if history.is_value(offset) || offset >= horizon {
        let what =
            format!("offset {offset} is missing, but the order is up to {up_to} with the horizon {horizon}");
        return violated(Invariant::NoRemovalWithoutOrder, what);
    }
    if offset >= replica.horizon.0 && history.record(offset).key.is_some() {
        let what = format!("the tombstone at {offset} is missing, but the horizon is {}", replica.horizon);
        return violated(Invariant::TombstoneHorizonHolds, what);
    }
    Ok(())
}

/// Checks the numbers on which other replicas rely when they copy from this one.
fn check_cleaned_offsets(
    history: &History,
    replica: &StoredReplica,
    present: &[u64],
) -> Result<(), Violation> {
    for segment in replica.segments.iter().filter(|segment| segment.end_offset > replica.log_start) {
        let base = segment.base_offset.0;
        let cleaned = segment.cleaned.0;
        if segment.cleaned.max(replica.log_start) < replica.horizon {
            let what =
                format!("segment {base} is cleaned to {cleaned}, below the horizon {}", replica.horizon);
            return violated(Invariant::TombstoneHorizonHolds, what);
        }
        for offset in present.iter().filter(|offset| (base..segment.end_offset.0).contains(offset)) {
            if let Some(latest) = history.successors(*offset, replica.end.0).last().filter(|at| *at < cleaned)
            {
                let what = format!(
                    "segment {base} is cleaned to {cleaned}, but has offset {offset}, whose key's latest \
                     record is at {latest}"
                );
                return violated(Invariant::TombstoneHorizonHolds, what);
            }
        }
    }
    Ok(())
}
