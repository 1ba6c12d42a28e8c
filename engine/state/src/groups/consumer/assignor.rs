//! How the coordinator shares partitions among consumers, by Kafka's two ways. Pure: who wants what and had what before comes
//! in, everybody's share goes out. Each partition of a wanted topic is in one share, whatever was said before.

mod range;
#[cfg(test)]
mod tests;
mod uniform;

use super::partition_set::{PartitionCounts, PartitionSet, TopicPartition, Topics};

/// A way to share partitions. The first one that most members name holds, and this order decides between equals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::groups) enum Assignor {
    /// As even as can be over all topics together, and what a member has stays with it.
    #[default]
    Uniform,
    /// Topic by topic in ranges, so that the same partitions of several topics go to one member.
    Range,
}

/// A member as assignors see it.
pub(super) struct MemberSpec<'a> {
    pub(super) id: &'a str,
    pub(super) instance: Option<&'a str>,
    /// What it reads; all of it is among the partitions.
    pub(super) topics: &'a Topics,
    /// Its share until now.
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

    /// The one of Kafka's name.
    pub(in crate::groups) fn of_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// The one that most members name.
    pub(super) fn chosen(named: impl Iterator<Item = Assignor>) -> Assignor {
        let mut votes = Assignor::ALL.map(|_| 0_usize);
        named.for_each(|assignor| votes[assignor as usize] += 1);
        let most = Assignor::ALL.into_iter().rev().max_by_key(|assignor| votes[*assignor as usize]);
        most.unwrap_or_default()
    }

    /// Everybody's share, in the order of the members.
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
    /// Whether it wants the partition, and there is one.
    fn is_subscribed_to(&self, (topic, number): &TopicPartition, partitions: &PartitionCounts) -> bool {
        self.topics.contains(topic) && partitions.get(topic).is_some_and(|count| number.0 < *count)
    }
}
