//! Sets of partitions, as targets and members have them.

use flumen_model::{PartitionNumber, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// A partition.
pub(super) type TopicPartition = (TopicId, PartitionNumber);
/// The partitions that a member shall have.
pub(super) type PartitionSet = BTreeSet<TopicPartition>;
/// Topics that are read.
pub(super) type Topics = BTreeSet<TopicId>;
/// Topics, and how many partitions each has.
pub(super) type PartitionCounts = BTreeMap<TopicId, u32>;
/// Partitions by topic, as clients are told of them.
pub type Assigned = Vec<(TopicId, Vec<PartitionNumber>)>;

/// All partitions of a topic.
pub(super) fn partitions_of(topic: TopicId, count: u32) -> impl Iterator<Item = TopicPartition> {
    (0..count).map(move |number| (topic, PartitionNumber(number)))
}

/// Puts them together by topic; they come in order.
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

/// Takes them apart again.
pub(super) fn to_partition_set(topics: Assigned) -> PartitionSet {
    let each = |(topic, numbers): (TopicId, Vec<PartitionNumber>)| {
        numbers.into_iter().map(move |number| (topic, number))
    };
    topics.into_iter().flat_map(each).collect()
}
