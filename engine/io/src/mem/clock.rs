//! The clocks of the simulated machine: a wall clock that may jump, and a monotonic clock per core that may
//! be offset and drift. Both derive from the executor's simulated time and never advance it.

use super::injector::{Fault, FaultInjector};
use std::cell::Cell;

/// The wall clock of the first simulated boot: 2025-01-01.
const WALL_START_MS: i64 = 1_735_689_600_000;
const MILLION: i128 = 1_000_000;
/// The maximum drift; more would be unrealistic.
const DRIFT_PPM_MAX: u32 = 500_000;

/// The machine's wall clock, which persists across runs.
#[derive(Debug, Default)]
pub(super) struct WallClock {
    error_ms: Cell<i64>,
    drift_ppm: Cell<i64>,
    /// The time at which the drift began.
    drifts_since: Cell<u64>,
}

impl WallClock {
    /// Milliseconds since the Unix epoch according to this clock. Performs a jump if one is due.
    pub(super) fn read(&self, injector: &FaultInjector) -> i64 {
        let jump = injector.faults().clock.wall_jump;
        if injector.is_due(Fault::WallJump, jump) {
            self.jump(injector);
        }
        WALL_START_MS
            + (injector.now() / 1_000_000) as i64
            + self.error_ms.get()
            + self.drift_ms(injector.now())
    }

    fn drift_ms(&self, now: u64) -> i64 {
        let nanos =
            i128::from(now.saturating_sub(self.drifts_since.get())) * i128::from(self.drift_ppm.get());
        (nanos / MILLION / MILLION) as i64
    }

    /// Sets the clock's offset and drift from now on.
    pub(super) fn set(&self, now: u64, error_ms: i64, drift_ppm: i64) {
        self.error_ms.set(error_ms);
        self.drift_ppm.set(drift_ppm);
        self.drifts_since.set(now);
    }

    fn jump(&self, injector: &FaultInjector) {
        let max = injector.faults().clock.wall_error_max;
        let error = (injector.tail_nanos(Fault::WallJump, max) / 1_000_000) as i64;
        let error = if injector.coin(Fault::WallJump) { error } else { -error };
        let before = self.error_ms.replace(error);
        injector.record(Fault::WallJump, error as u64, || format!("{} ms, to {error} ms", error - before));
    }
}

/// The time that passes on a machine's monotonic clocks within polls, while simulated time stands still.
#[derive(Debug, Default)]
pub(super) struct ReadSteps {
    pub(super) step_nanos: Cell<u64>,
    /// The readings that remain before one long step, and its length.
    pub(super) jump: Cell<Option<(u32, u64)>>,
    total_nanos: Cell<u64>,
}

impl ReadSteps {
    /// Counts one reading of a clock, and returns the sum of all steps.
    pub(super) fn advance(&self) -> u64 {
        match self.jump.take() {
            Some((0, nanos)) => self.total_nanos.update(|total| total + nanos),
            later => self.jump.set(later.map(|(readings, nanos)| (readings - 1, nanos))),
        }
        self.total_nanos.update(|total| total + self.step_nanos.get());
        self.total_nanos.get()
    }
}

/// One core's monotonic clock, for one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct CoreClock {
    start: u64,
    ahead: u64,
    drift_ppm: i64,
}

impl CoreClock {
    /// Draws a core's offset and drift at the start of a run. All clocks of the machine are also ahead by
    /// `uptime`.
    pub(super) fn draw(injector: &FaultInjector, core: usize, uptime: u64) -> CoreClock {
        let (ahead_max, drift_max) = {
            let faults = injector.faults();
            let ahead = faults.clock.core_ahead_max.as_nanos().min(u128::from(u64::MAX / 4)) as u64;
            (ahead, u64::from(faults.clock.core_drift_ppm_max.min(DRIFT_PPM_MAX)))
        };
        let mut clock = CoreClock { start: injector.now(), ahead: 0, drift_ppm: 0 };
        if (ahead_max, drift_max) != (0, 0) {
            clock.ahead = injector.below(Fault::CoreClock, ahead_max + 1);
            clock.drift_ppm = injector.below(Fault::CoreClock, 2 * drift_max + 1) as i64 - drift_max as i64;
            injector.record(Fault::CoreClock, clock.ahead, || {
                format!("core {core} is {} ns ahead and drifts {} ppm", clock.ahead, clock.drift_ppm)
            });
        }
        clock.ahead += uptime;
        clock
    }

    /// The clock's reading at a simulated time. It never decreases.
    pub(super) fn read(&self, now: u64) -> u64 {
        let passed = now.saturating_sub(self.start);
        let drift = i128::from(passed) * i128::from(self.drift_ppm) / MILLION;
        (i128::from(now) + i128::from(self.ahead) + drift).clamp(0, i128::from(u64::MAX)) as u64
    }

    /// Converts a wait on this clock to simulated time, rounding up so that a timer never fires early.
    pub(super) fn simulated(&self, wait: u64) -> u64 {
        if self.drift_ppm == 0 {
            return wait;
        }
        let wait = i128::from(wait) * MILLION / (MILLION + i128::from(self.drift_ppm)) + 2;
        wait.min(i128::from(u64::MAX)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drifting_clock_is_monotonic_and_its_timers_are_never_early() {
        for drift_ppm in [-500_000, -333, -1, 0, 1, 77, 500_000] {
            let clock = CoreClock { start: 1000, ahead: 77, drift_ppm };
            let mut before = 0;
            for now in (1000..5_000_000).step_by(997) {
                assert!(clock.read(now) >= before);
                before = clock.read(now);
                for wait in [0, 1, 999, 1_000_003] {
                    let shown = clock.read(now + clock.simulated(wait)) - clock.read(now);
                    assert!(shown >= wait, "{drift_ppm} ppm: {shown} after {wait}");
                }
            }
        }
    }
}
