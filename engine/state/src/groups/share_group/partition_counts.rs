//! The number of partitions that each topic had when a share group began to read it, and the time of that.
//! The group reads partitions that were added later from their start, whatever `share.auto.offset.reset`
//! says.
//!
//! The counts are stored among the group's settings as `partitions.<topic id>=<count>@<time>`, where release
//! 0.1.0 preserves them and does not show them.

use super::ShareGroup;
use crate::metadata::MetadataView;
use crate::shares::{Start, Terms};
use flumen_model::{PartitionNumber, TopicId, UnixMillis};

const KEY_PREFIX: &str = "partitions.";
/// Members have opened all available partitions this long after the group began to read a topic.
const OPENED_WITHIN_MS: u64 = 3_000;

fn key(topic: TopicId) -> String {
    format!("{KEY_PREFIX}{}", topic.0)
}

impl ShareGroup {
    /// Records the count of each topic that has none yet, and drops the counts of topics that the group no
    /// longer reads.
    pub fn update_partition_counts(&mut self, view: &MetadataView, now: UnixMillis) {
        let settings = std::mem::take(&mut self.settings).into_iter();
        let (mut counts, others): (Vec<_>, Vec<_>) =
            settings.partition(|(key, _)| key.starts_with(KEY_PREFIX));
        counts.sort_unstable();
        let count_of = |topic: &TopicId| {
            let key = key(*topic);
            match counts.binary_search_by(|(known, _)| known.cmp(&key)) {
                Ok(index) => Some(counts[index].clone()),
                Err(_) => Some((key, format!("{}@{}", view.topic_by_id(*topic)?.partitions.len(), now.0))),
            }
        };
        self.settings = others.into_iter().chain(self.topics.iter().filter_map(count_of)).collect();
        self.settings.sort_unstable();
    }

    /// The first partition of a topic that was added after the group began to read it, whether or not it
    /// exists yet.
    pub fn first_added_partition(&self, topic: TopicId) -> Option<PartitionNumber> {
        self.setting(&key(topic))?.split_once('@')?.0.parse().ok().map(PartitionNumber)
    }

    /// The group's terms, where "latest" means the time when it began to read its newest topic. A partition
    /// that was offline then, or has lost the group's state with its disk, must not skip what was produced
    /// since.
    pub fn terms_at(&self, now: UnixMillis) -> Terms {
        let counts = self.settings.iter().filter(|(key, _)| key.starts_with(KEY_PREFIX));
        let since = counts.filter_map(|(_, value)| value.split_once('@')?.1.parse::<i64>().ok()).max();
        let age = since.and_then(|since| u64::try_from(now.0.saturating_sub(since)).ok());
        match (self.terms(), age) {
            (terms @ Terms { start: Start::Latest, .. }, Some(age @ OPENED_WITHIN_MS..)) => {
                Terms { start: Start::Ago(age), ..terms }
            }
            (terms, _) => terms,
        }
    }
}
