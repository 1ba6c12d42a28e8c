//! The adaptive spin policy of an idle core. Spinning saves a wake-up if the next event is near and wastes
//! CPU otherwise, so a core spins only while most of its waits are short. Reads no clock.

use std::cell::Cell;
use std::time::Duration;

/// This many consecutive waits of one kind reverse the decision, whatever the history.
const SCORE_MAX: i32 = 8;

/// The spin policy of one core.
pub(super) struct Spin {
    limit: Duration,
    /// Positive if most recent waits were short.
    score: Cell<i32>,
}

impl Spin {
    /// Spins for up to `limit` at a time; zero disables spinning.
    pub(super) fn new(limit: Duration) -> Spin {
        Spin { limit, score: Cell::new(SCORE_MAX) }
    }

    /// The longest spin; zero if the core shares its CPU.
    pub(super) fn limit(&self) -> Duration {
        self.limit
    }

    /// Whether the next spin is likely to find work.
    pub(super) fn is_worthwhile(&self) -> bool {
        !self.limit.is_zero() && self.score.get() > 0
    }

    /// Records whether a spin found work.
    pub(super) fn record_spin(&self, found: bool) {
        let score = self.score.get() + if found { 1 } else { -1 };
        self.score.set(score.clamp(-SCORE_MAX, SCORE_MAX));
    }

    /// Records a sleep that replaced a spin. `time` includes the wake-up latency.
    pub(super) fn record_sleep(&self, time: Duration) {
        self.record_spin(time < self.limit * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_micros(50);

    /// Counts the waits that spin, given the gaps between events.
    fn spins(spin: &Spin, gaps: impl Iterator<Item = Duration>) -> usize {
        gaps.filter(|&gap| {
            let spun = spin.is_worthwhile();
            if spun {
                spin.record_spin(gap < LIMIT)
            } else {
                spin.record_sleep(gap)
            }
            spun
        })
        .count()
    }

    #[test]
    fn a_core_spins_while_spinning_finds_work() {
        assert_eq!(spins(&Spin::new(LIMIT), [LIMIT / 2].into_iter().cycle().take(100)), 100);
        assert_eq!(spins(&Spin::new(LIMIT), [LIMIT * 20].into_iter().cycle().take(100)), SCORE_MAX as usize);
    }

    #[test]
    fn a_core_with_mostly_long_waits_does_not_spin() {
        let one_in_four = [LIMIT * 20, LIMIT * 20, LIMIT * 20, LIMIT / 2];
        let spun = spins(&Spin::new(LIMIT), one_in_four.into_iter().cycle().take(1_000));
        assert!(spun < 50, "{spun} of 1,000");
    }

    #[test]
    fn a_core_resumes_spinning_when_waits_become_short() {
        let spin = Spin::new(LIMIT);
        spins(&spin, [LIMIT * 20].into_iter().cycle().take(100));
        assert!(!spin.is_worthwhile());
        assert_eq!(spins(&spin, [LIMIT / 2].into_iter().cycle().take(100)), 100 - SCORE_MAX as usize - 1);
    }
}
