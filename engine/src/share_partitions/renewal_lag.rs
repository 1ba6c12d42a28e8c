//! The time up to which a leader has received all renewals. A saturated shard reads its workers' requests late, and a
//! lock of an ordered queue must not expire while its renewal waits there. No I/O.

use flumen_io::Mono;
use std::collections::VecDeque;
use std::time::Duration;

/// A connection repeats its report several times within this time, for as long as it lags.
const REPORT_VALID_FOR: Duration = Duration::from_secs(1);
/// The locks of a dead worker expire at most this late, whatever other workers send.
const LAG_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
struct Report {
    received_at: Mono,
    /// Requests from this time on may be unread.
    unread_from: Mono,
}

/// The valid reports that no later one has exceeded, so both of their times ascend.
#[derive(Default)]
pub(super) struct RenewalLag(VecDeque<Report>);

impl RenewalLag {
    pub(super) fn record(&mut self, lag: Duration, now: Mono) {
        self.forget_old(now);
        let unread_from = Mono(now.0.saturating_sub(lag.min(LAG_MAX).as_nanos() as u64));
        while self.0.pop_back_if(|last| last.unread_from >= unread_from).is_some() {}
        self.0.push_back(Report { received_at: now, unread_from });
    }

    /// A lock that lasts beyond this time may have been renewed.
    pub(super) fn read_to(&mut self, now: Mono) -> Mono {
        self.forget_old(now);
        self.0.front().map_or(now, |oldest| oldest.unread_from)
    }

    fn forget_old(&mut self, now: Mono) {
        while self.0.pop_front_if(|first| now.since(first.received_at) > REPORT_VALID_FOR).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(0).plus(Duration::from_millis(ms))
    }

    #[test]
    fn the_slowest_connection_counts_until_its_report_is_old() {
        let mut lag = RenewalLag::default();
        for (now, ms) in [(5000, 100), (5100, 2000), (5600, 300)] {
            lag.record(Duration::from_millis(ms), at(now));
        }
        assert_eq!([6000, 6200, 6700].map(|now| lag.read_to(at(now))), [3100, 5300, 6700].map(at));
    }

    #[test]
    fn a_connection_that_never_catches_up_delays_expiries_by_a_bounded_time() {
        let mut lag = RenewalLag::default();
        lag.record(Duration::from_secs(90), at(100_000));
        assert_eq!(lag.read_to(at(100_000)), at(70_000));
    }
}
