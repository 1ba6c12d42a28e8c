//! Sets of partitions, as used in assignments.

use flumen_model::{PartitionNumber, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// A partition.
pub(super) type TopicPartition = (TopicId, PartitionNumber);
/// A set of partitions, such as a member's assignment.
pub(super) type PartitionSet = BTreeSet<TopicPartition>;
/// A set of topics.
pub(super) type Topics = BTreeSet<TopicId>;
/// The partition count of each topic.
pub(super) type PartitionCounts = BTreeMap<TopicId, u32>;
/// Partitions by topic, as sent to clients.
pub type Assigned = Vec<(TopicId, Vec<PartitionNumber>)>;

/// All partitions of a topic.
pub(super) fn partitions_of(topic: TopicId, count: u32) -> impl Iterator<Item = TopicPartition> {
    (0..count).map(move |number| (topic, PartitionNumber(number)))
}

/// Groups partitions by topic. The input must be sorted.
pub(super) fn by_topic<'a>(partitions_of: impl Iterator<Item = &'a TopicPartition>) -> Assigned {
    let mut topics: Assigned = Vec::new();
    for (topic, number) in partitions_of {
        match topics.last_mut() {
            Some((last, numbers)) if last == topic => numbers.push(*number),
            _ => topics.push((*topic, vec![*number])),
        }
    }
    topics
}

/// The inverse of [`by_topic`].
pub(super) fn to_partition_set(topics: Assigned) -> PartitionSet {
    let each = |(topic, numbers): (TopicId, Vec<PartitionNumber>)| {
        numbers.into_iter().map(move |number| (topic, number))
    };
    topics.into_iter().flat_map(each).collect()
}
