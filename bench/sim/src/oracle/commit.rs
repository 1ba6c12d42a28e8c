//! Invariant: no read goes beyond the commit index, and the commit index never moves back.

use super::FullRead;
use super::invariant::{Findings, Invariant};
use super::partition::{PartitionHistory, PartitionKey};
use crate::payload::FetchedBatches;

/// Checks a fetch response.
pub(super) fn read(
    key: PartitionKey,
    high_watermark: u64,
    reading: &FetchedBatches,
    findings: &mut Findings,
) {
    if let Some((_, behind)) = reading.batches.last().filter(|(_, behind)| *behind > high_watermark) {
        let what = format!("{key} returned records up to {behind} with a high watermark of {high_watermark}");
        findings.report(Invariant::CommitIndex, what);
    }
}

/// Checks the high watermark after a full read.
pub(super) fn watermark(part: &mut PartitionHistory, whole: &FullRead, findings: &mut Findings) {
    if whole.high_watermark < whole.known.end && !whole.health.is_corrupt() {
        let what = format!(
            "{} ends at {}, but everything below {} was acked durably or read",
            part.key, whole.high_watermark, whole.known.end
        );
        findings.report(Invariant::CommitIndex, what);
    }
    if whole.log_start > whole.high_watermark {
        let what =
            format!("{} starts at {}, beyond its end at {}", part.key, whole.log_start, whole.high_watermark);
        findings.report(Invariant::CommitIndex, what);
    }
    part.end = part.end.max(whole.high_watermark.min(whole.read_to));
}
