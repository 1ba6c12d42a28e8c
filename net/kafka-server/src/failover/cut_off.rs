//! The time in which a node that is cut off from its peers keeps naming the last leaders that it knew. No I/O.
//!
//! The survivors make clients refresh their metadata, and that request may reach the cut-off node. If that
//! responded "no leader" for a healthy partition, librdkafka would fail the application's next offset lookup.

use flumen_io::Mono;
use std::time::Duration;

/// A client's metadata request may reach the cut-off node until the client's timeout of 60 s, counted from
/// the survivors' last turn.
const CUT_OFF_MAX: Duration = Duration::from_secs(90);
/// A node that has returned needs this long to learn the leaders of its partitions.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// When one core first and last found its node cut off.
#[derive(Debug, Default)]
pub(crate) struct CutOff(Option<(Mono, Mono)>);

impl CutOff {
    /// Records that this node hears too few peers to be part of a majority.
    pub(super) fn record(&mut self, now: Mono) {
        let ongoing = self.0.filter(|(_, last)| now.since(*last) <= CATCH_UP_TIME);
        self.0 = Some((ongoing.map_or(now, |(first, _)| first), now));
    }

    pub(super) fn is_recent(&self, now: Mono) -> bool {
        self.0
            .is_some_and(|(first, last)| now.since(first) <= CUT_OFF_MAX && now.since(last) <= CATCH_UP_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds, of 200, at which the node names its last leaders.
    fn recent(is_cut_off: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut cut_off = CutOff::default();
        let is_recent = |second: &u64| {
            let now = Mono(second * 1_000_000_000);
            if is_cut_off(*second) {
                cut_off.record(now);
            }
            cut_off.is_recent(now)
        };
        (0..200).filter(is_recent).collect()
    }

    #[test]
    fn it_ends_soon_after_a_return_and_also_without_one() {
        assert_eq!(recent(|second| second % 150 == 10), [10, 11, 12, 13, 160, 161, 162, 163]);
        assert_eq!(recent(|second| second >= 10), Vec::from_iter(10..=100));
    }
}
