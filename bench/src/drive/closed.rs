//! The closed-loop load generator: keeps a fixed number of requests in flight. It measures maximum throughput
//! or, with one in flight, the latency of a single request. Do not use it for latency at a given rate,
//! because a slow target slows the load.

use super::clock::{Clock, Wall};
use super::target::{SendOutcome, Target};
use super::timeline::Timeline;
use crate::measure::Sample;
use flumen_model::error::{Code, Error, Result};
use std::collections::VecDeque;
use std::time::Duration;

/// Number of time slices in a part's throughput timeline.
const SLICES: usize = 20;
/// A target that does not respond for this long is considered dead.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The parameters of a closed-loop load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedLoop {
    /// Requests in flight.
    pub window: u64,
    /// The warm-up time, which is not measured.
    pub warm_up: Duration,
    /// The measured time.
    pub length: Duration,
}

/// The send time of each request in flight, by id.
#[derive(Default)]
struct InFlight {
    first: u64,
    sent: VecDeque<Option<Duration>>,
    count: u64,
}

impl InFlight {
    fn push(&mut self, at: Duration) {
        self.sent.push_back(Some(at));
        self.count += 1;
    }

    /// Removes request `id` and returns its send time.
    fn take(&mut self, id: u64) -> Duration {
        let at = (id - self.first) as usize;
        let sent = self.sent[at].take().expect("a target completes each request once");
        while self.sent.front().is_some_and(Option::is_none) {
            self.sent.pop_front();
            self.first += 1;
        }
        self.count -= 1;
        sent
    }
}

/// Runs the load on `target` and returns the measurements. Waits for all requests in flight at the end, so
/// that the target can be reused.
pub fn run_closed(target: &mut (impl Target + ?Sized), load: ClosedLoop) -> Result<Sample> {
    run(target, load, &mut Wall::start())
}

/// Sends `requests` requests with `window` in flight and waits for all of them, without measuring.
pub fn run_count(target: &mut (impl Target + ?Sized), window: u64, requests: u64) -> Result<()> {
    let (mut sent, mut ended) = (0, 0);
    let mut done = Vec::with_capacity(window as usize);
    let mut clock = Wall::start();
    let mut now = clock.now();
    while ended < requests {
        while sent < requests && sent - ended < window && target.send(sent)? == SendOutcome::Accepted {
            sent += 1;
        }
        let before = now;
        target.poll(TIMEOUT, &mut done)?;
        now = clock.now();
        alive(done.len(), now - before)?;
        ended += done.drain(..).count() as u64;
    }
    Ok(())
}

fn run(target: &mut (impl Target + ?Sized), load: ClosedLoop, clock: &mut impl Clock) -> Result<Sample> {
    let (start, end) = (load.warm_up, load.warm_up + load.length);
    let mut in_flight = InFlight::default();
    let mut next = 0;
    let mut done = Vec::with_capacity(load.window as usize);
    let mut sample = Sample { elapsed: load.length, ..Sample::default() };
    let mut timeline = Timeline::new(load.length, SLICES);
    let mut now = clock.now();
    while now < end || in_flight.count > 0 {
        while now < end && in_flight.count < load.window && target.send(next)? == SendOutcome::Accepted {
            in_flight.push(now);
            next += 1;
        }
        let waited = now;
        target.poll(TIMEOUT, &mut done)?;
        now = clock.now();
        alive(done.len(), now - waited)?;
        for id in done.drain(..) {
            let sent = in_flight.take(id);
            if sent >= start && now < end {
                sample.latencies.record(now - sent);
            }
            if now >= start && now < end {
                sample.records += target.records_per_request();
                sample.bytes += target.bytes_per_request();
                timeline.add(now - start, target.records_per_request());
            }
        }
    }
    sample.timeline = timeline.into_counts();
    Ok(sample)
}

/// Fails if a poll returned nothing for the whole timeout.
pub(super) fn alive(done: usize, waited: Duration) -> Result<()> {
    if done > 0 || waited < TIMEOUT {
        return Ok(());
    }
    Err(Error::new(
        Code::Timeout,
        format!("the server did not respond for {} s; see its log", TIMEOUT.as_secs()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drive::clock::Fake;

    /// Completes the newest request in flight on each poll, which takes 10 µs.
    #[derive(Default)]
    struct Backwards {
        clock: Fake,
        open: Vec<u64>,
        most: usize,
        sent: u64,
        dead: bool,
    }

    impl Target for Backwards {
        fn send(&mut self, id: u64) -> Result<SendOutcome> {
            self.open.push(id);
            self.sent += 1;
            self.most = self.most.max(self.open.len());
            Ok(SendOutcome::Accepted)
        }
        fn poll(&mut self, _: Duration, done: &mut Vec<u64>) -> Result<()> {
            match self.dead {
                true => Err(Error::new(Code::Closed, "gone")),
                false => {
                    self.clock.pass(Duration::from_micros(10));
                    done.extend(self.open.pop());
                    Ok(())
                }
            }
        }
        fn records_per_request(&self) -> u64 {
            16
        }
        fn bytes_per_request(&self) -> u64 {
            16 * 256
        }
    }

    const SHORT: ClosedLoop =
        ClosedLoop { window: 8, warm_up: Duration::from_millis(1), length: Duration::from_millis(20) };

    fn press(target: &mut Backwards) -> Result<Sample> {
        let mut clock = target.clock.clone();
        run(target, SHORT, &mut clock)
    }

    #[test]
    fn the_window_is_never_exceeded_and_is_drained_at_the_end() {
        let mut target = Backwards::default();
        let sample = press(&mut target).unwrap();
        assert_eq!(target.most, 8);
        assert!(target.open.is_empty(), "the target can be used again");
        assert_eq!(sample.bytes, sample.records * 256);
        assert_eq!(sample.timeline.iter().sum::<u64>(), sample.records);
        let requests = sample.records / 16;
        assert!((1_800..=1_820).contains(&requests), "11 µs each for 20 ms: {requests}");
        assert!(sample.latencies.quantile_us(0.5) < 12.0, "the newest is answered first");
    }

    #[test]
    fn a_count_is_sent_exactly_and_waited_for() {
        let mut target = Backwards::default();
        run_count(&mut target, 3, 10).unwrap();
        assert!(target.open.is_empty());
        assert_eq!((target.most, target.sent), (3, 10));
    }

    #[test]
    fn a_target_that_fails_ends_the_run() {
        let mut target = Backwards { dead: true, ..Backwards::default() };
        assert_eq!(press(&mut target).unwrap_err().code, Code::Closed);
    }

    #[test]
    fn an_unresponsive_target_times_out() {
        assert_eq!(alive(0, TIMEOUT).unwrap_err().code, Code::Timeout);
        assert!(alive(0, TIMEOUT / 2).is_ok() && alive(1, TIMEOUT).is_ok());
    }
}
