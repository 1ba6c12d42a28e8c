//! The seed of tests that choose their timing and sizes at random. It differs in every run and is printed.
//! Passing it back repeats the test's choices, but not the scheduling.

#![allow(dead_code, unreachable_pub, clippy::print_stderr)]

use flumen_io::rng::Rng;
use std::time::{SystemTime, UNIX_EPOCH};

/// The RNG of this run, seeded from the environment variable if it is set, and otherwise from the clock.
pub fn rng_of_run(test: &str, variable: &str) -> Rng {
    let given = std::env::var(variable).ok();
    let seed = given.map_or_else(fresh_seed, |text| text.parse().expect("a seed is a number"));
    eprintln!("{test}: {variable}={seed} repeats this run's choices");
    Rng::new(seed)
}

fn fresh_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64;
    Rng::with_salt(now, std::process::id().into()).next_u64()
}
