//! The open-loop load generator: requests are due at fixed times, and latency is measured from the due time.
//! A stall therefore counts for every request that came due during it (no coordinated omission). Due times
//! are never skipped or delayed.

use super::clock::{Clock, Wall};
use super::closed::alive;
use super::target::{SendOutcome, Target};
use super::timeline::Timeline;
use crate::measure::{Sample, Stalls};
use flumen_model::error::{Code, Error, Result};
use std::time::Duration;

/// Within this time of a due time the generator spins, because waking a sleeping core takes this long.
const SPIN: Duration = Duration::from_micros(80);
/// Timeout for requests in flight, also at the end of a run.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The parameters of an open-loop load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct OpenLoop {
    /// Requests per second.
    pub rate: f64,
    /// The warm-up time, which is not measured.
    pub warm_up: Duration,
    /// The measured time, by due time.
    pub length: Duration,
    /// Number of time slices in the throughput timeline.
    pub slices: usize,
    /// How many of the longest stalls to keep.
    pub stalls: usize,
}

/// The result of an open-loop run.
#[derive(Clone, Debug)]
pub struct OpenLoopRun {
    /// Latencies from the due time, and counts.
    pub sample: Sample,
    /// The longest stalls.
    pub stalls: Stalls,
    /// How far the generator itself fell behind at worst, because the target was full or it had no CPU.
    pub behind_max: Duration,
}

/// The due times of a load: request `n` is due at exactly `n ÷ rate`.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    rate: f64,
}

impl Schedule {
    fn due(self, id: u64) -> Duration {
        Duration::from_secs_f64(id as f64 / self.rate)
    }
}

/// Runs the load on `target`. Returns when all requests that were due within the run have completed.
pub fn run_open(target: &mut (impl Target + ?Sized), load: OpenLoop) -> Result<OpenLoopRun> {
    run(target, load, &mut Wall::start())
}

fn run(target: &mut (impl Target + ?Sized), load: OpenLoop, clock: &mut impl Clock) -> Result<OpenLoopRun> {
    if !(load.rate.is_finite() && load.rate > 0.0) {
        return Err(Error::new(
            Code::InvalidSetting,
            format!("invalid rate of {} requests per second", load.rate),
        ));
    }
    let schedule = Schedule { rate: load.rate };
    let until = load.warm_up + load.length;
    let mut tally = Tally::new(load, schedule);
    let (mut next, mut in_flight) = (0u64, 0u64);
    let mut done = Vec::with_capacity(1024);
    let mut now = clock.now();
    loop {
        let mut full = false;
        while !full && schedule.due(next) <= now && schedule.due(next) < until {
            tally.behind_max = tally.behind_max.max(now - schedule.due(next));
            full = target.send(next)? == SendOutcome::Full;
            (next, in_flight) = if full { (next, in_flight) } else { (next + 1, in_flight + 1) };
        }
        let more = schedule.due(next) < until;
        if !more && in_flight == 0 {
            break;
        }
        let before = now;
        let to_due = if more && !full { Some(schedule.due(next).saturating_sub(now)) } else { None };
        target.poll(to_due.map_or(TIMEOUT, |wait| wait.saturating_sub(SPIN)), &mut done)?;
        now = clock.now();
        if to_due.is_none() {
            alive(done.len(), now - before)?;
        }
        in_flight -= done.len() as u64;
        done.drain(..).for_each(|id| tally.done(target, id, now));
    }
    Ok(tally.finish(now))
}

/// Accumulates completed requests.
struct Tally {
    load: OpenLoop,
    schedule: Schedule,
    sample: Sample,
    stalls: Stalls,
    timeline: Timeline,
    behind_max: Duration,
}

impl Tally {
    fn new(load: OpenLoop, schedule: Schedule) -> Tally {
        Tally {
            load,
            schedule,
            sample: Sample::default(),
            stalls: Stalls::new(load.stalls),
            timeline: Timeline::new(load.length, load.slices.max(1)),
            behind_max: Duration::ZERO,
        }
    }

    fn done(&mut self, target: &(impl Target + ?Sized), id: u64, now: Duration) {
        let due = self.schedule.due(id);
        let Some(since_start) = due.checked_sub(self.load.warm_up) else { return };
        let latency = now - due;
        self.sample.latencies.record(latency);
        self.stalls.see(since_start, latency);
        self.sample.records += target.records_per_request();
        self.sample.bytes += target.bytes_per_request();
        self.timeline.add(now - self.load.warm_up, target.records_per_request());
    }

    /// The elapsed time is the load's length, or longer if the target did not keep up.
    fn finish(mut self, now: Duration) -> OpenLoopRun {
        self.sample.elapsed = now.saturating_sub(self.load.warm_up).max(self.load.length);
        self.sample.timeline = self.timeline.into_counts();
        OpenLoopRun { sample: self.sample, stalls: self.stalls, behind_max: self.behind_max }
    }
}

#[cfg(test)]
#[path = "open_tests.rs"]
mod tests;
