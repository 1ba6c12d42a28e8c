//! The wall clocks of the other nodes, and the time that a majority of the cluster has reached.

use flumen_model::node::limits::{CLOCK_SAMPLE_AGE_MAX, CLOCK_SKEW_MS_MAX};
use flumen_model::{Mono, NodeId, UnixMillis};
use std::collections::BTreeMap;

/// A wall clock's reading at a monotonic instant. It is advanced by the monotonic clock, so a jump of the
/// local wall clock does not move it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockSample {
    wall: UnixMillis,
    at: Mono,
}

impl ClockSample {
    fn read(self, now: Mono) -> Option<UnixMillis> {
        let age = now.since(self.at);
        (age <= CLOCK_SAMPLE_AGE_MAX).then(|| UnixMillis(self.wall.0.saturating_add(age.as_millis() as i64)))
    }
}

/// The clock that deletion by age uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterTime {
    /// There is no other clock to compare with.
    Local,
    /// A majority of the nodes' clocks has reached this time.
    Majority(ClockSample),
    /// Fewer than a majority of the nodes has responded.
    Unknown,
}

impl ClusterTime {
    /// The time for deletion, given the local clocks; `None` if nothing may expire now.
    pub fn for_expiry(self, now: Mono, local: UnixMillis) -> Option<UnixMillis> {
        match self {
            ClusterTime::Local => Some(local),
            ClusterTime::Majority(sample) => sample.read(now),
            ClusterTime::Unknown => None,
        }
    }

    /// The time to store with records and committed offsets. A local clock that is far behind is corrected,
    /// or the other nodes would take fresh data for expired. One that is ahead only delays deletion.
    pub fn for_timestamps(self, now: Mono, local: UnixMillis) -> UnixMillis {
        let majority = self.for_expiry(now, local);
        majority.filter(|time| time.0.saturating_sub(local.0) > CLOCK_SKEW_MS_MAX).unwrap_or(local)
    }
}

/// The latest sample of each other node's clock.
#[derive(Default)]
pub(super) struct Clocks(BTreeMap<NodeId, ClockSample>);

impl Clocks {
    pub(super) fn record(&mut self, node: NodeId, wall: UnixMillis, at: Mono) {
        self.0.insert(node, ClockSample { wall, at });
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| is_member(*node));
    }

    /// The current time on each node with a recent sample.
    pub(super) fn read(&self, now: Mono) -> impl Iterator<Item = (NodeId, UnixMillis)> {
        self.0.iter().filter_map(move |(node, sample)| Some((*node, sample.read(now)?)))
    }

    /// The latest time that a majority of `nodes` clocks has reached, the local one included.
    pub(super) fn cluster_time(&self, nodes: usize, now: Mono, local: UnixMillis) -> ClusterTime {
        if nodes <= 1 {
            return ClusterTime::Local;
        }
        let mut times: Vec<_> = self.read(now).map(|(_, time)| time).chain([local]).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times
            .get(nodes / 2)
            .map_or(ClusterTime::Unknown, |&wall| ClusterTime::Majority(ClockSample { wall, at: now }))
    }
}
