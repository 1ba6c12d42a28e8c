//! The watchdog that detects late and stalled cores from their heartbeat counters.

/// A core without a heartbeat for this many checks aborts the process.
const MISSED_CHECKS_MAX: u32 = 10;

/// The heartbeat counts at the previous check.
pub(super) struct Watchdog {
    beats: Vec<u64>,
    /// The number of consecutive checks without a heartbeat, per core.
    missed: Vec<u32>,
}

/// The result of a check.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    Alive,
    Late,
    /// This core has stalled.
    Stalled(usize),
}

impl Watchdog {
    pub(super) fn new(beats: Vec<u64>) -> Watchdog {
        let missed = vec![0; beats.len()];
        Watchdog { beats, missed }
    }

    pub(super) fn check(&mut self, now: Vec<u64>) -> Liveness {
        for ((missed, beat), last) in self.missed.iter_mut().zip(&now).zip(&self.beats) {
            *missed = if beat == last { *missed + 1 } else { 0 };
        }
        self.beats = now;
        match self.missed.iter().position(|missed| *missed >= MISSED_CHECKS_MAX) {
            Some(core) => Liveness::Stalled(core),
            None if self.missed.iter().all(|missed| *missed == 0) => Liveness::Alive,
            None => Liveness::Late,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_core_is_detected_and_a_late_one_is_tolerated() {
        let mut cores = Watchdog::new(vec![5, 5]);
        assert_eq!(cores.check(vec![6, 6]), Liveness::Alive);
        for beat in 1..u64::from(MISSED_CHECKS_MAX) {
            assert_eq!(cores.check(vec![6 + beat, 6]), Liveness::Late);
        }
        assert_eq!(cores.check(vec![100, 7]), Liveness::Alive, "the core recovered");
        for beat in 1..u64::from(MISSED_CHECKS_MAX) {
            assert_eq!(cores.check(vec![100 + beat, 7]), Liveness::Late);
        }
        assert_eq!(cores.check(vec![200, 7]), Liveness::Stalled(1));
    }
}
