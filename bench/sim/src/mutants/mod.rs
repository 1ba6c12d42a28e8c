//! Mutation testing: small syntactic changes to the shipped code, enabled one at a time, to see whether a
//! test fails. All mutants are compiled in at once behind a run-time switch, so one build serves thousands of
//! runs. Survivors that a developer has found to be equivalent are listed in `bench/sim/mutants.txt`.

pub mod build;
pub mod evaluate;
pub mod find;
pub mod simulators;
pub mod switch;
pub mod table;
pub mod weave;
