//! The rules for sending and counting requests: when one is due, whether the volume admits it, and whether its
//! ack counts. Times are since the start of a measurement. No I/O.

use crate::baseline::testbed::warm_up;
use crate::measure::Sample;
use std::time::Duration;

/// The requests in flight on a connection in an open loop. Further ones wait, and their wait counts.
const OPEN_IN_FLIGHT: usize = 256;

/// How a load sends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Pace {
    /// A connection sends whenever it has fewer than this many requests in flight.
    Closed(usize),
    /// The connections take turns at this many requests per second, whatever the broker does.
    Open(f64),
}

/// The send times of one measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    pace: Pace,
    connections: usize,
    end: Duration,
}

impl Schedule {
    pub(super) fn new(pace: Pace, connections: usize, length: Duration) -> Schedule {
        Schedule { pace, connections, end: warm_up(length) + length }
    }

    pub(super) fn in_flight_max(&self) -> usize {
        match self.pace {
            Pace::Closed(in_flight) => in_flight,
            Pace::Open(_) => OPEN_IN_FLIGHT,
        }
    }

    /// When turn number `turn` is due, which is that of connection `turn % connections`. `None` after the last
    /// one. In a closed loop each connection has one turn, and its responses then keep it going.
    pub(super) fn due(&self, turn: usize) -> Option<Duration> {
        match self.pace {
            Pace::Closed(_) => (turn < self.connections).then_some(Duration::ZERO),
            Pace::Open(rate) => {
                Some(Duration::from_secs_f64(turn as f64 / rate)).filter(|due| *due < self.end)
            }
        }
    }

    /// The time from which the latency of a connection's next request counts, if it is to be sent now.
    pub(super) fn next(
        &self,
        connection: usize,
        sent: usize,
        in_flight: usize,
        now: Duration,
    ) -> Option<Duration> {
        if in_flight >= self.in_flight_max() {
            return None;
        }
        match self.pace {
            Pace::Closed(_) => (now < self.end).then_some(now),
            // An overloaded broker gets the same time again for the backlog.
            Pace::Open(_) => self
                .due(sent * self.connections + connection)
                .filter(|due| (*due..2 * self.end).contains(&now)),
        }
    }
}

/// The bytes of record batches that a run may send.
#[derive(Debug)]
pub(super) struct Volume {
    limit: u64,
    used: u64,
    is_exhausted: bool,
}

impl Volume {
    pub(super) fn new(limit: u64) -> Volume {
        Volume { limit, used: 0, is_exhausted: false }
    }

    /// Accounts for a batch before it is sent. The first refusal ends all writing.
    pub(super) fn admit(&mut self, bytes: u64) -> bool {
        self.is_exhausted |= bytes > self.left();
        if !self.is_exhausted {
            self.used += bytes;
        }
        !self.is_exhausted
    }

    pub(super) fn used(&self) -> u64 {
        self.used
    }

    pub(super) fn left(&self) -> u64 {
        self.limit - self.used
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.is_exhausted
    }
}

/// The responses that count.
#[derive(Debug, Default)]
pub(super) struct Tally {
    warm_up: Duration,
    pub(super) sample: Sample,
    /// The responses with a throttle time, which are not in the sample.
    pub(super) throttled: u64,
}

impl Tally {
    pub(super) fn after_warm_up(length: Duration) -> Tally {
        Tally { warm_up: warm_up(length), ..Tally::default() }
    }

    /// Counts a successful response, and returns whether it is in the sample.
    pub(super) fn add(&mut self, now: Duration, records: u64, bytes: u64, throttle_ms: i32) -> bool {
        self.throttled += u64::from(throttle_ms > 0);
        self.sample.elapsed = now.saturating_sub(self.warm_up);
        let counts = now > self.warm_up && throttle_ms <= 0;
        if counts {
            self.sample.records += records;
            self.sample.bytes += bytes;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_late_request_keeps_its_due_time() {
        let schedule = Schedule::new(Pace::Open(100.0), 4, SECOND);
        assert_eq!(schedule.next(1, 2, 0, ms(89)), None);
        assert_eq!(schedule.next(1, 2, 0, ms(90)), Some(ms(90)));
        assert_eq!(schedule.next(1, 2, OPEN_IN_FLIGHT, ms(700)), None);
        assert_eq!(schedule.next(1, 2, 7, ms(2000)), Some(ms(90)));
        assert_eq!(schedule.next(1, 2, 7, ms(2200)), None, "a backlog is not sent forever");
        assert_eq!((0..).map_while(|turn| schedule.due(turn)).count(), 110, "the warm-up and a second");
    }

    #[test]
    fn a_closed_loop_keeps_its_window_full_until_the_end() {
        let schedule = Schedule::new(Pace::Closed(5), 4, SECOND);
        assert_eq!(schedule.next(0, 9, 4, ms(7)), Some(ms(7)));
        assert_eq!(schedule.next(0, 9, 5, ms(7)), None);
        assert_eq!(schedule.next(0, 9, 0, ms(1100)), None);
        assert_eq!((0..).map_while(|turn| schedule.due(turn)).count(), 4);
    }

    #[test]
    fn the_volume_is_never_exceeded() {
        let mut volume = Volume::new(100);
        assert_eq!([60, 30, 11, 1].map(|bytes| volume.admit(bytes)), [true, true, false, false]);
        assert_eq!((volume.used(), volume.is_exhausted()), (90, true));
    }

    #[test]
    fn throttled_responses_and_the_warm_up_are_no_throughput() {
        let mut tally = Tally::after_warm_up(SECOND);
        let responses = [(50, 0), (600, 0), (1100, 30)];
        assert_eq!(responses.map(|(at, throttle)| tally.add(ms(at), 2, 9, throttle)), [false, true, false]);
        let figures = tally.sample.figures();
        assert_eq!((figures.records_per_s, figures.bytes_per_s, tally.throttled), (2.0, 9.0, 1));
    }
}
