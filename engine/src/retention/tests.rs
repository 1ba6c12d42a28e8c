//! The retention rules, on coordinators that exchange requests directly.

use super::*;
use flumen_model::node::limits::{Limits, RETENTION_HOLD_MS};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Mono, NodeId, Offset, RaftGroupId, UnixMillis};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const DAY: u64 = 86_400_000;
const OLD: RaftGroupId = RaftGroupId(20);
const NEXT: RaftGroupId = RaftGroupId(21);

fn announcement(node: u32, retention_ms: i64) -> Announcement {
    let defaults = TopicSettings::default().altered([("retention.ms", &*retention_ms.to_string())]).unwrap();
    Announcement::new(NodeId(node), &defaults, &Limits::production())
}

#[derive(Default)]
struct Cluster {
    members: BTreeSet<NodeId>,
    running: BTreeMap<u32, RetentionCoordinator>,
    disks: BTreeMap<u32, Vec<u8>>,
    clock_errors: BTreeMap<u32, i64>,
    elapsed_ms: u64,
}

impl Cluster {
    fn of(retentions_ms: &[i64]) -> Cluster {
        let mut cluster = Cluster::default();
        (1..).zip(retentions_ms).for_each(|(node, ms)| cluster.start(node, *ms));
        cluster.policy(1);
        cluster
    }

    fn start(&mut self, node: u32, retention_ms: i64) {
        let own = announcement(node, retention_ms);
        let coordinator = match self.disks.get(&node) {
            Some(stored) => RetentionCoordinator::restore(own, stored),
            None => RetentionCoordinator::new(own),
        };
        self.members.insert(NodeId(node));
        self.running.insert(node, coordinator);
    }

    fn mono(&self) -> Mono {
        Mono::default().plus(Duration::from_millis(self.elapsed_ms))
    }

    fn true_time(&self) -> UnixMillis {
        UnixMillis((20_000 * DAY + self.elapsed_ms) as i64)
    }

    fn wall(&self, node: u32) -> UnixMillis {
        UnixMillis(self.true_time().0 + self.clock_errors.get(&node).unwrap_or(&0))
    }

    fn round(&mut self, node: u32) -> RetentionPolicy {
        let mut own = self.running.remove(&node).unwrap();
        for other in self.running.keys().copied().collect::<Vec<_>>() {
            let time = self.wall(other);
            let response = self.running.get_mut(&other).unwrap().respond(own.request(), time);
            own.on_response(NodeId(other), response, self.mono());
        }
        let policy = own.update(&self.members, NEXT, self.mono(), self.wall(node));
        self.disks.insert(node, own.encode());
        self.running.insert(node, own);
        policy
    }

    /// A node's policy after half a minute, in which every running node did two rounds.
    fn policy(&mut self, node: u32) -> RetentionPolicy {
        self.elapsed_ms += 30_000;
        let nodes: Vec<_> = self.running.keys().copied().collect();
        nodes.iter().chain(&nodes).for_each(|node| drop(self.round(*node)));
        self.round(node)
    }

    fn expiry_time(&mut self, node: u32) -> Option<UnixMillis> {
        self.policy(node).time.for_expiry(self.mono(), self.wall(node))
    }
}

#[test]
fn an_offline_node_counts_after_restarts_and_for_a_new_node_until_it_is_removed() {
    let mut cluster = Cluster::of(&[1000, 1000, -1]);
    cluster.running.clear();
    [1, 2, 4].into_iter().for_each(|node| cluster.start(node, 1000));
    assert_eq!(cluster.round(4).defaults.ms, None);
    let mismatches = cluster.running[&4].mismatches();
    assert_eq!(mismatches.iter().map(|mismatch| &*mismatch.key).collect::<Vec<_>>(), ["topic.retention.ms"]);
    assert_eq!(mismatches[0].values["-1"], [NodeId(3)]);
    cluster.members.remove(&NodeId(3));
    let policy = cluster.policy(4);
    assert_eq!((policy.defaults.ms, policy.held_defaults(OLD).ms), (Some(1000), None));
    assert_eq!(cluster.running[&4].mismatches(), []);
}

#[test]
fn a_restarted_node_uses_no_default_until_a_majority_has_responded() {
    let mut cluster = Cluster::of(&[1000; 3]);
    cluster.running.clear();
    cluster.start(1, 1000);
    assert_eq!(cluster.policy(1).defaults, Retention::UNLIMITED);
    cluster.start(2, 1000);
    assert_eq!(cluster.policy(1).held_defaults(OLD).ms, Some(1000));
}

#[test]
fn a_node_with_a_new_disk_replaces_its_old_announcement() {
    let mut cluster = Cluster::of(&[1000; 3]);
    for retention_ms in [2000, 3000] {
        cluster.start(3, retention_ms);
        cluster.policy(3);
    }
    cluster.disks.remove(&3);
    cluster.start(3, 9000);
    cluster.round(3);
    cluster.running.remove(&3);
    assert_eq!(cluster.policy(1).defaults.ms, Some(9000));
}

#[test]
fn one_wrong_clock_neither_advances_expiry_nor_backdates_records() {
    for error in [8 * DAY as i64, -8 * DAY as i64] {
        let mut cluster = Cluster::of(&[1000; 3]);
        cluster.clock_errors.insert(1, error);
        for node in 1..=3 {
            assert_eq!(cluster.expiry_time(node), Some(cluster.true_time()));
            let stamp = cluster.policy(node).time.for_timestamps(cluster.mono(), cluster.wall(node));
            assert!(stamp >= cluster.true_time());
            let skews = cluster.running[&node].clock_skews(cluster.mono(), cluster.wall(node));
            assert_eq!(skews.into_values().collect::<Vec<_>>(), [error, 0, 0]);
        }
        cluster.running.remove(&3);
        assert!(cluster.expiry_time(1).unwrap() <= cluster.true_time());
        cluster.running.remove(&2);
        assert_eq!(cluster.expiry_time(1), None);
    }
}

#[test]
fn a_lowered_default_is_held_for_one_hour_however_often_the_node_restarts() {
    let mut node = Cluster::of(&[DAY as i64]);
    assert_eq!(node.policy(1).holds, [], "a new directory does not wait");
    let lowered_at = node.elapsed_ms;
    while node.elapsed_ms - lowered_at < RETENTION_HOLD_MS as u64 {
        node.start(1, 1000);
        let policy = node.policy(1);
        assert_eq!((policy.held_defaults(OLD).ms, policy.held_defaults(NEXT).ms), (Some(DAY), Some(1000)));
    }
    node.start(1, 1000);
    assert_eq!(node.policy(1).held_defaults(OLD).ms, Some(1000));
}

#[test]
fn a_missing_or_corrupt_file_stands_for_the_built_in_defaults() {
    let stored = Cluster::of(&[1000]).disks.remove(&1).unwrap();
    let flipped = |at: usize| [&stored[..at], &[!stored[at]], &stored[at + 1..]].concat();
    for broken in (0..stored.len()).flat_map(|at| [stored[..at].to_vec(), flipped(at)]) {
        let mut node = Cluster { disks: BTreeMap::from([(1, broken)]), ..Cluster::default() };
        node.start(1, 1000);
        assert_eq!(node.round(1).held_defaults(OLD).ms, Some(7 * DAY));
    }
}

#[test]
fn a_node_that_joins_during_a_hold_keeps_the_held_records_too() {
    let mut cluster = Cluster::of(&[-1; 3]);
    (1..=3).for_each(|node| cluster.start(node, 1000));
    cluster.policy(1);
    cluster.start(4, 1000);
    assert_eq!(cluster.policy(4).held_defaults(OLD).ms, None);
    cluster.elapsed_ms += RETENTION_HOLD_MS as u64;
    assert_eq!(cluster.policy(4).held_defaults(OLD).ms, Some(1000));
}

#[test]
fn append_times_never_make_a_record_older_than_it_is() {
    let window = Duration::from_secs(3200);
    let mut times = AppendTimes::default();
    let at = |second: u64| Mono::default().plus(Duration::from_secs(second));
    // One record a second.
    for second in (5..10_000).step_by(5) {
        times.record(at(second), Offset(second), window);
        for age in [0, 60, 3200] {
            let old = times.older_than(at(second), Duration::from_secs(age)).0;
            assert!(
                (second.saturating_sub(age + 55)..=second.saturating_sub(age)).contains(&old),
                "{second} {age} {old}"
            );
        }
    }
    times.record(at(10_000), Offset(7), window);
    assert_eq!(times.older_than(at(10_000), Duration::from_secs(1)), Offset(0), "the log was replaced");
}
