//! Fixed seeds of the scenarios with memory acks and conditional appends.

use crate::cluster_seeds::{holds_until, passes};
use flumen_sim::report::Stats;

#[test]
#[ignore = "slow"]
fn memory_acks_survive_the_crash_of_any_one_node() {
    let mut stats = Stats::default();
    for seed in 1..=8 {
        stats.add(&passes(seed, "memory-acks-crash"));
    }
    assert!(
        stats.of("sequenced: acked") > 0 && stats.with_prefix("cluster fault: ").next().is_some(),
        "{stats}"
    );
}

#[test]
fn memory_acks_survive_power_losses_and_reassignments() {
    holds_until("memory-acks", vec!["sequenced: acked", "cluster fault: Power"]);
    holds_until("memory-acks-reassignment", vec!["sequenced: acked"]);
}

#[test]
fn racing_writers_get_one_winner_per_offset() {
    for (scenario, crash) in
        [("conditional", "cluster fault: Blackout"), ("conditional-standalone", "cluster fault: Power")]
    {
        holds_until(scenario, vec!["sequenced: acked", "sequenced: OffsetMismatch", crash]);
    }
}
