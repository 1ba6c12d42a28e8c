//! Polls a node's counters during a load, to reconstruct when it did background work. The polling is
//! infrequent enough not to be a load itself.

use super::Node;
use crate::measure::{Event, ServerCounters};
use flumen_model::error::Result;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The polling interval, which is also the time resolution of events.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Polls `node` until `over` is set, and returns its activities since `before` as events. Times count from
/// `start`.
pub(super) fn watch(
    node: &dyn Node,
    before: ServerCounters,
    start: Instant,
    over: &AtomicBool,
) -> Result<Vec<Event>> {
    let mut log = Log::new(Duration::ZERO, before);
    loop {
        std::thread::sleep(POLL_INTERVAL);
        // Poll once more after the end.
        let is_last = over.load(Ordering::Relaxed);
        log.observe(since(start), node.counters()?);
        if is_last {
            return Ok(log.events);
        }
    }
}

/// The time since `start`, or zero before it.
fn since(start: Instant) -> Duration {
    Instant::now().saturating_duration_since(start)
}

/// The events derived from successive polls.
struct Log {
    last: (Duration, ServerCounters),
    events: Vec<Event>,
}

impl Log {
    fn new(now: Duration, counters: ServerCounters) -> Log {
        Log { last: (now, counters), events: Vec::new() }
    }

    /// Merges an activity that continues across polls into one event, unless its delay to appends is known.
    fn observe(&mut self, now: Duration, counters: ServerCounters) {
        let (from, before) = self.last;
        for (what, held) in counters.activities(before) {
            match self.events.iter_mut().rev().find(|event| event.what == what) {
                Some(event) if event.to == from && held.is_zero() => event.to = now,
                _ => self.events.push(Event { from, to: now, what: what.to_owned(), held }),
            }
        }
        self.last = (now, counters);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_continuing_activity_is_one_event() {
        let ms = Duration::from_millis;
        let at = |flushed_bytes, checkpoints| ServerCounters {
            segment_flush_bytes: flushed_bytes,
            checkpoints,
            ..ServerCounters::default()
        };
        let mut log = Log::new(ms(0), at(0, 0));
        let looks = [(50, at(1, 0)), (100, at(2, 1)), (150, at(2, 1)), (200, at(3, 1))];
        looks.into_iter().for_each(|(now, counters)| log.observe(ms(now), counters));
        let event = |from, to, what: &str| Event {
            from: ms(from),
            to: ms(to),
            what: what.to_owned(),
            held: Duration::ZERO,
        };
        assert_eq!(
            log.events,
            [event(0, 100, "flush"), event(50, 100, "checkpoint"), event(150, 200, "flush")]
        );
    }

    #[test]
    fn each_poll_reports_the_delay_from_a_slow_device() {
        let ms = Duration::from_millis;
        let at = |slow_us| ServerCounters { slow_us, ..ServerCounters::default() };
        let mut log = Log::new(ms(0), at(0));
        [(50, at(20_000)), (100, at(25_000))]
            .into_iter()
            .for_each(|(now, counters)| log.observe(ms(now), counters));
        assert_eq!(log.events.iter().map(|event| event.held).collect::<Vec<_>>(), [ms(20), ms(5)]);
    }
}
