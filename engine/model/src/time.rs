//! The monotonic timestamp type. The I/O backend reads the clock.

use std::time::Duration;

/// A reading of the monotonic clock in nanoseconds. Readings are comparable only within one run on one
/// machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Mono(pub u64);

impl Mono {
    /// The time since `earlier`; zero when `earlier` is later.
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// This instant plus `wait`.
    pub fn plus(self, wait: Duration) -> Mono {
        Mono(self.0.saturating_add(wait.as_nanos() as u64))
    }
}
