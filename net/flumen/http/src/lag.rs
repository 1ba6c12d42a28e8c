//! Consumer group lag, in records and in time. A record's arrival time is estimated from the end of the
//! partition's committed records at earlier scrapes. No I/O.

use flumen_engine::metrics::{is_lag_complete, unread};
use flumen_model::{Offset, PartitionNumber, TopicId};
use flumen_node::{CoreReport, GroupReport, PartitionEnd};
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// The number of earlier high watermarks kept per partition. At the limit every second one is dropped, so the
/// history always reaches back to the first scrape, with decreasing resolution.
const ENDS_MAX: usize = 32;

/// A topic id and partition number.
type PartitionKey = (TopicId, PartitionNumber);

/// The lag of one consumer group.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Lag {
    /// The group's name.
    pub(super) group: String,
    /// Records after the committed offsets, summed over all partitions.
    pub(super) records: u64,
    /// The same by topic name.
    pub(super) by_topic: BTreeMap<String, u64>,
    /// The age of the oldest of those records, limited to the time since the first scrape.
    pub(super) time: Duration,
    /// Partitions that the lag leaves out because their high watermark or the start of a gap is unknown.
    pub(super) unknown_partitions: usize,
}

/// The history of high watermarks across scrapes.
#[derive(Default)]
pub(super) struct LagTracker {
    /// The time and high watermark of earlier scrapes, for each partition that a group consumes.
    ends: HashMap<PartitionKey, Vec<(Duration, Offset)>>,
}

impl LagTracker {
    /// Records a scrape and returns every group's lag. `now` is measured from an arbitrary fixed start.
    pub(super) fn observe(&mut self, now: Duration, reports: &[CoreReport]) -> Vec<Lag> {
        let partitions = reports.iter().flat_map(|core| &core.shards).flat_map(|shard| &shard.partitions);
        let partitions = partitions.chain(reports.iter().flat_map(|core| &core.remote_partitions));
        let partitions: HashMap<PartitionKey, &PartitionEnd> =
            partitions.map(|partition| ((partition.topic, partition.number), partition)).collect();
        let committed_ends: HashMap<_, _> =
            reports.iter().flat_map(|core| &core.committed_ends).copied().collect();
        let mut before = std::mem::take(&mut self.ends);
        let groups = || reports.iter().flat_map(|core| &core.groups);
        for (key, _) in groups().flat_map(next_offsets) {
            if let Some(partition) = partitions.get(&key).filter(|_| !self.ends.contains_key(&key)) {
                let mut known = before.remove(&key).unwrap_or_default();
                record_end(
                    &mut known,
                    now,
                    committed_ends.get(&key).copied().unwrap_or(partition.high_watermark),
                );
                self.ends.insert(key, known);
            }
        }
        let metadata = reports.iter().find_map(|core| core.metadata.as_ref());
        let lag = |group: &GroupReport| {
            let mut by_topic = BTreeMap::new();
            let mut records = 0;
            let mut time = Duration::ZERO;
            let mut measured = 0;
            for (key, committed) in next_offsets(group) {
                // A topic that has since been deleted has no high watermark.
                let (Some(partition), Some(known)) = (partitions.get(&key), self.ends.get(&key)) else {
                    continue;
                };
                let gaps = reports.iter().find_map(|core| core.offset_gaps.get(&key));
                let (next, waiting) = unread(committed, partition.log_start..partition.high_watermark, gaps);
                records += waiting;
                *by_topic.entry(key.0).or_default() += waiting;
                measured += usize::from(is_lag_complete(next..partition.high_watermark, gaps));
                time = time.max(if waiting > 0 { age(known, now, next) } else { Duration::ZERO });
            }
            let unknown_partitions = group.partitions.saturating_sub(measured);
            let named = by_topic
                .into_iter()
                .filter_map(|(id, lag)| Some((metadata?.topic_by_id(id)?.name.to_string(), lag)));
            Lag { group: group.name.clone(), records, by_topic: named.collect(), time, unknown_partitions }
        };
        // The lag of a group without known partitions is unknown, not 0.
        groups().filter(|group| group.partitions > 0).map(lag).collect()
    }
}

/// The next offset of each partition that a group consumes. Without a commit, all of its records count as
/// lag.
fn next_offsets(group: &GroupReport) -> impl Iterator<Item = (PartitionKey, Offset)> {
    let committed =
        group.committed_offsets.iter().map(|(topic, number, offset)| ((*topic, *number), *offset));
    committed.chain(group.uncommitted.iter().map(|key| (*key, Offset(0))))
}

/// Records a partition's end offset. While it stays the same, only the first and last times are kept.
fn record_end(ends: &mut Vec<(Duration, Offset)>, now: Duration, end: Offset) {
    // An earlier scrape may have known only the high watermark, which includes markers and aborted records.
    ends.iter_mut().for_each(|(_, earlier)| *earlier = end.min(*earlier));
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

/// The age of the record at an offset, assuming that records arrived evenly between two scrapes.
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

    fn history(scrapes: &[(u64, u64)]) -> Vec<(Duration, Offset)> {
        let mut ends = Vec::new();
        scrapes.iter().for_each(|(at, end)| record_end(&mut ends, seconds(*at), Offset(*end)));
        ends
    }

    #[test]
    fn a_records_age_is_the_time_since_the_high_watermark_passed_it() {
        let ends = history(&[(10, 100), (20, 100), (30, 100), (40, 200), (50, 200)]);
        let age = |next| age(&ends, seconds(60), Offset(next));
        assert_eq!(age(200), Duration::ZERO, "everything is consumed");
        assert_eq!(age(100), seconds(30), "no record arrived before the third scrape");
        assert_eq!(age(150), seconds(25), "halfway between two scrapes");
        assert_eq!(age(7), seconds(50), "the record existed at the first scrape");
    }

    /// A node with one partition, and one group whose committed offset is 100.
    fn report(log_start: u64, high_watermark: u64) -> CoreReport {
        let topic = TopicId::INTERNAL;
        let number = PartitionNumber(0);
        let log_start = Offset(log_start);
        let high_watermark = Offset(high_watermark);
        let shard = flumen_node::ShardReport {
            early_evictions: 0,
            is_offline: false,
            stalls: Default::default(),
            activity: Default::default(),
            topics: Vec::new(),
            compaction: Default::default(),
            shard: flumen_model::ShardId(0),
            partitions: vec![PartitionEnd { topic, number, log_start, high_watermark }],
            partitions_corrupt: 0,
            producer_states: 0,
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
    fn the_lag_before_an_unknown_gap_is_unknown() {
        let lags = LagTracker::default().observe(seconds(1), &[report(0, 1_000_000_000_002)]);
        assert_eq!((lags[0].records, lags[0].unknown_partitions), (2, 1));
    }

    #[test]
    fn records_deleted_before_they_were_consumed_do_not_count_as_lag() {
        let mut lags = LagTracker::default();
        let mut scrape = |at, log_start, end| {
            let lag = lags.observe(seconds(at), &[report(log_start, end)]).remove(0);
            (lag.records, lag.time)
        };
        assert_eq!(scrape(10, 0, 100), (0, Duration::ZERO));
        assert_eq!(scrape(20, 0, 200), (100, seconds(10)));
        assert_eq!(scrape(30, 0, 300), (200, seconds(20)));
        assert_eq!(
            scrape(40, 250, 300),
            (50, seconds(15)),
            "half of the records that arrived between the last two scrapes"
        );
        assert_eq!(scrape(50, 300, 300), (0, Duration::ZERO), "nothing is left to read");
    }

    #[test]
    fn partitions_without_a_commit_or_on_other_nodes_count_and_unknown_ones_are_reported() {
        let mut report = report(0, 100);
        let topic = TopicId::INTERNAL;
        let group = &mut report.groups[0];
        group.uncommitted = vec![(topic, PartitionNumber(1)), (topic, PartitionNumber(2))];
        group.partitions = 3;
        let log_start = Offset(30);
        let high_watermark = Offset(1030);
        report.remote_partitions =
            vec![PartitionEnd { topic, number: PartitionNumber(1), log_start, high_watermark }];
        let lag = LagTracker::default().observe(seconds(1), &[report]).remove(0);
        assert_eq!((lag.records, lag.unknown_partitions), (1000, 1));
    }

    #[test]
    fn the_history_is_bounded_and_reaches_back_to_the_first_scrape() {
        let scrapes: Vec<(u64, u64)> = (1..=10_000).map(|at| (at, at)).collect();
        let ends = history(&scrapes);
        assert!(ends.len() <= ENDS_MAX);
        assert_eq!(ends[0], (seconds(1), Offset(1)));
        assert_eq!(age(&ends, seconds(10_000), Offset(5000)), seconds(5000));
    }
}
