//! What people and tools may do with groups, and what they see of them.

use super::{Coordinator, GroupKind, unknown_group};
use crate::groups::consumer::{describe_empty, is_consumer_protocol};
use crate::groups::requests::{ConsumerGroupDescription, ConsumerStatus, GroupDescription, GroupListing};
use crate::offsets::Generation;
use flumen_model::{Code, Error, Result};

impl Coordinator {
    /// Whether the group may be deleted: it has no members.
    ///
    /// # Errors
    /// [`Code::GroupNotEmpty`].
    pub fn check_delete(&self, group: &str) -> Result<()> {
        match self.groups.get(group) {
            Some(entry) if !entry.is_empty() => Err(Error::new(
                Code::GroupNotEmpty,
                format!("the group {group} has members: stop them first"),
            )),
            _ => Ok(()),
        }
    }

    /// Whether positions of the group may be forgotten at all, and then for each topic.
    ///
    /// # Errors
    /// [`Code::GroupNotEmpty`] of a group whose members are no consumers: nobody knows what they read.
    pub fn check_delete_offsets<'a>(
        &self,
        group: &str,
        topics: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<Result<()>>> {
        match self.groups.get(group).map(|entry| &entry.group) {
            None => Ok(topics.map(|_| Ok(())).collect()),
            Some(GroupKind::Consumer(entry_group)) => {
                Ok(topics.map(|topic| entry_group.check_delete_offsets(topic, &self.topics)).collect())
            }
            Some(GroupKind::Classic(entry_group)) => {
                if !entry_group.is_empty() && entry_group.protocol_type() != "consumer" {
                    self.check_delete(group)?;
                }
                Ok(topics.map(|topic| entry_group.check_delete_offsets(topic)).collect())
            }
        }
    }

    /// Whether the group's members are consumers that read a topic no more, in which it has positions.
    pub fn is_unsubscribed_from(&self, group: &str, topic: &str) -> bool {
        self.groups.get(group).is_some_and(|entry| match &entry.group {
            GroupKind::Classic(group) => group.is_unsubscribed_from(topic),
            GroupKind::Consumer(group) => group.is_unsubscribed_from(topic, &self.topics),
        })
    }

    /// Whether more is known of the group than what is durable.
    pub fn has(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// A group with members, as it stands.
    pub fn describe(&self, group: &str) -> Option<GroupDescription> {
        self.groups.get(group).map(|entry| match &entry.group {
            GroupKind::Classic(group) => group.describe(),
            GroupKind::Consumer(group) => group.describe_as_classic(&self.topics),
        })
    }

    /// A group whose partitions the coordinator shares, as it stands; `last` is its durable generation.
    ///
    /// # Errors
    /// [`Code::UnknownSubscription`] of any other.
    pub fn describe_consumers(
        &self,
        group: &str,
        last: Option<&Generation>,
    ) -> Result<ConsumerGroupDescription> {
        match self.groups.get(group).map(|entry| &entry.group) {
            Some(GroupKind::Consumer(group)) => Ok(group.describe()),
            None if last.is_some_and(is_consumer_protocol) => {
                Ok(last.map(describe_empty).expect("it is there"))
            }
            _ => Err(unknown_group(group)),
        }
    }

    /// Where a group stands whose partitions the coordinator shares; `None` for any other.
    pub fn consumer_status(&self, group: &str, last: Option<&Generation>) -> Option<ConsumerStatus> {
        match self.groups.get(group).map(|entry| &entry.group) {
            Some(GroupKind::Consumer(group)) => Some(group.status()),
            Some(GroupKind::Classic(_)) => None,
            None => last.filter(|last| is_consumer_protocol(last)).map(|_| ConsumerStatus::Empty),
        }
    }

    /// All groups with members, by name.
    pub fn list(&self) -> impl Iterator<Item = GroupListing> {
        self.groups.iter().map(|(name, entry)| {
            let (protocol_type, status) = match &entry.group {
                GroupKind::Classic(group) => (group.protocol_type(), group.status()),
                GroupKind::Consumer(group) => ("consumer", group.status().as_classic()),
            };
            GroupListing { group: name.as_str().into(), protocol_type: protocol_type.into(), status }
        })
    }
}
