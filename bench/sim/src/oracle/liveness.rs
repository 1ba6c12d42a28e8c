//! When faults end, everything heals: within a stated time every partition that is not damaged takes a record.

use super::invariant::{Findings, Invariant};
use super::partition::PartitionKey;
use std::time::Duration;

/// Simulated time from the end of all faults and the start of the node to the ack of a record in every partition.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// What came of asking a partition to take a record; none when it did.
pub(super) fn check(key: PartitionKey, refused: Option<String>, findings: &mut Findings) {
    if let Some(why) = refused {
        let what = format!("{key} takes no record {RECOVERY_TIMEOUT:?} after the last fault: {why}");
        findings.report(Invariant::RecoversAfterFaults, what);
    }
}
