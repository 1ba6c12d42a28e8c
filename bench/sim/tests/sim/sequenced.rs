//! Fixed seeds of the scenarios with memory acks and conditional appends.

use crate::compaction::{holds_until, verdict};

#[test]
fn memory_acks_survive_the_crash_of_any_one_node() {
    for seed in 1..=8 {
        assert_eq!(verdict(seed, "memory-acks-crash").violation, None, "seed {seed}");
    }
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
