//! Fixed seeds of the scenarios with transactions. Each must also show that it reached what it tests.

use crate::cluster_seeds::{holds_until, verdict};

const COMMON: [&str; 6] = [
    "transactions: commits by Java",
    "transactions: commits by Librdkafka",
    "transactions: commits by the native client",
    "transactions: records read by the native subscriber",
    "transactions: aborted batches dropped",
    "transactions: late requests",
];

fn holds(scenario: &str, counters: &[&str]) {
    holds_until(scenario, [counters, &COMMON].concat());
}

#[test]
fn transactions_are_atomic_under_all_faults_and_compaction() {
    holds("transactions", &["log: compaction pass finished"]);
}

#[test]
fn a_new_coordinator_finishes_and_times_out_transactions() {
    holds("transactions-coordinator", &["log: aborted a transaction after its timeout"]);
}

#[test]
fn a_restored_backup_has_only_whole_transactions() {
    holds("transactions-backup", &["transactions: backups restored"]);
}

#[test]
fn open_and_aborted_transactions_move_with_their_partition() {
    holds("transactions-reassignment", &["log: backfill finished"]);
}

#[test]
fn the_same_seed_leaves_the_same_trace() {
    let [one, two] = [1, 1].map(|seed| verdict(seed, "transactions-standalone"));
    assert_eq!((one.trace, one.stats, one.violation), (two.trace, two.stats, None), "{}", one.plan);
}
