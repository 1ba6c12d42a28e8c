//! Fixed seeds of the scenario that combines features. They must also show that they reached each feature.

use crate::compaction::{holds_until, verdict};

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

#[test]
fn a_backup_has_no_output_of_a_transaction_that_its_restore_aborts() {
    for verdict in [4, 76].map(|seed| verdict(seed, "combined")) {
        assert_eq!(verdict.violation, None, "{}", verdict.plan);
        assert!(verdict.stats.of("transactions: backups restored") > 0, "{}", verdict.plan);
    }
}

#[test]
fn a_crash_during_a_backfill_leaves_no_file_of_an_empty_queue() {
    let verdict = verdict(64_017_564_486_009_782, "combined");
    assert_eq!(verdict.violation, None, "{}", verdict.plan);
}

#[test]
fn a_standby_may_lack_the_finished_jobs_of_an_ordered_queue_with_transactions() {
    let verdict = verdict(61_710_789_530_730_500, "standby");
    assert_eq!(verdict.violation, None, "{}", verdict.plan);
}
