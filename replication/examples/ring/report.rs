//! The command's output: the shrunk trace of a failure, and the event counts.

use crate::common::notes::{Counts, Kind};
use crate::ring::mode::Mode;
use crate::ring::run::Failure;
use crate::ring::shrink::shrink;

/// Only this many last lines of a trace are printed.
const TRACE_LINES: usize = 120;

/// Prints a failure: its seed, the smallest scenario that fails the same way, and its last events.
pub(crate) fn tell(seed: u64, mode: &Mode, failure: &Failure) {
    println!(
        "\nFAILED  seed {seed} mode {}: {} actions, {} replicas",
        mode.name,
        size(failure).0,
        size(failure).1
    );
    println!("        {}\nshrinking...", failure.why);
    match shrink(failure) {
        None => println!("        THE REPLAY DOES NOT FAIL: a run depends on more than its actions"),
        Some(shrunk) => {
            let (acts, replicas) = size(&shrunk.failure);
            println!("SHRUNK  {acts} actions, {replicas} replicas (in {} runs)", shrunk.tries);
            println!("        {}\n", shrunk.failure.why);
            let story = &shrunk.failure.trace_lines;
            let hidden = story.len().saturating_sub(TRACE_LINES);
            if hidden > 0 {
                println!("  ... {hidden} lines before");
            }
            story.iter().skip(hidden).for_each(|line| println!("  {line}"));
        }
    }
    println!(
        "\n\
         again: cargo run --release -p flumen-replication --example ring -- --seed {seed} --mode {} \
         --trace\n",
        mode.name
    );
}

fn size(failure: &Failure) -> (usize, u64) {
    (failure.scenario.actions.len(), failure.scenario.replicas())
}

/// How often each kind of event happened.
pub(crate) fn counts(counts: &Counts) {
    for (kind, about) in Kind::ALL {
        println!("  {about:<56} {:>12}", counts.of(*kind));
    }
}
