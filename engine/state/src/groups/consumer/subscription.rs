//! A member's subscription: topics by name, and by a pattern that must match the whole name.

use super::partition_set::Topics;
use super::patterns::Patterns;
use crate::metadata::MetadataView;
use flumen_model::node::limits::NAME_BYTES_MAX;

/// Subscribed topics, by name and by pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TopicSubscription {
    /// Sorted, without duplicates.
    pub(super) names: Vec<Box<str>>,
    pub(super) pattern: Option<Box<str>>,
    /// The approximate memory use.
    pub(super) bytes: u64,
}

impl TopicSubscription {
    /// Normalizes a subscription: an empty pattern is none, and names that are too long for a topic are
    /// dropped.
    pub(super) fn new(names: impl IntoIterator<Item = Box<str>>, pattern: Option<&str>) -> TopicSubscription {
        let mut names: Vec<Box<str>> =
            names.into_iter().filter(|name| name.len() <= NAME_BYTES_MAX).collect();
        names.sort_unstable();
        names.dedup();
        let pattern: Option<Box<str>> = pattern.filter(|pattern| !pattern.is_empty()).map(Into::into);
        let bytes = names.iter().chain(&pattern).map(|name| 16 + name.len() as u64).sum();
        TopicSubscription { names, pattern, bytes }
    }

    /// The subscribed topics that exist, as far as the pattern has been matched.
    pub(super) fn resolve(&self, topics: &MetadataView, patterns: &Patterns) -> Topics {
        let named = self.names.iter().filter_map(|name| topics.topic(name)).map(|topic| topic.id);
        let matched = self.pattern.as_deref().and_then(|pattern| patterns.topics_of(pattern));
        named
            .chain(matched.into_iter().flatten().copied().filter(|id| topics.topic_by_id(*id).is_some()))
            .collect()
    }
}
