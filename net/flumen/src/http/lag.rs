//! How far consumer groups are behind, in records and in time. When a record came is told by the ends that its
//! partition had at earlier looks, so that no core reads anything for it. Pure: reports and a moment in, lags out.

use flumen_engine::metrics::unread;
use flumen_model::{Offset, PartitionNumber, TopicId};
use flumen_node::{CoreReport, GroupReport, PartitionEnd};
use std::collections::BTreeMap;
use std::time::Duration;

/// Earlier ends that are remembered of a partition. When they are full every other one goes, so that they always reach
/// back to the first look, ever more roughly.
const ENDS_MAX: usize = 32;

/// A partition of a topic's id.
type PartitionKey = (TopicId, PartitionNumber);

/// How far one group is behind.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Lag {
    /// Its name.
    pub(super) group: String,
    /// Records that are there and that it has not committed, of all partitions together.
    pub(super) records: u64,
    /// For how long the oldest of them has been there, as far as was looked.
    pub(super) time: Duration,
    /// Partitions that the lag leaves out because their end is unknown.
    pub(super) unknown_partitions: usize,
}

/// What is remembered from look to look.
#[derive(Default)]
pub(super) struct LagTracker {
    /// Of each partition that a group reads, when it ended where.
    ends: BTreeMap<PartitionKey, Vec<(Duration, Offset)>>,
}

impl LagTracker {
    /// The lag of every group at a moment, counted from any beginning.
    pub(super) fn observe(&mut self, now: Duration, reports: &[CoreReport]) -> Vec<Lag> {
        let partitions = reports.iter().flat_map(|core| &core.shards).flat_map(|shard| &shard.partitions);
        let partitions = partitions.chain(reports.iter().flat_map(|core| &core.remote_partitions));
        let partitions: BTreeMap<PartitionKey, &PartitionEnd> =
            partitions.map(|partition| ((partition.topic, partition.number), partition)).collect();
        let before = std::mem::take(&mut self.ends);
        let groups = || reports.iter().flat_map(|core| &core.groups);
        for (key, _) in groups().flat_map(next_offsets) {
            if let Some(partition) = partitions.get(&key).filter(|_| !self.ends.contains_key(&key)) {
                let mut known = before.get(&key).cloned().unwrap_or_default();
                remember(&mut known, now, partition.high_watermark);
                self.ends.insert(key, known);
            }
        }
        let lag = |group: &GroupReport| {
            let (mut records, mut time, mut measured) = (0, Duration::ZERO, 0);
            for (key, position) in next_offsets(group) {
                // A topic that was deleted meanwhile has no end.
                let (Some(partition), Some(known)) = (partitions.get(&key), self.ends.get(&key)) else {
                    continue;
                };
                let (next, waiting) = unread(position, partition.log_start, partition.high_watermark);
                records += waiting;
                measured += 1;
                time = time.max(age(known, now, next));
            }
            let unknown_partitions = group.partitions.saturating_sub(measured);
            Lag { group: group.name.clone(), records, time, unknown_partitions }
        };
        groups().map(lag).collect()
    }
}

/// The next offset of each partition that a group reads. Without a commit, all of its records count.
fn next_offsets(group: &GroupReport) -> impl Iterator<Item = (PartitionKey, Offset)> {
    let committed =
        group.committed_offsets.iter().map(|(topic, number, offset)| ((*topic, *number), *offset));
    committed.chain(group.uncommitted.iter().map(|key| (*key, Offset(0))))
}

/// Notes where a partition ends now. Of an end that stays only the first and the last moment count.
fn remember(ends: &mut Vec<(Duration, Offset)>, now: Duration, end: Offset) {
    if let [.., (_, first), (last, second)] = ends.as_mut_slice()
        && *first == end
        && *second == end
    {
        *last = now;
        return;
    }
    if ends.len() == ENDS_MAX {
        let mut key = 0;
        ends.retain(|_| {
            key += 1;
            key % 2 == 1
        });
    }
    ends.push((now, end));
}

/// How long ago the record at an offset came, taken as if records came evenly between two looks.
fn age(ends: &[(Duration, Offset)], now: Duration, next: Offset) -> Duration {
    let Some(after) = ends.iter().position(|(_, end)| *end > next) else { return Duration::ZERO };
    let (late, end) = ends[after];
    let Some((early, begin)) = after.checked_sub(1).map(|before| ends[before]) else { return now - late };
    let part = (next.0 - begin.0) as f64 / (end.0 - begin.0) as f64;
    now - early - (late - early).mul_f64(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn history(looks: &[(u64, u64)]) -> Vec<(Duration, Offset)> {
        let mut ends = Vec::new();
        looks.iter().for_each(|(at, end)| remember(&mut ends, seconds(*at), Offset(*end)));
        ends
    }

    #[test]
    fn a_record_is_as_old_as_the_moment_at_which_the_partition_ended_there() {
        let ends = history(&[(10, 100), (20, 100), (30, 100), (40, 200), (50, 200)]);
        let age = |next| age(&ends, seconds(60), Offset(next));
        assert_eq!(age(200), Duration::ZERO, "all is read");
        assert_eq!(age(100), seconds(30), "nothing came before the third look");
        assert_eq!(age(150), seconds(25), "half of the way between two looks");
        assert_eq!(age(7), seconds(50), "it was there at the first look");
    }

    /// A node with one partition and one group at offset 100 of it.
    fn report(log_start: u64, high_watermark: u64) -> CoreReport {
        let (topic, number) = (TopicId::INTERNAL, PartitionNumber(0));
        let (log_start, high_watermark) = (Offset(log_start), Offset(high_watermark));
        let shard = flumen_node::ShardReport {
            shard: flumen_model::ShardId(0),
            partitions: vec![PartitionEnd { topic, number, log_start, high_watermark }],
            partitions_corrupt: 0,
            status: None,
            journal: Default::default(),
            journal_files_live: 0,
            journal_files_free: 0,
            records_missing: 0,
            retention: Default::default(),
            log: Default::default(),
            is_full: false,
            native: Default::default(),
            kafka: Default::default(),
        };
        let positions = vec![(topic, number, Offset(100))];
        let group = GroupReport {
            name: "g".to_owned(),
            committed_offsets: positions,
            uncommitted: Vec::new(),
            partitions: 1,
        };
        CoreReport { shards: vec![shard], groups: vec![group], ..CoreReport::default() }
    }

    #[test]
    fn records_that_were_deleted_before_they_were_read_are_no_lag() {
        let mut lags = LagTracker::default();
        let mut look = |at, log_start, end| {
            let lag = lags.observe(seconds(at), &[report(log_start, end)]).remove(0);
            (lag.records, lag.time)
        };
        assert_eq!(look(10, 0, 100), (0, Duration::ZERO));
        assert_eq!(look(20, 0, 200), (100, seconds(10)));
        assert_eq!(look(30, 0, 300), (200, seconds(20)));
        assert_eq!(look(40, 250, 300), (50, seconds(15)), "half of what came between the last two looks");
        assert_eq!(look(50, 300, 300), (0, Duration::ZERO), "nothing is left to read");
    }

    #[test]
    fn partitions_without_a_commit_or_on_other_nodes_count_and_unknown_ones_are_reported() {
        let mut report = report(0, 100);
        let (topic, group) = (TopicId::INTERNAL, &mut report.groups[0]);
        (group.uncommitted, group.partitions) =
            (vec![(topic, PartitionNumber(1)), (topic, PartitionNumber(2))], 3);
        let (log_start, high_watermark) = (Offset(30), Offset(1030));
        report.remote_partitions =
            vec![PartitionEnd { topic, number: PartitionNumber(1), log_start, high_watermark }];
        let lag = LagTracker::default().observe(seconds(1), &[report]).remove(0);
        assert_eq!((lag.records, lag.unknown_partitions), (1000, 1));
    }

    #[test]
    fn what_is_remembered_is_bounded_and_reaches_back_to_the_first_look() {
        let looks: Vec<(u64, u64)> = (1..=10_000).map(|at| (at, at)).collect();
        let ends = history(&looks);
        assert!(ends.len() <= ENDS_MAX);
        assert_eq!(ends[0], (seconds(1), Offset(1)));
        assert_eq!(age(&ends, seconds(10_000), Offset(5000)), seconds(5000));
    }
}
