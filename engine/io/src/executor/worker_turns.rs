//! The turns that a busy core gives to the thread that flushes its durable write. That thread runs on the
//! core's CPU, and would otherwise wait for the end of the core's time slice. Reads no clock.

use crate::traits::Mono;
use std::cell::Cell;
use std::time::Duration;

/// The thread needs some tens of microseconds. A longer turn has gone to a busy process on the same CPU.
const TURN_MAX: Duration = Duration::from_micros(500);
/// Such a process would get a whole time slice in each turn. This limits its gain to about 1 % of the time.
const PAUSE_FACTOR: u32 = 100;
/// A process that was stopped during a turn has not shared its CPU for all that time.
const PAUSE_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct WorkerTurns {
    paused_until: Cell<Option<Mono>>,
}

impl WorkerTurns {
    /// Whether the core should yield its CPU now.
    pub(super) fn is_worthwhile(&self, now: Mono) -> bool {
        self.paused_until.get().is_none_or(|until| until <= now)
    }

    /// Records a turn.
    pub(super) fn record(&self, began: Mono, ended: Mono) {
        let took = ended.since(began);
        if took > TURN_MAX {
            self.paused_until.set(Some(ended.plus((took * PAUSE_FACTOR).min(PAUSE_MAX))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time that the core gives away in ten seconds of iterations, if each turn takes this long.
    fn given_away(turn: Duration) -> Duration {
        let (turns, mut now, mut given) = (WorkerTurns::default(), Mono(0), Duration::ZERO);
        while now.since(Mono(0)) < Duration::from_secs(10) {
            if turns.is_worthwhile(now) {
                turns.record(now, now.plus(turn));
                (now, given) = (now.plus(turn), given + turn);
            }
            now = now.plus(Duration::from_micros(50));
        }
        given
    }

    #[test]
    fn the_worker_gets_every_turn_and_a_busy_process_few() {
        assert_eq!(given_away(Duration::from_micros(50)), Duration::from_secs(5));
        let to_process = given_away(Duration::from_millis(3)).as_millis();
        assert!((90..110).contains(&to_process), "{to_process} ms");
    }

    #[test]
    fn turns_resume_soon_after_the_process_was_stopped() {
        let (turns, resumed) = (WorkerTurns::default(), Mono(0).plus(Duration::from_secs(60)));
        turns.record(Mono(0), resumed);
        assert!(!turns.is_worthwhile(resumed) && turns.is_worthwhile(resumed.plus(PAUSE_MAX)));
    }
}
