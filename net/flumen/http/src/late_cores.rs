//! Detection of late cores from their heartbeat counters, so that a scrape need not wait for a stalled core.
//! No I/O.

use std::time::Duration;

/// A core without a heartbeat for this long is late. A core beats every 50 ms, and between steps of its work.
const LATE_AFTER: Duration = Duration::from_secs(1);

/// The last heartbeat of every core.
#[derive(Debug)]
pub(super) struct LateCores {
    /// Each core's heartbeat count, and the time when it last changed.
    cores: Vec<(u64, Duration)>,
}

impl LateCores {
    /// Starts from the current counts. `now` is measured from an arbitrary fixed start.
    pub(super) fn new(beats: &[u64], now: Duration) -> LateCores {
        LateCores { cores: beats.iter().map(|beat| (*beat, now)).collect() }
    }

    /// Records the current counts and returns the cores that are late.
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
    fn a_core_is_late_until_its_next_heartbeat_and_a_delayed_check_blames_no_core() {
        let at = Duration::from_millis;
        let mut detector = LateCores::new(&[5, 5], at(0));
        assert_eq!(detector.observe(&[9, 5], at(900)), [0; 0]);
        assert_eq!(detector.observe(&[10, 5], at(1000)), [1]);
        assert_eq!(detector.observe(&[11, 6], at(1100)), [0; 0]);
        assert_eq!(
            detector.observe(&[90, 90], at(60_000)),
            [0; 0],
            "both have had a heartbeat since the last check"
        );
        assert_eq!(detector.observe(&[90, 90], at(61_000)), [0, 1]);
    }
}
