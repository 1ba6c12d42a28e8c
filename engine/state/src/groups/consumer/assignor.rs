//! Kafka's two server-side assignors, as pure functions from subscriptions and previous assignments to new
//! assignments. Each partition of a subscribed topic is assigned to exactly one member, even if the previous
//! assignments overlap.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use super::partition_set::{PartitionCounts, PartitionSet, TopicPartition, Topics};

/// A partition assignor. The one that most members prefer is used; declaration order breaks ties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::groups) enum Assignor {
    /// Balances over all topics together, and is sticky.
    #[default]
    Uniform,
    /// Assigns ranges topic by topic, so that equal partition numbers of several topics go to the same
    /// member.
    Range,
}

/// The assignor's input for one member.
pub(super) struct MemberSpec<'a> {
    pub(super) id: &'a str,
    pub(super) instance: Option<&'a str>,
    /// The subscribed topics; each has an entry in the partition counts.
    pub(super) topics: &'a Topics,
    /// Its previous target assignment.
    pub(super) previous: &'a PartitionSet,
}

impl Assignor {
    const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    /// Kafka's name.
    pub(in crate::groups) fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Parses Kafka's name.
    pub(in crate::groups) fn of_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// The assignor that most members prefer.
    pub(super) fn chosen(named: impl Iterator<Item = Assignor>) -> Assignor {
        let mut votes = Assignor::ALL.map(|_| 0_usize);
        named.for_each(|assignor| votes[assignor as usize] += 1);
        let most = Assignor::ALL.into_iter().rev().max_by_key(|assignor| votes[*assignor as usize]);
        most.unwrap_or_default()
    }

    /// Computes the assignments, in the order of `members`.
    pub(super) fn assign(
        self,
        members: &[MemberSpec<'_>],
        partitions: &PartitionCounts,
    ) -> Vec<PartitionSet> {
        match self {
            Assignor::Uniform => uniform::share(members, partitions),
            Assignor::Range => range::share(members, partitions),
        }
    }
}

impl MemberSpec<'_> {
    /// Whether the partition exists and the member is subscribed to its topic.
    fn is_subscribed_to(&self, (topic, number): &TopicPartition, partitions: &PartitionCounts) -> bool {
        self.topics.contains(topic) && partitions.get(topic).is_some_and(|count| number.0 < *count)
    }
}
