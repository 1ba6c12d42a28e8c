//! Journal activity of a server during a load. Unless the journal wraps at least twice, the load has not met
//! checkpoints, segment flushes and file reuse, and its result proves nothing.

use super::server::ServerUse;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;
use std::time::Duration;

/// The minimum number of journal wraps for a valid result.
pub const WRAPS_MIN: f64 = 2.0;

/// The journal's activity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct JournalWraps {
    /// How many times the journal wrapped around.
    pub wraps: f64,
    /// Bytes flushed to segments.
    pub flushed_bytes: u64,
    /// Checkpoints taken.
    pub checkpoints: u64,
}

impl AddAssign for JournalWraps {
    fn add_assign(&mut self, other: JournalWraps) {
        self.wraps += other.wraps;
        self.flushed_bytes += other.flushed_bytes;
        self.checkpoints += other.checkpoints;
    }
}

/// A server's counters, summed over its shards. A counter that the server does not report is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ServerCounters {
    /// Journal wraps of the shard with the most.
    pub wraps: f64,
    /// Bytes flushed to segments.
    pub segment_flush_bytes: u64,
    /// Checkpoints taken.
    pub checkpoints: u64,
    /// Segments rolled.
    pub rolls: u64,
    /// Segments deleted.
    pub deletions: u64,
    /// Microseconds that the device spent on slow journal writes.
    pub slow_us: u64,
    /// Appends acked.
    pub acks: u64,
    /// Calls of `io_uring_enter`.
    pub enters: u64,
    /// CPU time of its process.
    pub cpu: Duration,
    /// Memory that its process has resident.
    pub resident_bytes: u64,
}

impl AddAssign for ServerCounters {
    fn add_assign(&mut self, other: ServerCounters) {
        self.wraps = self.wraps.max(other.wraps);
        self.segment_flush_bytes += other.segment_flush_bytes;
        self.checkpoints += other.checkpoints;
        self.rolls += other.rolls;
        self.deletions += other.deletions;
        self.slow_us += other.slow_us;
        self.acks += other.acks;
        self.enters += other.enters;
        self.cpu += other.cpu;
        self.resident_bytes += other.resident_bytes;
    }
}

impl ServerCounters {
    /// The journal activity since `before`. If the server restarted in between, it counts from the restart.
    pub fn since(self, before: ServerCounters) -> JournalWraps {
        let grown = |now: u64, before: u64| now.checked_sub(before).unwrap_or(now);
        JournalWraps {
            wraps: if self.wraps < before.wraps { self.wraps } else { self.wraps - before.wraps },
            flushed_bytes: grown(self.segment_flush_bytes, before.segment_flush_bytes),
            checkpoints: grown(self.checkpoints, before.checkpoints),
        }
    }

    /// The server's resource use since `before`, which was `elapsed` ago.
    pub fn used_since(self, before: ServerCounters, elapsed: Duration) -> ServerUse {
        ServerUse {
            elapsed,
            cpu: self.cpu.saturating_sub(before.cpu),
            acks: self.acks.saturating_sub(before.acks),
            enters: self.enters.saturating_sub(before.enters),
            connection_bytes: 0.0,
        }
    }

    /// The server's activities since `before` that can delay appends, each with its duration if known.
    pub fn activities(self, before: ServerCounters) -> impl Iterator<Item = (&'static str, Duration)> {
        let slow = Duration::from_micros(self.slow_us.saturating_sub(before.slow_us));
        let kinds = [
            ("flush", self.segment_flush_bytes > before.segment_flush_bytes, Duration::ZERO),
            ("checkpoint", self.checkpoints > before.checkpoints, Duration::ZERO),
            ("roll", self.rolls > before.rolls, Duration::ZERO),
            ("retention", self.deletions > before.deletions, Duration::ZERO),
            ("slow device", !slow.is_zero(), slow),
        ];
        kinds.into_iter().filter(|(_, done, _)| *done).map(|(kind, _, held)| (kind, held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(wraps: f64, flushed_bytes: u64, checkpoints: u64) -> ServerCounters {
        ServerCounters { wraps, segment_flush_bytes: flushed_bytes, checkpoints, ..ServerCounters::default() }
    }

    #[test]
    fn counters_that_reset_count_from_the_restart() {
        let turned = JournalWraps { wraps: 2.0, flushed_bytes: 80, checkpoints: 2 };
        assert_eq!(at(7.0, 90, 7).since(at(5.0, 10, 5)), turned);
        assert_eq!(
            at(0.5, 1, 0).since(at(5.0, 10, 5)),
            JournalWraps { wraps: 0.5, flushed_bytes: 1, checkpoints: 0 }
        );
    }

    #[test]
    fn only_increased_counters_are_activities() {
        let kinds =
            |now: ServerCounters| now.activities(at(1.0, 10, 5)).map(|(kind, _)| kind).collect::<Vec<_>>();
        assert_eq!(kinds(at(1.0, 11, 6)), ["flush", "checkpoint"]);
        assert_eq!(kinds(ServerCounters { rolls: 1, deletions: 1, ..at(9.0, 10, 5) }), ["roll", "retention"]);
    }
}
