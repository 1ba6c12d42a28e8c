//! The client's seeded RNG, and the jittered retry backoff. The same seed gives the same delays.

use crate::settings::Settings;
use std::time::Duration;

/// SplitMix64 (Steele, Lea, Flood). For jitter, not for cryptography.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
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
        let (mut backoff, mut rng) = (Backoff::new(&settings), Rng::new(1));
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
            let (mut backoff, mut rng) = (Backoff::new(&Settings::default()), Rng::new(seed));
            (0..20).map(|_| backoff.wait(&mut rng)).collect::<Vec<_>>()
        };
        assert_eq!(waits(7), waits(7));
        assert_ne!(waits(7), waits(8));
    }
}
