//! The cores' heartbeats, from look to look: who is late, and who does not come back.

/// A core that stands still for so many looks ends the process.
const MISSED_CHECKS_MAX: u32 = 10;

/// The cores' heartbeats, from look to look.
pub(super) struct Watchdog {
    beats: Vec<u64>,
    /// For how many looks each has not beaten.
    missed: Vec<u32>,
}

/// How the cores do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    Alive,
    Late,
    /// This one does not come back.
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
    fn a_core_that_stands_still_is_found_and_one_that_is_late_is_waited_for() {
        let mut cores = Watchdog::new(vec![5, 5]);
        assert_eq!(cores.check(vec![6, 6]), Liveness::Alive);
        for beat in 1..u64::from(MISSED_CHECKS_MAX) {
            assert_eq!(cores.check(vec![6 + beat, 6]), Liveness::Late);
        }
        assert_eq!(cores.check(vec![100, 7]), Liveness::Alive, "it came back");
        for beat in 1..u64::from(MISSED_CHECKS_MAX) {
            assert_eq!(cores.check(vec![100 + beat, 7]), Liveness::Late);
        }
        assert_eq!(cores.check(vec![200, 7]), Liveness::Stalled(1));
    }
}
