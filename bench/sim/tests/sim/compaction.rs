//! Fixed seeds of the scenarios with a compacted topic. Each must also show that it reached what it tests.

use crate::cluster_seeds::{holds_until, verdict};

/// The beginnings of counter names.
const COMMON: [&str; 4] = [
    "log: compaction pass finished",
    "compaction: segment replacements",
    "compaction: superseded records removed",
    "compaction: replicas that match the model",
];
const TOMBSTONES_REMOVED: &str = "compaction: tombstones removed";
const CRASH_BEFORE_SWAP: &str = "compaction: crashes before a swap was durable";
const CRASH_BEFORE_DELETION: &str = "compaction: crashes before replaced files were deleted";

fn holds(scenario: &str, counters: &[&str]) {
    holds_until(scenario, [counters, &COMMON].concat());
}

#[test]
fn the_cleaner_leaves_what_the_naive_model_leaves() {
    holds("compaction-calm", &[TOMBSTONES_REMOVED, "compaction: offsets that consumers skipped"]);
}

#[test]
fn a_crash_at_any_step_of_a_pass_leaves_the_old_or_the_new_segments() {
    let fallback = "compaction: recoveries from the previous checkpoint";
    holds("compaction-steps", &[TOMBSTONES_REMOVED, CRASH_BEFORE_SWAP, CRASH_BEFORE_DELETION, fallback]);
}

#[test]
fn replicas_compact_under_all_faults() {
    holds("compaction", &[TOMBSTONES_REMOVED]);
}

#[test]
fn no_deleted_key_returns_with_a_replica_that_was_offline() {
    holds("compaction-offline", &[TOMBSTONES_REMOVED, "log: replaced an older segment"]);
}

#[test]
fn no_deleted_key_returns_through_the_repair_of_a_segment() {
    holds("compaction-corruption", &[TOMBSTONES_REMOVED, "log: replaced a corrupt segment"]);
}

#[test]
fn no_deleted_key_returns_from_an_incremental_backup() {
    holds("compaction-backup", &["compaction: backups with a tombstone horizon"]);
}

#[test]
fn no_deleted_key_returns_through_a_reassignment() {
    holds("compaction-reassignment", &[TOMBSTONES_REMOVED, "log: backfill finished"]);
}

#[test]
fn the_same_seed_of_a_standalone_node_leaves_the_same_trace() {
    let (one, two) = (verdict(1, "compaction-standalone"), verdict(1, "compaction-standalone"));
    assert!(one.stats.of("compaction: segment replacements") > 0, "{}", one.stats);
    assert_eq!((one.trace, one.stats, one.violation), (two.trace, two.stats, None), "{}", one.plan);
}
