//! The rules by which a drive becomes slow and recovers. Time is counted in windows of about a second.

use flumen_log::journal::WriteTimes;
use std::time::Duration;

/// A drive is slow when it has lagged in this many of the last eight windows that had samples.
const LAGGING_WINDOWS: u32 = 6;
/// A single write that lags by this much is a pause.
const PAUSE: Duration = Duration::from_millis(50);
/// A write hangs if it takes this long, and `HANG_FACTOR` times as long as on the other replicas.
const HANG: Duration = Duration::from_millis(250);
const HANG_FACTOR: u32 = 8;
/// A drive recovers after this many good windows. A bad one cancels `SETBACK` of them.
const RECOVERY_WINDOWS: u32 = 20;
const SETBACK: u32 = 8;
/// Each relapse within this many windows doubles the recovery time, up to a limit.
const RELAPSE_WINDOWS: u32 = 600;
const DOUBLINGS_MAX: u32 = 6;

/// The times after which one entry was durable here, and on a majority without this replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sample {
    pub(super) own: Duration,
    pub(super) peers: Duration,
}

#[derive(Clone, Copy, Default)]
struct Window {
    samples: u32,
    lagging: u32,
    sum: Sample,
    /// The longest lag of each side.
    lag_max: Sample,
}

impl Window {
    fn add(&mut self, Sample { own, peers }: Sample, lag_min: Duration) {
        let lag = |one: Duration, other| if one >= 2 * other { one - other } else { Duration::ZERO };
        let Window { samples, lagging, sum, lag_max } = self;
        *samples += 1;
        *lagging += u32::from(lag(own, peers) >= lag_min);
        *sum = Sample { own: sum.own + own, peers: sum.peers + peers };
        *lag_max =
            Sample { own: lag_max.own.max(lag(own, peers)), peers: lag_max.peers.max(lag(peers, own)) };
    }
}

#[derive(Default)]
pub(super) struct Detector {
    /// `limits.slow_drive_ms_min`.
    pub(super) lag_min: Duration,
    led: Window,
    followed: Window,
    /// The last window in the history had only a follower's samples.
    is_following: bool,
    /// One bit for each recent window.
    history: u8,
    evidence: Option<Sample>,
    /// The good windows of a slow drive, or else the windows since its recovery.
    windows: u32,
    recoveries: u32,
}

impl Detector {
    /// The times that showed the drive to be slow, until it recovers.
    pub(super) fn evidence(&self) -> Option<Sample> {
        self.evidence.filter(|_| !self.lag_min.is_zero())
    }

    pub(super) fn add(&mut self, sample: Sample) {
        self.led.add(sample, self.lag_min);
    }

    pub(super) fn add_followed(&mut self, sample: Sample) {
        self.followed.add(sample, self.lag_min);
    }

    /// Takes a write that is still in flight here.
    pub(super) fn add_unfinished(&mut self, sample: Sample) {
        if sample.own >= HANG.max(HANG_FACTOR * sample.peers).max(sample.peers + self.lag_min) {
            self.set_slow(sample);
        }
    }

    pub(super) fn end_window(&mut self, writes: WriteTimes) {
        let led = std::mem::take(&mut self.led);
        let followed = std::mem::take(&mut self.followed);
        // A follower's samples are coarser, and do not show whether the others pause too. They must not hide
        // a leader's.
        let Window { samples, lagging, sum, lag_max } = match led.samples {
            0 if self.is_following || 2 * followed.lagging > followed.samples => {
                Window { lag_max: Sample::default(), ..followed }
            }
            _ => led,
        };
        self.is_following = led.samples == 0 && (self.is_following || samples > 0);
        let pause = PAUSE.max(self.lag_min);
        if let Some(Sample { peers, .. }) = self.evidence {
            // The drive leads nothing by now, so the followers' last time is the reference.
            let limit = peers + (peers.max(self.lag_min)) / 2;
            let is_good = writes.total < writes.count * limit && writes.longest < peers + pause;
            self.windows = if is_good { self.windows + 1 } else { self.windows.saturating_sub(SETBACK) };
            if self.windows >= RECOVERY_WINDOWS << self.recoveries {
                self.evidence = None;
                self.windows = 0;
                self.recoveries = DOUBLINGS_MAX.min(self.recoveries + 1);
            }
            return;
        }
        self.windows = self.windows.saturating_add(1);
        if self.windows > RELAPSE_WINDOWS {
            self.recoveries = 0;
        }
        if samples > 0 {
            let lags = 2 * lagging > samples || lag_max.own >= pause.max(4 * lag_max.peers);
            self.history = self.history << 1 | u8::from(lags);
            if self.history.count_ones() >= LAGGING_WINDOWS {
                self.set_slow(Sample { own: sum.own / samples, peers: sum.peers / samples });
            }
        }
    }

    fn set_slow(&mut self, evidence: Sample) {
        self.evidence = self.evidence.or(Some(evidence)).filter(|_| !self.lag_min.is_zero());
        (self.history, self.windows) = (0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detector(lag_ms_min: u64) -> Detector {
        Detector { lag_min: Duration::from_millis(lag_ms_min), ..Detector::default() }
    }

    /// The number of equal windows after which the verdict changes. Times are in microseconds.
    fn changes_after(detector: &mut Detector, window: &[(u64, u64)]) -> Option<usize> {
        let was_slow = detector.evidence().is_some();
        (1..1_000).find(|_| {
            let mut writes = WriteTimes::default();
            for (own, peers) in window {
                detector
                    .add(Sample { own: Duration::from_micros(*own), peers: Duration::from_micros(*peers) });
                writes.add(Duration::from_micros(*own));
            }
            detector.end_window(writes);
            detector.evidence().is_some() != was_slow
        })
    }

    #[test]
    fn only_a_drive_that_lags_behind_its_peers_is_slow() {
        let fast = (100, 200);
        for (window, expected) in [
            (&[(5_000, 200)][..], Some(6)),
            (&[fast, fast, (150_000, 200)], Some(6)),
            (&[(40_000, 30_000)], None),
            (&[(2_000, 200)], None),
            (&[fast, (100, 120_000), (150_000, 200)], None),
        ] {
            assert_eq!(changes_after(&mut detector(3), window), expected, "{window:?}");
            assert_eq!(changes_after(&mut detector(0), window), None);
        }
    }

    #[test]
    fn recovery_needs_fast_writes_and_more_of_them_after_a_relapse() {
        let detector = &mut detector(3);
        let slow = &[(5_000, 200)];
        let fast = &[(100, 200)];
        for windows in [20, 40, 80] {
            assert!(changes_after(detector, slow).is_some());
            assert_eq!(changes_after(detector, slow).or(changes_after(detector, &[])), None);
            assert_eq!(changes_after(detector, fast), Some(windows));
        }
        assert_eq!(
            [fast, slow, fast].map(|window| changes_after(detector, window)),
            [None, Some(6), Some(20)]
        );
    }
}
