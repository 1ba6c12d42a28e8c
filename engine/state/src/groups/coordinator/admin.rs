//! The coordinator's admin operations: describing and listing groups, and checks before deleting groups or
//! offsets.

use super::{Coordinator, GroupKind, in_group, unknown_group};
use crate::groups::consumer::{describe_empty, is_consumer_protocol};
use crate::groups::requests::{ConsumerGroupDescription, ConsumerStatus, GroupDescription, GroupListing};
use crate::offsets::Generation;
use flumen_model::{Code, Error, Result};

impl Coordinator {
    /// Checks that the group has no members and may be deleted.
    ///
    /// # Errors
    /// [`Code::GroupNotEmpty`].
    pub fn check_delete(&self, group: &str) -> Result<()> {
        match self.groups.get(group) {
            Some(entry) if !entry.is_empty() => Err(Error::new(
                Code::GroupNotEmpty,
                format!("group {group} has active members; stop them first"),
            )),
            _ => Ok(()),
        }
    }

    /// Checks whether the group's committed offsets may be deleted, with one result per topic.
    ///
    /// # Errors
    /// [`Code::GroupNotEmpty`] if the members are not consumers, because their subscriptions are unknown.
    pub fn check_delete_offsets<'a>(
        &self,
        group: &str,
        topics: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<Result<()>>> {
        let named = |result: Result<()>| result.map_err(|error| in_group(group, error));
        match self.groups.get(group).map(|entry| &entry.group) {
            None => Ok(topics.map(|_| Ok(())).collect()),
            Some(GroupKind::Consumer(entry_group)) => Ok(topics
                .map(|topic| entry_group.check_delete_offsets(topic, &self.topics))
                .map(named)
                .collect()),
            Some(GroupKind::Classic(entry_group)) => {
                if !entry_group.is_empty() && entry_group.protocol_type() != "consumer" {
                    self.check_delete(group)?;
                }
                Ok(topics.map(|topic| entry_group.check_delete_offsets(topic)).map(named).collect())
            }
        }
    }

    /// Whether the group consists of consumers and none is subscribed to the topic.
    pub fn is_unsubscribed_from(&self, group: &str, topic: &str) -> bool {
        self.groups.get(group).is_some_and(|entry| match &entry.group {
            GroupKind::Classic(group) => group.is_unsubscribed_from(topic),
            GroupKind::Consumer(group) => group.is_unsubscribed_from(topic, &self.topics),
        })
    }

    /// Whether the coordinator has in-memory state for the group.
    pub fn has(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Describes a group that has members.
    pub fn describe(&self, group: &str) -> Option<GroupDescription> {
        self.groups.get(group).map(|entry| match &entry.group {
            GroupKind::Classic(group) => group.describe(),
            GroupKind::Consumer(group) => group.describe_as_classic(&self.topics),
        })
    }

    /// Describes a consumer-protocol group. `last` is its durable generation.
    ///
    /// # Errors
    /// [`Code::UnknownGroup`] for any other group.
    pub fn describe_consumers(
        &self,
        group: &str,
        last: Option<&Generation>,
    ) -> Result<ConsumerGroupDescription> {
        match self.groups.get(group).map(|entry| &entry.group) {
            Some(GroupKind::Consumer(group)) => Ok(group.describe()),
            None if last.is_some_and(is_consumer_protocol) => {
                Ok(last.map(describe_empty).expect("checked by the guard"))
            }
            _ => Err(unknown_group(group)),
        }
    }

    /// The state of a consumer-protocol group; `None` for any other group.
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
