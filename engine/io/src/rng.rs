//! The seeded RNG of the simulated machine, the simulator, the fuzzer, the benchmarks and the tests. It is
//! SplitMix64, so a seed gives the same stream on every platform and in every release. Not cryptographic.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};
use std::time::Duration;

/// A deterministic stream of random numbers.
///
/// Recorded seeds depend on how each method maps the stream to its result, so do not change that.
#[derive(Clone, Debug)]
pub struct Rng(SplitMix64);

impl Rng {
    /// The stream of a seed.
    pub fn new(seed: u64) -> Rng {
        Rng(SplitMix64::seed_from_u64(seed))
    }

    /// One of a seed's independent streams: drawing from one does not shift the others.
    pub fn with_salt(seed: u64, salt: u64) -> Rng {
        let mut rng = Rng::new(seed ^ salt.wrapping_mul(0xA076_1D64_78BD_642F));
        rng.next_u64();
        rng
    }

    /// A new stream seeded from this one, for a concurrent task.
    pub fn fork(&mut self) -> Rng {
        Rng::new(self.next_u64())
    }

    /// The next 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(end)) >> 64) as u64
    }

    /// [`Rng::below`] for indexes and lengths.
    pub fn index(&mut self, end: usize) -> usize {
        self.below(end as u64) as usize
    }

    /// A number from `low` to `high` inclusive, or `low` if the range is empty.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// A number from `low` to `high` inclusive that is usually small: its upper bound is `low` doubled a
    /// random number of times.
    pub fn skewed(&mut self, low: u64, high: u64) -> u64 {
        let doublings = (high / low.max(1)).max(1).ilog2();
        let top = low.max(1) << self.below(u64::from(doublings) + 1);
        self.between(low, top.min(high))
    }

    /// A duration below `end`, in whole microseconds.
    pub fn duration_below(&mut self, end: Duration) -> Duration {
        Duration::from_micros(self.below(end.as_micros() as u64))
    }

    /// True with probability 1/2.
    pub fn coin(&mut self) -> bool {
        self.next_u64() & 1 == 1
    }

    /// True with probability `1 / total`.
    pub fn one_in(&mut self, total: u64) -> bool {
        self.ratio(1, total)
    }

    /// True with probability `hits / total`.
    pub fn ratio(&mut self, hits: u64, total: u64) -> bool {
        self.below(total) < hits
    }

    /// A random element, or `None` if there is none.
    pub fn pick<'a, T>(&mut self, all: &'a [T]) -> Option<&'a T> {
        all.get(self.index(all.len()))
    }

    /// The elements in random order.
    pub fn shuffled<T>(&mut self, mut all: Vec<T>) -> Vec<T> {
        (1..all.len()).rev().for_each(|at| all.swap(at, self.index(at + 1)));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_matches_the_reference_splitmix64() {
        let mut rng = Rng::new(0);
        assert_eq!([rng.next_u64(), rng.next_u64()], [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
    }

    #[test]
    fn draws_stay_in_their_bounds() {
        let mut rng = Rng::with_salt(1, 1);
        for _ in 0..10_000 {
            assert!((5..=9).contains(&rng.between(5, 9)));
            assert!((10..=60_000).contains(&rng.skewed(10, 60_000)));
            assert_eq!(rng.below(0), 0);
        }
    }
}
