//! A random number generator for tests that pick random times and sizes. Each run prints its seed, and
//! setting that seed repeats the run's choices, though not the machine's scheduling.

#![allow(dead_code, unreachable_pub, clippy::print_stderr)]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A splitmix64 generator.
#[derive(Clone, Debug)]
pub struct Chance(u64);

impl Chance {
    pub fn new(seed: u64) -> Chance {
        Chance(seed)
    }

    /// The generator for this run, seeded from the environment variable or else from the clock. Prints the
    /// seed.
    pub fn of_run(test: &str, variable: &str) -> Chance {
        let given = std::env::var(variable).ok();
        let seed = given.map_or_else(seed_of_now, |text| text.parse().expect("a seed is a number"));
        eprintln!("{test}: set {variable}={seed} to repeat these choices");
        Chance(seed)
    }

    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// A duration below `millis` milliseconds, with microsecond resolution.
    pub fn millis_below(&mut self, millis: u64) -> Duration {
        Duration::from_micros(self.below(millis * 1000))
    }

    /// A random element.
    pub fn of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize].clone()
    }

    /// An independent generator, for another thread.
    pub fn fork(&mut self) -> Chance {
        Chance(self.next())
    }
}

fn seed_of_now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64;
    Chance(now ^ u64::from(std::process::id()) << 40).next()
}
