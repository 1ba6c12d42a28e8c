//! Which cores are late, told by their heartbeats from look to look: so nobody waits for one to find out. Pure.

use std::time::Duration;

/// A core that has not beaten for so long is late. It beats every 50 ms, and between two steps of its work.
const LATE_AFTER: Duration = Duration::from_secs(1);

/// The heartbeats of all cores.
#[derive(Debug)]
pub(super) struct LateCores {
    /// How often each had beaten, and when that was new.
    cores: Vec<(u64, Duration)>,
}

impl LateCores {
    /// The first look, at a moment that is counted from any beginning.
    pub(super) fn new(beats: &[u64], now: Duration) -> LateCores {
        LateCores { cores: beats.iter().map(|beat| (*beat, now)).collect() }
    }

    /// The cores that are late now.
    pub(super) fn observe(&mut self, beats: &[u64], now: Duration) -> Vec<usize> {
        for (core, beat) in self.cores.iter_mut().zip(beats).filter(|(core, beat)| core.0 != **beat) {
            *core = (*beat, now);
        }
        let is_late = |(_, since): &(u64, Duration)| now.saturating_sub(*since) >= LATE_AFTER;
        self.cores.iter().enumerate().filter(|(_, core)| is_late(core)).map(|(core, _)| core).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_is_late_until_it_beats_again_and_a_late_look_blames_nobody() {
        let at = Duration::from_millis;
        let mut detector = LateCores::new(&[5, 5], at(0));
        assert_eq!(detector.observe(&[9, 5], at(900)), [0; 0]);
        assert_eq!(detector.observe(&[10, 5], at(1000)), [1]);
        assert_eq!(detector.observe(&[11, 6], at(1100)), [0; 0]);
        assert_eq!(detector.observe(&[90, 90], at(60_000)), [0; 0], "both have beaten since the last look");
        assert_eq!(detector.observe(&[90, 90], at(61_000)), [0, 1]);
    }
}
