//! Mutants: small mistakes of every kind that grammar allows, put into the shipped code one at a time, to see whether some
//! test fails. Here all are compiled in at once, each behind a switch, so that one build serves thousands of runs.
//! It finds and judges; which survivors matter is for a person to say, in `bench/sim/mutants.txt`.

pub mod build;
pub mod evaluate;
pub mod find;
pub mod simulators;
pub mod switch;
pub mod table;
pub mod weave;
