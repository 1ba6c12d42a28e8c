//! A member's subscription: topics by name, and by a pattern that must match the whole name.

use super::partition_set::Topics;
use super::patterns::Patterns;
use super::subscriber::Subscriber;
use crate::metadata::{MetadataView, Topic};
use flumen_model::node::limits::NAME_BYTES_MAX;
use flumen_model::security::SecurityMode;

/// Subscribed topics, by name and by pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TopicSubscription {
    /// Sorted, without duplicates.
    pub(super) names: Vec<Box<str>>,
    pub(super) pattern: Option<Box<str>>,
    /// The identity whose rights limit the pattern; `None` without a pattern.
    pub(super) subscriber: Option<Subscriber>,
    /// The approximate memory use.
    pub(super) bytes: u64,
}

impl TopicSubscription {
    /// Normalizes a subscription: an empty pattern is none, and names that are too long for a topic are
    /// dropped.
    pub(super) fn new(
        names: impl IntoIterator<Item = Box<str>>,
        pattern: Option<&str>,
        subscriber: Option<Subscriber>,
    ) -> TopicSubscription {
        let mut names: Vec<Box<str>> =
            names.into_iter().filter(|name| name.len() <= NAME_BYTES_MAX).collect();
        names.sort_unstable();
        names.dedup();
        let pattern: Option<Box<str>> = pattern.filter(|pattern| !pattern.is_empty()).map(Into::into);
        let subscriber = subscriber.filter(|_| pattern.is_some());
        let bytes = names.iter().chain(&pattern).map(|name| 16 + name.len() as u64);
        let bytes = bytes.chain(subscriber.as_ref().map(Subscriber::bytes)).sum();
        TopicSubscription { names, pattern, subscriber, bytes }
    }

    /// The subscribed topics that exist, as far as the pattern has been matched. Topics that are subscribed
    /// by name were authorized where the client is connected.
    pub(super) fn resolve(&self, topics: &MetadataView, patterns: &Patterns) -> Topics {
        let named = self.names.iter().filter_map(|name| topics.topic(name)).map(|topic| topic.id);
        let matched = self.pattern.as_deref().and_then(|pattern| patterns.topics_of(pattern));
        let matched = matched.into_iter().flatten().filter_map(|id| topics.topic_by_id(*id));
        let security = topics.security();
        let is_visible = |topic: &Topic| {
            security.mode() != Some(SecurityMode::Enforce)
                || self.subscriber.as_ref().is_some_and(|one| one.may_describe(topic.name.as_str(), security))
        };
        named.chain(matched.filter(|topic| is_visible(topic)).map(|topic| topic.id)).collect()
    }
}
