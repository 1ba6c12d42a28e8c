//! Fixed seeds of the scenario that combines features. They must also show that they reached each feature.

use crate::cluster_seeds::{holds_in, holds_until};

#[test]
fn invariants_hold_in_one_combination_of_features() {
    holds_in(1, "combined", &["transactions: commits"]);
}

#[test]
#[ignore = "slow"]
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
#[ignore = "slow"]
fn a_backup_has_no_output_of_a_transaction_that_its_restore_aborts() {
    let situation = [
        "debug: read partitions without transactions within the hold on markers",
        "transactions: records read by a worker",
        "transactions: backups restored",
    ];
    for seed in [4, 76] {
        holds_in(seed, "combined", &situation);
    }
}

#[test]
#[ignore = "slow"]
fn a_standby_may_lack_the_finished_jobs_of_an_ordered_queue_with_transactions() {
    holds_in(2_000_624, "standby", &["standby: removed jobs of the queue with transactions"]);
}
