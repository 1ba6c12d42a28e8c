//! A server's resource use: CPU time and system calls per ack, and its idle cost. This module only converts
//! counts into results; it reads no counters.

use super::histogram::round;
use super::round_stats::RoundStats;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A server's resource use between two readings. Unreported values are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ServerUse {
    /// The time between the readings.
    pub elapsed: Duration,
    /// CPU time of all its threads.
    pub cpu: Duration,
    /// Appends that it acked.
    pub acks: u64,
    /// Calls of `io_uring_enter`.
    pub enters: u64,
    /// Memory per connection.
    pub connection_bytes: f64,
}

/// Resource use per ack and per core. Missing values are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServerFigures {
    /// Microseconds of CPU time per ack.
    pub cpu_us_per_ack: f64,
    /// Calls of `io_uring_enter` per ack.
    pub enters_per_ack: f64,
    /// CPU time as a percentage of one core.
    pub cpu_percent: f64,
    /// Bytes of memory per connection.
    pub connection_bytes: f64,
}

impl ServerUse {
    /// Converts the totals to values per ack and per core.
    pub fn figures(&self) -> ServerFigures {
        let per_ack = |used: f64| if self.acks == 0 { 0.0 } else { used / self.acks as f64 };
        let percent = self.cpu.as_secs_f64() / self.elapsed.as_secs_f64().max(1e-9) * 100.0;
        ServerFigures {
            cpu_us_per_ack: round(per_ack(self.cpu.as_secs_f64() * 1e6), 1e3),
            enters_per_ack: round(per_ack(self.enters as f64), 1e4),
            cpu_percent: round(percent, 1e3),
            connection_bytes: self.connection_bytes.round(),
        }
    }
}

impl ServerFigures {
    /// The median of each value over the rounds that have it.
    pub fn median(rounds: &[ServerFigures]) -> ServerFigures {
        let middle = |get: fn(&ServerFigures) -> f64| {
            let reported = rounds.iter().map(get).filter(|value| *value > 0.0);
            RoundStats::of(reported).map_or(0.0, |spread| spread.median)
        };
        ServerFigures {
            cpu_us_per_ack: middle(|f| f.cpu_us_per_ack),
            enters_per_ack: middle(|f| f.enters_per_ack),
            cpu_percent: middle(|f| f.cpu_percent),
            connection_bytes: middle(|f| f.connection_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_use_is_reported_per_ack_and_per_core() {
        let used = ServerUse {
            elapsed: Duration::from_secs(2),
            cpu: Duration::from_millis(100),
            acks: 1000,
            enters: 2500,
            connection_bytes: 0.0,
        };
        let figures = used.figures();
        assert_eq!((figures.cpu_us_per_ack, figures.enters_per_ack, figures.cpu_percent), (100.0, 2.5, 5.0));
        let idle = ServerUse { acks: 0, ..used }.figures();
        assert_eq!((idle.cpu_us_per_ack, idle.enters_per_ack, idle.cpu_percent), (0.0, 0.0, 5.0));
    }
}
