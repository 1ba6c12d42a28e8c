//! The load generators' clock: time since the start of a run. Tests use a fake clock, so that they do not
//! depend on the machine's load.

use std::time::{Duration, Instant};

/// A monotonic clock.
pub(super) trait Clock {
    /// The time since it started.
    fn now(&mut self) -> Duration;
}

/// The machine's clock.
pub(super) struct Wall(Instant);

impl Wall {
    /// Starts now.
    pub(super) fn start() -> Wall {
        Wall(Instant::now())
    }
}

impl Clock for Wall {
    fn now(&mut self) -> Duration {
        self.0.elapsed()
    }
}

/// A fake clock for tests. It advances by a microsecond on each read, and further on request.
#[cfg(test)]
#[derive(Clone, Default)]
pub(super) struct Fake(std::rc::Rc<std::cell::Cell<Duration>>);

#[cfg(test)]
impl Fake {
    pub(super) fn pass(&self, time: Duration) {
        self.0.set(self.0.get() + time);
    }

    pub(super) fn read(&self) -> Duration {
        self.0.get()
    }
}

#[cfg(test)]
impl Clock for Fake {
    fn now(&mut self) -> Duration {
        self.pass(Duration::from_micros(1));
        self.0.get()
    }
}
