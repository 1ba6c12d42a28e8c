//! Replays every target's corpus and a fixed sequence of mutated inputs.

use flumen_fuzz::run::{Until, fuzz, replay};
use flumen_fuzz::targets::TARGETS;

/// Inputs per target. Targets that run a simulated machine get fewer, and those that run a node very few.
const INPUTS: u64 = 5_000;
const INPUTS_OF_SLOW: u64 = 200;
const INPUTS_OF_NODES: u64 = 20;

#[test]
fn every_target_survives_its_corpus_and_mutated_inputs() {
    let _serial = crate::serial();
    for target in TARGETS {
        let inputs = replay(target).expect("the corpus can be read");
        assert!(inputs > 0, "{} has a corpus", target.name);
        let inputs = match target.name {
            "kafka_node" => INPUTS_OF_NODES,
            "recovery" | "superblock" | "metadata_command" => INPUTS_OF_SLOW,
            _ => INPUTS,
        };
        assert_eq!(fuzz(target, 1, Until::Inputs(inputs)).expect("the corpus can be read"), inputs);
    }
}
