//! Invariant: after faults end, every partition that is not corrupt accepts a record within a fixed time.

use super::invariant::{Findings, Invariant};
use super::partition::PartitionKey;
use std::time::Duration;

/// The simulated time allowed from the end of all faults and the node's start until every partition has acked
/// a record.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks the final write to a partition. `refused` is the error, or `None` if it was acked.
pub(super) fn check(key: PartitionKey, refused: Option<String>, findings: &mut Findings) {
    if let Some(why) = refused {
        let what = format!("{key} accepts no record {RECOVERY_TIMEOUT:?} after the last fault: {why}");
        findings.report(Invariant::RecoversAfterFaults, what);
    }
}
