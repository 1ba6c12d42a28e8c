//! Fixed seeds of the scenario that combines features. They must also show that they reached each feature.

use crate::compaction::holds_until;

#[test]
fn invariants_hold_where_features_meet() {
    let counters = [
        "transactions: commits by Java",
        "transactions: records read by a worker",
        "transactions: records read by the share group",
        "transactions: queues drained",
        "transactions: backups restored",
        "log: compaction pass finished",
        "log: retention moved the log start offset",
        "change: Move",
        "fault: rot",
    ];
    holds_until("combined", counters.into());
}
