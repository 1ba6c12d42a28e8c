//! The recent periods of an activity that can delay acks. The stall recorder compares them with a slow ack's
//! times.

use flumen_io::{IoBackend, Mono};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// Shorter periods are not kept.
const PERIOD_MIN: Duration = Duration::from_millis(1);
const PERIODS_MAX: usize = 256;

/// The periods of one activity on one core.
#[derive(Debug, Default)]
pub struct BusyPeriods {
    /// Oldest first.
    ended: RefCell<VecDeque<Range<Mono>>>,
    since: Cell<Option<Mono>>,
    guards: Cell<usize>,
}

/// Keeps a period open. Concurrent operations share one period.
pub(crate) struct BusyGuard<'a, B: IoBackend>(&'a BusyPeriods, &'a B);

impl BusyPeriods {
    /// Opens a period, unless one is open.
    pub fn begin(&self, at: Mono) {
        self.since.set(self.since.get().or(Some(at)));
    }

    /// Closes the open period, if there is one.
    #[inline]
    pub fn end(&self, now: impl FnOnce() -> Mono) {
        if let Some(period) = self.since.take().map(|since| since..now())
            && period.end.since(period.start) >= PERIOD_MIN
        {
            let mut ended = self.ended.borrow_mut();
            if ended.len() == PERIODS_MAX {
                ended.pop_front();
            }
            ended.push_back(period);
        }
    }

    pub(crate) fn enter<'a, B: IoBackend>(&'a self, backend: &'a B) -> BusyGuard<'a, B> {
        self.begin(backend.now());
        self.guards.update(|guards| guards + 1);
        BusyGuard(self, backend)
    }

    /// The time that the activity took within a past range.
    pub fn within(&self, range: &Range<Mono>) -> Duration {
        let ended = self.ended.borrow();
        let recent = ended.iter().rev().take_while(|period| period.end > range.start).cloned();
        let periods = recent.chain(self.since.get().map(|since| since..range.end));
        periods.map(|period| period.end.min(range.end).since(period.start.max(range.start))).sum()
    }
}

impl<B: IoBackend> Drop for BusyGuard<'_, B> {
    fn drop(&mut self) {
        self.0.guards.update(|guards| guards - 1);
        if self.0.guards.get() == 0 {
            self.0.end(|| self.1.now());
        }
    }
}
