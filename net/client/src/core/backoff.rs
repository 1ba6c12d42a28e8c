//! The client's seeded RNG, and the jittered retry backoff. The same seed gives the same delays.

use crate::settings::Settings;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};
use std::time::Duration;

/// The seeded RNG for jitter. Not cryptographic.
#[derive(Clone, Debug)]
pub(crate) struct Rng(SplitMix64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(SplitMix64::seed_from_u64(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }
}

/// Exponential backoff with a cap. Each delay is shortened by up to half, so that clients do not retry in
/// step.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    tries: u32,
}

/// More doublings than this cannot change a capped delay.
const DOUBLINGS_MAX: u32 = 20;

impl Backoff {
    pub(crate) fn new(settings: &Settings) -> Backoff {
        Backoff { min: settings.backoff_min, max: settings.backoff_max.max(settings.backoff_min), tries: 0 }
    }

    /// The delay before the next retry.
    pub(crate) fn wait(&mut self, rng: &mut Rng) -> Duration {
        let whole = self.min.saturating_mul(1 << self.tries.min(DOUBLINGS_MAX)).min(self.max);
        self.tries = self.tries.saturating_add(1);
        let half_micros = (whole.as_micros() / 2) as u64;
        whole - Duration::from_micros(rng.next() % (half_micros + 1))
    }

    /// Returns to the shortest delay after a success.
    pub(crate) fn reset(&mut self) {
        self.tries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_cap_and_keep_at_least_half() {
        let settings = Settings::default();
        let mut backoff = Backoff::new(&settings);
        let mut rng = Rng::new(1);
        for doubling in 0..40 {
            let whole = (settings.backoff_min * (1 << doubling.min(10))).min(settings.backoff_max);
            let wait = backoff.wait(&mut rng);
            assert!(whole / 2 <= wait && wait <= whole, "{doubling}: {wait:?} of {whole:?}");
        }
        backoff.reset();
        assert!(backoff.wait(&mut rng) <= settings.backoff_min);
    }

    #[test]
    fn the_same_seed_gives_the_same_delays() {
        let waits = |seed| {
            let mut backoff = Backoff::new(&Settings::default());
            let mut rng = Rng::new(seed);
            (0..20).map(|_| backoff.wait(&mut rng)).collect::<Vec<_>>()
        };
        assert_eq!(waits(7), waits(7));
        assert_ne!(waits(7), waits(8));
    }
}
