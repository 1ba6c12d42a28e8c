//! Whether an idle core spins before it sleeps. Spinning saves a wake-up where the next event is near, and is only heat
//! where it is not: so a core spins while most of its waits end soon. Knows no clock.

use std::cell::Cell;
use std::time::Duration;

/// So many waits in a row turn a habit, whatever was before.
const SCORE_MAX: i32 = 8;

/// An idle core's habit.
pub(super) struct Spin {
    limit: Duration,
    /// Above zero when most waits ended soon.
    score: Cell<i32>,
}

impl Spin {
    /// Up to `limit` at a time; zero never spins.
    pub(super) fn new(limit: Duration) -> Spin {
        Spin { limit, score: Cell::new(SCORE_MAX) }
    }

    /// The longest spin; zero where the core shares its CPU.
    pub(super) fn limit(&self) -> Duration {
        self.limit
    }

    /// Whether the next one is likely to find something.
    pub(super) fn is_worthwhile(&self) -> bool {
        !self.limit.is_zero() && self.score.get() > 0
    }

    /// A spin has ended, and had found something or not.
    pub(super) fn record_spin(&self, found: bool) {
        let score = self.score.get() + if found { 1 } else { -1 };
        self.score.set(score.clamp(-SCORE_MAX, SCORE_MAX));
    }

    /// The core has slept so long where it might have spun. Waking up is a part of that time.
    pub(super) fn record_sleep(&self, time: Duration) {
        self.record_spin(time < self.limit * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_micros(50);

    /// How many of so many waits spin when each event comes so long after the last.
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
    fn a_core_spins_as_long_as_that_finds_something() {
        assert_eq!(spins(&Spin::new(LIMIT), [LIMIT / 2].into_iter().cycle().take(100)), 100);
        assert_eq!(spins(&Spin::new(LIMIT), [LIMIT * 20].into_iter().cycle().take(100)), SCORE_MAX as usize);
    }

    #[test]
    fn a_core_that_mostly_waits_in_vain_does_not_spin() {
        let one_in_four = [LIMIT * 20, LIMIT * 20, LIMIT * 20, LIMIT / 2];
        let spun = spins(&Spin::new(LIMIT), one_in_four.into_iter().cycle().take(1_000));
        assert!(spun < 50, "{spun} of 1,000");
    }

    #[test]
    fn a_core_that_has_given_up_begins_again_when_events_come_soon() {
        let spin = Spin::new(LIMIT);
        spins(&spin, [LIMIT * 20].into_iter().cycle().take(100));
        assert!(!spin.is_worthwhile());
        assert_eq!(spins(&spin, [LIMIT / 2].into_iter().cycle().take(100)), 100 - SCORE_MAX as usize - 1);
    }
}
