//! The periodic check of a subscriber for partitions that were added to its topics.

use super::{PartId, SubscriberEngine};
use crate::core::moment::Moment;
use crate::core::routes::Topic;
use flumen_model::{PartitionNumber, TopicId};
use std::time::Duration;

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);

/// A topic of which the subscriber, or its consumer group, reads all partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct WholeTopic {
    id: TopicId,
    /// The partition count when the subscriber first saw the topic.
    initial_count: u32,
    /// The highest partition count so far.
    count: u32,
}

impl WholeTopic {
    pub(super) fn new(topic: &Topic) -> WholeTopic {
        let count = topic.partitions.len() as u32;
        WholeTopic { id: topic.id, initial_count: count, count }
    }
}

impl SubscriberEngine {
    /// Refreshes the metadata, which also shows whether the bootstrap node still knows the leaders.
    pub(super) fn refresh_if_due(&mut self, now: Moment) {
        if self.parts.is_empty() {
            return;
        }
        if now >= *self.refresh_at.get_or_insert(now.plus(REFRESH_INTERVAL)) {
            self.refresh_at = Some(now.plus(REFRESH_INTERVAL));
            self.session.routes().invalidate();
        }
    }

    /// Starts to read the partitions that the latest metadata adds. A group member gets them from its
    /// coordinator instead.
    pub(super) fn add_new_partitions(&mut self, now: Moment) {
        if self.member.is_some() {
            return;
        }
        let mut added = Vec::new();
        for (name, whole) in &mut self.whole_topics {
            let Some(topic) = self.session.routes().known(name).filter(|topic| topic.id == whole.id) else {
                continue;
            };
            let count = whole.count.max(topic.partitions.len() as u32);
            added.extend((whole.count..count).map(|number| (name.clone(), PartitionNumber(number))));
            whole.count = count;
        }
        added.into_iter().for_each(|(name, number)| self.add_partition(&name, number, now));
    }

    /// Whether a partition without a committed offset is newer than the reader, so that all of its records
    /// are unread: it appeared while this subscriber ran, or another partition of its topic has a committed
    /// offset.
    pub(super) fn is_added_partition(&mut self, id: PartId) -> bool {
        let part = &self.parts[id];
        let (Some(whole), Some(topic)) =
            (self.whole_topics.get(&part.topic), self.session.routes().known(&part.topic))
        else {
            return false;
        };
        let committed_offsets =
            self.committed_offsets.as_ref().filter(|committed_offsets| !committed_offsets.is_empty());
        (whole.id == topic.id && part.number.0 >= whole.initial_count)
            || committed_offsets.is_some_and(|committed_offsets| {
                topic.partitions.iter().any(|raft_group| committed_offsets.contains_key(raft_group))
            })
    }
}
