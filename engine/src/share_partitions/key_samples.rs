//! Samples of the keys in a shard's ordered queues. Every shard keeps the lowest hashes, so all sample the
//! same keys, and the status can find one that is in two partitions.

use crate::metadata::Topic;
use crate::shares::JobInfo;
use flumen_model::{Mono, PartitionNumber, TopicId};
use std::collections::BTreeMap;
use std::time::Duration;

const KEYS_PER_QUEUE: usize = 32;
/// A warning ends this long after the producers were corrected.
const LIFETIME: Duration = Duration::from_secs(3600);

#[derive(Default)]
struct Sample {
    /// The queue's partitions. Adding some moves keys, which is harmless once their jobs are done.
    partitions: usize,
    /// When each key was last seen.
    keys: BTreeMap<(u64, PartitionNumber), Mono>,
}

#[derive(Default)]
pub(super) struct KeySamples(BTreeMap<TopicId, Sample>);

impl KeySamples {
    pub(super) fn add(&mut self, queue: &Topic, partition: PartitionNumber, jobs: &[JobInfo], now: Mono) {
        if !self.0.contains_key(&queue.id) {
            self.0.retain(|_, sample| sample.keys.values().any(|seen| now.since(*seen) < LIFETIME));
        }
        let Sample { partitions, keys } = self.0.entry(queue.id).or_default();
        let has_grown = std::mem::replace(partitions, queue.partitions.len()) != queue.partitions.len();
        keys.retain(|_, seen| !has_grown && now.since(*seen) < LIFETIME);
        for key in jobs.iter().filter_map(|job| job.key) {
            let entry = (key.get(), partition);
            if keys.len() < KEYS_PER_QUEUE || keys.last_key_value().is_some_and(|(last, _)| entry <= *last) {
                keys.insert(entry, now);
            }
            if keys.len() > KEYS_PER_QUEUE {
                keys.pop_last();
            }
        }
    }

    /// The low bits of each hash, which are those that differ, with its partition.
    pub(super) fn of(&self, queue: &Topic, now: Mono) -> Vec<(u32, u32)> {
        let sample = self.0.get(&queue.id).filter(|sample| sample.partitions == queue.partitions.len());
        let recent = sample
            .into_iter()
            .flat_map(|sample| &sample.keys)
            .filter(|(_, seen)| now.since(**seen) < LIFETIME);
        recent.map(|((hash, partition), _)| (*hash as u32, partition.0)).collect()
    }
}
