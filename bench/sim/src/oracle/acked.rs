//! Invariant: acked records are present. The only exemption is a `quorum-memory` ack before a crash, which
//! `PartitionHistory::crash` withdraws.

use super::FullRead;
use super::invariant::{Findings, Invariant};
use super::partition::{Evidence, PartitionHistory};
use std::collections::BTreeSet;

/// Checks that a full read of a partition returned every record known to be in it.
pub(super) fn nothing_lost(part: &mut PartitionHistory, whole: &FullRead, findings: &mut Findings) {
    let key = part.key;
    let found: BTreeSet<u64> = whole.reading.records.iter().map(|seen| seen.offset).collect();
    let excused_from = if whole.health.is_corrupt() { whole.read_to } else { u64::MAX };
    for (offset, placed) in part.placed.range(whole.log_start..whole.known.placed_to.max(whole.log_start)) {
        // A record acked from memory is readable only once it is committed, a moment later, which may be
        // after this read began.
        let is_young =
            !whole.known.quiet && (placed.evidence != Evidence::Durable || *offset >= whole.known.end);
        if !found.contains(offset) && *offset < excused_from && !is_young {
            let how = match placed.evidence {
                Evidence::Durable => "acked durably, or read",
                Evidence::MemoryAck(_) => "acked from memory, with no crash since",
            };
            let what = format!(
                "{key} lost {} at {offset} ({how}); the log spans {} to {}",
                placed.id, whole.log_start, whole.read_to
            );
            return findings.report(Invariant::AckedRecordsPresent, what);
        }
    }
    // The offset of such a record is unknown, but if nothing was ever deleted the read must have returned it.
    if whole.log_start == 0
        && whole.known.quiet
        && !whole.health.is_corrupt()
        && let Some(id) = part.somewhere.first()
    {
        findings.report(Invariant::AckedRecordsPresent, format!("{key} acked {id} but does not have it"));
    }
}
