//! Invariants: offsets have no gaps, and the log start moves only for a cause. That offsets are stable is
//! checked in `PartitionHistory::place`.

use super::FullRead;
use super::invariant::{Findings, Invariant};
use super::partition::{PartitionHistory, PartitionKey};
use crate::payload::{FetchedBatches, RecordId};

/// The smallest `retention.bytes` that any topic ever has.
const RETENTION_BYTES_MIN: u64 = 400_000;
/// The only `retention.ms` that any topic ever has, in nanoseconds.
pub(super) const RETENTION: u64 = 8_000_000_000;

/// Checks that batches are contiguous, that the first contains the requested offset, and that records have
/// consecutive offsets.
pub(super) fn dense(key: PartitionKey, wanted: u64, reading: &FetchedBatches, findings: &mut Findings) {
    let mut next = wanted;
    for (at, (first, behind)) in reading.batches.iter().enumerate() {
        let fits = if at == 0 { *first <= next && next < *behind } else { *first == next };
        if !fits {
            let what = format!("{key} returns a batch from {first} to {behind} for offset {next}");
            return findings.report(Invariant::OffsetsAreDense, what);
        }
        next = *behind;
    }
    let first = reading.batches.first().map_or(wanted, |batch| batch.0);
    for (next, seen) in (first..).zip(&reading.records) {
        if seen.offset != next {
            let what = format!("{key} has offset {} where {next} is expected", seen.offset);
            return findings.report(Invariant::OffsetsAreDense, what);
        }
    }
}

/// Checks that the log start never moves back, and that only a trim or retention moves it. A corrupt
/// partition may have lost a trim along with other data.
pub(super) fn log_start(
    part: &PartitionHistory,
    bounded: bool,
    corrupt: bool,
    log_start: u64,
    findings: &mut Findings,
) {
    let key = part.key;
    if log_start < part.log_start && !corrupt {
        let what = format!("the log start of {key} moved back from {} to {log_start}", part.log_start);
        findings.report(Invariant::LogStart, what);
    }
    if !bounded && log_start > part.trim_requested {
        let what = format!("the log start of {key} is {log_start}, which no client requested");
        findings.report(Invariant::LogStart, what);
    }
}

/// Checks that retention keeps the configured number of bytes, or else all records younger than
/// `retention.ms`.
pub(super) fn retained(
    part: &PartitionHistory,
    timed: bool,
    log_start: u64,
    bytes: u64,
    young: impl Fn(RecordId) -> bool,
    findings: &mut Findings,
) {
    if log_start <= part.log_start.max(part.trim_requested) || bytes >= RETENTION_BYTES_MIN {
        return;
    }
    let key = part.key;
    let mut gone = part.placed.range(part.log_start..log_start);
    match gone.find(|(_, placed)| young(placed.id)) {
        _ if !timed => {
            let what = format!(
                "retention leaves only {bytes} bytes of {key}, from {log_start} on, which is below \
                 retention.bytes"
            );
            findings.report(Invariant::LogStart, what);
        }
        Some((offset, placed)) => {
            let what = format!("retention deleted {} at {offset} from {key} before it expired", placed.id);
            findings.report(Invariant::LogStart, what);
        }
        None => {}
    }
}

/// Checks that every offset that a subscriber skipped is below the log start. The earlier log start of a
/// corrupt partition is unknown.
pub(super) fn no_gap_delivered(part: &mut PartitionHistory, whole: &FullRead, findings: &mut Findings) {
    for (from, to) in std::mem::take(&mut part.skipped) {
        if to > whole.log_start && !whole.health.is_corrupt() {
            let what = format!(
                "a subscriber of {} did not receive {from} to {to}, but the log starts at {}",
                part.key, whole.log_start
            );
            findings.report(Invariant::OffsetsAreDense, what);
        }
    }
}
